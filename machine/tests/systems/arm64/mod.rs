//! Test programs on the board virt-arm64: exceptions, firmware, timers, code that changes, and all of it cut anywhere.

mod architecture;
mod encodings;
mod instructions;

use crate::support::{self, another_host, image, image_file, printed, run};
use machine::disk::Disk;
use machine::{
    Activity, AgreedTime, Boot, Definition, Digest, Disturbance, Entry, Flush, Grant, Input, Machine, StateError, Ticks,
};

const MS: u64 = 1_000_000;

const TRAPS: &str = "load: count=1 esr=96000010 far=b000000
store: count=1 esr=96000050 far=b000008
store of 8 bytes: count=1 esr=96000050 far=b000010
pair: count=1 esr=96000010 far=b000020
vector: count=1 esr=96000010 far=b000030
call: count=1 esr=86000010 far=b000000
undefined: count=1 esr=2000000 far=0
unknown system register: count=1 esr=2000000 far=0
unknown timer register: count=1 esr=2000000 far=0
register of EL2: count=1 esr=2000000 far=0
write of the counter: count=1 esr=2000000 far=0
stack pointer in use: count=6 esr=2000000 far=0
sp_el0=1232
breakpoint: count=1 esr=f2000007 far=0
supervisor call: count=1 esr=56000009 far=0
walk: count=1 esr=96000016 far=80000000
";
const FIRMWARE: &str = "boots=1\nel=1\ndaif=3c0\nsctlr=0\ncntfrq=3b9aca0\nversion=10001\nfeatures=0\naffinity=0
cpu on=fffffffffffffffc\nunknown=ffffffffffffffff\nboots=2\nel=1\ndaif=3c0\nsctlr=0\ncntfrq=3b9aca0\ntpidr=0\n";
const TIMERS: &str = "runs=1\nnot yet=1\nearly=0\nmasked=0\npending=1\ntaken=1\nid=1b\nticks=1f5\nid=1e\npast=1f6
cntkctl=0\ncntkctl=2a3\n";
const MEMORY: &str = "alias=0\nin place=0\nfailed=0\ncell=1f4\ndisturbed=1
alias=0\nin place=0\nfailed=0\ncell=3ed\ndisturbed=1
alias=0\nin place=0\nfailed=0\ncell=5e6\ndisturbed=1
alias=0\nin place=0\nfailed=0\ncell=7df\ndisturbed=1\n";
const STEP: &str = "cleared=6\nsyndromes=ad4912248e9f3a5e\nset=4\nsyndromes=44891000ce9f3a52
written=6\nsyndromes=ad4912248e9f3a5e
illegal return=4\nsyndromes=44891000ce9f3a52\nfirst of a page=2\nsyndromes=44000000ce9c0022\nvalue=2
";
const CRYPTO: &str = "aese=26dbd369275ca139
aesd=29cd9821857d004b
aesmc=9376308c6078cf4
aesimc=5877a0d1a84df813
aesmc in place=6d919b55cf7e4b14
aese twice=5be1ba1f2ced4b53
sha1c=7e87949d51414231
sha1p=f92f43037cef62db
sha1m=30d25da0f5ade847
sha1h=5fa4ce8c9456db9a
sha1su0=dadb4fddea31226b
sha1su1=a67fa50035f6ff57
sha256h=9c1126c51aad7be5
sha256h2=765f50ade6db0f5c
sha256h of itself=b0ca5a9870eeaab9
sha256h2 of itself=7d1053e3b2cebd57
sha256su0=821b5ba7da847937
sha256su1=dba583e310c9fc9e
sha256su1 of itself=c6fc72f7432864e5
pmull=c3f8c75464b9ea63
pmull2=c850c7a4ac08c44a
pmull in place=c3770e62e4d2eede
pmull of bytes=86dadfb3085053de
crc32=80ee7b9c002df93a
";
/// Programs that switch the machine off at their end, what they print until then, and entries in which to cut them: of odd
/// lengths, so that cuts fall everywhere, also between a load-exclusive and its store.
const PROGRAMS: [(&str, &str, u64); 12] = [
    ("traps", TRAPS, 997),
    ("firmware", FIRMWARE, 997),
    ("timers", TIMERS, 997),
    ("memory", MEMORY, 9_973),
    ("places", "calls=e10\nwrong=0\n", 9_973),
    ("processes", "wrong=0\n", 9_973),
    ("crypto", CRYPTO, 9_973),
    ("step", STEP, 97),
    ("simd", "hash=b7e46076d018b0ad\nsome were none=1\n", 9_973),
    ("halves", "hash=5a87a7e195ca943f\nfaults=c8b\n", 99_991),
    ("integers", "hash=ccc7063626e2ee6f\nexceptions=0\n", 99_991),
    ("floats", "hash=82f48eb5c034e0d5\n", 99_991),
];

/// Runs entries of `ns` nanoseconds, an instruction each, until the guest stops; what it printed, and the digest after each.
fn run_to_end(machine: &mut Machine, ns: u64) -> (String, Vec<Digest>) {
    let (mut text, mut digests) = (String::new(), Vec::new());
    while machine.activity() != Activity::Stopped {
        assert!(digests.len() < 6000, "it goes on and on; until now:\n{text}");
        text += &printed(&run(machine, ns));
        digests.push(machine.digest());
    }
    (text, digests)
}

#[test]
fn programs_print_what_they_should() {
    for (name, expected, _) in PROGRAMS {
        let Some(definition) = image(name) else { return };
        let mut machine = Machine::new(&definition).unwrap();
        let (text, _) = run_to_end(&mut machine, 10 * MS);
        assert_eq!(text, expected, "{name}");
        assert_eq!(run(&mut machine, MS).executed, Ticks(0), "{name} is off");
    }
}

#[test]
fn programs_print_the_same_on_qemu() {
    for (name, expected, _) in PROGRAMS {
        let Some(file) = image_file(name) else { return };
        if let Some(text) = support::printed_on_qemu(&file, 1) {
            assert_eq!(text, expected, "{name} on QEMU");
        }
        std::fs::remove_file(file).unwrap();
    }
}

#[test]
fn programs_cut_and_restored_anywhere_go_on_equally() {
    for (name, expected, ns) in PROGRAMS {
        let Some(definition) = image(name) else { return };
        let (text, digests) = run_to_end(&mut Machine::new(&definition).unwrap(), ns);
        assert_eq!(text, expected);
        let mut machine = Machine::new(&definition).unwrap();
        let mut text = String::new();
        for (cut, digest) in digests.iter().enumerate() {
            text += &printed(&run(&mut machine, ns));
            assert_eq!(machine.digest(), *digest, "{name}, entry {cut}");
            let state = machine.save();
            machine = Machine::restore(&definition, &state).unwrap();
            assert_eq!(machine.digest(), *digest, "{name}, restored after entry {cut}");
        }
        assert_eq!(text, expected);
    }
}

/// Alone, as QEMU 7.2 gives another answer.
#[test]
fn a_large_page_is_forgotten_as_a_whole() {
    let Some(definition) = image("large_page") else { return };
    let (text, _) = run_to_end(&mut Machine::new(&definition).unwrap(), 10 * MS);
    assert_eq!(text, "wrong=0\n");
}

/// Alone, as QEMU 7.2 does not have that.
#[test]
fn a_half_of_the_address_space_can_be_hidden_from_programs() {
    let Some(definition) = image("hidden") else { return };
    let (text, _) = run_to_end(&mut Machine::new(&definition).unwrap(), 10 * MS);
    let [none, fault] = ["0", "96000004"]; // a data abort: translation fault, level 0
    let halves = [(none, none), (fault, none), (none, fault), (fault, fault)];
    let halves = halves.map(|(lower, upper)| format!("lower={lower}\nupper={upper}\n"));
    assert_eq!(text, format!("feature=1\n{}", halves.concat()));
}

/// Linux clears access flags without an invalidation, and the fault comes when the TLB forgot the page. So what the TLB knows
/// must not depend on what a node translated and still has.
#[test]
fn access_flags_do_not_depend_on_translations() {
    let Some(definition) = image("access_flag") else { return };
    let ns = 99_991;
    let new = |code_buffer| Machine::with_code_buffer(&definition, code_buffer).unwrap();
    let reference = run_to_end(&mut new(None), ns);
    assert_eq!(reference.0, "wrong=0\nsome faults=1\n");
    assert_eq!(run_to_end(&mut new(Some(4)), ns), reference, "a small code buffer");
    for (seed, stop_every) in [(1, 50), (2, 700), (3, 20_000)] {
        let mut machine = new(None);
        machine.disturb(Some(Disturbance {
            seed,
            stop_every,
            flush: Flush::Translations,
        }));
        assert_eq!(run_to_end(&mut machine, ns), reference, "stop every {stop_every}");
    }
    // A checkpoint makes a machine forget its TLB, also the one that goes on.
    let (mut here, mut there) = (new(None), new(None));
    while here.activity() != Activity::Stopped {
        run(&mut here, ns);
        run(&mut there, ns);
        there = Machine::restore(&definition, &there.save()).unwrap();
        here.save();
        assert_eq!(here.digest(), there.digest());
    }
}

/// The output of one of these tests on a host without extensions.
fn on_another_host(test: &str) -> Option<String> {
    let output = another_host()?.args(["--exact", test, "--nocapture"]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
    Some(text)
}

/// What a program prints, and the state in which it ends, as a line. `None` where it cannot be built.
fn last_state(name: &str) -> Option<String> {
    let mut machine = Machine::new(&image(name)?).unwrap();
    let (text, _) = run_to_end(&mut machine, MS);
    Some(format!("state of {name} after {text:?}: {:02x?}", machine.digest()))
}

/// For a host to compare with another one. `vectors` shows where blocks end.
#[test]
fn programs_end_in_these_states() {
    for name in PROGRAMS.map(|(name, _, _)| name).into_iter().chain(["vectors"]) {
        let Some(state) = last_state(name) else { return };
        println!("\n{state}");
    }
}

/// The engine uses instructions that not every host has.
#[test]
fn programs_end_in_the_same_states_on_another_host() {
    let Some(there) = on_another_host("arm64::programs_end_in_these_states") else {
        return;
    };
    for name in PROGRAMS.map(|(name, _, _)| name).into_iter().chain(["vectors"]) {
        let Some(state) = last_state(name) else { return };
        assert!(there.lines().any(|line| line == state), "{state}\nand there:\n{there}");
    }
}

/// A machine saved under one log goes on under another, years later: the guest's counter does not see the time in
/// between, so it prints what it would have printed, and every node computes the same.
#[test]
fn a_saved_machine_goes_on_at_another_time() {
    let Some(definition) = image("timers") else { return };
    let elsewhere = Definition {
        seed: [9; 32],
        start: AgreedTime(definition.start.0 + 100_000_000_000_000_000),
        ..definition.clone()
    };
    let ns = 997;
    let (expected, digests) = run_to_end(&mut Machine::new(&definition).unwrap(), ns);
    let mut machine = Machine::new(&definition).unwrap();
    let mut before = String::new();
    for cut in 0..digests.len() {
        before += &printed(&run(&mut machine, ns));
        if ![1, 2, 3].map(|quarter| quarter * digests.len() / 4).contains(&cut) {
            continue;
        }
        let state = machine.save();
        assert_eq!(
            Machine::restore(&elsewhere, &state).err(),
            Some(StateError::OtherDefinition),
            "what happens next is not the same there"
        );
        let mut here = Machine::resume(&elsewhere, &state).unwrap();
        let mut there = Machine::resume(&elsewhere, &state).unwrap();
        assert_eq!(here.time(), elsewhere.start);
        let (text, after) = run_to_end(&mut here, ns);
        assert_eq!(before.clone() + &text, expected, "saved after entry {cut}");
        // cut and restored in the middle of its new life
        for (entry, digest) in after.into_iter().enumerate() {
            run(&mut there, ns);
            assert_eq!(there.digest(), digest);
            if entry % 40 == 7 {
                there = Machine::restore(&elsewhere, &there.save()).unwrap();
            }
        }
    }
    let larger = Definition {
        ram_bytes: definition.ram_bytes * 2,
        ..elsewhere
    };
    let state = machine.save();
    assert_eq!(
        Machine::resume(&larger, &state).err(),
        Some(StateError::OtherDefinition)
    );
}

#[test]
fn where_the_engine_stops_is_never_seen() {
    for (name, _, _) in PROGRAMS {
        let Some(definition) = image(name) else { return };
        let reference = run_to_end(&mut Machine::new(&definition).unwrap(), 50_021);
        for (seed, stop_every, flush) in [
            (1, 1, Flush::Nothing),
            (2, 13, Flush::TranslationsAndTlb),
            (3, 700, Flush::TranslationsAndTlb),
            (4, 1 << 40, Flush::TranslationsAndTlb),
        ] {
            if name == "memory" && stop_every < 100 {
                continue; // it would take a minute
            }
            let mut machine = Machine::new(&definition).unwrap();
            machine.disturb(Some(Disturbance {
                seed,
                stop_every,
                flush,
            }));
            assert_eq!(
                run_to_end(&mut machine, 50_021),
                reference,
                "{name}, stop every {stop_every}"
            );
        }
    }
}

/// An entry may end with what it costs to find the next block.
#[test]
fn a_stop_behind_an_invalidation_is_never_seen() {
    let Some(definition) = image("walks") else { return };
    let (mut calm, mut disturbed) = (Machine::new(&definition).unwrap(), Machine::new(&definition).unwrap());
    disturbed.disturb(Some(Disturbance {
        seed: 1,
        stop_every: 300,
        flush: Flush::Nothing,
    }));
    for ns in (0..300).map(|entry| 230_000 + 97 * entry) {
        assert_eq!(run(&mut disturbed, ns), run(&mut calm, ns), "entry of {ns}");
    }
    assert_eq!(disturbed.digest(), calm.digest());
}

#[test]
fn every_system_register_is_saved() {
    let Some(definition) = image("registers") else { return };
    let mut machine = Machine::new(&definition).unwrap();
    let mut text = String::new();
    while !text.ends_with("ready\n") {
        text += &printed(&run(&mut machine, 10 * MS));
        assert!(
            machine.activity() != Activity::Stopped && machine.time().0 < 10_000 * MS,
            "{text}"
        );
    }
    let finish = |machine: &mut Machine| {
        let inputs = vec![Input::Serial {
            port: 0,
            bytes: vec![b'x'],
        }];
        let grant = Grant {
            ticks: Ticks(400 * MS),
            until: AgreedTime(machine.time().0 + 400 * MS),
        };
        printed(&machine.apply(&Entry { inputs, grant }))
    };
    let state = machine.save();
    let mut restored = Machine::restore(&definition, &state).unwrap();
    let (here, there) = (finish(&mut machine), finish(&mut restored));
    assert!(here.contains("hash="), "{text}{here}");
    assert_eq!(here, there, "after {text}");
}

#[test]
fn a_disk_read_over_code_is_executed() {
    let Some(mut definition) = image("dma") else { return };
    let sectors = (0..64u32).flat_map(|number| {
        let mut sector = [0; 512];
        sector[..4].copy_from_slice(&(0x5280_0000 | number << 5).to_le_bytes()); // mov w0, #number
        sector[4..8].copy_from_slice(&0xd65f_03c0u32.to_le_bytes()); // ret
        sector
    });
    definition.disks = vec![Disk::from_bytes(sectors.collect(), false)];
    let mut machine = Machine::new(&definition).unwrap();
    let (text, digests) = run_to_end(&mut machine, MS);
    assert_eq!(text, "magic=74726976\ndevice=2\nwrong=0\n");
    let mut restored = Machine::new(&definition).unwrap();
    for digest in digests {
        run(&mut restored, MS);
        restored = Machine::restore(&definition, &restored.save()).unwrap();
        assert_eq!(restored.digest(), digest);
    }
}

#[test]
fn the_power_button_reaches_the_guest() {
    let Some(definition) = image("button") else { return };
    let mut machine = Machine::new(&definition).unwrap();
    assert_eq!(printed(&run(&mut machine, MS)), "ready\n");
    let press = |machine: &mut Machine| {
        let inputs = vec![Input::PowerButton];
        let grant = support::grant(machine, 10 * MS);
        machine.apply(&Entry { inputs, grant });
        let mut restored = Machine::restore(&definition, &machine.save()).unwrap();
        let (text, digests) = run_to_end(&mut restored, 7 * MS);
        assert_eq!(run_to_end(machine, 7 * MS), (text.clone(), digests));
        text
    };
    assert_eq!(press(&mut machine), "presses=1\n");
    assert_eq!(machine.counters().inputs_dropped, 0);
}

#[test]
fn a_guest_that_only_takes_exceptions_uses_up_its_grants() {
    let Some(definition) = image("exceptions") else { return };
    let mut machine = Machine::new(&definition).unwrap();
    assert_eq!(printed(&run(&mut machine, MS)), "going\n");
    let outputs = run(&mut machine, MS);
    assert_eq!(outputs.activity, Activity::Busy);
    // Nothing stops within an exception, which counts as several instructions.
    assert!((MS..MS + 1_000).contains(&outputs.executed.0), "{:?}", outputs.executed);
    let mut restored = Machine::restore(&definition, &machine.save()).unwrap();
    run(&mut machine, MS);
    run(&mut restored, MS);
    assert_eq!(machine.digest(), restored.digest());
}

/// The same program with a seed that is derived from `number`.
fn seeded(definition: &Definition, number: u64) -> Definition {
    let mut kernel = support::kernel(definition);
    kernel[32..40].copy_from_slice(&number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes());
    support::with_kernel(definition, kernel)
}

/// The guest may destroy itself, by whatever instructions, but nothing else.
#[test]
fn instructions_that_nobody_meant_harm_only_the_guest() {
    let Some(definition) = image("random") else { return };
    for seed in 1..=100u64 {
        let definition = seeded(&definition, seed);
        let mut machine = Machine::new(&definition).unwrap();
        run(&mut machine, MS / 10);
        let mut restored = Machine::restore(&definition, &machine.save()).unwrap();
        run(&mut machine, MS / 20);
        run(&mut restored, MS / 20);
        assert_eq!(machine.digest(), restored.digest(), "seed {seed}");
    }
}

#[test]
fn the_size_of_the_code_buffer_is_never_seen() {
    let Some(definition) = image("memory") else { return };
    let reference = run_to_end(&mut Machine::new(&definition).unwrap(), 50_021);
    for mib in [4, 8, 32] {
        let mut machine = Machine::with_code_buffer(&definition, Some(mib)).unwrap();
        assert_eq!(run_to_end(&mut machine, 50_021), reference, "{mib} MiB");
    }
}

#[test]
fn definitions_that_make_no_machine_say_why() {
    let Some(good) = image("traps") else { return };
    let error = |definition: Definition| Machine::new(&definition).err().unwrap().to_string();
    for (ram_bytes, part) in [
        (1, "RAM"),
        (16 << 20, "RAM"),
        (1 << 40, "RAM"),
        ((64 << 20) + 4096, "RAM"),
    ] {
        let definition = Definition {
            ram_bytes,
            ..good.clone()
        };
        assert!(error(definition).contains(part), "{ram_bytes}");
    }
    for (firmware, part) in [
        (vec![], "empty"),
        (vec![0; 1000], "empty"),
        (vec![1; (64 << 20) + 1], "the flash 67108864"),
        (b"\x7fELF and so on".to_vec(), "objcopy"),
    ] {
        let definition = Definition {
            boot: Boot::Firmware(firmware),
            ..good.clone()
        };
        assert!(error(definition).contains(part), "{part}");
    }
}

/// The guest may write any system register, with any value and with its MMU on: the host must survive that.
#[test]
fn system_registers_that_nobody_meant_harm_only_the_guest() {
    let Some(definition) = image("system") else { return };
    let from: u64 = option_env!("SEEDS_FROM").map_or(1, |from| from.parse().unwrap());
    let mut printed_all = 0;
    for seed in from..from + 150 {
        let definition = seeded(&definition, seed);
        let mut machine = Machine::new(&definition).unwrap();
        eprintln!("seed {seed}");
        let outputs = run(&mut machine, MS / 10);
        printed_all += printed(&outputs).len();
        let mut restored = Machine::restore(&definition, &machine.save()).unwrap();
        let one = run(&mut machine, MS / 20);
        run(&mut restored, MS / 20);
        assert_eq!(machine.digest(), restored.digest(), "seed {seed}");
        for outputs in [outputs, one] {
            assert_eq!(outputs.failure, None, "seed {seed}");
        }
    }
    println!("{printed_all} dots");
}
