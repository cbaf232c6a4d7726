//! Which entries give a PC a new generation ID. The machine's tests have the guest's side.

use quorate_protocol::log::Term;
use quorate_store::ERA_TERMS;

use super::*;

/// The machine's digest after entries with these terms and ids. Its firmware only halts.
fn after(entries: &[(u64, u128)]) -> machine::Digest {
    let mut pc = Definition {
        board: "pc-x86-64".into(),
        boot: machine::Boot::Firmware(vec![0xf4; 256 << 10]),
        ram_bytes: 64 << 20,
        ..definition()
    };
    pc.options.pc = Some(machine::Pc::of(machine::HardwareVersion::V4));
    let mut last = Entry::genesis([7; 32], AgreedTime(0));
    let mut guest = Guest::new(&pc, &[], None, &last).unwrap();
    for (term, id) in entries {
        let (ticks, until) = (100, AgreedTime(last.grant.until.0 + 1_000_000));
        last = Entry::after(&last, Term(*term), *id, Vec::new(), Grant { ticks, until });
        guest.apply(&last);
        guest = Guest::restore(&pc, &[], &guest.save()).unwrap();
    }
    guest.machine_mut().current_digest()
}

#[test]
fn a_new_era_changes_the_generation_and_a_new_term_does_not() {
    let (plain, restored) = (after(&[(1, 1); 3]), [(1, 1), (ERA_TERMS + 1, 1), (ERA_TERMS + 1, 1)]);
    assert_eq!(after(&[(1, 1), (2, 2), (3, 3)]), plain, "failovers");
    assert_ne!(after(&restored), plain);
    assert_eq!(after(&restored), after(&[restored[0], restored[1], (ERA_TERMS + 2, 2)]));
    assert_ne!(
        after(&restored),
        after(&[restored[0], (ERA_TERMS + 1, 2), restored[2]]),
        "a second restore"
    );
}
