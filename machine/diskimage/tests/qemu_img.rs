//! Images as QEMU's tools write them hold what QEMU's tools read from them, whatever the format.

#![allow(clippy::unwrap_used)] // also in the helpers of tests: a broken assumption is a failed test

use std::path::{Path, PathBuf};
use std::process::Command;

use diskimage::{Contents, Format, ImageError, OnDisk, Qcow2Writer, hash, open};
use tempfile::TempDir;

/// Not whole clusters.
const BYTES: usize = (5 << 20) + 3 * 512;

/// Runs one of QEMU's tools in `folder`.
fn tool(folder: &Path, line: &[&str]) {
    let output = Command::new(line[0]).args(&line[1..]).current_dir(folder).output();
    let output = output.unwrap_or_else(|error| panic!("{}: {error}", line[0]));
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{line:?}: {message}");
}

/// A folder with `disk.raw`; `None`: this host has no such tools.
fn folder() -> Option<TempDir> {
    if let Err(error) = Command::new("qemu-img").arg("--version").output() {
        skip::skip(&format!("qemu-img does not start: {error} (Debian: qemu-utils)"));
        return None;
    }
    let folder = tempfile::tempdir().unwrap();
    let mut disk = vec![0; BYTES];
    // Text, noise that does not compress, a long hole between them, and something at the very end.
    let noise = blake3::Hasher::new().finalize_xof();
    let mut noise = noise;
    noise.fill(&mut disk[100_000..400_000]);
    disk[1_000_000..1_200_000].fill(b'x');
    disk[BYTES - 700..].fill(7);
    std::fs::write(folder.path().join("disk.raw"), &disk).unwrap();
    Some(folder)
}

fn disk(folder: &Path, files: &[&str]) -> Result<Box<dyn Contents>, ImageError> {
    let file = |name: &&str| -> Box<dyn Contents> { Box::new(OnDisk::open(&folder.join(name)).unwrap()) };
    open(files.iter().map(file).collect())
}

/// Reads in pieces of odd lengths, and twice: the second time, some are there already.
fn contents(disk: &dyn Contents) -> Vec<u8> {
    let mut bytes = vec![0xee; disk.bytes() as usize];
    for length in [70_001, 4096] {
        for (number, piece) in bytes.chunks_mut(length).enumerate() {
            let read = disk.read((number * length) as u64, piece);
            read.unwrap_or_else(|error| panic!("at {}: {error}", number * length));
        }
    }
    bytes
}

fn ignore(_: u64, _: &[u8]) -> std::io::Result<()> {
    Ok(())
}

fn raw(path: PathBuf) -> Vec<u8> {
    std::fs::read(path).unwrap()
}

#[test]
fn every_format_holds_the_same_disk() {
    let Some(folder) = folder() else { return };
    let folder = folder.path();
    let expected = raw(folder.join("disk.raw"));
    let original = hash(&*disk(folder, &["disk.raw"]).unwrap(), true, ignore, &drop).unwrap();
    assert_eq!(original.blake3, Some(*blake3::hash(&expected).as_bytes()));
    let formats: [(&[&str], Format); 12] = [
        (&["-O", "qcow2", "-o", "compat=0.10"], Format::Qcow2),
        (&["-O", "qcow2"], Format::Qcow2),
        (&["-O", "qcow2", "-c"], Format::Qcow2),
        (&["-O", "qcow2", "-c", "-o", "compression_type=zstd"], Format::Qcow2),
        (&["-O", "qcow2", "-c", "-o", "cluster_size=512"], Format::Qcow2),
        (&["-O", "qcow2", "-c", "-o", "cluster_size=2M"], Format::Qcow2),
        (&["-O", "vpc", "-o", "force_size"], Format::Vhd),
        (&["-O", "vpc", "-o", "force_size,subformat=fixed"], Format::Vhd),
        (&["-O", "vhdx"], Format::Vhdx),
        (&["-O", "vdi"], Format::Vdi),
        (&["-O", "vmdk"], Format::Vmdk),
        (&["-O", "vmdk", "-o", "subformat=streamOptimized"], Format::Vmdk),
    ];
    for (options, format) in formats {
        let convert = [&["qemu-img", "convert"], options, &["disk.raw", "disk.other"]].concat();
        tool(folder, &convert);
        assert_eq!(
            Format::of(&OnDisk::open(&folder.join("disk.other")).unwrap()).unwrap(),
            format
        );
        let other = disk(folder, &["disk.other"]).unwrap();
        assert!(contents(&*other) == expected, "{options:?}");
        let mut unpacked = 0;
        let keep = |offset: u64, piece: &[u8]| {
            unpacked += 1;
            assert!(expected[offset as usize..].starts_with(piece));
            Ok(())
        };
        assert_eq!(hash(&*other, true, keep, &drop).unwrap(), original, "{options:?}");
        let is_packed = options
            .iter()
            .any(|option| ["-c", "subformat=streamOptimized"].contains(option));
        assert_eq!(unpacked > 0, is_packed, "{options:?}");
    }
}

#[test]
fn an_image_reads_through_to_those_below() {
    let Some(folder) = folder() else { return };
    let folder = folder.path();
    for (base, format) in [("disk.raw", "raw"), ("base.qcow2", "qcow2")] {
        tool(folder, &["qemu-img", "convert", "-O", format, "disk.raw", "below"]);
        std::fs::rename(folder.join("below"), folder.join(base)).unwrap();
        // Longer than what is below it.
        tool(
            folder,
            &[
                "qemu-img",
                "create",
                "-q",
                "-f",
                "qcow2",
                "-F",
                format,
                "-b",
                base,
                "middle.qcow2",
                "6M",
            ],
        );
        tool(
            folder,
            &[
                "qemu-img",
                "create",
                "-q",
                "-f",
                "qcow2",
                "-F",
                "qcow2",
                "-b",
                "middle.qcow2",
                "top.qcow2",
            ],
        );
        for (image, command) in [
            ("middle.qcow2", "write -P 1 100k 200k"),
            ("middle.qcow2", "write -z 1M 64k"),
            ("top.qcow2", "write -P 2 150k 1k"),
            ("top.qcow2", "write -z 192k 64k"),
            ("top.qcow2", "write -P 3 5767k 5k"),
            ("top.qcow2", "discard 1088k 64k"),
        ] {
            tool(folder, &["qemu-io", "-f", "qcow2", "-c", command, image]);
        }
        tool(folder, &["qemu-img", "convert", "-O", "raw", "top.qcow2", "expected"]);
        let chain = ["top.qcow2", "middle.qcow2", base];
        let top = disk(folder, &chain).unwrap();
        assert!(contents(&*top) == raw(folder.join("expected")), "on {base}");
        let expected = hash(&OnDisk::open(&folder.join("expected")).unwrap(), false, ignore, &drop).unwrap();
        assert_eq!(hash(&*top, false, ignore, &drop).unwrap(), expected);

        let missing = disk(folder, &chain[..2]).err();
        assert!(matches!(missing, Some(ImageError::Based { name }) if name == base));
        assert!(matches!(disk(folder, &["disk.raw", base]), Err(ImageError::NotBased)));
    }
}

#[test]
fn holes_cost_nothing() {
    let Some(folder) = folder() else { return };
    let folder = folder.path();
    tool(
        folder,
        &["qemu-img", "create", "-q", "-f", "qcow2", "empty.qcow2", "8T"],
    );
    tool(folder, &["qemu-img", "create", "-q", "-f", "raw", "empty.raw", "8T"]);
    let identity = |name| hash(&*disk(folder, &[name]).unwrap(), false, ignore, &drop).unwrap();
    assert_eq!(identity("empty.qcow2"), identity("empty.raw")); // and within the patience of a test runner
}

#[test]
fn a_file_that_was_cut_off_does_not_read_as_zeroes() {
    let Some(folder) = folder() else { return };
    let folder = folder.path();
    std::fs::write(folder.join("full"), vec![7; 1 << 20]).unwrap();
    // Only qcow2 may end in a short piece, and only after a whole sector.
    for (format, missing, is_valid) in [
        ("vdi", 512, false),
        ("vmdk", 512, false),
        ("qcow2", 100, false),
        ("qcow2", 512, true),
    ] {
        tool(folder, &["qemu-img", "convert", "-O", format, "full", "other"]);
        let mut image = raw(folder.join("other"));
        image.truncate(image.len() - missing);
        let disk = open(vec![Box::new(image)]).unwrap();
        assert_eq!(
            hash(&*disk, false, ignore, &drop).is_ok(),
            is_valid,
            "{format} {missing}"
        );
    }
}

#[test]
fn damage_and_cuts_give_an_error_or_a_disk_that_can_be_read() {
    use proptest::prelude::*;
    let Some(folder) = folder() else { return };
    let mut one_byte = vec![0; 3 << 20];
    one_byte[(3 << 20) - 1] = 1;
    std::fs::write(folder.path().join("one"), &one_byte).unwrap();
    for format in ["vpc -o force_size", "vhdx -o block_size=1M", "qcow2", "vmdk", "vdi"] {
        tool(
            folder.path(),
            &["sh", "-c", &format!("qemu-img convert -O {format} one other")],
        );
        let whole = raw(folder.path().join("other"));
        // Nearly all of these words are in headers and tables.
        let used: Vec<usize> = (0..whole.len())
            .step_by(8)
            .filter(|at| whole[*at..][..8] != [0; 8])
            .collect();
        proptest!(ProptestConfig::with_cases(64), |(word in prop::sample::select(used), byte in 0..8_usize, new: u8, cut in 512..whole.len())| {
            if let Ok(disk) = open(vec![Box::new(whole[..cut].to_vec())]) && disk.check().is_ok() && !disk.ends_short().unwrap() {
                prop_assert!(contents(&*disk) == one_byte);
            }
            let mut damaged = whole.clone();
            damaged[word + byte] = new;
            if let Ok(disk) = open(vec![Box::new(damaged)]) && hash(&*disk, false, ignore, &drop).is_ok() && disk.bytes() > 0 {
                prop_assert!(disk.read(disk.bytes() - 1, &mut [0]).is_ok());
            }
        });
    }
}

#[test]
fn one_file_of_several_is_not_the_disk() {
    let Some(folder) = folder() else { return };
    let line = "qemu-img create -q -f vmdk -o subformat=twoGbMaxExtentSparse split.vmdk 5G";
    tool(folder.path(), &line.split(' ').collect::<Vec<_>>());
    let first = disk(folder.path(), &["split-s001.vmdk"]);
    assert!(matches!(first, Err(ImageError::Unsupported(_))));
}

#[test]
fn qemu_finds_no_fault_in_the_images_that_we_write() {
    use std::os::unix::fs::FileExt;
    let Some(folder) = folder() else { return };
    let cluster = Qcow2Writer::CLUSTER_BYTES as u64;
    // Empty; a short last cluster; several L2 tables; more clusters than one refcount block counts, which are holes here.
    let many = Vec::from_iter((0..32_770).map(|number| number * cluster));
    for (bytes, offsets) in [
        (1 << 20, vec![]),
        (3 * cluster + 512, vec![0, 3 * cluster]),
        (5 << 30, vec![cluster, 1 << 29, (1 << 29) + cluster, 4 << 30]),
        (3 << 30, many),
    ] {
        let [raw, image] =
            ["ours.raw", "ours.qcow2"].map(|name| std::fs::File::create(folder.path().join(name)).unwrap());
        raw.set_len(bytes).unwrap();
        let mut writer = Qcow2Writer::new(&image, bytes);
        for (number, offset) in offsets.into_iter().enumerate() {
            let data = vec![number as u8 + u8::from(number == 0); if number % 8192 < 4 { 512 } else { 0 }];
            raw.write_all_at(&data, offset).unwrap();
            writer.put(offset, if data.is_empty() { &[0] } else { &data }).unwrap();
        }
        writer.finish().unwrap();
        tool(folder.path(), &["qemu-img", "check", "ours.qcow2"]);
        tool(folder.path(), &["qemu-img", "compare", "ours.raw", "ours.qcow2"]);
        let ours = disk(folder.path(), &["ours.qcow2"]).unwrap();
        assert_eq!((ours.bytes(), ours.ends_short().unwrap()), (bytes, false));
    }
}
