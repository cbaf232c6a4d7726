//! What instructions count is part of the format: each revision keeps its numbers, on all hosts.

use machine::{Definition, Machine, Revision};

use crate::support::bad_guests::{Board, guest};
use crate::support::{printed, run};

/// What a guest of `programs/pc/bad_v3.c` does, and about the ticks for doing it once, in each revision.
const COSTS: [(u64, &str, [u64; 2]); 5] = [
    (2, "fuses the smallest numbers", [81, 81]),
    (15, "in ring 3 adds vectors", [1, 1]),
    (17, "in ring 3 fuses the smallest numbers", [81, 19]),
    (26, "in ring 3 fuses NaNs over page ends", [110, 48]),
    (27, "in ring 3 takes a sine", [282, 4444]),
];
const TICKS: u64 = 2_000_000;
/// So often a round does it.
const REPEATS: u64 = 30;

fn started(definition: &Definition, revision: Revision, name: &str) -> Machine {
    let mut machine = Machine::new(definition).unwrap();
    machine.set_revision(revision);
    assert_eq!(printed(&run(&mut machine, TICKS)).trim(), name);
    machine
}

fn rounds(machine: &Machine) -> u64 {
    machine.registers().iter().find(|(name, _)| *name == "R15").unwrap().1 as u64
}

#[test]
fn each_revision_counts_the_same_with_and_without_direct_code() {
    for (number, name, expected) in COSTS {
        let Some(definition) = guest(Board::PcV3, number) else {
            return;
        };
        let counted = [Revision::First, Revision::Second].map(|revision| {
            let mut machine = started(&definition, revision, name);
            let mut portable = Machine::restore(&definition, &machine.save()).unwrap();
            portable.use_portable_code();
            let before = rounds(&machine);
            run(&mut machine, TICKS);
            run(&mut portable, TICKS);
            assert_eq!(portable.digest(), machine.digest(), "{name}");
            TICKS / REPEATS / (rounds(&machine) - before)
        });
        assert_eq!(counted, expected, "{name}");
    }
}
