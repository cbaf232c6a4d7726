//! The size limit of the engine's buffer for translated code. It never affects a digest: a host with little memory only
//! translates more often.

#![allow(unsafe_code)] // asks the kernel for memory

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use super::{MemoryBlock, known_code};
use crate::ram::ask_for;

/// The buffer has room for all code that a guest can know, 1,536 bytes for each record of 16: it costs the guest nothing to run that
/// again, so no host may have to translate it again. What is not used costs no memory.
const PER_KNOWN_BYTE: u64 = 96;
/// The least table of known code, in MiB.
pub(super) const KNOWN_MIB_MIN: u64 = 2;
/// The least buffer, of a small guest.
pub const BYTES_MIN: u64 = PER_KNOWN_BYTE * (KNOWN_MIB_MIN << 20);
/// The engine does not use more.
const BYTES_MAX: u64 = 1 << 30;
/// One part in so many of the memory that this process may use. The guest's memory comes first, and blocks' descriptions need as
/// much again.
const SHARE: u64 = 8;
/// The engine maps the buffer once for writing, and once for running.
const VIEWS: u64 = 2;
/// Where the kernel says what a control group may use (Documentation/admin-guide/cgroup-v2.rst).
const CGROUPS: &str = "/sys/fs/cgroup";

fn bytes_min(guest: &[MemoryBlock]) -> u64 {
    PER_KNOWN_BYTE * known_code(guest).bytes
}

/// What a host must be able to give: the guest's memory, and for each processor the least buffer and the engine's tables of blocks.
pub(crate) fn host_bytes_min(guest: &[MemoryBlock], processors: u8) -> u64 {
    guest.iter().map(|block| block.bytes).sum::<u64>() + u64::from(processors) * (bytes_min(guest) + BYTES_MIN)
}

/// The addresses that a process needs for [`host_bytes_min`].
pub(crate) fn address_bytes_min(guest: &[MemoryBlock], processors: u8) -> u64 {
    host_bytes_min(guest, processors) + u64::from(processors) * (VIEWS - 1) * bytes_min(guest)
}

/// For this process and each processor of a guest with this memory, in MiB.
pub(super) fn mebibytes(guest: &[MemoryBlock], processors: u8) -> u16 {
    let memory = host_bytes().min(MEMORY_LIMIT.unwrap_or(u64::MAX));
    let least = bytes_min(guest);
    let mut bytes = (memory / SHARE / u64::from(processors)).clamp(least, BYTES_MAX);
    while bytes > least && ask_for((VIEWS + 1) * bytes).is_err() {
        bytes = least.max(bytes / 2);
    }
    u16::try_from(bytes >> 20).expect("at most 1 GiB")
}

/// The bytes that the control groups of this process allow.
pub(crate) static MEMORY_LIMIT: LazyLock<Option<u64>> =
    LazyLock::new(|| limit(Path::new(CGROUPS), &fs::read_to_string("/proc/self/cgroup").ok()?));

fn host_bytes() -> u64 {
    // SAFETY: it only asks.
    let [pages, bytes] = [libc::_SC_PHYS_PAGES, libc::_SC_PAGESIZE].map(|name| unsafe { libc::sysconf(name) });
    match (u64::try_from(pages), u64::try_from(bytes)) {
        (Ok(pages), Ok(bytes)) => pages * bytes,
        _ => u64::MAX, // it does not say
    }
}

/// The lowest limit on the way from the root to the group that `groups`, a `/proc/PID/cgroup`, names. `None`: no limit, or
/// control groups of another version.
fn limit(root: &Path, groups: &str) -> Option<u64> {
    let group = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    let folder = root.join(group);
    let groups = folder.ancestors().take_while(|folder| folder.starts_with(root));
    let limits = groups.filter_map(|folder| {
        let text = fs::read_to_string(folder.join("memory.max")).ok()?;
        text.trim().parse::<u64>().ok() // or "max"
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_all_groups_counts() {
        let root = tempfile::tempdir().unwrap();
        let service = root.path().join("system.slice/quorate.service");
        fs::create_dir_all(&service).unwrap();
        let groups = "1:name=systemd:/elsewhere\n0::/system.slice/quorate.service\n";
        assert_eq!(limit(root.path(), groups), None);
        fs::write(service.join("memory.max"), "max\n").unwrap();
        assert_eq!(limit(root.path(), groups), None);
        fs::write(root.path().join("system.slice/memory.max"), "2147483648\n").unwrap();
        assert_eq!(limit(root.path(), groups), Some(2 << 30));
        fs::write(service.join("memory.max"), "1073741824\n").unwrap();
        assert_eq!(limit(root.path(), groups), Some(1 << 30));
        assert_eq!(limit(root.path(), "4:memory:/old\n"), None);
    }

    #[test]
    fn a_larger_guest_needs_a_larger_one() {
        for (ram_mib, mib) in [(32, BYTES_MIN >> 20), (512, 384), (1024, 768), (65_536, 768)] {
            let ram = MemoryBlock {
                base: 0,
                bytes: ram_mib << 20,
                writable: true,
            };
            assert_eq!(bytes_min(&[ram]) >> 20, mib);
        }
    }

    #[test]
    fn this_process_gets_one() {
        assert!((BYTES_MIN..=BYTES_MAX).contains(&(u64::from(mebibytes(&[], 1)) << 20)));
        assert!(ask_for(1 << 60).is_err());
    }
}
