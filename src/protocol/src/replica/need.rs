//! When a checkpoint is worth its writes.
//!
//! The log makes the state durable, so a checkpoint only shortens a replay. Its **cost** is the memory that it writes again. Disks, and
//! memory that the guest uses for the first time, have to be written once whenever it comes.

use serde::{Deserialize, Serialize};

use super::throttle::CHECKPOINT_BYTES;
use crate::log::Index;

const SECOND_NS: u64 = 1_000_000_000;
const DAY_NS: u128 = 86_400_000_000_000;
/// A checkpoint is needed after so much work or log.
const REPLAY_NS: u64 = 30 * SECOND_NS;
const LOG_BYTES: u64 = 64 << 20;
/// So much log gets one beyond the budget, unless that costs even more.
const LONG_LOG_BYTES: u64 = 1 << 30;
/// One that is not needed may use this part of the budget, and comes after an hour at the latest if the budget allows.
const IDLE_DIVISOR: u64 = 256;
const IDLE_NS_MAX: u64 = 3600 * SECOND_NS;
/// After a change of the nodes, one may exceed the budget so many times. A node that flaps costs no more.
const CHANGE_FACTOR: u64 = 16;

/// What checkpoints may cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// Not 0.
    pub bytes_per_day: u64,
    /// With more log since the last checkpoint, nodes refuse new clients.
    pub log_bytes_max: Option<u64>,
}

/// What a node has yet to write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsaved {
    /// The entry after which it was measured.
    pub at: Index,
    /// The memory that the guest has written since the newest draft: for the first time,
    pub fresh_bytes: u64,
    /// and again.
    pub rewritten_bytes: u64,
    /// What waits for the host's disk.
    pub unsynced_bytes: u64,
}

/// Why a checkpoint should come sooner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Occasion {
    None,
    /// A node has come or gone.
    Change,
    /// Somebody waits for it.
    Wish,
}

/// What has happened since the newest checkpoint.
#[derive(Debug, Clone, Copy)]
pub(super) struct Since {
    pub memory: Unsaved,
    pub log_bytes: u64,
    pub replay_ns: u64,
    pub occasion: Occasion,
}

impl Budget {
    /// The age of the newest checkpoint at which the next one is due.
    pub(super) fn interval_ns(self, since: Since) -> u64 {
        let cost = since.memory.rewritten_bytes;
        let earned_ns = u64::try_from(u128::from(cost) * DAY_NS / u128::from(self.bytes_per_day)).unwrap_or(u64::MAX);
        let long_log_bytes = LONG_LOG_BYTES.max(cost).min(self.log_bytes_max.unwrap_or(u64::MAX) / 2);
        match since.occasion {
            _ if since.memory.fresh_bytes >= cost || since.log_bytes >= long_log_bytes => 0,
            Occasion::Wish => 0,
            Occasion::Change => earned_ns / CHANGE_FACTOR,
            Occasion::None if since.replay_ns >= REPLAY_NS || since.log_bytes >= LOG_BYTES => earned_ns,
            Occasion::None => earned_ns.saturating_mul(IDLE_DIVISOR).min(IDLE_NS_MAX).max(earned_ns),
        }
    }
}

impl Unsaved {
    /// How much the disks may get beyond [`CHECKPOINT_BYTES`] before a checkpoint is due: it should cost no more than it brings.
    pub(super) fn allowance_bytes(self) -> u64 {
        self.rewritten_bytes.saturating_sub(CHECKPOINT_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_follows_the_table() {
        let budget = Budget {
            bytes_per_day: 86_400_000_000,
            log_bytes_max: Some(8_000_000_000),
        };
        // Fresh and rewritten memory and the log in MB, and the seconds of a replay.
        for (sizes, replay_s, occasion, interval_s) in [
            ([0, 3, 1], 1, Occasion::None, 768),
            ([0, 100, 1], 1, Occasion::None, 3600),
            ([0, 9000, 1], 1, Occasion::None, 9000),
            ([0, 3, 1], 30, Occasion::None, 3),
            ([0, 3, 70], 1, Occasion::None, 3),
            ([9, 3200, 2000], 900, Occasion::None, 3200),
            ([9, 3200, 3200], 900, Occasion::None, 0),
            ([9, 9000, 4000], 900, Occasion::None, 0),
            ([500, 400, 1], 1, Occasion::None, 0),
            ([0, 3200, 1], 1, Occasion::Change, 200),
            ([0, 3200, 1], 1, Occasion::Wish, 0),
        ] {
            let [fresh_bytes, rewritten_bytes, log_bytes] = sizes.map(|mb: u64| mb * 1_000_000);
            let memory = Unsaved {
                fresh_bytes,
                rewritten_bytes,
                ..Unsaved::default()
            };
            let since = Since {
                memory,
                log_bytes,
                replay_ns: replay_s * SECOND_NS,
                occasion,
            };
            assert_eq!(budget.interval_ns(since), interval_s * SECOND_NS, "{since:?}");
        }
    }
}
