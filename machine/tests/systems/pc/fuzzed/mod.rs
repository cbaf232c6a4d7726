//! The targets of `machine/fuzz`, on what they have learned and on seeded bytes.

mod code;
mod driver;
mod instruction;
mod plan;
mod requests;

use std::path::Path;

use crate::support::{rom, skip};

/// The inputs with which `target` has found faults, its corpus, and some that nobody has chosen.
fn inputs(target: &str) -> Vec<Vec<u8>> {
    let file = |folder| Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fuzz/{folder}/{target}.txt"));
    let byte = |digits: &[u8]| u8::from_str_radix(str::from_utf8(digits).unwrap(), 16).unwrap();
    let text = ["found", "corpus"]
        .map(|folder| std::fs::read_to_string(file(folder)).unwrap())
        .concat();
    let learned = text.lines().map(|line| line.as_bytes().chunks(2).map(byte).collect());
    let seeded = (0..40_u8).map(|seed| {
        let mut bytes = vec![0; 100 + 20 * usize::from(seed)];
        blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut bytes);
        bytes
    });
    learned.chain(seeded).collect()
}

#[test]
fn generated_programs_do_the_same_in_each_kind_of_code() {
    if !machine::host_lacks_for_v3().is_empty() {
        return skip("this host has no x86-64-v3, and so no direct blocks");
    }
    let Some(program) = rom("fuzzed_code") else { return };
    let reached = Vec::from_iter(inputs("x86").iter().map(|input| code::compare(&program, input)));
    println!("{reached:?}");
    let with_regions = reached
        .iter()
        .filter(|it| it.regions > 0 && it.direct_blocks > 0 && it.timer_ticks > 10 && it.exceptions > 0);
    assert!(with_regions.count() > reached.len() / 2);
}

#[test]
fn generated_requests_reach_the_devices() {
    let Some(program) = rom("fuzzed_driver") else { return };
    let request = |device: u8, record: &[u8]| {
        let mut input = [&[0, device, 11, 0], record].concat();
        input.resize(2 + 16, 0);
        driver::drive(&program, &input)
    };
    // A frame for each NIC, and a sector from each disk.
    assert!(request(0, &[1, 1 << 2, 0, 9]).frames > 0);
    assert!(request(1, &[1, 0, 0, 0, 0, 0, 100, 0, 0, 9]).frames > 0);
    assert!(request(2, &[0, 1 << 2 | 3, 0, 4, 1, 8, 2, 1]).disk_bytes > 0);
    assert!(request(3, &[0, 0, 0, 8, 0, 8, 0, 0, 0, 1]).disk_bytes > 0);
}

#[test]
fn generated_drivers_harm_only_the_guest() {
    let Some(program) = rom("fuzzed_driver") else { return };
    let done = Vec::from_iter(inputs("pc_devices").iter().map(|input| driver::drive(&program, input)));
    let completed = done.iter().filter(|it| it.rounds > 0);
    assert!(completed.count() > done.len() / 2, "{done:?}");
}
