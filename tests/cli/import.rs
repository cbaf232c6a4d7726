//! `quorate import`.

use std::fs;

use quorate_guest::settings::create_key_file;

use crate::{CLUSTER, NODE, fails, prints};

#[test]
fn import_prints_settings_that_work_or_why_there_are_none() {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    let mut kernel = [0; 64];
    (kernel[16], kernel[24]) = (64, 0xa);
    kernel[56..60].copy_from_slice(b"ARM\x64");
    for (name, bytes) in [
        ("kernel", &kernel[..]),
        ("disk.gz", b"\x1f\x8b\x08"),
        ("empty", &[0; 4096]),
    ] {
        fs::write(folder.join(name), bytes).expect("written");
    }
    let printed = prints(folder, &["import", "kernel"]);
    assert!(printed.starts_with("# kernel: a Linux kernel for arm64\n[guest]\nboard = \"virt-arm64\"\n"));
    let (before, rest) = CLUSTER.split_once("[guest]").expect("it has a guest");
    let (_, after) = rest.split_once("[network]").expect("it has a network");
    fs::write(
        folder.join("cluster.toml"),
        format!("{before}{printed}[network]{after}"),
    )
    .expect("written");
    fs::write(folder.join("node.toml"), NODE).expect("written");
    create_key_file(&folder.join("cluster.key")).expect("written");
    prints(folder, &["check-config", "--config", "node.toml"]);

    fails(folder, &["import", "disk.gz"], 65, &["disk.gz", "cut off"]);
    fails(folder, &["import", "empty"], 65, &["neither a boot loader", "kernel"]);
    fails(folder, &["import", "none"], 78, &["none", "readable"]);
}

#[test]
fn import_refuses_what_is_incomplete() {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    // Boot code, and a partition of 100 sectors.
    let raw = [(0, 0xeb), (450, 0x83), (454, 1), (458, 100), (510, 0xaa55)];
    // Two blocks of 1 MiB: an empty one, and one that is missing.
    let header = [(64, 0xbeda_107f), (68, 0x1_0001), (76, 1), (340, 512), (344, 1024)];
    let blocks = [(368, 2 << 20), (376, 1 << 20), (384, 2), (512, u32::MAX)];
    for (fields, what) in [
        (raw.to_vec(), "beyond the end"),
        ([&header[..], &blocks].concat(), "ends too early"),
    ] {
        let mut image = [0; 1024];
        for (at, number) in fields {
            image[at..at + 4].copy_from_slice(&number.to_le_bytes());
        }
        fs::write(folder.join("half"), image).expect("written");
        fails(folder, &["import", "half"], 65, &[what, "get the image again"]);
    }
    fails(
        folder,
        &["import", "half", "--firmware", "none"],
        78,
        &["none", "--firmware"],
    );
}
