//! The devices that a PC gets for an image.

use quorate_guest::files::images::GuestFiles;
use quorate_guest::settings::Cluster;
use quorate_protocol::log::{AgreedTime, Entry};

use crate::{CLUSTER, PC, Site};

/// Which disks of the machine are on AHCI, which are in CD drives, and which NICs are an e1000.
fn devices(site: &Site, guest: &str) -> [u8; 3] {
    site.write("cluster.toml", format!("{CLUSTER}{guest}"));
    let cluster = Cluster::load(&site.path("cluster.toml")).unwrap();
    let files = GuestFiles::open(&cluster).unwrap();
    files.check_start(&cluster).unwrap();
    let pc = files
        .definition(&cluster, &Entry::genesis([0; 32], AgreedTime(1)))
        .options
        .pc
        .unwrap();
    [pc.ahci, pc.cdroms, pc.e1000]
}

#[test]
fn an_image_gets_virtio_only_if_it_shows_a_driver() {
    let site = Site::new();
    let imported = |arguments: &str| devices(&site, &site.sh(&format!("quorate import {arguments}")));
    let printed = site.sh("quorate import disk.raw");
    assert!(
        printed.contains("gets AHCI and e1000") && printed.contains("device = \"vga\""),
        "{printed}"
    );
    assert_eq!(devices(&site, &printed), [1, 0, 1]);
    assert_eq!(devices(&site, &(printed + "[guest.cloud_init]")), [0b11, 0, 1]);
    assert_eq!(imported("disk.raw --devices virtio"), [0; 3]);
    let entry = |name: &str| format!("070701{:096x}00000000{name:\0<18}", 18);
    site.write(
        "initramfs",
        [".", "lib/virtio_blk.ko", "TRAILER!!!"].map(entry).concat(),
    );
    for packer in ["cat", "gzip", "xz", "zstd"] {
        site.sh(&format!("cp disk.raw x; {packer} <initramfs | put x 2M"));
        assert_eq!(imported("x"), [0; 3], "{packer}");
    }
    assert_eq!(imported("x --devices emulated"), [1, 0, 1]);
}

#[test]
fn a_cd_is_in_a_drive_and_the_image_of_a_usb_stick_is_not() {
    let site = Site::new();
    site.sh("mkdir cd; head -c 2048 disk.raw >cd/boot; xorriso -as mkisofs -quiet -b boot -no-emul-boot -o cd.iso cd");
    let printed = site.sh("quorate import cd.iso");
    assert!(printed.contains("\ncdrom = "), "{printed}");
    assert_eq!(devices(&site, &printed), [0, 0, 1], "the built-in drive has no number");
    assert_eq!(
        devices(&site, &printed.replace("hardware = 4", "hardware = 2")),
        [0, 1, 1]
    );
    let virtio = site.sh("quorate import cd.iso --devices virtio");
    assert_eq!(devices(&site, &virtio), [0; 3]);
    assert_eq!(
        devices(&site, &virtio.replace("hardware = 4", "hardware = 2")),
        [0, 1, 0]
    );
    let with = |image: &str| devices(&site, &format!("{PC}hardware = 2\ncdrom = '{image}'"));
    assert_eq!([with("cd.iso"), with("disk.raw")], [[0, 1, 0], [0; 3]]);
}

#[test]
fn a_bios_needs_a_whole_vga_bios_for_its_screen() {
    let site = Site::new();
    site.sh("head -c 9000 /usr/share/seabios/vgabios-stdvga.bin >cut");
    for (keys, words) in [
        ("hardware = 2", "guest.vga_bios|vgabios-stdvga.bin"),
        ("vga_bios = 'cut'", "cut: |cut off"),
        ("vga_bios = 'node.toml'", "node.toml: |not a VGA BIOS"),
        (
            "vga_bios = '/usr/share/seabios/vgabios-cirrus.bin'",
            "another device|vgabios-stdvga.bin",
        ),
    ] {
        site.all_refuse(&format!("{PC}{keys}\n[guest.screen]"), words);
    }
}

#[test]
fn a_firmware_that_would_find_no_boot_loader_gets_a_warning() {
    let site = Site::new();
    site.sh("xorriso -as mkisofs -quiet -o data.iso node.toml; truncate -s 12M empty.raw");
    let uefi = PC.replace("seabios/bios-256k.bin", "OVMF/OVMF_CODE_4M.fd");
    for (guest, disk, words) in [
        (PC.to_owned(), "disk.raw", None),
        (format!("{PC}cdrom = 'data.iso'"), "disk.raw", None),
        (
            format!("{PC}cdrom = 'data.iso'\nboot_order = ['cdrom']"),
            "disk.raw",
            Some("data.iso is first"),
        ),
        (uefi.clone(), "disk.raw", Some("guest.firmware is UEFI")),
        (uefi.replace("4M.fd", "4M.ms.fd"), "empty.raw", Some("Secure Boot")),
        (uefi, "empty.raw", None),
    ] {
        site.write(
            "cluster.toml",
            format!("{CLUSTER}{guest}\n[[guest.disk]]\nimage = '{disk}'"),
        );
        let said = site.sh("quorate -c node.toml check-config 2>&1");
        assert_eq!(said.contains("boot loader"), words.is_some(), "{said}");
        assert!(words.is_none_or(|words| said.contains(words)), "{said}");
    }
}

#[test]
fn boot_runs_the_processor_that_the_machine_will_have() {
    let site = Site::new();
    site.write(
        "cluster.toml",
        format!("{CLUSTER}{PC}[[guest.disk]]\nimage = 'disk.raw'"),
    );
    site.sh("quorate boot --cluster cluster.toml --until= --rest-s 0 saved");
    let saved = std::fs::read(site.path("saved")).unwrap();
    assert_eq!(
        saved[..12],
        *b"QUORATEM\x08\0\0\0",
        "only the second revision needs this format"
    );
}
