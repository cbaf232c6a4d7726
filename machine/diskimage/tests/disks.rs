//! Disks that the usual tools partitioned and formatted, and a volume of ours that the usual tools read.

#![allow(clippy::unwrap_used)] // also in the helpers of tests: a broken assumption is a failed test

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use diskimage::{Loader, OnDisk, Table, inspect, volume};

/// Runs a program in `folder`, and returns what it prints. `None`: it is not here.
fn tool(folder: &Path, line: &str, input: &str) -> Option<String> {
    let mut words = line.split_whitespace();
    let program = words.next().unwrap();
    let mut command = Command::new(program);
    // mtools complains about disks whose geometry no BIOS would take.
    command.args(words).current_dir(folder).env("MTOOLS_SKIP_CHECK", "1");
    let child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = match child {
        Ok(child) => child,
        Err(error) => {
            skip::skip(&format!("{program} does not start: {error}"));
            return None;
        }
    };
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(
        output.status.success(),
        "{line}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Some(String::from_utf8(output.stdout).unwrap())
}

/// Makes `disk` with a table and, in its first partition from 1 MiB on, a loader for arm64.
fn make(folder: &Path, table: &str) -> Option<()> {
    File::create(folder.join("disk")).unwrap().set_len(64 << 20).unwrap();
    tool(folder, "sfdisk --quiet disk", table)?;
    std::fs::write(folder.join("loader"), "MZ").unwrap();
    tool(folder, "mformat -i disk@@1M -T 65536 -v EFI ::", "")?;
    tool(folder, "mmd -i disk@@1M ::/EFI ::/EFI/BOOT", "")?;
    // The names around it are long, so that they take several entries.
    tool(folder, "mcopy -i disk@@1M loader ::/a-file-with-a-rather-long-name", "")?;
    tool(folder, "mcopy -i disk@@1M loader ::/EFI/BOOT/BOOTAA64.EFI", "")?;
    Some(())
}

#[test]
fn a_loader_is_found_behind_both_kinds_of_tables() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let gpt = "label: gpt\nsize=32MiB, type=uefi, name=\"the loaders\"\ntype=linux\n";
    let mbr = "label: dos\nsize=32MiB, type=ef\ntype=83\n";
    for (text, table, name) in [(gpt, Table::Gpt, "the loaders"), (mbr, Table::Mbr, "")] {
        if make(folder, text).is_none() {
            return;
        }
        tool(folder, "mke2fs -q -F -t ext4 -L root -E offset=34603008 disk 16M", "");
        let found = inspect(&OnDisk::open(&folder.join("disk")).unwrap()).unwrap();
        assert_eq!(
            (found.table, found.loaders.as_slice()),
            (Some(table), [Loader::EfiArm64].as_slice())
        );
        let parts: Vec<_> = found
            .parts
            .iter()
            .map(|part| (part.filesystem, part.label.as_str()))
            .collect();
        assert_eq!(parts, [(Some("FAT"), "EFI"), (Some("ext4"), "root")]);
        let first = &found.parts[0].partition;
        assert_eq!((first.number, first.start, first.bytes), (1, 1 << 20, 32 << 20));
        assert!(first.is_efi_system && first.name == name);
    }
}

#[test]
fn a_loader_is_found_on_a_cd() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    std::fs::create_dir(folder.join("files")).unwrap();
    File::create(folder.join("files/efi.img"))
        .unwrap()
        .set_len(2 << 20)
        .unwrap();
    std::fs::write(folder.join("loader"), "MZ").unwrap();
    let iso = "xorriso -as mkisofs -quiet -V A_CD -e efi.img -no-emul-boot -o disk files";
    for line in [
        "mformat -i files/efi.img ::",
        "mmd -i files/efi.img ::/EFI ::/EFI/BOOT",
        "mcopy -i files/efi.img loader ::/EFI/BOOT/BOOTX64.EFI",
        iso,
    ] {
        if tool(folder, line, "").is_none() {
            return;
        }
    }
    let found = inspect(&OnDisk::open(&folder.join("disk")).unwrap()).unwrap();
    assert_eq!(
        (found.table, found.loaders.as_slice()),
        (Some(Table::Cd), [Loader::EfiX86].as_slice())
    );
    assert_eq!(
        (found.parts[0].filesystem, found.parts[0].label.as_str()),
        (Some("iso9660"), "A_CD")
    );
}

#[test]
fn the_usual_tools_read_our_volume() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let long = "x".repeat(1234);
    let files = [
        ("user-data", long.as_bytes()),
        ("network-config", b"net"),
        ("empty", b""),
    ];
    let bytes = volume(b"CIDATA     ", &files).unwrap();
    std::fs::write(folder.join("disk"), &bytes).unwrap();
    let Some(about) = tool(folder, "blkid -p -o export disk", "") else {
        return;
    };
    for line in ["TYPE=vfat", "LABEL=CIDATA", "VERSION=FAT16"] {
        assert!(about.lines().any(|found| found == line), "{line} in {about}");
    }
    for (name, contents) in files {
        let read = tool(folder, &format!("mtype -i disk ::/{name}"), "");
        assert!(read.is_none_or(|read| read.as_bytes() == contents), "{name}");
    }
    let found = inspect(&bytes).unwrap();
    assert_eq!(
        (found.parts[0].filesystem, found.parts[0].label.as_str()),
        (Some("FAT"), "CIDATA")
    );
}

/// The settings' digest holds this hash: a machine that was begun with an earlier version goes on only if it stays.
#[test]
fn a_volume_has_the_same_bytes_for_ever() {
    let bytes = volume(b"CIDATA     ", &[("user-data", b"#!/bin/sh\n"), ("meta-data", b"{}")]).unwrap();
    assert_eq!(
        blake3::hash(&bytes).to_hex().as_str(),
        "80621b0b56f3e4937a81880dd00f51e7429e3e5023b02f5de634ce454e4b5bad"
    );
}

#[test]
fn what_does_not_fit_is_refused() {
    let long = vec![1; diskimage::VOLUME_BYTES_MAX];
    assert!(volume(b"X          ", &[("a", &long)]).is_some());
    assert!(volume(b"X          ", &[("a", &long), ("b", b"1")]).is_none());
    let many = vec![("a-name-of-26-characters-abc", &b""[..]); 30];
    assert!(volume(b"X          ", &many).is_none());
}

#[test]
fn a_folder_or_a_pipe_is_no_disk() {
    let folder = tempfile::tempdir().unwrap();
    tool(folder.path(), "mkfifo pipe", "").unwrap();
    for name in [".", "pipe"] {
        let refused = OnDisk::open(&folder.path().join(name)).unwrap_err();
        assert_eq!(refused.to_string(), "neither a file nor a block device");
    }
}

#[test]
fn boot_code_needs_no_partitions() {
    let mut disk = vec![0; 4096];
    (disk[0], disk[510], disk[511]) = (0xeb, 0x55, 0xaa);
    assert_eq!(inspect(&disk).unwrap().loaders, [Loader::Bios]);
    for other in [volume(b"X          ", &[]).unwrap(), vec![1; 100]] {
        assert_eq!(inspect(&other).unwrap().loaders, []);
    }
}
