//! Kernels and firmware.

use std::fs;

use proptest::prelude::*;
use quorate_guest::files::images::GuestFiles;
use quorate_guest::files::programs::{firmware, kernel};
use quorate_guest::files::solo::Solo;
use quorate_guest::settings::Cluster;
use quorate_protocol::log::AgreedTime;

use crate::{Site, says};

fn uf2(flash: &[u8]) -> Vec<u8> {
    let block = |(number, data): (u32, &[u8])| {
        let header = [
            0x0a32_4655,
            0x9e5d_5157,
            0,
            number * 256,
            data.len() as u32,
            number,
            flash.len().div_ceil(256) as u32,
            0,
        ];
        [
            header.map(u32::to_le_bytes).as_flattened(),
            data,
            &vec![0; 476 - data.len()],
            &0x0ab1_6f30_u32.to_le_bytes(),
        ]
        .concat()
    };
    (0..).zip(flash.chunks(256)).flat_map(block).collect()
}

/// With the example firmware and a kernel in all their forms.
fn site() -> Site {
    let site = Site::new();
    fs::copy(harness::lab::guests::firmware(), site.path("fw.elf")).unwrap();
    site.sh("for form in binary ihex; do arm-none-eabi-objcopy -O $form fw.elf fw.$form; done; gzip -k fw.ihex
             printf '\\357\\273\\277' | cat - fw.ihex | tr -d '\\r' | tr A-F a-f >saved.hex
             truncate -s 4k k; printf '\\20' | put k 17; printf '\\12' | put k 24; printf ARMd | put k 56; gzip -k k; xz -k k; zstd -q k");
    site.write("fw.uf2", uf2(&fs::read(site.path("fw.binary")).unwrap()));
    for (packed, length) in [("k.gz", &[][..]), ("k.zst", &[0, 16, 0, 0])] {
        let payload = [&fs::read(site.path(packed)).unwrap(), length].concat();
        site.write(
            &format!("{packed}.efi"),
            [
                &b"MZ\0\0zimg\x40\0\0\0"[..],
                &(payload.len() as u32).to_le_bytes(),
                &[0; 48],
                &payload,
                b"rest",
            ]
            .concat(),
        );
    }
    site
}

#[test]
fn a_firmware_runs_alike_in_every_form() {
    let site = site();
    let run = |file: &str| {
        site.imported(file).unwrap();
        let cluster = Cluster::load(&site.path("cluster.toml")).unwrap();
        let mut solo = Solo::new(&cluster, &GuestFiles::open(&cluster).unwrap(), AgreedTime(1)).unwrap();
        let said: Vec<u8> = (0..50)
            .flat_map(|_| solo.step(b"").serial)
            .flat_map(|it| it.bytes)
            .collect();
        (String::from_utf8(said).unwrap(), solo.guest().machine_digest())
    };
    let (clean, _) = run("fw.elf");
    assert!(!clean.is_empty());
    for file in ["fw.binary", "fw.ihex", "saved.hex", "fw.ihex.gz", "fw.uf2"] {
        assert_eq!(run(file), (clean.clone(), run(file).1), "{file}");
    }
}

#[test]
fn a_compressed_kernel_is_the_same_kernel() {
    let site = site();
    for file in ["k.gz", "k.xz", "k.zst", "k.gz.efi", "k.zst.efi"] {
        assert_eq!(site.imported(file).unwrap(), site.imported("k").unwrap(), "{file}");
    }
}

#[test]
fn what_no_board_starts_is_refused_by_all_commands() {
    let site = site();
    for (make, words) in [
        ("head -n 9 fw.ihex >x", "x: |cut off"),
        ("sed '3s/^:10/:11/' fw.ihex >x", "x: line 3"),
        ("cat fw.ihex fw.ihex >x", "two values"),
        ("head -c 1024 fw.uf2 >x", "x: |cut off"),
        ("head -c 9000 fw.elf >x", "x: |cut off"),
        (
            "arm-none-eabi-objcopy -O ihex --change-addresses 0x8000000 fw.elf x",
            "x: |0x08000000",
        ),
        ("cp fw.binary x; printf '\\10' | put x 7", "x: |address 0"),
    ] {
        site.sh(make);
        says(site.imported("x"), words, make);
        says(site.run("quorate demo --firmware x"), words, make);
        site.all_refuse("[guest]\nboard = 'mps2-an385'\nfirmware = 'x'", words);
    }
    // An EFI header with one section of 1 MiB.
    site.sh("cp k cut; printf MZ | put cut 0; printf '@\\0\\0\\0PE\\0\\0\\0\\0\\1' | put cut 60; printf '\\20' | put cut 106");
    for (keys, words) in [
        ("board = 'virt-arm64'\nkernel = 'cut'", "cut off|of 1048576"),
        ("board = 'virt-arm64'\nkernel = 'k'\nram_mb = 2", "guest.ram_mb|2 MiB"),
        ("board = 'q35'\nkernel = 'k'", "guest.board|pc-x86-64"),
        ("board = 'pc-x86-64'\nkernel = 'k'", "guest.kernel"),
        ("board = 'virt-arm64'\nfirmware = 'fw.ihex'", "fw.ihex|mps2-an385"),
        (
            "board = 'virt-arm64'\nkernel = '/dev/zero'",
            "/dev/zero: neither a file",
        ),
    ] {
        site.all_refuse(&format!("[guest]\n{keys}"), words);
    }
}

#[test]
fn a_file_with_checksums_is_never_misread() {
    let site = site();
    for name in ["fw.ihex", "fw.ihex.gz", "k.gz", "k.xz", "k.zst"] {
        let whole = fs::read(site.path(name)).unwrap();
        let read = |file| {
            if name.starts_with('k') {
                kernel(file)
            } else {
                firmware(file, true)
            }
        };
        let clean = read(whole.clone()).unwrap();
        proptest!(ProptestConfig::with_cases(32), |(at in 12..whole.len(), flip in 1_u8..)| {
            let mut damaged = whole.clone();
            damaged[at] ^= flip;
            prop_assert!([damaged, whole[..at].to_vec()].into_iter().flat_map(read).all(|it| it == clean));
        });
    }
}
