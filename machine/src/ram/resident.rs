//! Asks the host which pages it has, so that a pass over all memory skips those that were never touched (Linux'
//! Documentation/admin-guide/mm/pagemap.rst). A node needs that only at a start or a revert.

use super::{PAGE_BYTES, Ram};
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, RawFd};

/// include/uapi/linux/fs.h, from Linux 6.7 on.
const PAGEMAP_SCAN: libc::c_ulong = 0xc060_6610;
const PAGE_IS_PRESENT: u64 = 1 << 3;
const PAGE_IS_SWAPPED: u64 = 1 << 4;

/// Ranges one scan gives at most; more take another call.
const REGIONS: usize = 1024;

#[repr(C)]
#[derive(Default)]
struct PmScanArg {
    size: u64,
    flags: u64,
    start: u64,
    end: u64,
    walk_end: u64,
    vec: u64,
    vec_len: u64,
    max_pages: u64,
    category_inverted: u64,
    category_mask: u64,
    category_anyof_mask: u64,
    return_mask: u64,
}

#[repr(C)]
#[derive(Clone, Copy, Default)]
struct PageRegion {
    start: u64,
    end: u64,
    categories: u64,
}

fn scan(pagemap: RawFd, ram: &Ram) -> io::Result<Vec<Range<usize>>> {
    let (range, mut found) = (ram.as_ptr() as u64..ram.as_ptr() as u64 + ram.length as u64, Vec::new());
    let mut regions = vec![PageRegion::default(); REGIONS];
    let mut start = range.start;
    while start < range.end {
        let mut argument = PmScanArg {
            size: size_of::<PmScanArg>() as u64,
            start,
            end: range.end,
            vec: regions.as_mut_ptr() as u64,
            vec_len: REGIONS as u64,
            category_anyof_mask: PAGE_IS_PRESENT | PAGE_IS_SWAPPED,
            return_mask: PAGE_IS_PRESENT | PAGE_IS_SWAPPED,
            ..PmScanArg::default()
        };
        // SAFETY: the kernel reads and writes the structure, and writes at most `vec_len` regions where `vec` says.
        let count = answered(unsafe { libc::ioctl(pagemap, PAGEMAP_SCAN, &mut argument) })?;
        found.extend_from_slice(&regions[..count as usize]);
        if argument.walk_end <= start {
            return Err(io::Error::other("the scan does not move on"));
        }
        // No page may be listed twice, wherever the kernel says that it stopped.
        start = argument.walk_end.max(found.last().map_or(0, |region| region.end));
    }
    let page = |address: u64| ((address - range.start) as usize).min(ram.length) / PAGE_BYTES;
    Ok(found
        .iter()
        .map(|region| page(region.start)..page(region.end))
        .collect())
}

/// All pages that may hold something.
pub(super) fn look(ram: &Ram) -> Vec<Range<usize>> {
    // A scan skips what the host has no page tables for.
    let scanned = ram.pagemap.and_then(|pagemap| scan(pagemap.as_raw_fd(), ram).ok());
    let all = || std::iter::once(0..ram.length / PAGE_BYTES).collect();
    scanned.or_else(|| ram.touched()).unwrap_or_else(all)
}

fn answered(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(result)
    }
}

#[cfg(test)]
mod test {
    use super::*;

    #[test]
    fn more_ranges_than_one_scan_gives() {
        let mut ram = Ram::new(8 * REGIONS * PAGE_BYTES);
        for page in (0..8 * REGIONS).step_by(2) {
            ram.write(page * PAGE_BYTES, &[1]);
        }
        let found = Vec::from_iter(look(&ram).into_iter().flatten());
        assert!((0..8 * REGIONS).step_by(2).all(|page| found.contains(&page)));
    }
}
