//! Bits of a guest's memory, turned over from outside, as by a broken memory module: through its executor's process, which needs
//! nothing in the program under test.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;

/// Pages in which a bit is turned over: some are written again, or never looked at.
const FLIPS: usize = 16;
const PAGE_BYTES: u64 = 4096;

/// Where a process keeps guest memory: what its children do not inherit (`dc` in VmFlags of smaps).
fn guest_memory(pid: u32) -> Vec<Range<u64>> {
    let smaps = fs::read_to_string(format!("/proc/{pid}/smaps")).unwrap();
    let (mut found, mut range) = (Vec::new(), 0..0);
    for line in smaps.lines() {
        let first = line.split_whitespace().next().unwrap_or_default();
        let parse = |text: &str| u64::from_str_radix(text, 16).ok();
        if let Some((Some(start), Some(end))) = first.split_once('-').map(|(a, b)| (parse(a), parse(b))) {
            range = start..end;
        }
        if line.starts_with("VmFlags:") && line.split_whitespace().any(|flag| flag == "dc") {
            found.push(range.clone());
        }
    }
    assert!(!found.is_empty(), "no guest memory in process {pid}");
    found
}

/// Turns over a bit in each of `FLIPS` pages that hold something, spread over the guest's memory.
pub fn flip_bits(node: u32) {
    let pid = crate::executor::of(node);
    let memory = guest_memory(pid);
    let file = File::options()
        .read(true)
        .write(true)
        .open(format!("/proc/{pid}/mem"))
        .unwrap();
    let first_used = |page: u64| {
        let mut bytes = [0; PAGE_BYTES as usize];
        file.read_exact_at(&mut bytes, page).unwrap();
        let at = (bytes != [0; PAGE_BYTES as usize]).then(|| bytes.iter().position(|byte| *byte != 0))??;
        Some((page + at as u64, bytes[at]))
    };
    let mut pages = Vec::from_iter(memory.into_iter().flat_map(|range| range.step_by(PAGE_BYTES as usize)));
    pages = Vec::from_iter(
        pages
            .iter()
            .copied()
            .step_by(pages.len().div_ceil(4096))
            .filter(|page| first_used(*page).is_some()),
    );
    assert!(!pages.is_empty(), "no page holds anything");
    for (at, byte) in pages
        .iter()
        .copied()
        .step_by(pages.len().div_ceil(FLIPS))
        .filter_map(first_used)
    {
        file.write_all_at(&[byte ^ 0x10], at).unwrap();
    }
}
