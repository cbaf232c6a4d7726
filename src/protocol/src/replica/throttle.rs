//! Slows the disks of a guest that writes faster than checkpoints can follow.
//!
//! What no checkpoint has yet is the **backlog**. Beyond [`free_bytes`] each block that the guest writes costs it time, the more the
//! larger the backlog is. So the guest settles at the speed of the checkpoints, which nobody has to measure. The sequencer puts that
//! time into the log as pauses of the disks; processors and network go on.

use super::Written;
use super::offers::Offers;
use crate::log::{AgreedTime, Index, Payload};

/// With this backlog a checkpoint is due, however young the last one is.
pub const CHECKPOINT_BYTES: u64 = 128 << 20;
/// The disks have their full speed up to a backlog of this part of their data, within these limits. A checkpoint changes nearly every
/// page of the database's indexes by hash, so each of its blocks gets dearer unless it grows with them. The upper limit bounds what a
/// restart has to execute again.
const FREE_DIVISOR: u64 = 4;
const FREE_BYTES_MIN: u64 = 2 * CHECKPOINT_BYTES;
const FREE_BYTES_MAX: u64 = 1 << 30;
/// Their speed just beyond it, in bytes a second. It is halved for each further [`HALVED_BYTES`], down to the least.
const FIRST_BYTES_PER_S: u64 = 64 << 20;
const LEAST_BYTES_PER_S: u64 = 1 << 20;
const HALVED_BYTES: u64 = 64 << 20;
/// Shorter pauses are not worth an input, and a longer one would outlast the checkpoint that ends it. In nanoseconds.
const PAUSE_NS_MIN: u64 = 10_000_000;
const PAUSE_NS_MAX: u64 = 500_000_000;
/// A guest waits no longer for one burst of requests, in nanoseconds: some systems give a disk up after 30 s.
const OWED_NS_MAX: u64 = 20_000_000_000;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    written: Written,
    /// Pauses that are not in the log yet.
    owed_ns: u64,
    /// When those end that are.
    paused_until: AgreedTime,
}

impl Throttle {
    /// The executor's newest figures. The backlog counts as `least_bytes` at least.
    pub(super) fn note(&mut self, written: Written, least_bytes: u64) {
        let more_bytes = written.bytes.saturating_sub(self.written.bytes);
        self.written = written;
        self.owed_ns = match written.unstored_bytes.max(least_bytes).checked_sub(free_bytes(written)) {
            None => 0,
            Some(beyond) => {
                let bytes_per_s = (FIRST_BYTES_PER_S >> (beyond / HALVED_BYTES).min(63)).max(LEAST_BYTES_PER_S);
                let more_ns = more_bytes.saturating_mul(1_000_000_000) / bytes_per_s;
                self.owed_ns.saturating_add(more_ns).min(OWED_NS_MAX)
            }
        };
    }

    /// Whether the guest has written much since the checkpoint at `stored`.
    pub(crate) fn wants_checkpoint(&self, stored: Index) -> bool {
        self.written.stored == Some(stored) && self.written.unstored_bytes >= CHECKPOINT_BYTES
    }

    /// The pause to put into the log at `now`, in milliseconds. The next one comes before this one is over.
    fn next_pause(&mut self, now: AgreedTime) -> Option<u16> {
        if self.owed_ns < PAUSE_NS_MIN || self.paused_until.0 > now.0 + PAUSE_NS_MAX / 2 {
            return None;
        }
        let ns = self.owed_ns.min(PAUSE_NS_MAX);
        self.owed_ns -= ns;
        self.paused_until = AgreedTime(self.paused_until.max(now).0 + ns);
        u16::try_from(ns / 1_000_000).ok()
    }

    /// Offers a pause of the disks at `now` if the guest owes one. Unless this node `may_pause` them, the guest owes nothing.
    pub(super) fn propose(&mut self, may_pause: bool, now: AgreedTime, offers: &mut Offers) {
        if self.owed_ns == 0 || !may_pause {
            self.owed_ns = 0;
            return;
        }
        let is_pause = |payload: &Payload| matches!(payload, Payload::DiskPause { .. });
        if !offers.waits(is_pause)
            && let Some(ms) = self.next_pause(now)
        {
            // If the queue is full, the guest's next write brings another one.
            let _ = offers.push(Payload::DiskPause { ms });
        }
    }
}

/// The largest backlog that slows nothing.
fn free_bytes(written: Written) -> u64 {
    (written.held_bytes / FREE_DIVISOR).clamp(FREE_BYTES_MIN, FREE_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A guest that writes 200 MiB a second while it may, and checkpoints that store `stores_mib` a second. Returns what the guest has
    /// written after ten minutes, and the largest backlog, in MiB.
    fn race(stores_mib: u64, held_mib: u64) -> (u64, u64) {
        let (mut throttle, mut written) = (Throttle::default(), Written::default());
        written.held_bytes = held_mib * MIB;
        let (mut paused_until, mut upload, mut largest) = (0, None, 0);
        for ms in 0..600_000 {
            if ms >= paused_until {
                written.bytes += 200 * MIB / 1000;
                written.unstored_bytes += 200 * MIB / 1000;
            }
            if let Some((_, bytes)) = upload.take_if(|(done_at, _)| *done_at <= ms) {
                written.unstored_bytes -= bytes;
            }
            if upload.is_none() && written.unstored_bytes >= CHECKPOINT_BYTES {
                let bytes = written.unstored_bytes;
                upload = Some((ms + bytes * 1000 / (stores_mib * MIB), bytes));
            }
            throttle.note(written, 0);
            if let Some(pause) = throttle.next_pause(AgreedTime(ms * 1_000_000)) {
                paused_until = paused_until.max(ms) + u64::from(pause);
            }
            largest = largest.max(written.unstored_bytes);
        }
        (written.bytes / MIB, largest / MIB)
    }

    #[test]
    fn a_guest_settles_at_the_speed_of_its_checkpoints() {
        for stores_mib in [3, 20, 60] {
            let (written, largest) = race(stores_mib, 1024);
            assert!(largest < 800, "{stores_mib} MiB/s: a backlog of {largest} MiB");
            assert!(written > 600 * stores_mib * 9 / 10, "{stores_mib} MiB/s: {written} MiB");
        }
        assert!(race(1000, 1024).0 >= 600 * 199, "a fast database slows nothing");
    }

    #[test]
    fn the_backlog_grows_with_the_disks_up_to_a_limit() {
        let [small, medium, large, huge] = [1, 2, 4, 1000].map(|gib| race(20, gib << 10).1);
        assert!(small < medium && medium < large, "{small}, {medium}, {large} MiB");
        assert!(huge == large && huge < 1500, "{huge} MiB");
    }
}
