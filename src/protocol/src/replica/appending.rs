//! Asks the store for the barrier and for the entries under way, and commits them in order when it has answered.

use super::clock::AgreedClock;
use super::commit_notice::commit_notice_for;
use super::pace::{Backlog, Share};
use super::pipeline::{self, Pending, State};
use super::placement::Nomination;
use super::roles::{RoleState, SequencerState};
use super::sequencer::Sequencer;
use super::{Action, Cause, LogReply, LogRequest, Mono, PeerMessage, Replica};
use crate::log::{Appended, Entry, LogError, NodeId, Row};

impl Replica {
    /// For how many appends at once the store should keep sessions (see [`crate::log::Log::keep_sessions`]). A candidate
    /// needs them soon.
    #[must_use]
    pub fn sessions_wanted(&self) -> u8 {
        let has_bulk = self.role_state.sequencing_term().is_some() && self.offers.has_bulk(self.now.mono);
        let for_bulk = if has_bulk { pipeline::BULK_DEPTH } else { 1 };
        self.depth_for_distance()
            .max(for_bulk.min(self.settings.apart.appends_max))
    }

    fn depth_for_distance(&self) -> u8 {
        let appends_ns = match &self.role_state {
            RoleState::Follower => return 1,
            RoleState::Sequencer(own) if own.sequencer.pipeline.distance().was_close() => Some(0),
            RoleState::Sequencer(own) => own.sequencer.pipeline.distance().lately_ns(),
            _ => None,
        };
        let writes_ns = self.write_us().map(|us| u64::from(us) * 1000);
        pipeline::depth(appends_ns.or(writes_ns).unwrap_or(0), &self.settings.apart)
    }

    /// How many appends may be under way now, however short they are.
    #[must_use]
    pub fn depth(&self) -> u8 {
        self.depth_for_distance().min(self.requests.sessions())
    }

    /// The same for the inputs that wait.
    pub(super) fn depth_for_next(&self) -> u8 {
        match &self.role_state {
            RoleState::Sequencer(own) if own.sequencer.waiting_bytes() >= pipeline::BULK_BYTES_MIN => {
                self.sessions_wanted().min(self.requests.sessions())
            }
            _ => self.depth(),
        }
    }

    /// Ask for the pending rows that are due, if this node may append.
    pub(super) fn ask_pending(&mut self, actions: &mut Vec<Action>) {
        let (now, lease_ns) = (self.now.mono, self.lease_ns());
        if !self.role_state.reign().is_some_and(|reign| reign.holds(now, lease_ns)) {
            return;
        }
        let is_barrier = matches!(self.role_state, RoleState::Barrier { .. });
        let mut later = None;
        for (ahead, pending) in (0..).zip(self.role_state.pending_mut()) {
            let State::Due(at) = pending.state else { continue };
            // Requests of an earlier term may still have sessions. Older rows go first: the others count only after them.
            if !self.requests.may_append() {
                break;
            }
            if now < at {
                later = Some(at);
                break;
            }
            let row = pending.row.clone();
            let request = match is_barrier {
                true => LogRequest::Barrier(row),
                false => LogRequest::Append { row, ahead },
            };
            pending.ahead = ahead;
            pending.state = State::Asked(self.requests.ask(request, now, actions));
        }
        if let Some(at) = later {
            self.schedule.wake(at);
        }
    }

    pub(super) fn append_answered(
        &mut self,
        tag: u64,
        asked_at: Mono,
        reply: Result<LogReply, LogError>,
        actions: &mut Vec<Action>,
    ) {
        let now = self.now.mono;
        let mut pending = self.role_state.pending_mut().iter_mut();
        let Some(pending) = pending.find(|pending| pending.state == State::Asked(tag)) else {
            return;
        };
        match reply {
            Ok(LogReply::Appended(Appended::Committed)) => {
                pending.state = State::Stored(asked_at);
                if !pending.in_doubt {
                    self.latency.note(now.since(asked_at));
                }
                let bytes = pending.row.entry.len();
                self.append_stored(bytes, asked_at, actions);
            }
            Ok(LogReply::Appended(Appended::Taken)) => match self.role_state {
                // A row that was not visible yet, or the predecessor's last one: read on.
                RoleState::Barrier { reign, .. } => {
                    self.role_state = RoleState::Reading { reign, since: now };
                    self.reads.pause_tail(now);
                }
                _ => self.step_down(Cause::Replaced),
            },
            // Its base may have been removed meanwhile, because a checkpoint covers it. The next attempt has a newer one.
            Ok(LogReply::Appended(Appended::Fenced)) if pending.ahead > 0 => pending.doubt(now),
            Ok(_) => self.step_down(Cause::Replaced),
            Err(_) => pending.doubt(now),
        }
    }

    /// The store has a pending row of `bytes`, as it answered to a request of `asked_at`.
    fn append_stored(&mut self, bytes: usize, asked_at: Mono, actions: &mut Vec<Action>) {
        let now = self.now.mono;
        if now.since(asked_at) > self.lease_ns() {
            self.tenure.note_slow_append(now);
        }
        let RoleState::Sequencer(own) = &mut self.role_state else {
            let barrier = self.begin_term();
            return self.commit(&barrier, asked_at, actions);
        };
        own.sequencer.pipeline.note(bytes, now.since(asked_at), now);
        while !self.schedule.is_halted()
            && let RoleState::Sequencer(own) = &mut self.role_state
            && let Some((pending, asked_at)) = own.sequencer.pipeline.pop_committed()
        {
            own.backlog
                .note(pending.entry.index, self.follower.ticks_of(&pending.entry));
            self.commit(&pending, asked_at, actions);
            if pending.horizon > 0 && self.follower.end().index == pending.entry.index {
                self.announce_horizon(pending.horizon);
            }
        }
    }

    /// The barrier is in the log: this node is the sequencer. Returns the barrier.
    fn begin_term(&mut self) -> Pending {
        let RoleState::Barrier { reign, pending } = std::mem::replace(&mut self.role_state, RoleState::Follower) else {
            unreachable!("only a candidate and a sequencer have pending rows")
        };
        if !self.real_time.is_known() {
            self.note_clocks(&[], self.now);
        }
        let (me, cluster_state) = (self.settings.me, self.follower.cluster_state());
        let until = pending.entry.grant.until;
        let clock = AgreedClock::new(self.catch_up, until, cluster_state.ahead_ns(), self.now).after_repeats(
            until.0.saturating_sub(self.follower.end().grant.until.0),
            cluster_state.ahead_ns(),
        );
        self.role_state = RoleState::Sequencer(Box::new(SequencerState {
            reign,
            sequencer: Sequencer::new(
                me,
                (cluster_state, &pending.entry),
                clock,
                self.now,
                self.settings.votes_urgent,
            ),
            behind_since: None,
            alone_since: None,
            backlog: Backlog::default(),
            share: Share::default(),
            nomination: Nomination::default(),
        }));
        self.holder.appends(reign.term, me, self.now.mono);
        self.work.take_over(self.now.mono);
        self.offers.start_over();
        pending
    }

    /// This row and all before it are in the log.
    fn commit(&mut self, pending: &Pending, asked_at: Mono, actions: &mut Vec<Action>) {
        let (now, lease_ns) = (self.now.mono, self.lease_ns());
        if let Some(reign) = self.role_state.reign_mut() {
            reign.confirm(asked_at, now, lease_ns);
        }
        self.stored.has(pending.entry.index);
        match self.follower.take_in_own(&pending.entry, pending.row.entry.len()) {
            Ok(true) => {
                self.confirm(pending.entry.index, asked_at);
                self.acknowledge(std::slice::from_ref(&pending.entry), actions);
            }
            Ok(false) => {}
            Err(error) => {
                return self.misfit(
                    format_args!("an entry that this node appended is invalid: {error}"),
                    actions,
                );
            }
        }
        self.ring(&pending.entry, &pending.row, actions);
    }

    /// This node's append of `entry` is committed.
    fn ring(&mut self, entry: &Entry, row: &Row, actions: &mut Vec<Action>) {
        let nodes: Vec<NodeId> = self.peers.nodes().collect();
        for node in nodes {
            let has_room = self
                .peers
                .get(node)
                .is_some_and(|peer| peer.bandwidth.room_at() <= self.now.mono);
            let Row { index, term, .. } = *row;
            let commit_notice = match has_room {
                true => commit_notice_for(node, entry, row),
                false => PeerMessage::Bare { index, term },
            };
            self.send_own(node, commit_notice, actions);
        }
    }
}
