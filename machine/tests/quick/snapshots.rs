//! Snapshots on every kind of processor, and their blocks beside a plain copy of the disk.

use std::collections::BTreeMap;

use crate::support::{self, image, printed, program, rom};
use machine::disk::{BLOCK_BYTES, Disk, Slots};
use machine::state::parts::{Assembly, Mark, REMOVED_BLOCK, REMOVED_CONTENTS, Space};
use machine::{Cpus, Definition, Entry, Input, Machine, Outputs, SNAPSHOTS_MAX, SnapshotAction};
use proptest::prelude::*;

pub const CREATE: SnapshotAction = SnapshotAction::Create { real_ns: 1 };
const BLOCKS: u64 = 600;

pub fn act(name: &str, action: SnapshotAction) -> Input {
    let name = name.to_owned();
    Input::Snapshot { name, action }
}

pub fn apply(machine: &mut Machine, inputs: &[Input], ns: u64) -> Outputs {
    let (inputs, grant) = (inputs.to_vec(), support::grant(machine, ns));
    let outputs = machine.apply(&Entry { inputs, grant });
    assert_eq!(outputs.failure, None);
    outputs
}

/// The blocks of a store: each checkpoint brings only what has changed.
#[derive(Default)]
pub struct Store {
    blocks: BTreeMap<(Space, u64), Option<[u8; BLOCK_BYTES]>>,
    mark: Option<Mark>,
}

impl Store {
    /// Stores a checkpoint, and loads it.
    pub fn pass(&mut self, definition: &Definition, machine: &mut Machine) -> Machine {
        machine.settle();
        let digest = machine.current_digest();
        for block in machine.changed_since(self.mark.as_ref()) {
            let removed = (block.hash == REMOVED_BLOCK).then_some(REMOVED_CONTENTS);
            let contents = block.contents.map(|it| *it.bytes()).or(removed);
            self.blocks.insert((block.space, block.number), contents);
        }
        self.mark = Some(machine.mark());
        let mut assembly = Assembly::new(definition).unwrap();
        for ((space, number), contents) in &self.blocks {
            assembly.put(*space, *number, contents.as_ref()).unwrap();
        }
        let loaded = assembly.finish(&machine.describe()).unwrap();
        assert_eq!(loaded.digest(), digest);
        loaded
    }
}

/// Two runs, of which the second is restored after each entry: from a checkpoint of the first, or as it was saved.
fn goes_back(definition: &Definition) {
    let (revert, delete) = (SnapshotAction::Revert, SnapshotAction::Delete);
    let history = [
        vec![],
        vec![act("a", CREATE)],
        vec![],
        vec![act("b", CREATE)],
        vec![Input::Reset],
        vec![act("a", revert)],
        vec![Input::PowerCut],
        vec![act("b", revert)],
        vec![act("a", delete), act("a", revert)],
        vec![act("b", revert), act("b", delete)],
        vec![],
    ];
    let (mut machine, mut restored) = (Machine::new(definition).unwrap(), Machine::new(definition).unwrap());
    let (mut store, mut registers) = (Store::default(), Vec::new());
    for (number, inputs) in history.iter().enumerate() {
        if number == 5 {
            let mut other = Machine::restore(definition, &machine.save()).unwrap();
            apply(&mut other, inputs, 0);
            assert_eq!(other.registers(), registers);
        }
        let outputs = apply(&mut machine, inputs, 20_000);
        assert_eq!(apply(&mut restored, inputs, 20_000), outputs, "entry {number}");
        machine.spill_snapshots(number); // as a node does between entries
        assert_eq!(restored.digest(), machine.digest(), "entry {number}");
        assert!(machine.snapshots().iter().all(|it| it.complete), "entry {number}");
        if number == 1 {
            registers = machine.registers();
        }
        let loaded = store.pass(definition, &mut machine);
        restored = match number % 2 {
            0 => loaded,
            _ => Machine::restore(definition, &restored.save()).unwrap(),
        };
    }
    assert_eq!(
        (machine.snapshots(), machine.counters().inputs_dropped),
        (Vec::new(), 1)
    );
}

/// It is what its saved state would be there, and stays that when it is restored after each entry.
fn is_transplanted(definition: &Definition, wanted: &Definition) {
    let mut machine = Machine::new(definition).unwrap();
    for (byte, inputs) in (1..).zip([vec![], vec![act("a", CREATE)], vec![]]) {
        if !definition.disks.is_empty() {
            machine
                .disk_mut(0)
                .unwrap()
                .write(0, &[byte; 20 * BLOCK_BYTES])
                .unwrap();
        }
        apply(&mut machine, &inputs, 20_000);
    }
    let elsewhere = Definition {
        seed: [1; 32],
        start: machine::AgreedTime(machine.time().0 + 7_000_000_000),
        ..wanted.clone()
    };
    let mut twin = Machine::restore(definition, &machine.save()).unwrap();
    if !wanted.added.is_empty() {
        twin.change(&wanted.macs, &wanted.disks, None).unwrap();
    }
    let mut resumed = Machine::resume(&elsewhere, &twin.save()).unwrap();
    let (mut moved, mut store) = (machine.transplant(&elsewhere).unwrap(), Store::default());
    for inputs in [
        vec![],
        vec![act("a", SnapshotAction::Revert)],
        vec![Input::Reset],
        vec![],
    ] {
        assert_eq!(apply(&mut moved, &inputs, 20_000), apply(&mut resumed, &inputs, 20_000));
        assert_eq!(moved.digest(), resumed.digest());
        resumed = store.pass(&elsewhere, &mut moved);
    }
    assert_eq!(moved.snapshots()[0].reverts, 1);
}

#[test]
fn a_machine_takes_its_disks_and_snapshots_into_another_log() {
    [program("probe"), rom("mixture"), with_disk()]
        .iter()
        .flatten()
        .for_each(|definition| is_transplanted(definition, definition));
}

#[test]
fn a_machine_gets_a_disk_and_a_nic_in_another_log_but_loses_none() {
    let Some(definition) = with_disk() else { return };
    let (mut wanted, nics) = (definition.clone(), definition.macs.len());
    wanted.macs.push([2, 0, 0, 0, 0, 9]);
    wanted.disks.push(Disk::from_bytes(vec![0; BLOCK_BYTES], false));
    wanted.added.extend(machine::Added::in_order(nics..nics + 1, 1..2));
    is_transplanted(&definition, &wanted);
    assert!(Machine::new(&wanted).unwrap().transplant(&definition).is_err());
}

#[test]
fn a_cortex_m_goes_back() {
    program("probe").iter().for_each(goes_back);
}

#[test]
fn a_pc_goes_back() {
    rom("mixture").iter().for_each(goes_back);
}

pub fn with_disk() -> Option<Definition> {
    let mut disk = Disk::from_bytes(vec![0; BLOCKS as usize * BLOCK_BYTES], false);
    disk.slots = Slots::new(Box::new(std::sync::Mutex::new(Vec::new())), 8);
    let disks = vec![disk];
    Some(Definition {
        disks,
        ..image("disk")?
    })
}

#[test]
fn arm64_goes_back_with_one_processor_and_with_two() {
    let Some(mut definition) = with_disk() else { return };
    goes_back(&definition);
    definition.options.cpus = Some(Cpus { boot: 2, max: 2 });
    goes_back(&definition);
}

#[test]
fn a_machine_that_has_got_a_disk_boots_from_the_disks_of_the_snapshot() {
    let Some(definition) = with_disk() else { return };
    let mut machine = Machine::new(&definition).unwrap();
    assert_eq!(printed(&apply(&mut machine, &[act("a", CREATE)], 50_000)), "starts=1\n");
    assert_eq!(printed(&apply(&mut machine, &[Input::Reset], 50_000)), "starts=2\n");
    let disks = [definition.disks[0].clone(), Disk::from_bytes(vec![0; 512], false)];
    machine.change(&definition.macs, &disks, None).unwrap();
    assert!(machine.snapshots()[0].boots);
    let reverted = apply(&mut machine, &[act("a", SnapshotAction::Revert)], 50_000);
    assert_eq!(printed(&reverted), "starts=2\n");
}

#[test]
fn there_is_a_limit() {
    let Some(definition) = program("probe") else { return };
    let mut machine = Machine::new(&definition).unwrap();
    for number in 0..=SNAPSHOTS_MAX {
        apply(&mut machine, &[act(&number.to_string(), CREATE)], 100);
    }
    assert_eq!(machine.snapshots().len(), SNAPSHOTS_MAX);
}

#[test]
fn a_removed_block_is_stored_like_any_other() {
    assert_eq!(blake3::hash(&REMOVED_CONTENTS), REMOVED_BLOCK);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn each_snapshot_keeps_its_disk(steps in prop::collection::vec((0..9u8, 0..3u8, 0..BLOCKS * 8 - 100, 1..100u64), 1..40)) {
        let Some(definition) = with_disk() else { return Ok(()) };
        let (mut machine, mut store) = (Machine::new(&definition).unwrap(), Store::default());
        let (mut plain, mut kept) = (vec![0; BLOCKS as usize * BLOCK_BYTES], BTreeMap::new());
        apply(&mut machine, &[Input::PowerCut], 0);
        for (step, (kind, name, first, sectors)) in steps.into_iter().enumerate() {
            let (text, first) = (name.to_string(), if kind % 2 == 0 { first % 64 } else { first });
            match kind {
                0 => drop(kept.entry(name).or_insert_with(|| (apply(&mut machine, &[act(&text, CREATE)], 0), plain.clone()))),
                1 => {
                    apply(&mut machine, &[act(&text, SnapshotAction::Revert)], 0);
                    plain = kept.get(&name).map_or(plain, |(_, disk)| disk.clone());
                }
                2 => drop((apply(&mut machine, &[act(&text, SnapshotAction::Delete)], 0), kept.remove(&name))),
                3 => drop(store.pass(&definition, &mut machine)),
                4 => {
                    machine = store.pass(&definition, &mut machine);
                    machine.current_digest();
                    store.mark = Some(machine.mark());
                }
                _ => {
                    let bytes = vec![step as u8 % 4 * step as u8; sectors as usize * 512];
                    machine.disk_mut(0).unwrap().write(first * 512, &bytes).unwrap();
                    plain[first as usize * 512..][..bytes.len()].copy_from_slice(&bytes);
                }
            }
            let mut read = vec![0; plain.len()];
            machine.disks().next().unwrap().read(0, &mut read).unwrap();
            prop_assert!(read == plain, "step {step}");
        }
        store.pass(&definition, &mut machine);
    }
}
