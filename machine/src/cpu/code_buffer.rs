//! The size limit of the engine's buffer for translated code. It never affects a digest: a host with little memory only
//! translates more often.

#![allow(unsafe_code)] // asks the kernel for memory

use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;

use crate::ram::ask_for;

/// The least has room for all code that a guest can know (`KNOWN_CODE`, 1,500 bytes for each record): it costs the guest nothing to run
/// that again, so no host may have to translate it again. What is not used costs no memory.
pub const BYTES_MIN: u64 = 192 << 20;
/// The engine does not use more than the most.
const BYTES: RangeInclusive<u64> = BYTES_MIN..=1 << 30;
/// One part in so many of the memory that this process may use. The guest's memory comes first, and blocks' descriptions need as
/// much again.
const SHARE: u64 = 8;
/// Where the kernel says what a control group may use (Documentation/admin-guide/cgroup-v2.rst).
const CGROUPS: &str = "/sys/fs/cgroup";

/// For this process, in MiB.
pub(super) fn mebibytes() -> u16 {
    let allowed = fs::read_to_string("/proc/self/cgroup")
        .ok()
        .and_then(|groups| limit(Path::new(CGROUPS), &groups));
    let memory = host_bytes().min(allowed.unwrap_or(u64::MAX));
    let mut bytes = (memory / SHARE).clamp(*BYTES.start(), *BYTES.end());
    while bytes / 2 >= *BYTES.start() && ask_for(2 * bytes).is_err() {
        bytes /= 2;
    }
    u16::try_from(bytes >> 20).expect("at most 1 GiB")
}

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
    fn this_process_gets_one() {
        assert!(BYTES.contains(&(u64::from(mebibytes()) << 20)));
        assert!(ask_for(1 << 60).is_err());
    }
}
