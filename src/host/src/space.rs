//! How much of a file system the guest's history must leave free.

use std::path::Path;

/// A guest writes less between two looks at the space.
const RESERVE_BYTES_MIN: u64 = 512 << 20;
const RESERVE_BYTES_MAX: u64 = 8 << 30;

/// Of one file system.
#[derive(Debug, Clone, Copy)]
pub struct Space {
    /// For users other than root.
    pub free_bytes: u64,
    /// A twentieth of its size, within limits.
    pub reserve_bytes: u64,
}

impl Space {
    /// `None`: `path` does not exist, or its file system does not say.
    #[must_use]
    pub fn at(path: &Path) -> Option<Space> {
        let disk = nix::sys::statvfs::statvfs(path).ok().filter(|disk| disk.blocks() > 0)?;
        Some(Space {
            free_bytes: disk.blocks_available() * disk.fragment_size(),
            reserve_bytes: (disk.blocks() * disk.fragment_size() / 20).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX),
        })
    }
}

/// Whether so many further `bytes` at `path` would cut into the reserve.
#[must_use]
pub fn is_short(path: &Path, bytes: u64) -> bool {
    Space::at(path).is_some_and(|space| space.free_bytes < space.reserve_bytes + bytes)
}
