//! A machine that fails by a mistake of ours. There is none to use, so the trace of device accesses makes one: it panics where a
//! device would, inside of a call of the engine.

use crate::support::{self, image, printed, program, run, type_in};
use machine::bus::{Access, Operation};
use machine::cortexm::Lockup;
use machine::disk::Disk;
use machine::{Activity, Definition, Digest, Disturbance, Entry, Flush, Input, Machine, Outputs, Ticks};

/// Length of an entry, in nanoseconds and instructions.
const LONG: u64 = 50_000;

/// The machine fails when the guest prints `!`.
fn fragile(mut machine: Machine) -> Machine {
    machine.set_trace(Some(Box::new(|access: &Access| {
        let printed = access.operation == Operation::Write(u32::from(b'!'));
        assert!(!printed, "no guest may be that loud");
    })));
    machine
}

fn entry(machine: &Machine, inputs: Vec<Input>) -> Entry {
    let grant = support::grant(machine, LONG);
    Entry { inputs, grant }
}

fn typed(text: &str) -> Input {
    let bytes = text.as_bytes().to_vec();
    Input::Serial { port: 0, bytes }
}

/// A guest that prints what it is sent, and counts its starts on its disk.
fn definition() -> Option<Definition> {
    let mut definition = image("disk")?;
    definition.disks = vec![Disk::from_bytes(vec![0; 4096], false)];
    Some(definition)
}

/// Two failures, each left by a reset, one of them in the entry of the failure.
fn history(machine: &Machine) -> Vec<Entry> {
    let inputs = [
        vec![],
        vec![typed("well")],
        vec![typed("so far!not printed")],
        vec![typed("nobody there")],
        vec![],
        vec![typed("lost"), Input::Reset],
        vec![typed("again")],
        vec![typed("and again!")],
        vec![Input::Reset, typed("once more!")],
        vec![Input::Reset],
        vec![typed("well")],
    ];
    let mut until = machine.time();
    let entries = inputs.into_iter().map(|inputs| {
        let mut entry = entry(machine, inputs);
        until.0 += LONG;
        entry.grant.until = until;
        entry
    });
    entries.collect()
}

fn apply(machine: &mut Machine, entry: &Entry) -> (Outputs, Digest) {
    (machine.apply(entry), machine.digest())
}

#[test]
fn it_stays_off_until_a_reset_and_keeps_its_disk() {
    let Some(definition) = definition() else { return };
    let mut machine = fragile(Machine::new(&definition).unwrap());
    assert_eq!(printed(&run(&mut machine, LONG)), "starts=1\n");
    let entry = entry(&machine, vec![typed("hear!hear")]);
    let outputs = machine.apply(&entry);
    assert_eq!(printed(&outputs), "hear!", "what it did before is done");
    assert_eq!(outputs.activity, Activity::Stopped);
    let why = outputs.failure.unwrap();
    assert!(
        why.starts_with("machine/tests/quick/failure.rs:") && why.ends_with(": no guest may be that loud"),
        "{why}"
    );
    assert!(outputs.executed > Ticks(0));

    let time = machine.time().0;
    assert_eq!(type_in(&mut machine, "anybody?", LONG), "");
    let outputs = run(&mut machine, LONG);
    assert_eq!(
        (outputs.executed, outputs.activity, outputs.failure),
        (Ticks(0), Activity::Stopped, None)
    );
    assert_eq!(machine.time().0, time + 2 * LONG, "time goes on");

    let reset = self::entry(&machine, vec![Input::Reset]);
    assert_eq!(printed(&machine.apply(&reset)), "starts=2\n");
    assert_eq!(type_in(&mut machine, "fine", LONG), "fine");
}

#[test]
fn the_same_failure_gives_the_same_machine() {
    let Some(definition) = definition() else { return };
    let fresh = || fragile(Machine::new(&definition).unwrap());
    let entries = history(&fresh());
    let mut machine = fresh();
    let reference: Vec<_> = entries.iter().map(|entry| apply(&mut machine, entry)).collect();
    let failed = reference.iter().map(|(outputs, _)| outputs.failure.is_some());
    let failed: Vec<_> = (0..)
        .zip(failed)
        .filter(|(_, failed)| *failed)
        .map(|(number, _)| number)
        .collect();
    assert_eq!(failed, [2, 7, 8]);

    // Cut and restored after each entry.
    let mut machine = fresh();
    for (number, (entry, expected)) in entries.iter().zip(&reference).enumerate() {
        assert_eq!(apply(&mut machine, entry), *expected, "entry {number}");
        machine = fragile(Machine::restore(&definition, &machine.save()).unwrap());
        assert_eq!(machine.digest(), expected.1, "restored after entry {number}");
    }
    // Stopped and flushed anywhere.
    for (seed, stop_every) in [(1, 3), (2, 700)] {
        let mut machine = fresh();
        machine.disturb(Some(Disturbance {
            seed,
            stop_every,
            flush: Flush::TranslationsAndTlb,
        }));
        for (number, (entry, expected)) in entries.iter().zip(&reference).enumerate() {
            assert_eq!(
                apply(&mut machine, entry),
                *expected,
                "entry {number}, stop every {stop_every}"
            );
        }
    }
    // As a debugger goes.
    let mut machine = fresh();
    for (entry, expected) in entries.iter().zip(&reference) {
        let mut pieces = machine.begin_pieces(entry);
        while machine.run_piece(&mut pieces).is_some() {}
        assert_eq!((machine.end_pieces(pieces), machine.digest()), *expected);
    }
}

#[test]
fn a_cortex_m_fails_alike() {
    let Some(definition) = program("probe") else { return };
    let mut machine = Machine::new(&definition).unwrap();
    machine.set_trace(Some(Box::new(|access: &Access| {
        assert_ne!(
            access.operation,
            Operation::Write(u32::from(b'=')),
            "in a call of the engine"
        );
    })));
    assert_eq!(printed(&run(&mut machine, LONG)), "up\n");
    assert_eq!(type_in(&mut machine, "c", LONG), "boots=");
    assert_eq!(
        (machine.activity(), machine.lockup()),
        (Activity::Stopped, Some(Lockup::Machine))
    );
    let restored = Machine::restore(&definition, &machine.save()).unwrap();
    assert_eq!(
        (restored.digest(), restored.activity()),
        (machine.digest(), Activity::Stopped)
    );
    let reset = entry(&machine, vec![Input::Reset]);
    assert_eq!(printed(&machine.apply(&reset)), "up\n");
}

/// Cut and restored at any entry: also at the one of the failure, whatever the guest's timers did then.
#[test]
fn it_is_restored_though_a_timer_had_fired() {
    let Some(definition) = image("late") else { return };
    let mut machine = fragile(Machine::new(&definition).unwrap());
    assert!(run(&mut machine, LONG).failure.is_some());
    let restored = Machine::restore(&definition, &machine.save()).map(|restored| restored.digest());
    assert_eq!(restored, Ok(machine.digest()));
}
