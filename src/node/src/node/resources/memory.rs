//! How much memory this host has left, and how much this process has.

use std::fs::read_to_string;
use std::path::Path;

use quorate_protocol::replica::Room;

/// `None`: the kernel does not say.
pub(super) fn of_this_process() -> Option<Room> {
    measure(Path::new("/"))
}

/// The memory of this process and its executor that is not backed by a file.
pub(super) fn resident_bytes() -> u64 {
    quorate_host::child::own_memory_bytes(&["RssAnon", "RssShmem"])
}

/// The swap space that the host has left, and that this process may use of it.
pub(super) fn swap_bytes() -> (u64, u64) {
    let free = number(Path::new("/proc/meminfo"), "SwapFree:").unwrap_or(0) << 10;
    let left = |group: &Path| {
        let limit = number(&group.join("memory.swap.max"), "")?;
        Some(limit.saturating_sub(number(&group.join("memory.swap.current"), "")?))
    };
    (free, least(Path::new("/"), left).map_or(free, |left| left.min(free)))
}

/// How much more memory this process can get; `None`: the kernel does not say.
#[must_use]
pub fn free_bytes() -> Option<u64> {
    of_this_process().map(|room| room.free_bytes.min(room.allowed_bytes.unwrap_or(u64::MAX)))
}

/// What the kernel's files below `root` say; `None`: they are hidden.
fn measure(root: &Path) -> Option<Room> {
    let boot = read_to_string(root.join("proc/sys/kernel/random/boot_id")).ok()?;
    Some(Room {
        host: u32::from_str_radix(boot.get(..8)?, 16).ok()?,
        free_bytes: (number(&root.join("proc/meminfo"), "MemAvailable:")? << 10) + zfs_cache_bytes(root).unwrap_or(0),
        allowed_bytes: allowed(root),
    })
}

/// What ZFS gives back of its cache (ARC) when programs need memory. `MemAvailable` leaves that out.
fn zfs_cache_bytes(root: &Path) -> Option<u64> {
    let table = read_to_string(root.join("proc/spl/kstat/zfs/arcstats")).ok()?;
    // A row has a name, a type and a value.
    let value = |name: &str| {
        let row = table.lines().find_map(|line| line.strip_prefix(name))?;
        row.split_whitespace().nth(1)?.parse::<u64>().ok()
    };
    Some(value("size ")?.saturating_sub(value("c_min ")?))
}

/// The least that this process's control group, or one above it, may still take (Linux' Documentation/admin-guide/cgroup-v2.rst).
fn allowed(root: &Path) -> Option<u64> {
    least(root, |group| {
        let read = |file, name| number(&group.join(file), name);
        let limit = read("memory.max", "")
            .into_iter()
            .chain(read("memory.high", ""))
            .min()?;
        // The kernel drops cached files to make room.
        let cached = read("memory.stat", "active_file ")? + read("memory.stat", "inactive_file ")?;
        Some(limit.saturating_sub(read("memory.current", "")?.saturating_sub(cached)))
    })
}

/// The least that is `left` in the directories of this process's control groups.
fn least(root: &Path, left: impl Fn(&Path) -> Option<u64>) -> Option<u64> {
    let groups = read_to_string(root.join("proc/self/cgroup")).ok()?;
    let own = Path::new(groups.lines().find_map(|line| line.strip_prefix("0::/"))?);
    let directories = own.ancestors().map(|group| root.join("sys/fs/cgroup").join(group));
    directories.filter_map(|directory| left(&directory)).min()
}

/// The number after `name` at the start of a line.
fn number(file: &Path, name: &str) -> Option<u64> {
    let text = read_to_string(file).ok()?;
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_and_the_tightest_control_group_are_read() {
        assert!(measure(Path::new("/")).unwrap().free_bytes > 0);
        let root = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| {
            let file = root.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
            measure(root.path()).map(|room| (room.free_bytes, room.allowed_bytes))
        };
        write("proc/sys/kernel/random/boot_id", "5c0ffee5-0000\n");
        assert_eq!(write("proc/self/cgroup", "0::/a/b\n"), None);
        write("proc/meminfo", "MemFree: 1 kB\nMemAvailable:    2 kB\n");
        for group in ["sys/fs/cgroup/a", "sys/fs/cgroup/a/b"] {
            write(&format!("{group}/memory.stat"), "inactive_file 30\nactive_file 70\n");
            write(&format!("{group}/memory.current"), "500\n");
            assert_eq!(write(&format!("{group}/memory.max"), "max\n"), Some((2048, None)));
        }
        assert_eq!(write("sys/fs/cgroup/a/b/memory.max", "1000\n"), Some((2048, Some(600))));
        assert_eq!(write("sys/fs/cgroup/a/memory.high", "300\n"), Some((2048, Some(0))));
        let arc = |size| format!("name  type data\nc_min  4  300\nc_max  4  9000\nsize  4  {size}\nhdr_size  4  7\n");
        assert_eq!(write("proc/spl/kstat/zfs/arcstats", &arc(1300)), Some((3048, Some(0))));
        assert_eq!(write("proc/spl/kstat/zfs/arcstats", &arc(200)), Some((2048, Some(0))));
    }
}
