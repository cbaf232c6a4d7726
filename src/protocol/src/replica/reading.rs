//! Reads the store: the end of the log when entries are missing, and the lease regularly.
//!
//! Doorbells normally deliver every entry. The store is the fallback, and only the store can confirm the log.

use crate::log::{Index, Lease, LogError, TAIL_BYTES_MAX};

use super::requests::{HOLE_PAUSE_NS, Kind};
use super::roles::RoleState;
use super::{Action, LogReply, LogRequest, Mono, ReloadCause, Replica, ns};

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

impl Replica {
    /// Ask the store for what is due.
    pub(super) fn read(&mut self, actions: &mut Vec<Action>) {
        self.read_tail(actions);
        // A candidate that does not find its own end would wait for it for ever: only these answers show that it is lost.
        let misses_own = matches!(self.role_state, RoleState::Reading { .. }) && self.misses_own;
        if matches!(self.role_state, RoleState::Follower) || misses_own {
            self.read_lease(actions);
        }
    }

    fn read_tail(&mut self, actions: &mut Vec<Action>) {
        let now = self.now.mono;
        let to_end = matches!(self.role_state, RoleState::Reading { .. }) && self.follower.room() > 0;
        let unproved = self.stored.unproved();
        if self.requests.is_open(Kind::Tail) || !(to_end || self.follower.wants_reading() || unproved.is_some()) {
            return;
        }
        if now < self.tail_at {
            return self.wake(self.tail_at);
        }
        let end = self.follower.end().index;
        let is_behind = self.follower.wants_reading();
        // A candidate writes its barrier behind its own end, so it looks whether that is still there.
        self.tail_own = to_end.then_some(end).or(unproved.filter(|_| !is_behind));
        self.tail_limit = match self.tail_own {
            Some(_) if !to_end => PROOF_ROWS,
            own => self.follower.room().max(1) + u32::from(own.is_some()),
        };
        let request = LogRequest::Tail {
            from: self.tail_own.unwrap_or(end.next()),
            limit: self.tail_limit,
        };
        self.follower.note_reading();
        self.requests.ask(request, now, actions);
    }

    pub(super) fn tail_answered(
        &mut self,
        asked_at: Mono,
        reply: Result<LogReply, LogError>,
        actions: &mut Vec<Action>,
    ) {
        let now = self.now.mono;
        self.follower.doubt_no_more();
        let Ok(LogReply::Tail(rows)) = reply else {
            self.tail_at = now + FAILED_PAUSE_NS;
            return;
        };
        let before = self.follower.end().index;
        self.misses_own = self.tail_own.is_some() && rows.first().map(|row| row.index) != self.tail_own;
        if self.misses_own {
            self.tail_at = now + HOLE_PAUSE_NS;
            return;
        }
        // The store cuts an answer of many bytes.
        let bytes: usize = rows.iter().map(|row| row.entry.len()).sum();
        let reached_end = rows.len() < self.tail_limit as usize && bytes < TAIL_BYTES_MAX / 2;
        let last = rows.last().map_or(Index(0), |row| row.index);
        self.follower.note_head(last);
        for row in rows {
            let (index, known_to) = (row.index, self.follower.end().index);
            let is_same = self.follower.is_same(&row);
            if is_same == Some(false) {
                return self.misfit(
                    format_args!("entry {} is another one in the database", index.0),
                    actions,
                );
            }
            match self.follower.take_in(row) {
                Ok(taken) => self.acknowledge(&taken, actions),
                Err(error) => return self.misfit(error, actions),
            }
            if is_same == Some(true) || (known_to.next()..=self.follower.end().index).contains(&index) {
                self.stored.has(index);
            }
        }
        let moved = self.follower.end().index > before;
        self.tail_at = if moved { now } else { now + HOLE_PAUSE_NS };
        if !reached_end {
            self.follower.note_rumour(last.next());
        }
        if reached_end && last <= self.follower.end().index {
            self.watched_at = self.watched_at.map(|_| now); // the lease need not be looked at soon: the log is confirmed
            self.follower.note_end_read();
            self.confirm(last, asked_at);
            self.end_was_read(asked_at);
        }
    }

    fn read_lease(&mut self, actions: &mut Vec<Action>) {
        let now = self.now.mono;
        if self.requests.is_open(Kind::Watch) {
            return;
        }
        let due = self.watched_at.map_or(now, |at| {
            let regular = at + self.watch_every_ns();
            let challenge = self.challenge_at().map(|due| due.max(at + WATCH_PAUSE_NS));
            challenge.map_or(regular, |challenge| challenge.min(regular))
        });
        let due = due.max(self.watch_at);
        if now < due {
            return self.wake(due);
        }
        self.watched_at = Some(now);
        self.kept.asks(self.follower.end().index);
        self.requests.ask(LogRequest::Watch, now, actions);
    }

    fn watch_every_ns(&self) -> u64 {
        let every_ns = ns(self.settings.watch_every);
        if self.kept.is_lacking() {
            return every_ns.min(WATCH_SILENT_NS);
        }
        let Some((_, holder)) = self.holder.newest() else {
            return every_ns;
        };
        let Some(peer) = self.peers.get(holder) else {
            return every_ns.min(WATCH_UNLINKED_NS);
        };
        if !self.peers.reaches(holder, self.now.mono) {
            every_ns.min(WATCH_UNLINKED_NS)
        } else if self.now.mono.since(peer.heard_at) > SILENCE_NS {
            every_ns.min(WATCH_SILENT_NS)
        } else {
            every_ns
        }
    }

    pub(super) fn watch_answered(
        &mut self,
        asked_at: Mono,
        reply: Result<LogReply, LogError>,
        actions: &mut Vec<Action>,
    ) {
        let now = self.now.mono;
        let Ok(LogReply::Watch(lease, head)) = reply else {
            self.watch_at = now + FAILED_PAUSE_NS;
            return;
        };
        if lease.incarnation == Lease::RECOVERING {
            return self.start_over(ReloadCause::Recovering, actions);
        }
        if self.kept.answered(head.index, asked_at) {
            let highest = self.kept.highest(self.follower.end().index);
            return self.start_over(ReloadCause::TakenBack(highest), actions);
        }
        if matches!(self.role_state, RoleState::Follower) {
            self.follower.set_head(head.index);
        } else {
            self.follower.note_head(head.index);
        }
        self.stored.shows(head);
        self.confirm(head.index, asked_at);
        self.holder.read(lease, asked_at, now);
        self.challenge(asked_at);
    }
}
