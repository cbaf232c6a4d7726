//! Debian's kernel.

use super::{Host, Run, with_cpus};
use crate::support::{self, script::typed};
use machine::disk::Disk;
use machine::{Activity, AgreedTime, Boot, Definition, Disturbance, Flush, Input};
use std::process::Command;

pub const PROMPT: &str = "quorate# ";

/// A disk that is the program `torture`.
pub fn torture(architecture: &str) -> Disk {
    let program = tempfile::NamedTempFile::new().unwrap();
    let compiled = Command::new(format!("{architecture}-linux-gnu-gcc"))
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/programs/torture.c"))
        .args(["-O2", "-Wall", "-Werror", "-static", "-pthread", "-o"])
        .arg(program.path())
        .status();
    assert!(compiled.expect("the guest was built with it").success());
    let mut disk = std::fs::read(program.path()).unwrap();
    disk.resize(disk.len().next_multiple_of(4096), 0);
    Disk::from_bytes(disk, false)
}

/// The kernel with a shell, and that disk.
fn debian() -> Option<Definition> {
    let folder = support::debian()?;
    Some(Definition {
        board: "virt-arm64".into(),
        boot: Boot::Linux {
            kernel: std::fs::read(folder.join("vmlinuz")).unwrap().into(),
            initramfs: std::fs::read(folder.join("initramfs.cpio.gz")).unwrap(),
            command_line: "console=ttyAMA0 nokaslr init_on_alloc=0 random.trust_bootloader=on quorate.shell".into(),
        },
        ram_bytes: 256 << 20,
        macs: vec![],
        disks: vec![torture("aarch64")],
        cd: None,
        choices: Default::default(),
        added: vec![],
        seed: [9; 32],
        start: AgreedTime(1_700_000_000_000_000_000),
        options: machine::BoardOptions::default(),
    })
}

/// Forks make two processors share one engine, in the longest pause. Programs that compute end it early.
fn contend_and_compute(run: &mut Run) {
    let twice = |work| typed(&format!("quorate-bench {work} & quorate-bench {work}; wait\n"));
    run.until(vec![twice("fork 500")], PROMPT);
    let before = run.history.len();
    run.until(vec![twice("sha256 6")], PROMPT);
    let entries = run.history[before..].iter();
    let ticks: u64 = entries.map(|(outputs, _)| outputs.executed.0).sum();
    // Each takes 345 million. In turns for 128 million at most, and then side by side, both take 410 million.
    println!("two programs after forks: {ticks} ticks");
    assert!((345_000_000..480_000_000).contains(&ticks), "{ticks}");
}

fn tortured(definition: &Definition, host: Host) -> Run<'_> {
    let mut run = Run::new(definition, host, 20_000_000, 47);
    run.until(vec![], PROMPT);
    assert_eq!(run.machine.cpu_count().unwrap().on, 2, "{}", run.text);
    // The devices interrupt the second processor from here on.
    let prepare = "for i in /proc/irq/*/smp_affinity; do echo 2 >$i; done 2>/dev/null; cat /dev/vda >t; chmod +x t\n";
    run.until(vec![typed(prepare)], PROMPT);
    contend_and_compute(&mut run);
    for (count, command, expected) in [
        (
            4,
            "./t",
            "atomic=8000 locked=8000 backwards=0 reordered=0 old_code=0 late_writes=0",
        ),
        (1, "grep virtio0 /proc/interrupts", "GIC"),
        (
            3,
            "quorate-bench fork 50 & quorate-quirks dma; wait",
            "quirk dma wrong=0 of 150",
        ),
    ] {
        let line = format!("sleep 1; {command}\n");
        let seen = run.text.len();
        run.until(vec![Input::Processors(count), typed(&line)], PROMPT);
        assert!(run.text[seen..].contains(expected), "{}", run.text);
        assert_eq!(run.machine.cpu_count().unwrap().on, count, "{}", run.text);
    }
    run.until(vec![typed("exit\n")], "Power down");
    run.entry(vec![]);
    assert_eq!(run.machine.activity(), Activity::Stopped);
    assert!(!run.text.contains("Call trace"), "{}", run.text);
    run
}

#[test]
fn linux_gets_and_loses_processors_and_is_tortured_alike_on_every_host() {
    let Some(definition) = debian() else { return };
    let definition = with_cpus(definition, 2, 4);
    let reference = tortured(&definition, Host::default());
    let host = Host {
        helpers: 3,
        disturbance: Some(Disturbance {
            seed: 3,
            stop_every: 40_000_000,
            flush: Flush::TranslationsAndTlb,
        }),
        restores: true,
        debugs: false,
    };
    tortured(&definition, host).assert_is_like(&reference);
}
