//! How much of a file system the guest and its history must leave free.

use std::path::Path;

/// A guest writes less between two looks at the space.
const RESERVE_BYTES_MIN: u64 = 512 << 20;
const RESERVE_BYTES_MAX: u64 = 8 << 30;
/// etcd and the commands need less, on a file system of any size.
const FLOOR_BYTES_MAX: u64 = 512 << 20;

/// Of one file system.
#[derive(Debug, Clone, Copy)]
pub struct Space {
    /// For users other than root.
    pub free_bytes: u64,
    /// A twentieth of its size, within limits.
    pub reserve_bytes: u64,
    /// The guest pauses below this: half of the reserve, but at most an eighth of the size.
    pub floor_bytes: u64,
    /// How many are free, and how many there are. `None`: the file system makes them as needed.
    pub inodes: Option<(u64, u64)>,
}

impl Space {
    /// `None`: `path` does not exist, or its file system does not say.
    #[must_use]
    pub fn at(path: &Path) -> Option<Space> {
        let disk = nix::sys::statvfs::statvfs(path).ok().filter(|disk| disk.blocks() > 0)?;
        let bytes = disk.blocks() * disk.fragment_size();
        let reserve_bytes = (bytes / 20).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX);
        Some(Space {
            free_bytes: disk.blocks_available() * disk.fragment_size(),
            reserve_bytes,
            floor_bytes: (reserve_bytes / 2).min(FLOOR_BYTES_MAX).min(bytes / 8),
            inodes: (disk.files() > 0).then(|| (disk.files_available(), disk.files())),
        })
    }
}

/// Whether so many further `bytes` at `path` would cut into the reserve.
#[must_use]
pub fn is_short(path: &Path, bytes: u64) -> bool {
    Space::at(path).is_some_and(|space| space.free_bytes < space.reserve_bytes + bytes)
}
