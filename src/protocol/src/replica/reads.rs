//! When the end of the log and the lease are read next, and what the last read of the log was meant to show.

use super::context::Context;
use super::follower::Follower;
use super::requests::HOLE_PAUSE_NS;
use super::{LogRequest, Mono, ns};
use crate::log::{Index, Row, TAIL_BYTES_MAX};

/// Pause before a read is repeated that failed.
const FAILED_PAUSE_NS: u64 = 50_000_000;
/// Least time between two looks at the lease.
const WATCH_PAUSE_NS: u64 = 10_000_000;
/// The lease and head are looked at this often while no doorbells can come, because there is no link to the sequencer.
const WATCH_UNLINKED_NS: u64 = 50_000_000;
/// The same while there is a link and nothing comes from it for [`SILENCE_NS`]: to see the lease stand still early.
const WATCH_SILENT_NS: u64 = 100_000_000;
/// Rows that are read to see whether an entry is in the store: on a quiet log they reach its end, and confirm it.
const PROOF_ROWS: u32 = 4;
/// More than two statuses are missing.
const SILENCE_NS: u64 = 250_000_000;
/// A node that lies could speak of a new term all the time. Each such word costs the time of a question to the store, so it
/// counts only this often.
const DOUBT_EVERY_NS: u64 = 100_000_000;

/// The state of both kinds of reads.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// Earliest time of the next read of each kind.
    tail_at: Mono,
    watch_at: Mono,
    /// The entry that the read must show first, because this node knows it.
    tail_own: Option<Index>,
    /// The last read did not show that entry.
    misses_own: bool,
    tail_limit: u32,
    /// When the lease was last read, or asked for.
    watched_at: Option<Mono>,
    /// When a peer last spoke of a term that the store had not shown.
    doubted_at: Mono,
}

impl Reads {
    /// The earliest time of the next read of the log.
    pub(crate) fn tail_at(&self) -> Mono {
        self.tail_at
    }

    /// The log may be read again at once.
    pub(crate) fn hurry_tail(&mut self, now: Mono) {
        self.tail_at = now;
    }

    /// The store showed less than is known to exist: the next read of the log waits a little.
    pub(crate) fn pause_tail(&mut self, now: Mono) {
        self.tail_at = now + HOLE_PAUSE_NS;
    }

    pub(crate) fn tail_failed(&mut self, now: Mono) {
        self.tail_at = now + FAILED_PAUSE_NS;
    }

    /// The next read of the log. `to_end`: a candidate looks for the end. `unproved`: the newest entry for which a vote waits.
    pub(crate) fn ask_tail(&mut self, follower: &Follower, to_end: bool, unproved: Option<Index>) -> LogRequest {
        let (end, is_behind) = (follower.end().index, follower.wants_reading());
        // A candidate writes its barrier behind its own end, so it looks whether that is still there.
        self.tail_own = to_end.then_some(end).or(unproved.filter(|_| !is_behind));
        self.tail_limit = match self.tail_own {
            Some(_) if !to_end => PROOF_ROWS,
            own => follower.room().max(1) + u32::from(own.is_some()),
        };
        LogRequest::Tail {
            from: self.tail_own.unwrap_or(end.next()),
            limit: self.tail_limit,
        }
    }

    /// The store answered with `rows`. Returns whether they reach the end of the log; `None`: they lack the entry that had to come first.
    pub(crate) fn tail_answered(&mut self, rows: &[Row], now: Mono) -> Option<bool> {
        self.misses_own = self.tail_own.is_some() && rows.first().map(|row| row.index) != self.tail_own;
        if self.misses_own {
            self.pause_tail(now);
            return None;
        }
        // The store cuts an answer of many bytes.
        let bytes: usize = rows.iter().map(|row| row.entry.len()).sum();
        Some(rows.len() < self.tail_limit as usize && bytes < TAIL_BYTES_MAX / 2)
    }

    /// Whether the last read lacked the entry that had to come first.
    pub(crate) fn misses_own(&self) -> bool {
        self.misses_own
    }

    /// A peer spoke of a term that the store has not shown. Returns whether that is worth a read now.
    pub(super) fn doubt(&mut self, now: Mono) -> bool {
        let is_due = now.since(self.doubted_at) >= DOUBT_EVERY_NS;
        if is_due {
            self.doubted_at = now;
            self.hurry_tail(now); // the executor waits for the answer
        }
        is_due
    }

    /// When to read the lease: `every_ns` after the last time, or earlier if this node may challenge it at `challenge_at`.
    pub(crate) fn watch_due(&self, now: Mono, every_ns: u64, challenge_at: Option<Mono>) -> Mono {
        let due = self.watched_at.map_or(now, |at| {
            let regular = at + every_ns;
            challenge_at.map_or(regular, |challenge| challenge.max(at + WATCH_PAUSE_NS).min(regular))
        });
        due.max(self.watch_at)
    }

    pub(crate) fn watch_asked(&mut self, now: Mono) {
        self.watched_at = Some(now);
    }

    pub(crate) fn watch_failed(&mut self, now: Mono) {
        self.watch_at = now + FAILED_PAUSE_NS;
    }

    /// The next read of the lease must be asked later than `now`.
    pub(crate) fn watch_after(&mut self, now: Mono) {
        self.watch_at = self.watch_at.max(now + 1);
    }

    /// A read has confirmed the log, so the regular read of the lease can wait.
    pub(crate) fn postpone_watch(&mut self, now: Mono) {
        self.watched_at = self.watched_at.map(|_| now);
    }

    pub(crate) fn has_forgotten_lease(&self) -> bool {
        self.watched_at.is_none()
    }

    /// What was read of the lease is outdated: the next read is due at once.
    pub(crate) fn forget_lease(&mut self) {
        self.watched_at = None;
    }
}

/// How often the lease is read. `is_lacking`: the last answer lacked entries that this node knows.
pub(super) fn watch_every_ns(context: Context<'_>, is_lacking: bool) -> u64 {
    let every_ns = ns(context.settings.watch_every);
    if is_lacking {
        return every_ns.min(WATCH_SILENT_NS);
    }
    let Some((_, holder)) = context.holder.newest() else {
        return every_ns;
    };
    let Some(peer) = context.peers.get(holder) else {
        return every_ns.min(WATCH_UNLINKED_NS);
    };
    if !context.peers.reaches(holder, context.now) {
        every_ns.min(WATCH_UNLINKED_NS)
    } else if context.now.since(peer.heard_at) > SILENCE_NS {
        every_ns.min(WATCH_SILENT_NS)
    } else {
        every_ns
    }
}
