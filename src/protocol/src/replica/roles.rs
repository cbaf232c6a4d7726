//! How a node's role changes: challenging, taking, reading to the end, the barrier, holding the lease, stepping down.
//!
//! ```text
//!             lease silent, or its holder lost          taken           read to the end         barrier committed
//!   Follower ---------------------------------> Taking ------> Reading ----------------> Barrier ----------------> Sequencer
//!      ^                                          |              ^  ^                       |                          |
//!      |                                          |              |  +------- taken ---------+                          |
//!      +-------- somebody was faster -------------+              +-- fenced, a newer term seen, lease lost: Follower --+
//! ```
//!
//! Every step is safe at any time, because the log fences itself: a wrong step only causes a pause.

use crate::log::{Entry, Index, Lease, LogError, Term};

use super::context::context;
use super::pace::{Backlog, Share};
use super::pipeline::Pending;
use super::placement::{self, Nomination};
use super::requests::Kind;
use super::sequencer::Sequencer;
use super::tenure::Duties;
use super::{Action, Cause, Fitnesses, LogReply, LogRequest, Mono, Readiness, Replica, Settings, grants, ns, relief};

/// Pause before a question about the lease is repeated that the store could not answer, in nanoseconds.
const LEASE_PAUSE_NS: u64 = 20_000_000;

/// The role of this node, with all data that belongs to the role.
#[derive(Debug)]
pub(super) enum RoleState {
    /// It follows.
    Follower,
    /// It asks for the lease.
    Taking {
        /// What the lease read.
        seen: Lease,
        /// When to ask (again).
        ask_at: Mono,
    },
    /// It holds the lease and reads the log to its end.
    Reading {
        /// Its term.
        reign: Reign,
        /// Only a read asked since then shows the end.
        since: Mono,
    },
    /// It knows the end and writes its barrier.
    Barrier {
        /// Its term.
        reign: Reign,
        /// The barrier.
        pending: Pending,
    },
    /// It appends.
    Sequencer(Box<SequencerState>),
}

/// A sequencer's own.
#[derive(Debug)]
pub(super) struct SequencerState {
    /// Its term.
    pub reign: Reign,
    /// The queue and the appends under way.
    pub sequencer: Sequencer,
    /// Its executor is behind since then.
    pub behind_since: Option<Mono>,
    /// Since when it cannot serve and knows of no other node that can.
    pub alone_since: Option<Mono>,
    /// What this term granted.
    pub backlog: Backlog,
    /// How much of the slowest node's speed it grants.
    pub share: Share,
    /// Whether another node should have its place.
    pub nomination: Nomination,
}

/// A term this node holds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reign {
    /// The term.
    pub term: Term,
    /// Start of the newest request whose answer proved that the term was this node's.
    pub confirmed_at: Mono,
    /// Since when the store confirmed it without a gap.
    pub held_since: Mono,
    /// When to renew.
    renew_at: Mono,
}

impl Reign {
    /// Whether the store confirmed it within the lease.
    #[must_use]
    pub(super) fn holds(&self, now_mono: Mono, lease_ns: u64) -> bool {
        now_mono.since(self.confirmed_at) <= lease_ns
    }

    /// The store confirmed it, to a question of `asked_at`.
    pub(super) fn confirm(&mut self, asked_at: Mono, now_mono: Mono, lease_ns: u64) {
        if !self.holds(now_mono, lease_ns) {
            self.held_since = now_mono;
        }
        self.confirmed_at = self.confirmed_at.max(asked_at);
    }
}

impl RoleState {
    /// The term held, if one is.
    #[must_use]
    pub(super) fn reign(&self) -> Option<&Reign> {
        match self {
            RoleState::Follower | RoleState::Taking { .. } => None,
            RoleState::Reading { reign, .. } | RoleState::Barrier { reign, .. } => Some(reign),
            RoleState::Sequencer(own) => Some(&own.reign),
        }
    }

    /// The term in which this node appends.
    #[must_use]
    pub(crate) fn sequencing_term(&self) -> Option<Term> {
        match self {
            RoleState::Sequencer(own) => Some(own.reign.term),
            _ => None,
        }
    }

    /// The term this node sequences in, while the store confirms it. To say so without that would keep the others from
    /// taking over from a sequencer that they can reach and the store cannot.
    #[must_use]
    pub(crate) fn upheld_term(&self, now_mono: Mono, lease_ns: u64) -> Option<Term> {
        match self {
            RoleState::Sequencer(own) if own.reign.holds(now_mono, lease_ns) => Some(own.reign.term),
            _ => None,
        }
    }

    pub(super) fn reign_mut(&mut self) -> Option<&mut Reign> {
        match self {
            RoleState::Follower | RoleState::Taking { .. } => None,
            RoleState::Reading { reign, .. } | RoleState::Barrier { reign, .. } => Some(reign),
            RoleState::Sequencer(own) => Some(&mut own.reign),
        }
    }

    /// The entries that are built and not committed, oldest first.
    pub(super) fn pending_mut(&mut self) -> &mut [Pending] {
        match self {
            RoleState::Barrier { pending, .. } => std::slice::from_mut(pending),
            RoleState::Sequencer(own) => own.sequencer.pipeline.pending_mut(),
            _ => &mut [],
        }
    }
}

impl Replica {
    /// Leave a role that what is known now contradicts.
    pub(super) fn review_part(&mut self) {
        let duties = Duties {
            is_draining: self.condition.is_draining(),
            is_parting: self.drafts.is_parting(),
        };
        if let Some(cause) = self
            .tenure
            .review(context!(self), &mut self.role_state, duties, &mut self.schedule)
        {
            self.step_down(cause);
        }
        // After an attempt that has failed, only a read can show why.
        if relief::is_urgent(context!(self)) && !self.reads.has_forgotten_lease() {
            self.challenge(self.now.mono);
        }
    }

    /// Back to following. What others offered is forgotten: they offer it again; so are the appends under way:
    /// those that landed will be read.
    pub(super) fn step_down(&mut self, cause: Cause) {
        self.tenure.note_step_down(cause);
        self.role_state = RoleState::Follower;
        self.offers.start_over();
        self.reads.forget_lease();
    }

    /// When this node may challenge the lease, if it is fit to sequence.
    pub(super) fn challenge_at(&self) -> Option<Mono> {
        let is_behind = self.kept.is_lacking() || self.condition.own() == Readiness::DatabaseBehind;
        if !self.condition.is_caught_up() || is_behind || !matches!(self.role_state, RoleState::Follower) {
            return None;
        }
        let now = self.now.mono;
        if self.is_nominated() {
            return Some(self.tenure.not_before());
        }
        let voted_out = self.censorship.voted_out_at().zip(self.holder.newest());
        let voted_out = voted_out.map(|(at, (_, node))| (node, at));
        let lost = voted_out.or_else(|| context!(self).lost_holder());
        // A node cut off from all others must not take the term from a sequencer that serves the rest: the lease decides.
        // Nor one whose own way there is broken, while another ready node hears it.
        // Nor one that could not serve: the other may be able to, and only their link broke.
        // Nor a sick one for the silence of a sound one.
        let Fitnesses { sick, sound, .. } = &self.peers.fitnesses;
        let is_sick = sick.contains(&self.settings.me);
        let is_unsure = is_sick && matches!(self.holder.doubt(now, self.lease_ns()), Cause::SequencerSilent(_));
        let trusts = |node| is_unsure && sound.contains(&node);
        let believed = lost.filter(|(node, at)| {
            voted_out.is_some()
                || *node != self.settings.me
                    && !trusts(*node)
                    && !self.condition.own().is_silent_node()
                    && !self.peers.all_silent(now, *node, *at)
                    && !self.peers.is_heard(self.holder.term(), now)
        });
        let usual = context!(self).usual_speed();
        let me_fit = self.condition.own() == Readiness::Ready && !grants::is_hopeless(self.work.ticks_per_s(), usual);
        let rank = self.peers.rank(
            now,
            (me_fit && !is_sick, self.write_us()),
            usual,
            lost.map(|(node, _)| node),
        );
        let Settings { me, incarnation, .. } = self.settings;
        let at = self
            .holder
            .challenge_at(me, incarnation, self.lease_ns(), rank, believed.map(|(_, at)| at));
        at.map(|at| at.max(self.tenure.not_before()))
    }

    /// The sequencer names this node as its nominee or is sick, and this node can follow it.
    fn is_nominated(&self) -> bool {
        placement::is_nominated(context!(self)) && self.tenure.stuck_lately(self.now.mono) == 0
            || self.relief.is_due(context!(self))
    }

    /// The lease was just read, by a question of `asked_at`: challenge it if that is due.
    pub(super) fn challenge(&mut self, asked_at: Mono) {
        let due = self.challenge_at().is_some_and(|at| at <= asked_at);
        if let (true, Some(mut seen)) = (due, self.holder.seen()) {
            let cause = match self.censorship.voted_out_at() {
                Some(_) => Cause::VotedOut,
                None if self.is_nominated() => Cause::Moved,
                None => self.holder.doubt(self.now.mono, self.lease_ns()),
            };
            if matches!(cause, Cause::VotedOut | Cause::Moved) || relief::is_urgent(context!(self)) {
                seen.renewal = Lease::ANY_RENEWAL; // the holder may have renewed it since
            }
            if self.relief.is_due(context!(self)) {
                self.relief.note(self.now.mono);
            }
            self.tenure.note_challenge(cause, self.now.mono);
            self.role_state = RoleState::Taking {
                seen,
                ask_at: self.now.mono,
            };
        }
    }

    /// Renew what is held, a third of the lease after the last time, or at once when it is not confirmed any more.
    pub(super) fn hold_lease(&mut self, actions: &mut Vec<Action>) {
        let (now, lease) = (self.now.mono, self.settings.lease);
        let lease_ns = self.lease_ns();
        let Some(reign) = self.role_state.reign_mut() else {
            return;
        };
        if !reign.holds(now, lease_ns) {
            let (_, asked_at) = self.requests.last_renewal();
            reign.renew_at = reign.renew_at.min(asked_at + LEASE_PAUSE_NS);
        }
        let Reign { term, renew_at, .. } = *reign;
        if self.requests.is_open(Kind::Renew) {
            return;
        }
        if now < renew_at {
            return self.schedule.wake(renew_at);
        }
        reign.renew_at = now + ns(lease) / 3;
        let wake_at = reign.renew_at;
        self.requests.ask(LogRequest::Renew { term, lease }, now, actions);
        self.schedule.wake(wake_at);
    }

    pub(super) fn renew_answered(&mut self, asked_at: Mono, reply: Result<LogReply, LogError>) {
        let (now, lease_ns) = (self.now.mono, self.lease_ns());
        let (renewing, _) = self.requests.last_renewal();
        let Some(reign) = self.role_state.reign_mut().filter(|reign| reign.term == renewing) else {
            return;
        };
        match reply {
            Ok(LogReply::Renew(Some(_))) => {
                reign.confirm(asked_at, now, lease_ns);
                // While the term is a sequencer's, the log ends where it appended last.
                if self.role_state.sequencing_term().is_some() {
                    self.confirm(Index(0), asked_at);
                }
            }
            Ok(_) => self.step_down(Cause::Replaced),
            Err(_) => reign.renew_at = now + LEASE_PAUSE_NS,
        }
    }

    pub(super) fn take_answered(&mut self, asked_at: Mono, reply: Result<LogReply, LogError>) {
        let now = self.now.mono;
        let RoleState::Taking { seen, ask_at } = &mut self.role_state else {
            return;
        };
        match reply {
            Ok(LogReply::Take(Some(term))) if term > seen.term => {
                let reign = Reign {
                    term,
                    confirmed_at: asked_at,
                    held_since: now,
                    // On a slow disk, a renewal would hold up the term's first entries.
                    renew_at: now + ns(self.settings.lease) / 3 + self.peers.fitnesses.slack_ns,
                };
                self.role_state = RoleState::Reading { reign, since: now };
                self.reads.hurry_tail(now);
                self.holder.taken(term, self.settings.me, now);
            }
            Ok(_) => self.step_down(Cause::Replaced),
            // In doubt. Asking again gives the same term, unless somebody took the next one.
            Err(_) => *ask_at = now + LEASE_PAUSE_NS,
        }
    }

    /// A read asked at `asked_at` showed the end of the log: if a candidate waits for that, it can write its barrier.
    pub(super) fn end_was_read(&mut self, asked_at: Mono) {
        let RoleState::Reading { reign, since } = self.role_state else {
            return;
        };
        if asked_at < since || self.follower.end().term >= reign.term {
            return;
        }
        if context!(self).is_outrun() || !self.kept.allows_barrier(self.follower.end().index, self.now.mono) {
            return;
        }
        let id = self.requests.append_id(&self.settings);
        let end = self.follower.end();
        // The barrier has no time of its own: it only closes the older terms.
        let grant = self.follower.cluster_state().barrier_grant(end);
        let barrier = Entry::by(self.settings.me, end, (reign.term, id), Vec::new(), grant);
        let pending = Pending::new(self.signed(barrier, Vec::new()), self.now.mono);
        self.role_state = RoleState::Barrier { reign, pending };
    }

    /// Ask for the lease, or for the barrier.
    pub(super) fn advance_candidate(&mut self, actions: &mut Vec<Action>) {
        let (now, lease) = (self.now.mono, self.settings.lease);
        match &self.role_state {
            RoleState::Taking { seen, ask_at } if !self.requests.is_open(Kind::Take) => {
                if now < *ask_at {
                    return self.schedule.wake(*ask_at);
                }
                let request = LogRequest::Take { seen: *seen, lease };
                self.requests.ask(request, now, actions);
            }
            RoleState::Barrier { .. } => self.ask_pending(actions),
            _ => {}
        }
    }
}
