//! The PC with hardware version 2.

use super::programs::{alike_on_every_host, on_every_host, side_by_side};
use super::{Host, Run, linux, with_cpus};
use crate::support::script::typed;
use crate::support::{self, rom, seeded, with_v3};
use machine::disk::Disk;
use machine::{Activity, Boot, Definition, Disturbance, Flush, Input, Machine, Pc};
use std::process::Command;

pub(super) fn pc(mut definition: Definition, boot: u8, max: u8) -> Definition {
    let uuid = 0x0011_2233_4455_6677_8899_aabb_ccdd_eeff_u128.to_be_bytes();
    definition.options.pc = Some(Pc { uuid, ..Pc::default() });
    with_cpus(definition, boot, max)
}

#[test]
fn the_chipset_is_as_on_qemu() {
    let Some(definition) = rom("chipset") else { return };
    let definition = pc(definition, 3, 3);
    let run = |host| {
        let mut run = Run::new(&definition, host, 499_979, 13);
        run.until(vec![], "end 0000000000000000\n");
        run
    };
    let reference = on_every_host(run);

    if Command::new("qemu-system-x86_64").arg("-version").output().is_err() {
        return support::skip("qemu-system-x86_64 is not installed (Debian: qemu-system-x86)");
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, definition.boot.firmware().unwrap()).unwrap();
    let arguments = "200 qemu-system-x86_64 -smp 3 -icount shift=4,sleep=off -no-reboot -nodefaults -display none -serial stdio -bios";
    let qemu = Command::new("timeout")
        .args(arguments.split(' '))
        .arg(file.path())
        .output()
        .unwrap();
    let theirs = String::from_utf8(qemu.stdout).unwrap();
    let pairs = reference.text.lines().zip(theirs.lines());
    assert_eq!(
        pairs
            .enumerate()
            .filter(|(_, (ours, theirs))| ours != theirs)
            .collect::<Vec<_>>(),
        []
    );
    assert_eq!(reference.text.len(), theirs.len());
}

#[test]
fn each_vcpu_has_its_own_state_of_avx() {
    let Some(definition) = rom("own_vectors") else { return };
    let definition = with_v3(pc(definition, 3, 3));
    let run = |host| {
        let mut run = Run::new(&definition, host, 99_991, 3);
        run.until(vec![], "+++");
        run
    };
    on_every_host(run);
}

/// A delivery succeeds in a phase, is blocked half way, or raises a further fault.
#[test]
fn page_faults_are_delivered_alike_on_every_host() {
    let Some(program) = rom("faults") else { return };
    for (seed, expected) in (0..).zip(["++", "++", "++", "r"]) {
        let definition = pc(seeded(&program, seed), 2, 2);
        let reference = on_every_host(|host| {
            let mut run = Run::new(&definition, host, 99_991, 3);
            run.until(vec![], expected);
            run
        });
        assert_eq!(reference.text, expected, "seed {seed}");
    }
    let gain = side_by_side(&pc(seeded(&program, 0), 2, 2));
    assert!(gain > 1.9, "{gain}");
}

#[test]
fn cr8_holds_interrupts_back_and_does_not_stop_the_other_vcpu() {
    let Some(program) = rom("priorities") else { return };
    let definition = pc(seeded(&program, 300), 2, 2);
    let reference = on_every_host(|host| {
        let mut run = Run::new(&definition, host, 499_979, 3);
        (0..16).for_each(|_| run.entry(vec![]));
        run
    });
    assert!(
        reference.text.len() > 6 && !reference.text.contains('!'),
        "{}",
        reference.text
    );
    let gain = side_by_side(&pc(seeded(&program, 1 << 30), 2, 2));
    assert!(gain > 1.9, "{gain}");
}

fn races(seeds: std::ops::Range<u64>) {
    let Some(definition) = rom("races") else { return };
    alike_on_every_host(seeds, |seed, count| pc(seeded(&definition, seed), count, count));
}

#[test]
fn races_end_alike_on_every_host() {
    races(0..3);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn many_races_end_alike_on_every_host() {
    races(3..3 + 15 * crate::support::rounds() as u64);
}

#[test]
fn vcpus_run_side_by_side_unless_they_contend() {
    let Some(definition) = rom("races") else { return };
    let [reading, writing] = [0, 3].map(|action| side_by_side(&pc(seeded(&definition, 1 << 32 << action), 4, 4)));
    assert!(reading > 3.9 && (0.99..=1.0).contains(&writing), "{reading}, {writing}");
}

/// As `bad_guests` asks of one vCPU.
#[test]
#[allow(clippy::disallowed_types)] // measures with the host's clock
fn eight_vcpus_keep_no_node_for_long() {
    let Some(definition) = rom("races") else { return };
    let sets: [&[u8]; 10] = [
        &[15],
        &[1, 2, 15],
        &[0, 6, 15],
        &[8, 9, 15],
        &[10, 11, 15],
        &[12, 22],
        &[13],
        &[16, 15],
        &[18],
        &[14, 23],
    ];
    for actions in sets {
        let set = actions.iter().map(|action| 1 << 32 << action).sum();
        let mut machine = Machine::new(&pc(seeded(&definition, set), 8, 8)).unwrap();
        let start = std::time::Instant::now();
        assert_eq!(support::run(&mut machine, 10_000_000).failure, None);
        println!("{actions:?}: {:?}", start.elapsed());
        assert!(start.elapsed().as_secs() < 5, "{actions:?}");
    }
}

/// Debian's kernel with a shell; its second disk is the program `torture`.
pub fn debian() -> Option<Definition> {
    let description = support::built("debian/build", &["--board", "pc-x86-64"])?;
    let read = |name| std::fs::read(description.with_file_name(name)).unwrap();
    let definition = Definition {
        boot: Boot::Firmware(read("bios.bin")),
        ram_bytes: 256 << 20,
        disks: vec![Disk::from_bytes(read("shell.img"), false), linux::torture("x86_64")],
        ..rom("races")?
    };
    Some(pc(definition, 2, 4))
}

fn tortured(definition: &Definition, host: Host) -> Run<'_> {
    let mut run = Run::new(definition, host, 20_000_000, 47);
    run.until(vec![], linux::PROMPT);
    let online = "for i in /sys/devices/system/cpu/cpu?/online; do echo 1 >$i; done";
    let moved = "for i in /proc/irq/*/smp_affinity; do echo 2 >$i; done 2>/dev/null; cat /dev/vdb >t; chmod +x t; cat /proc/interrupts";
    for (count, command, expected) in [
        (2, moved, "PCI-MSI"),
        // An e1000 needs them for memory that is added.
        (2, "dmesg | grep PCI-DMA", "Using software bounce buffering"),
        (
            2,
            "echo $(grep -m 1 ^flags /proc/cpuinfo | grep -owE 'rep_good|pti|avx2|erms'; dmesg | grep -ci 'return.thunk')",
            "rep_good avx2 erms 0",
        ),
        (
            4,
            "./t",
            "atomic=8000 locked=8000 backwards=0 reordered=0 old_code=0 late_writes=0",
        ),
        (
            1,
            "cd /sys/class/dmi/id; cat sys_vendor product_uuid",
            "quorate\r\n00112233-4455-6677-8899-aabbccddeeff",
        ),
        (
            3,
            "cat /sys/devices/system/clocksource/*/available*",
            "tsc hpet acpi_pm",
        ),
        (
            3,
            "dmesg | grep -c 'ACPI.*\\(Error\\|Warn\\)\\|Firmware Bug\\|Call Trace'",
            "\n0\r\n",
        ),
    ] {
        let seen = run.text.len();
        run.until(
            vec![
                Input::Processors(count),
                typed(&format!("sleep 1; {online}; {command}\n")),
            ],
            linux::PROMPT,
        );
        assert!(run.text[seen..].contains(expected), "{}", run.text);
        assert_eq!(run.machine.cpu_count().unwrap().on, count, "{}", run.text);
    }
    run.until(vec![typed("exit\n")], "Power down");
    run.entry(vec![]);
    assert_eq!(run.machine.activity(), Activity::Stopped);
    run
}

#[test]
fn linux_gets_and_loses_vcpus_and_is_tortured_alike_on_every_host() {
    let Some(mut definition) = debian().map(with_v3) else {
        return;
    };
    definition.options.ram_max_bytes = Some(1 << 30);
    let mut reference = tortured(&definition, Host::default());
    let disturbance = Some(Disturbance {
        seed: 3,
        stop_every: 40_000_000,
        flush: Flush::Translations,
    });
    tortured(
        &definition,
        Host {
            helpers: 3,
            disturbance,
            restores: true,
            debugs: false,
        },
    )
    .assert_is_like(&reference);
    // The firmware and its tables follow the last number.
    reference.until(vec![Input::Reset], linux::PROMPT);
    assert_eq!(reference.machine.cpu_count().unwrap().on, 3);
}

/// With its ROM, such a machine has more than 2^24 pages.
#[test]
fn code_runs_at_the_end_of_64_gib() {
    let Some(definition) = rom("high_code") else { return };
    let definition = Definition {
        ram_bytes: Pc::RAM_BYTES_MAX,
        ..pc(definition, 1, 2)
    };
    let [reference, restored] = [false, true].map(|restores| {
        let mut run = Run::new(
            &definition,
            Host {
                restores,
                ..Host::default()
            },
            49_999,
            3,
        );
        run.until(vec![], "abcd");
        run
    });
    restored.assert_is_like(&reference);
}
