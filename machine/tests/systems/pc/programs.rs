//! Programs without anything below them, whose results would tell what the engine remembers or where it stopped.

use crate::support::{another_host, disturbed, printed, rom, run, seeded};
use machine::{Activity, Digest, Disturbance, Entry, Flush, Input, Machine};

const MS: u64 = 1_000_000;

/// What it prints in 60 ms, in entries of `entry_ns`, and its state then.
fn result(machine: &mut Machine, entry_ns: u64) -> (String, Digest) {
    let text = (0..60 * MS / entry_ns).map(|_| printed(&run(machine, entry_ns)));
    (text.collect(), machine.digest())
}

#[test]
fn where_the_engine_stops_is_never_seen() {
    let Some(definition) = rom("mixture") else { return };
    let expected = result(&mut Machine::new(&definition).unwrap(), MS);
    assert!(expected.0.lines().count() > 5, "{}", expected.0);
    let ways = [
        (1, Flush::Nothing),
        (50, Flush::Translations),
        (3000, Flush::TranslationsAndTlb),
    ];
    for (mut machine, how) in disturbed(&definition, ways) {
        assert_eq!(result(&mut machine, MS), expected, "{how}");
    }
    for mib in [4, 32] {
        let mut machine = Machine::with_code_buffer(&definition, Some(mib)).unwrap();
        assert_eq!(result(&mut machine, MS), expected, "{mib} MiB");
    }
}

/// Also in the middle of a block that rewrites itself, in the shadow of STI, and while it waits.
#[test]
fn cut_and_restored_anywhere() {
    let Some(definition) = rom("mixture") else { return };
    let entry_ns = 9_999;
    let (mut whole, mut cut) = (Machine::new(&definition).unwrap(), Machine::new(&definition).unwrap());
    for entry in 0..1500 {
        let outputs = run(&mut whole, entry_ns);
        assert_eq!(run(&mut cut, entry_ns), outputs, "entry {entry}");
        if entry % 5 == 0 {
            let state = cut.save();
            whole.save(); // it forgets translations of addresses, as a restored one has none
            cut = Machine::restore(&definition, &state).unwrap();
            assert!(cut.save() == state, "entry {entry}");
        }
    }
    assert_eq!(whole.digest(), cut.digest());
}

/// The x87's functions do not come from the host.
#[test]
fn the_same_on_another_processor() {
    let Some(definition) = rom("mixture") else { return };
    let found = format!("result {:?}", result(&mut Machine::new(&definition).unwrap(), MS));
    println!("{found}");
    if is_emulated() {
        return;
    }
    is_printed_on_another_host("pc::programs::the_same_on_another_processor", &found);
}

/// Runs the `test` once more, on an emulated processor.
pub fn is_printed_on_another_host(test: &str, found: &str) {
    let Some(mut host) = another_host() else { return };
    let there = host
        .args(["--exact", test, "--nocapture"])
        .env(EMULATED, "1")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&there.stdout);
    assert!(text.contains(found), "{found}\n{text}\n{there:?}");
}

const EMULATED: &str = "QUORATE_TEST_EMULATED";

#[allow(clippy::disallowed_methods)] // the other process of this test
pub fn is_emulated() -> bool {
    std::env::var_os(EMULATED).is_some()
}

/// A triple fault, and a reset from outside, begin anew.
#[test]
fn a_reset_begins_anew() {
    let Some(definition) = rom("mixture") else { return };
    let mut machine = Machine::new(&definition).unwrap();
    run(&mut machine, MS);
    let before = machine.registers();
    let entry = Entry {
        inputs: vec![Input::Reset],
        ..Entry::default()
    };
    machine.apply(&entry);
    let reset = Machine::new(&definition).unwrap().registers();
    assert_ne!(before, reset);
    assert_eq!(machine.registers(), reset);
}

/// Overflows, numbers that are none, lengths without an opposite, breakpoints, a missing task: the guest goes on after each.
#[test]
fn no_instruction_harms_the_host() {
    let Some(definition) = rom("hostile") else { return };
    let mut machine = Machine::new(&definition).unwrap();
    let (text, _) = result(&mut machine, MS);
    assert_eq!(text, format!("ab{}ghij\n", "cdef".repeat(5)));
}

/// The guest may destroy itself, by whatever instructions, but nothing else.
#[test]
fn instructions_that_nobody_meant_harm_only_the_guest() {
    let Some(definition) = rom("random") else { return };
    let (mut resets, mut busy) = (0, 0);
    for seed in 1..=100u64 {
        let definition = seeded(&definition, seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let mut machine = Machine::new(&definition).unwrap();
        run(&mut machine, MS / 2);
        let mut restored = Machine::restore(&definition, &machine.save()).unwrap();
        restored.disturb(Some(Disturbance {
            seed,
            stop_every: 100,
            flush: Flush::Translations,
        }));
        let outputs = run(&mut machine, MS / 2);
        assert_eq!(outputs.failure, None, "seed {seed}");
        assert_eq!(run(&mut restored, MS / 2), outputs, "seed {seed}");
        assert_eq!(machine.digest(), restored.digest(), "seed {seed}");
        resets += machine.counters().resets;
        busy += u32::from(machine.activity() == Activity::Busy);
    }
    assert!(resets > 0 && busy > 20, "{resets} resets, {busy} busy guests");
}

/// Firmware believes what it finds in the clock's memory, so an operator must be able to undo what a guest wrote there.
#[test]
fn clearing_the_firmware_clears_the_memory_of_the_clock() {
    // Prints byte 0x0f, and sets it to 1.
    const PROGRAM: &[u8; 16] = b"\xb0\x0f\xe6\x70\xe4\x71\xba\xf8\x03\xee\xb0\x01\xe6\x71\xf4\xf4";
    let Some(mut definition) = rom("mixture") else { return };
    definition.boot = machine::Boot::Firmware(PROGRAM.repeat(1024));
    let mut machine = Machine::new(&definition).unwrap();
    for (input, found) in [(Input::Reset, "\0"), (Input::Reset, "\x01"), (Input::Clear, "\0")] {
        machine.apply(&Entry {
            inputs: vec![input],
            ..Entry::default()
        });
        assert_eq!(printed(&run(&mut machine, MS)), found);
    }
}
