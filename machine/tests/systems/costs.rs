//! What slow instructions cost the guest, and that this is agreed: whatever a host has translated, and whenever it was started.

use std::collections::BTreeMap;

use crate::support::bad_guests::{Board, guest};
use crate::support::{image, printed, rom};
use machine::{AgreedTime, Definition, Digest, Disturbance, Entry, Flush, Grant, Machine, Outputs, Revision, Ticks};

/// Lets one count of an arm64 guest's clock (62.5 MHz) pass for each instruction. A PC's counts nanoseconds.
const COUNT_NS: u64 = 16;

fn run(machine: &mut Machine, ticks: u64) -> Outputs {
    let grant = Grant {
        ticks: Ticks(ticks),
        until: AgreedTime(machine.time().0 + ticks * COUNT_NS),
    };
    machine.apply(&Entry { inputs: vec![], grant })
}

/// What the program `costs` prints: names, and counts of the guest's clock.
fn costs(mut machine: Machine) -> BTreeMap<String, u64> {
    let text = printed(&run(&mut machine, 10_000_000));
    let lines = text.lines().map(|line| {
        let (name, value) = line.split_once('=').unwrap();
        (name.to_owned(), u64::from_str_radix(value, 16).unwrap())
    });
    lines.collect()
}

#[track_caller]
fn between(costs: &BTreeMap<String, u64>, name: &str, least: u64, most: u64) {
    assert!((least..=most).contains(&costs[name]), "{name}: {costs:?}");
}

#[test]
fn code_costs_when_it_is_new() {
    let Some(definition) = image("costs") else { return };
    let costs = costs(Machine::new(&definition).unwrap());
    // A block of sixteen instructions.
    between(&costs, "first", 1_000, 4_000);
    between(&costs, "again", 16, 100);
    between(&costs, "after a write to other code of the page", 3_000, 8_000);
    between(&costs, "after a write to another page", 16, 100);
    between(&costs, "flush", 400, 1_000);
    between(&costs, "device", 30, 100);
}

#[test]
fn code_costs_on_a_pc_when_it_is_new() {
    let Some(definition) = rom("costs") else { return };
    // Each measurement includes one RDTSC, which counts so much more in the second revision.
    for (revision, clock) in [(Revision::First, 0), (Revision::Second, 180)] {
        let mut machine = Machine::new(&definition).unwrap();
        machine.set_revision(revision);
        let mut costs = costs(machine);
        costs.values_mut().for_each(|value| *value = *value / COUNT_NS - clock);
        check_costs_of_a_pc(&costs);
    }
}

fn check_costs_of_a_pc(costs: &BTreeMap<String, u64>) {
    // A block of sixteen instructions.
    between(costs, "first", 1_000, 4_000);
    between(costs, "again", 16, 150);
    between(costs, "after a write to other code of the page", 3_000, 8_000);
    between(costs, "after a write to another page", 16, 150);
    // One instruction that lies over the end of a page.
    between(costs, "over a page end", 3_000, 8_000);
    between(costs, "over a page end again", 16, 150);
    between(costs, "over a page end, after a write to its second half", 2_000, 8_000);
    between(costs, "flush", 400, 1_500);
}

/// An entry in which no time passes brings instructions all the same.
#[test]
fn ports_cost_while_time_stands_still() {
    let Some(polls) = guest(Board::Pc, 30) else { return };
    let mut machine = Machine::new(&polls).unwrap();
    run(&mut machine, 1_000_000);
    let (seen, accesses) = std::sync::mpsc::channel();
    machine.set_trace(Some(Box::new(move |_| seen.send(()).unwrap())));
    let grant = Grant {
        ticks: Ticks(100_000),
        until: machine.time(),
    };
    machine.apply(&Entry { inputs: vec![], grant });
    let accesses = accesses.try_iter().count();
    assert!((1..=4_000).contains(&accesses), "{accesses} accesses");
}

/// How long the guests run, in instructions of an entry. The first two sizes end in the middle of what costs much.
const ENTRIES: [u64; 6] = [1_000_003, 7, 300_001, 2_000_000, 50_021, 1_000_000];

fn digests(machine: &mut Machine) -> Vec<(Ticks, Digest)> {
    let entries = ENTRIES.into_iter();
    entries
        .map(|ticks| (run(machine, ticks).executed, machine.digest()))
        .collect()
}

/// The guests that let a host translate, forget and look up most.
const GUESTS: [(Board, &[u64]); 2] = [
    (
        Board::Arm64,
        &[1, 2, 3, 4, 5, 6, 7, 8, 9, 17, 23, 25, 27, 33, 35, 36, 38, 40, 41],
    ),
    (
        Board::Pc,
        &[
            1, 2, 3, 4, 5, 6, 7, 8, 10, 11, 12, 14, 15, 16, 17, 20, 28, 56, 63, 64, 69, 70, 72,
        ],
    ),
];

/// Each of them, with its name.
fn guests() -> impl Iterator<Item = (String, Definition)> {
    let numbers = GUESTS
        .into_iter()
        .flat_map(|(board, numbers)| numbers.iter().map(move |&number| (board, number)));
    numbers.filter_map(|(board, number)| Some((format!("{board:?} {number}"), guest(board, number)?)))
}

#[test]
fn what_a_host_translated_is_never_seen() {
    for (name, definition) in guests() {
        let reference = digests(&mut Machine::new(&definition).unwrap());
        let small = digests(&mut Machine::with_code_buffer(&definition, Some(2)).unwrap());
        assert_eq!(small, reference, "{name}, a small code buffer");
        for (seed, stop_every) in [(1, 300), (2, 40_000)] {
            let mut machine = Machine::new(&definition).unwrap();
            machine.disturb(Some(Disturbance {
                seed,
                stop_every,
                flush: Flush::Translations,
            }));
            assert_eq!(digests(&mut machine), reference, "{name}, stops every {stop_every}");
        }
    }
}

#[test]
fn a_restored_machine_knows_the_same_code() {
    for (name, definition) in guests() {
        let (mut here, mut there) = (Machine::new(&definition).unwrap(), Machine::new(&definition).unwrap());
        for ticks in ENTRIES {
            there = Machine::restore(&definition, &there.save()).unwrap();
            here.settle(); // as all nodes do where a checkpoint may be taken
            assert_eq!(run(&mut here, ticks), run(&mut there, ticks), "{name}");
            assert_eq!(here.digest(), there.digest(), "{name}");
        }
    }
}

/// More code than can be known.
#[test]
fn all_code_is_forgotten_together() {
    for board in [Board::Arm64, Board::Pc] {
        if let Some(definition) = guest(board, 4) {
            forgets_all_code(&definition);
        }
    }
}

fn forgets_all_code(definition: &Definition) {
    let (mut here, mut there) = (
        Machine::new(definition).unwrap(),
        Machine::with_code_buffer(definition, Some(8)).unwrap(),
    );
    for entry in 0..50 {
        assert_eq!(run(&mut here, 3_000_000), run(&mut there, 3_000_000), "entry {entry}");
        if entry % 20 == 19 {
            there = Machine::restore(definition, &there.save()).unwrap();
            here.settle();
            assert_eq!(here.digest(), there.digest(), "entry {entry}");
        }
    }
}

/// Each reset copies kernel and initramfs.
#[test]
fn a_reset_costs_what_it_loads() {
    let Some(mut resets) = guest(Board::Arm64, 39) else {
        return;
    };
    if let machine::Boot::Linux { initramfs, .. } = &mut resets.boot {
        *initramfs = vec![1; 16 << 20];
    }
    let mut machine = Machine::new(&resets).unwrap();
    run(&mut machine, 3_000_000);
    let resets = machine.counters().resets;
    assert!((1..=6).contains(&resets), "{resets} resets");
}
