//! A guest that fills its disk: the same on every node, wherever the host keeps what was written.

use crate::support::{grant, image, printed, run, type_in};
use machine::disk::{Disk, Slots};
use machine::state::parts::Assembly;
use machine::{Definition, Digest, Entry, Input, Machine};
use std::sync::Mutex;

const QUOTA_BLOCKS: u64 = 0x100;
/// Entries, and the length of each in nanoseconds and instructions.
const ENTRIES: usize = 40;
const LONG: u64 = 50_000;

/// The guest, whose disk has so many blocks in memory.
fn definition(quota_blocks: u64, in_memory_max: usize) -> Option<Definition> {
    let mut definition = image("fill")?;
    definition.disks = vec![Disk {
        written_bytes_max: quota_blocks * 4096,
        slots: Slots::new(Box::new(Mutex::new(Vec::new())), in_memory_max),
        ..Disk::from_bytes(vec![0; 2 << 20], false)
    }];
    Some(definition)
}

/// What the guest printed, and the digest after each entry; `again` makes another machine of the present one.
fn story(definition: &Definition, again: fn(&Definition, Machine) -> Machine) -> (String, Vec<Digest>) {
    let mut machine = Machine::new(definition).unwrap();
    let (mut text, mut digests) = (String::new(), Vec::new());
    for entry in 0..ENTRIES {
        text += &match entry {
            30 => type_in(&mut machine, "!", LONG),
            _ => printed(&run(&mut machine, LONG)),
        };
        digests.push(machine.current_digest());
        machine.settle();
        machine = again(definition, machine);
    }
    (text, digests)
}

#[test]
fn a_guest_fills_its_disk_alike_on_all_nodes() {
    let Some(reference) = definition(QUOTA_BLOCKS, usize::MAX) else {
        return;
    };
    let (text, digests) = story(&reference, |_, machine| machine);
    let full = "blocks=100\nerror=1\nagain=0\nsecond=2\n";
    assert_eq!(text, format!("{full}!{full}"));
    for in_memory_max in [0, 1, 7, QUOTA_BLOCKS as usize / 2] {
        let definition = definition(QUOTA_BLOCKS, in_memory_max).unwrap();
        assert!(story(&definition, |_, machine| machine) == (text.clone(), digests.clone()));
    }
    let definition = definition(QUOTA_BLOCKS, 7).unwrap();
    let saved = |definition: &_, mut machine: Machine| Machine::restore(definition, &machine.save()).unwrap();
    assert!(
        story(&definition, saved) == (text.clone(), digests.clone()),
        "cut and restored"
    );
    let in_parts = |definition: &_, machine: Machine| {
        let mut assembly = Assembly::new(definition).unwrap();
        for block in machine.changed_since(None) {
            let contents = block.contents.map(|held| held.bytes());
            assembly.put(block.space, block.number, contents.as_deref()).unwrap();
        }
        assembly.finish(&machine.describe()).unwrap()
    };
    assert!(story(&definition, in_parts) == (text, digests), "from a checkpoint");
}

/// The guest's requests wait while its disk pauses, alike on all nodes, and none is lost.
#[test]
fn a_disk_that_pauses_is_slow_alike_on_all_nodes() {
    let Some(definition) = definition(QUOTA_BLOCKS, 7) else {
        return;
    };
    // What the disk holds after each entry of half a millisecond, and the digest.
    let story = |pause_ms: u16, is_cut: bool| {
        let (mut machine, mut story) = (Machine::new(&definition).unwrap(), Vec::new());
        run(&mut machine, 2 * LONG);
        for entry in 0..16 {
            let inputs = Vec::from_iter((entry == 0).then_some(Input::DiskPause(pause_ms)));
            let grant = grant(&machine, 10 * LONG);
            machine.apply(&Entry { inputs, grant });
            let blocks = machine.disks().next().unwrap().written_bytes() / 4096;
            story.push((blocks, machine.current_digest()));
            let saved = machine.save();
            if is_cut {
                machine = Machine::restore(&definition, &saved).unwrap();
            }
        }
        story
    };
    let (paused, free) = (story(4, false), story(0, false));
    assert!(paused == story(4, false) && paused == story(4, true));
    assert!(paused[0].0 > 0 && paused[0].0 == paused[4].0 && paused[4].0 < free[4].0);
    assert_eq!(paused[15].0, QUOTA_BLOCKS);
}

/// A machine cannot go on with a smaller quota than it has used, but with a larger one.
#[test]
fn a_saved_machine_fits_its_quota() {
    let Some(original) = definition(QUOTA_BLOCKS, 7) else {
        return;
    };
    let mut machine = Machine::new(&original).unwrap();
    (0..ENTRIES).for_each(|_| drop(run(&mut machine, LONG)));
    let state = machine.save();
    let resumed = |quota_blocks| Machine::resume(&definition(quota_blocks, 7).unwrap(), &state);
    let refused = resumed(QUOTA_BLOCKS - 1).err().unwrap().to_string();
    assert!(refused.contains("may not write more"), "{refused}");
    let mut larger = resumed(QUOTA_BLOCKS + 10).unwrap();
    assert!(type_in(&mut larger, "!", LONG * ENTRIES as u64).contains("blocks=10a\n"));
    assert!(Machine::restore(&definition(QUOTA_BLOCKS + 10, 7).unwrap(), &state).is_err());
}

/// The guest reads its second block after it has filled the disk, and keeps what its buffer had if that fails.
#[test]
fn a_lost_block_is_unreadable_alike_on_all_nodes() {
    let Some(definition) = definition(QUOTA_BLOCKS, 7) else {
        return;
    };
    fn lose(_: &Definition, mut machine: Machine) -> Machine {
        let disk = machine.disks().next().unwrap();
        if disk.block_hash(2).is_some() && disk.lost_blocks().next().is_none() {
            machine.lose((0, 1), 7.try_into().unwrap()).unwrap();
        }
        machine
    }
    let whole = story(&definition, lose);
    let full = "blocks=100\nerror=1\nagain=0\nsecond";
    assert_eq!(whole.0, format!("{full}=101\n!{full}=2\n"));
    assert!(whole == story(&definition, lose));
    assert!(
        whole
            == story(&definition, |it, machine| Machine::restore(
                it,
                &lose(it, machine).save()
            )
            .unwrap())
    );
}

#[test]
fn a_snapshot_brings_a_lost_block_back_as_lost() {
    let Some(definition) = definition(QUOTA_BLOCKS, 7) else {
        return;
    };
    let act = |machine: &mut Machine, action| {
        let (inputs, grant) = (
            vec![Input::Snapshot {
                name: "one".into(),
                action,
            }],
            grant(machine, 1),
        );
        assert_eq!(machine.apply(&Entry { inputs, grant }).failure, None);
    };
    let lost = |machine: &Machine| Vec::from_iter(machine.disks().next().unwrap().lost_blocks());
    let [once, twice, cut] = [false, false, true].map(|is_cut| {
        let mut machine = Machine::new(&definition).unwrap();
        run(&mut machine, 30 * LONG);
        act(&mut machine, machine::SnapshotAction::Create { real_ns: 0 });
        machine.lose((0, 5), 7.try_into().unwrap()).unwrap();
        machine.disk_mut(0).unwrap().write(5 * 4096, &[1; 4096]).unwrap();
        assert!(lost(&machine).is_empty());
        if is_cut {
            machine = Machine::restore(&definition, &machine.save()).unwrap();
        }
        act(&mut machine, machine::SnapshotAction::Revert);
        assert_eq!(lost(&machine), [5]);
        machine.digest()
    });
    assert_eq!([twice, cut], [once; 2]);
}
