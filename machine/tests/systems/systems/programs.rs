//! Debian's programs check themselves on both boards, and print what they print on the host's processor (`tests/guests/programs`).

use std::path::Path;

use machine::disk::Disk;
use machine::{AgreedTime, Boot, Definition, Machine};

use crate::support::built;
use crate::support::script::{Pace, again, typed};

/// 500 M instructions in a second, for an hour of the guest's time.
const PACE: Pace = Pace {
    entry_ns: 100_000_000,
    entry_ticks: 50_000_000,
    entries_max: 36_000,
};

fn read(directory: &Path, name: &str) -> Vec<u8> {
    std::fs::read(directory.join(name)).unwrap()
}

fn prints_what_the_host_prints(board: &str, architecture: &str, hardware: fn(Definition) -> Definition) {
    let own = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };
    let (Some(host), Some(programs), Some(description)) = (
        built("programs/build", &[own]),
        built("programs/build", &[architecture]),
        built("debian/build", &["--board", board, "--kernel"]),
    ) else {
        return;
    };
    let system = description.parent().unwrap();
    let mut disks = vec![Disk::from_bytes(read(&programs, "disk.img"), false)];
    let boot = match architecture {
        "arm64" => Boot::Linux {
            kernel: read(system, "vmlinuz").into(),
            initramfs: read(system, "initramfs.cpio.gz"),
            command_line: "console=ttyAMA0 nokaslr quiet quorate.shell".into(),
        },
        _ => {
            disks.insert(0, Disk::from_bytes(read(system, "shell.img"), false));
            Boot::Firmware(read(system, "bios.bin"))
        }
    };
    let definition = Definition {
        board: board.into(),
        boot,
        ram_bytes: 2 << 30,
        macs: vec![[2, 0, 0, 0, 0, 1]],
        disks,
        cd: None,
        choices: Default::default(),
        added: vec![],
        seed: [4; 32],
        start: AgreedTime(1_830_000_000_000_000_000), // later than the packages
        options: Default::default(),
    };
    let definition = hardware(definition);
    let mut machine = Machine::new(&definition).unwrap();
    PACE.talk(&mut machine, typed(""), "quorate# ");
    machine = again(&definition, &mut machine, true); // another node runs the programs
    let line = "dmesg -n 1; mkdir /disk; mount -t ext4 $(ls /dev/vd? | tail -n 1) /disk && chroot /disk /check | cat\r";
    let text = PACE.talk(&mut machine, typed(line), "quorate# ").replace('\r', "");
    let text = &text[text.find("== ").unwrap_or(0)..text.find("quorate# ").unwrap()];
    let expected = String::from_utf8(read(&host, "host.txt")).unwrap();
    assert!(expected.ends_with("== end\n") && !expected.contains("FAILED"));
    assert_eq!(text.lines().collect::<Vec<_>>(), expected.lines().collect::<Vec<_>>());
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn real_programs_are_right_on_a_pc() {
    prints_what_the_host_prints("pc-x86-64", "amd64", |it| it);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn real_programs_are_right_on_a_pc_with_v3() {
    prints_what_the_host_prints("pc-x86-64", "amd64", crate::support::with_v3);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn real_programs_are_right_on_arm64() {
    prints_what_the_host_prints("virt-arm64", "arm64", |it| it);
}
