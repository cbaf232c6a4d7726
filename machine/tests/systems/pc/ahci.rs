//! The AHCI controller under the drivers of SeaBIOS, OVMF and Linux.

use crate::support::built;
use crate::support::script::{always_plays, play, typed};
use machine::disk::Disk;
use machine::{AgreedTime, BoardOptions, Boot, Definition, HardwareVersion, Pc, PcChoices};
use std::sync::LazyLock;

pub(super) const SEABIOS: &str = "/usr/share/seabios/bios-256k.bin";
pub(super) const OVMF: &str = "/usr/share/OVMF/OVMF_CODE_4M.fd";
pub(super) const LOADED: &str = "Linux is loaded";
/// Entries between two cuts.
pub(super) const CUT: usize = 151;
const FIRMWARE_CUT: usize = 7;

pub(super) static IMAGE: LazyLock<Option<Disk>> = LazyLock::new(|| {
    let bytes = std::fs::read(built("images/sata", &[])?).unwrap();
    Some(Disk::from_bytes(bytes, true))
});

/// Disk 0 is empty, has 3 TiB, and takes 3 MiB of writes. The machine boots from disk 1.
fn definition(firmware: &str, is_cdrom: bool) -> Option<Definition> {
    let empty = Disk {
        written_bytes_max: 3 << 20,
        ..Disk::from_bytes(vec![], false).with_length(3 << 40)
    };
    let cdroms = u8::from(is_cdrom) << 1;
    Some(Definition {
        board: "pc-x86-64".into(),
        disks: vec![empty, IMAGE.clone()?],
        boot: Boot::Firmware(std::fs::read(firmware).unwrap()),
        ram_bytes: 512 << 20,
        macs: vec![],
        cd: None,
        choices: Default::default(),
        added: vec![],
        seed: [9; 32],
        start: AgreedTime(1_830_000_000_000_000_000),
        options: BoardOptions {
            pc: Some(Pc {
                ahci: 0b11 ^ cdroms,
                cdroms,
                ..Pc::default()
            }),
            boot_order: [Some(1), None, None, None],
            ..BoardOptions::default()
        },
    })
}

/// GRUB reads the kernel through the firmware's driver.
#[test]
fn firmware_boots_from_a_disk_and_from_a_cd() {
    let script = [(LOADED, typed(""))];
    for (firmware, is_cdrom) in [(SEABIOS, false), (SEABIOS, true), (OVMF, false), (OVMF, true)] {
        let Some(definition) = definition(firmware, is_cdrom) else {
            return;
        };
        let text = match (firmware, is_cdrom) {
            (SEABIOS, true) => always_plays(&definition, &script, FIRMWARE_CUT),
            _ => play(&definition, &script, None, CUT).0,
        };
        let before = text.split(LOADED).next().unwrap();
        assert!(!before.contains("error") && !before.contains("failed"), "{text}");
    }
}

/// The drive is on virtio-scsi, unless the machine has emulated devices.
#[test]
fn firmware_boots_from_the_built_in_cd_drive() {
    for (firmware, ahci) in [(SEABIOS, 0), (SEABIOS, 1), (OVMF, 0)] {
        let Some(mut definition) = definition(firmware, true) else {
            return;
        };
        definition.cd = definition.disks.pop();
        definition.options.pc = Some(Pc {
            ahci,
            ..Pc::of(HardwareVersion::V3)
        });
        definition.options.boot_order[0] = Some(PcChoices::CD_DRIVE);
        let text = play(&definition, &[(LOADED, typed(""))], None, CUT).0;
        let before = text.split(LOADED).next().unwrap();
        assert!(!before.contains("error") && !before.contains("failed"), "{text}");
    }
}

#[test]
fn uefi_starts_with_an_entry_for_the_boot_loader() {
    let Some(mut definition) = definition(OVMF, false) else {
        return;
    };
    let choices = PcChoices {
        boot_loader: Some(r"\EFI\BOOT\BOOTX64.EFI".into()),
        ..PcChoices::default()
    };
    definition.choices = choices;
    definition.options.pc.as_mut().unwrap().version = HardwareVersion::V3;
    definition.options.boot_order = [None; 4];
    let text = play(&definition, &[(LOADED, typed(""))], None, FIRMWARE_CUT).0;
    assert!(text.contains(r#"starting Boot0000 "\EFI\BOOT\BOOTX64.EFI""#), "{text}");
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn linux_copies_from_a_cd_to_a_disk_and_recovers_from_a_refused_write() {
    let Some(definition) = definition(SEABIOS, true) else {
        return;
    };
    // The disk is used beyond 2 TiB.
    let steps = [
        (
            "until [ -b /dev/sda -a -b /dev/sr0 ]; do sleep 1; done; dmesg | grep -E 'ata[12]|sr0'",
            "LBA48 NCQ (depth 32)",
        ),
        ("cat /sys/block/sda/device/vpd_pg80", "quorate-0"),
        ("grep ahci /proc/interrupts", "PCI-MSI"),
        (
            "mount -rt iso9660 /dev/sr0 /root; cd /root; md5sum -c md5sums; cd /",
            "initrd: OK",
        ),
        (
            "head -c 2097152 /root/linux >/a; umount /root; put() { dd if=/a of=/dev/sda bs=1M seek=$1 oflag=direct conv=fsync; }",
            "",
        ),
        ("put 3000000", "2+0 records out"),
        ("put 3000002", "Input/output error"),
        (
            "busybox blkdiscard -o $((3000000 << 20)) -l $((4 << 20)) /dev/sda; put 3000004",
            "2+0 records out",
        ),
        (
            "dd if=/dev/sda bs=1M skip=3000004 count=2 | busybox cmp - /a; echo differs=$?",
            "differs=0",
        ),
        ("echo resets=$(dmesg | grep -c 'resetting link')", "resets=0"),
        ("", ""),
    ];
    let script = steps.map(|(command, _)| ("quorate# ", typed(&format!("{command}\n"))));
    let text = always_plays(&definition, &script, CUT);
    for ((command, expected), output) in steps.iter().zip(text.split("quorate# ").skip(1)) {
        assert!(output.contains(expected), "{command}: no {expected:?} in:\n{text}");
    }
}
