//! Whether the hosts have room for what new settings add to the guest.

use quorate_guest::files::disks;
use quorate_guest::settings::Disk;
use quorate_membership::budget::Work;
use quorate_node::admin::Status;

use super::Change;
use super::guest::Planned;
use crate::{Failure, room};

/// The most that a guest may write to these disks, in MiB.
pub(crate) fn written_mib(disks: &[Disk]) -> u64 {
    let writable = disks.iter().filter(|disk| !disk.read_only);
    let most = |disk: &Disk| {
        let length = || disks::contents_of(disk).map_or(0, |contents| contents.bytes().div_ceil(1 << 20));
        let length = disk.size_mb.unwrap_or_else(length);
        disk.written_max_mb.map_or(length, |max| max.min(length))
    };
    writable.map(most).fold(0, u64::saturating_add)
}

/// Refuses `planned` settings that the hosts in this `status` lack room for.
pub(super) fn check(change: &Change<'_>, status: &Status, planned: &Planned) -> Result<(), Failure> {
    let before = change.present.cluster()?;
    if change.arguments.force || before.has_guest_of(&planned.cluster) {
        return Ok(());
    }
    let more_memory = planned.cluster.ram_bytes().saturating_sub(before.ram_bytes()) >> 20;
    let written_max: u64 = status
        .disks
        .iter()
        .map(|disk| disk.written_bytes_max.div_ceil(1 << 20))
        .sum();
    let (more_disk, files) = (planned.written_mib.saturating_sub(written_max), planned.files_mib);
    let all = [
        ("more memory", more_memory, Work::MoreMemory(more_memory)),
        ("the new files", files, Work::Files(files)),
        ("larger disks", more_disk, Work::MoreDisk(more_disk)),
    ];
    let mut added = all.into_iter().filter(|(_, mib, _)| *mib > 0).peekable();
    if added.peek().is_none() {
        return Ok(());
    }
    let status = room::fresh_status(&change.socket)?;
    added.try_for_each(|(what, _, work)| room::refuse(what, &room::lacks(&status, work)))
}
