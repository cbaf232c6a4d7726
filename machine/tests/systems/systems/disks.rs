//! Distributions on disks with boot loaders of their own. They take minutes, so `make test-all` boots them. Each time,
//! `machine/tests/systems/firmware.rs` and `machine/tests/systems/pc` start Debian's kernel in the same two ways.

use std::path::Path;

use machine::disk::Disk;
use machine::{AgreedTime, Boot, Definition};

use crate::support::script::{Script, always_plays, typed};
use crate::support::{built, skip};

const UEFI: (&str, &str) = ("/usr/share/qemu-efi-aarch64/QEMU_EFI.fd", "qemu-efi-aarch64");
const BIOS: (&str, &str) = ("/usr/share/seabios/bios-256k.bin", "seabios");
/// With less, the installer for PCs saves memory and speaks English only.
const RAM_BYTES: u64 = 1 << 30;
/// Entries between two cuts.
const CUT: usize = 199;

/// A machine with a disk that `tests/guests/images/build` makes, or `None` as for [`crate::support::program`].
fn definition(system: &str) -> Option<Definition> {
    let (board, (firmware, package)) = match system.ends_with("arm64") {
        true => ("virt-arm64", UEFI),
        false => ("pc-x86-64", BIOS),
    };
    if !Path::new(firmware).exists() {
        skip(&format!("there is no {firmware} (Debian: {package})"));
        return None;
    }
    let disk = std::fs::read(built("images/build", &[system])?).unwrap();
    Some(Definition {
        board: board.into(),
        boot: Boot::Firmware(std::fs::read(firmware).unwrap()),
        ram_bytes: RAM_BYTES,
        macs: vec![[2, 0, 0, 0, 0, 1]],
        disks: vec![Disk::from_bytes(disk, system.starts_with("installer"))],
        cd: None,
        choices: Default::default(),
        added: vec![],
        seed: [4; 32],
        start: AgreedTime(1_830_000_000_000_000_000), // later than the packages
        options: Default::default(),
    })
}

/// Boots `system`, and tests that what it prints is the same on a machine that is saved and restored on the way.
fn plays(system: &str, script: Script) {
    if let Some(definition) = definition(system) {
        always_plays(&definition, script, CUT);
    }
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn alpine_starts_from_its_disk_with_uefi() {
    let script = [
        ("UEFI firmware", typed("\r")),
        ("login: ", typed("root\r")),
        ("# ", typed("touch /kept && uname -m\r")),
        ("\naarch64\r\n", typed("poweroff\r")),
        ("Power down", typed("")),
    ];
    plays("alpine-arm64", &script);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn alpine_starts_from_its_disk_with_a_bios() {
    let script = [
        ("login: ", typed("root\r")),
        ("# ", typed("touch /kept && uname -m\r")),
        ("\nx86_64\r\n", typed("")),
    ];
    plays("alpine-x86-64", &script);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn debian_13_starts_from_its_disk_with_uefi() {
    let script = [
        ("UEFI firmware", typed("\r")),
        ("debian login: ", typed("root\r")),
        ("# ", typed("touch /kept && cat /etc/os-release\r")),
        ("VERSION_CODENAME=trixie", typed("")),
    ];
    plays("debian-arm64", &script);
}

/// Debian 13's kernel.
#[test]
#[ignore = "takes minutes: make test-all"]
fn debians_installer_asks_for_a_language_on_arm64() {
    let script = [("UEFI firmware", typed("\r")), ("Select a language", typed(""))];
    plays("installer-arm64", &script);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn debians_installer_asks_for_a_language_on_a_pc() {
    plays("installer-x86-64", &[("Select a language", typed(""))]);
}
