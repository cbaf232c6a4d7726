//! Reads the store: the end of the log when entries are missing, and the lease regularly.
//!
//! Doorbells normally deliver every entry. The store is the fallback, and only the store can confirm the log.

use crate::log::{Index, Lease, LogError, SignatureError};

use super::context::context;
use super::requests::Kind;
use super::roles::RoleState;
use super::{Action, FollowError, LogReply, LogRequest, Mono, ReloadCause, Replica, reads};

/// A node's new key is only in the hosts' files if too few nodes ran to put it into the log.
const IF_REPLACED: &str = "if that node got a new host while this one was away, copy cluster.toml from the host on which \
    `quorate node replace` ran, and start this node again";

impl Replica {
    /// Whether `error` says that the store has removed entries which this node lacks. It must then start again from a checkpoint.
    #[must_use]
    pub fn is_left_behind(&self, error: &LogError) -> bool {
        matches!(error, LogError::Trimmed { oldest, .. } if *oldest > self.committed())
    }

    /// Ask the store for what is due.
    pub(super) fn read(&mut self, actions: &mut Vec<Action>) {
        self.read_tail(actions);
        // A candidate that does not find its own end would wait for it for ever: only these answers show that it is lost.
        let misses_own = matches!(self.role_state, RoleState::Reading { .. }) && self.reads.misses_own();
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
        if now < self.reads.tail_at() {
            return self.schedule.wake(self.reads.tail_at());
        }
        let request = self.reads.ask_tail(&self.follower, to_end, unproved);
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
        if let Err(LogError::Trimmed { oldest, .. }) = reply {
            self.stored.begins_at(oldest);
        }
        let Ok(LogReply::Tail(rows)) = reply else {
            return self.reads.tail_failed(now);
        };
        let before = self.follower.end().index;
        let Some(reached_end) = self.reads.tail_answered(&rows, now) else {
            return;
        };
        let last = rows.last().map_or(Index(0), |row| row.index);
        self.follower.note_head(last);
        for row in rows {
            let (index, known_to) = (row.index, self.follower.end().index);
            let is_same = self.follower.is_same(&row);
            if is_same == Some(false) {
                return self.differs_from_store(index, actions);
            }
            match self.follower.take_in(row) {
                Ok(taken) => self.acknowledge(&taken, actions),
                Err(
                    error @ FollowError::Signature {
                        error: SignatureError::Invented(_) | SignatureError::Wrong(_),
                        ..
                    },
                ) => return self.misfit(format_args!("{error}; {IF_REPLACED}"), actions),
                Err(error) => return self.misfit(error, actions),
            }
            if is_same == Some(true) || (known_to.next()..=self.follower.end().index).contains(&index) {
                self.stored.has(index);
            }
        }
        if self.follower.end().index > before {
            self.reads.hurry_tail(now);
        } else {
            self.reads.pause_tail(now);
        }
        if !reached_end {
            self.follower.note_rumour(last.next());
        }
        if reached_end && last <= self.follower.end().index {
            self.reads.postpone_watch(now);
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
        let every_ns = reads::watch_every_ns(context!(self), self.kept.is_lacking());
        let due = self.reads.watch_due(now, every_ns, self.challenge_at());
        if now < due {
            return self.schedule.wake(due);
        }
        self.reads.watch_asked(now);
        self.kept.asks(self.follower.end().index);
        self.requests.ask(LogRequest::Watch, now, actions);
    }

    pub(super) fn watch_answered(
        &mut self,
        asked_at: Mono,
        reply: Result<LogReply, LogError>,
        actions: &mut Vec<Action>,
    ) {
        let now = self.now.mono;
        let Ok(LogReply::Watch(lease, head)) = reply else {
            return self.reads.watch_failed(now);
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
