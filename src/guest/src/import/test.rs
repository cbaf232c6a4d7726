//! Settings for what people have, as they are printed.

use diskimage::{Part, Partition};
use machine::board::Board;

use super::*;

/// The settings for an image in which this was `found`.
fn settings(source: &Source, found: &Inspection) -> Result<String, Obstacle> {
    let image = bundle::Image {
        drive: diskimage::Drive::default(),
        disk: Disk {
            image: source.file.clone(),
            backing: source.backing.clone(),
            read_only: found.is_cd,
            ..Disk::default()
        },
        read: Some(Read {
            contents: Box::new(Vec::new()),
            format: Format::Raw,
            found: found.clone(),
            efi_program: None,
        }),
    };
    let bundle = Bundle {
        images: vec![image],
        ..Bundle::default()
    };
    settings::write(source, &bundle, settings::boot(source, &bundle)?, None).map(|it| it.to_string())
}

fn imported(bytes: &[u8]) -> (Findings, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), bytes).unwrap();
    let path = file.path().to_owned();
    let name = path.display().to_string();
    let source = Source {
        file: path,
        ..Source::default()
    };
    (examine(&source).unwrap(), name)
}

/// A server's disk: a partition for boot loaders, and the system.
fn server(loaders: &[Loader]) -> Inspection {
    let part = |number, is_efi_system, filesystem, label: &str| Part {
        partition: Partition {
            number,
            start: 1 << 20,
            bytes: 100 << 20,
            name: String::new(),
            is_efi_system,
        },
        filesystem: Some(filesystem),
        label: label.to_owned(),
    };
    Inspection {
        table: Some(Table::Gpt),
        is_cd: false,
        parts: vec![part(1, false, "ext4", "root\n\x1b[2J"), part(15, true, "FAT", "")],
        loaders: loaders.to_vec(),
        cd_loaders: Vec::new(),
    }
}

#[test]
fn a_firmware_and_a_kernel_have_a_board() {
    let mut elf = [0; 64];
    elf[..20].copy_from_slice(b"\x7fELF\x01\x01\x01\0\0\0\0\0\0\0\0\0\x02\0\x28\0");
    let (import, name) = imported(&elf);
    let expected = format!("board = \"mps2-an385\"\nfirmware = \"{name}\"\n");
    assert_eq!(
        (import.about, import.guest.map(|it| it.to_string())),
        (format!("{name}: a firmware for 32-bit ARM"), Ok(expected))
    );

    let mut kernel = [0; 64];
    kernel[56..60].copy_from_slice(b"ARM\x64");
    let (import, name) = imported(&kernel);
    let expected = format!("board = \"virt-arm64\"\nkernel = \"{name}\"\ncommand_line = \"console=ttyAMA0\"\n{BESIDE}");
    assert_eq!(import.guest.map(|it| it.to_string()), Ok(expected));
}

#[test]
fn what_does_not_start_says_why() {
    for (bytes, what, fix) in [
        (
            &b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0\x02\0\x3e\0"[..],
            "CPU architecture",
            "Cortex-M0",
        ),
        (&[0; 4096], "neither a boot loader", "kernel"),
    ] {
        let obstacle = imported(bytes).0.guest.expect_err(what);
        assert!(
            obstacle.what.contains(what) && obstacle.fix.contains(fix),
            "{obstacle:?}"
        );
    }
}

#[test]
fn every_boot_loader_has_a_board() {
    let source = Source {
        firmware: Some("/firmware".into()),
        ..Source::default()
    };
    for (loaders, board) in [
        (&[Loader::EfiArm64][..], "virt-arm64"),
        (&[Loader::EfiX86], "pc-x86-64"),
        (&[Loader::Bios, Loader::EfiArm64], "virt-arm64"),
        (&[Loader::Bios], "pc-x86-64"),
    ] {
        assert!(Board::find(board).is_some());
        let guest = settings(&source, &server(loaders)).expect("a board");
        assert!(guest.starts_with(&format!("board = \"{board}\"\n")), "{guest}");
    }
}

#[test]
fn a_disk_is_described_and_gets_its_firmware() {
    let about = describe(
        Path::new("disk.qcow2"),
        Format::Qcow2,
        300 << 20,
        &server(&[Loader::EfiArm64]),
    );
    let expected = "disk.qcow2: qcow2, 300 MiB, GPT\n\
                    \x20 partition 1: 100 MiB, ext4, \"root\\n\\u{1b}[2J\"\n\
                    \x20 partition 15: 100 MiB, FAT, for boot loaders\n\
                    \x20 to start it: UEFI on arm64";
    assert_eq!(about, expected);

    let source = Source {
        file: "/images/top.qcow2".into(),
        backing: vec!["/images/base.img".into()],
        firmware: Some("/firmware/efi.fd".into()),
        devices: None,
        ..Source::default()
    };
    let mut found = server(&[Loader::EfiArm64]);
    found.is_cd = true;
    let expected = "board = \"virt-arm64\"\nfirmware = \"/firmware/efi.fd\"\nram_mb = 1024\n\n\
                    [[guest.disk]]\nimage = \"/images/top.qcow2\"\nbacking = [\"/images/base.img\"]\nread_only = true\n";
    assert_eq!(settings(&source, &found), Ok(expected.to_owned()));
    found.is_cd = false;
    let disk = settings(&source, &found).unwrap();
    assert!(disk.ends_with(settings::CLOUD) && disk.parse::<toml::Table>().is_ok());
}

#[test]
fn a_cd_needs_a_boot_loader() {
    let mut cd = vec![0; 1 << 16];
    cd[0x8001..0x8006].copy_from_slice(b"CD001");
    assert!(
        imported(&cd)
            .0
            .guest
            .is_err_and(|obstacle| obstacle.fix.contains("bootable"))
    );
}
