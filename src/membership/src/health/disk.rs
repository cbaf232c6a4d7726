//! Tells a disk that is slow or hangs from one that pauses now and then.

use std::collections::VecDeque;

use super::MS;
use super::vitals::Disk;
use super::window::clamped;

/// A consumer SSD pauses for half as long.
const LASTS: u64 = 600 * MS;
/// A write into the page cache that takes so long stops the guest, too.
const FROZEN: u64 = 100 * MS;
/// Nobody minds a faster disk.
pub(super) const NOTICEABLE_US: u32 = 10_000;
const KEPT: usize = 15;

/// The writes of a thread that does nothing else.
#[derive(Debug, Clone, Default)]
pub struct DiskGauge {
    /// When each of the last fsyncs began, and how long it took.
    syncs: VecDeque<(u64, u32)>,
    /// When the present call began, and whether it is an fsync.
    present: Option<(u64, bool)>,
    /// See [`Disk::free_bytes`].
    pub free_bytes: Option<u64>,
}

impl DiskGauge {
    /// The thread calls write, or fsync.
    pub fn begin(&mut self, now: u64, is_sync: bool) {
        self.present = Some((now, is_sync));
    }

    /// That call has returned.
    pub fn end(&mut self, now: u64) {
        if let Some((begun, true)) = self.present.take() {
            self.syncs.push_front((begun, clamped(now.saturating_sub(begun))));
            self.syncs.truncate(KEPT);
        }
    }

    /// The whole process has not run for so long.
    pub(super) fn discount(&mut self, pause: u64) {
        self.present.iter_mut().for_each(|(begun, _)| *begun += pause);
    }

    pub(super) fn read(&self, now: u64) -> Disk {
        let so_far = self.present.map_or(0, |(begun, _)| now.saturating_sub(begun));
        let hangs = self
            .present
            .is_some_and(|(_, is_sync)| so_far >= if is_sync { LASTS } else { FROZEN });
        let (so_far, mut all) = (clamped(so_far), Vec::from_iter(self.syncs.iter().map(|it| it.1)));
        let (newest, count) = (
            all.first().map_or(0, |took| so_far.max(*took)),
            self.syncs.partition_point(|it| now < it.0 + LASTS),
        );
        // They reach back beyond that time, and one alone proves nothing.
        let last = all.get(..=count.max(1)).unwrap_or_default();
        let (least_us, most_us) = (last.iter().copied().min(), last.iter().copied().fold(newest, u32::max));
        // The present one takes at least as long as so far.
        let with_present = all.get(..=count).map(|it| it.iter().copied().fold(so_far, u32::min));
        let least_us = least_us.max(with_present);
        all.sort_unstable();
        let usual_us = all.get(all.len().saturating_sub(1) / 2).copied().unwrap_or(0);
        Disk {
            least_us: if hangs { so_far } else { least_us.unwrap_or(0) },
            most_us,
            usual_us,
            hangs,
            is_changing: newest.max(usual_us) >= NOTICEABLE_US && newest.max(usual_us) / 3 >= newest.min(usual_us),
            free_bytes: self.free_bytes,
        }
    }
}
