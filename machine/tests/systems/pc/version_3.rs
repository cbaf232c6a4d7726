//! Hardware version 3 under a small driver of the older kind.

use crate::support::script::{again, typed};
use crate::support::{grant, printed, rom};
use machine::disk::Disk;
use machine::{Definition, Digest, Entry, HardwareVersion, Input, Machine, Pc, PcChoices};

const FOUND: &str = "interface 31237648, advice 20, hypercall 2, clock 0, overrun 1, disk features 10000000, sectors 1000, read 700, \
                     random bytes 8, MAC address 9090902, sent 9014, frame 2336, sense 3a, sense 28, CD 1, sense 28, CD 2, sense 3a";

/// All that the guest prints and sends while it gets frames and CDs, and its digests.
fn play(mut definition: Definition, is_cut: bool) -> (String, Vec<Digest>) {
    let frame = |to: [u8; 6], bytes: usize| Input::Frame {
        nic: 0,
        bytes: [&to[..], &vec![0; bytes - 6]].concat(),
    };
    let own = [2, 9, 9, 9, 9, 9];
    let mut steps = vec![(None, vec![]); 10];
    steps.push((
        None,
        vec![frame(definition.macs[0], 60), frame(own, 9019), frame(own, 9014)],
    ));
    steps.extend([None, Some(1), Some(1), Some(2), Some(2), None].map(|cd| (cd, vec![typed("c")])));
    let mut machine = Machine::new(&definition).unwrap();
    let (mut text, mut digests) = (String::new(), Vec::new());
    for (cd, inputs) in steps {
        definition.cd = cd.map(|byte| Disk::from_bytes(vec![byte; 4096], true));
        machine
            .change(&definition.macs, &definition.disks, definition.cd.as_ref())
            .unwrap();
        if is_cut {
            machine = again(&definition, &mut machine, digests.len() % 2 == 0);
        }
        let grant = grant(&machine, 2_000_000);
        let outputs = machine.apply(&Entry { inputs, grant });
        for (name, value) in printed(&outputs).lines().filter_map(|line| line.rsplit_once(' ')) {
            text += &format!(", {name} {:x}", u64::from_str_radix(value, 16).unwrap());
        }
        text.extend(
            outputs
                .frames
                .iter()
                .map(|frame| format!(", sent {}", frame.bytes.len())),
        );
        digests.push(machine.current_digest());
    }
    (text[2..].to_owned(), digests)
}

#[test]
fn an_older_driver_finds_what_it_needs_on_every_node() {
    let Some(mut definition) = rom("version_3") else { return };
    definition.options.pc = Some(Pc::of(HardwareVersion::V3));
    definition.disks = vec![Disk::from_bytes(vec![7; 2 << 20], false)];
    let first = play(definition.clone(), false);
    assert_eq!(first.0, FOUND);
    assert_eq!(play(definition.clone(), true), first);

    let choices = PcChoices {
        lacks_rng: true,
        rtc_offset_minutes: 330,
        ..PcChoices::default()
    };
    definition.choices = choices;
    let expected = FOUND
        .replace("clock 0", "clock 530")
        .replace("random bytes 8", "random bytes 0");
    assert_eq!(play(definition, true).0, expected);
}
