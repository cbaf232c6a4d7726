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

use crate::log::{Entry, Grant, Index, Lease, LogError, Term};

use super::pace::{Backlog, Share};
use super::pipeline::Pending;
use super::placement::Nomination;
use super::requests::Kind;
use super::sequencer::Sequencer;
use super::{Action, Activity, Cause, LogReply, LogRequest, Mono, Readiness, Replica, Settings, grants, ns};

/// Pause before a question about the lease is repeated that the store could not answer, in nanoseconds.
const LEASE_PAUSE_NS: u64 = 20_000_000;

/// A node that held the lease, and got nothing into the log or was too slow, lets the others go first for so many leases: one to
/// run out, and one for who takes the next.
const UNFIT_LEASES: u64 = 2;
/// A sequencer that is too slow while the guest works hands over after so many leases.
const HOPELESS_LEASES: u64 = 3;
/// A drained node that had to take the term keeps it for so long.
const DRAINED_KEEPS_NS: u64 = 300_000_000_000;
/// The patience of one that got nothing into the log is doubled so often at most, and is what it was when it was not stuck for this long.
const STUCK_DOUBLED_MAX: u32 = 5;
const STUCK_FORGOTTEN_NS: u64 = 60_000_000_000;

/// The role of this node, with all data that belongs to the role.
#[derive(Debug)]
pub enum RoleState {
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
pub struct SequencerState {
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
pub struct Reign {
    /// The term.
    pub term: Term,
    /// Start of the newest request whose answer proved that the term was this node's.
    pub confirmed_at: Mono,
    /// Since when the store confirmed it without a gap.
    held_since: Mono,
    /// When to renew.
    renew_at: Mono,
}

impl Reign {
    /// Whether the store confirmed it within the lease.
    #[must_use]
    pub fn holds(&self, now_mono: Mono, lease_ns: u64) -> bool {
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
    pub fn reign(&self) -> Option<&Reign> {
        match self {
            RoleState::Follower | RoleState::Taking { .. } => None,
            RoleState::Reading { reign, .. } | RoleState::Barrier { reign, .. } => Some(reign),
            RoleState::Sequencer(own) => Some(&own.reign),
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
        let superseded = match &self.role_state {
            RoleState::Follower => false,
            RoleState::Taking { seen, .. } => self.holder.term() > seen.term,
            part => part
                .reign()
                .is_some_and(|reign| self.holder.term() > reign.term || self.follower.end().term > reign.term),
        };
        let (now, lease_ns) = (self.now.mono, ns(self.settings.lease));
        let cause = if self.has_nominee_taken_over() {
            Cause::Moved
        } else if superseded {
            Cause::Replaced
        } else if self.own_readiness == Readiness::DatabaseBehind && self.role_state.reign().is_some() {
            Cause::LogStuck
        } else if self.hands_over() {
            Cause::Draining
        } else if self.is_voted_out() {
            Cause::VotedOut
        } else if self.is_stuck() {
            Cause::LogStuck
        } else if self.serves_nobody() {
            Cause::Alone
        } else if self.is_too_slow() {
            Cause::TooSlow
        } else {
            return;
        };
        if matches!(cause, Cause::LogStuck | Cause::Alone) {
            self.stuck = Some((self.stuck_lately() + 1, now));
        }
        if !superseded && cause != Cause::Moved {
            self.not_before = now + UNFIT_LEASES * lease_ns;
        }
        self.step_down(cause);
    }

    /// The lease is renewed, and for as long as it lasts nothing got into the log, or it could not be read to its end: the way to
    /// the log's table is broken, and another node's may not be. Where it is the same for all, each has twice the patience the
    /// next time: an append that takes longer than a lease must succeed somewhere.
    fn is_stuck(&mut self) -> bool {
        let (now, lease_ns) = (self.now.mono, ns(self.settings.lease));
        let Some(reign) = self.role_state.reign().filter(|reign| reign.holds(now, lease_ns)) else {
            return false;
        };
        let since = match &self.role_state {
            RoleState::Reading { since, .. } => Some(*since),
            RoleState::Barrier { pending, .. } => Some(pending.since),
            RoleState::Sequencer(own) => own.sequencer.pipeline.waits_since(),
            RoleState::Follower | RoleState::Taking { .. } => None,
        };
        let Some(since) = since.map(|since| since.max(reign.held_since)) else {
            return false;
        };
        let time_limit_ns = lease_ns << self.stuck_lately().min(STUCK_DOUBLED_MAX);
        if now.since(since) <= time_limit_ns {
            self.wake(since + time_limit_ns + 1);
            return false;
        }
        // Whoever sees the log can append, with an uplink or without.
        self.is_anybody(|readiness| readiness.votes() || readiness == Readiness::Split)
    }

    /// Whether there may be a peer that is `fit`: it says so, or it is not heard here, and its heartbeat does not stand still.
    fn is_anybody(&self, fit: impl Fn(Readiness) -> bool) -> bool {
        self.peers.views(self.now.mono).any(|peer| match peer.status {
            Some(status) if peer.fresh => fit(status.readiness),
            _ => peer.still != Some(true),
        })
    }

    /// A sequencer that does not serve, while nobody else does, though there may be somebody who could and whom it cannot list. Where
    /// there was none, it has twice the patience the next time.
    fn serves_nobody(&mut self) -> bool {
        let now = self.now.mono;
        let one_may = self.is_anybody(|readiness| !readiness.is_witness() && readiness != Readiness::Evicted);
        let serves = !self.own_readiness.is_witness() || self.snapshots.is_parting;
        let alone = !serves && self.peers.ready(now, false).is_empty() && one_may;
        let time_limit_ns = ns(self.settings.lease) << self.stuck_lately().min(STUCK_DOUBLED_MAX);
        let RoleState::Sequencer(own) = &mut self.role_state else {
            return false;
        };
        if !alone {
            own.alone_since = None;
            return false;
        }
        let until = *own.alone_since.get_or_insert(now) + time_limit_ns;
        if now <= until {
            self.wake(until + 1);
        }
        now > until
    }

    /// Out of service, while another node could sequence. A term that it took since nobody else did it keeps for a while: the others
    /// may be ready, and their way to the log broken.
    fn hands_over(&mut self) -> bool {
        let holds = self.draining && !matches!(self.role_state, RoleState::Follower);
        if !holds || self.peers.ready(self.now.mono, false).is_empty() {
            return false;
        }
        if self.now.mono < self.hand_over_at {
            self.wake(self.hand_over_at);
        }
        self.now.mono >= self.hand_over_at
    }

    /// How often in a row it was stuck, unless that is long ago.
    pub(super) fn stuck_lately(&self) -> u32 {
        let lately = |(_, at): &(u32, Mono)| self.now.mono.since(*at) < STUCK_FORGOTTEN_NS;
        self.stuck.filter(lately).map_or(0, |(times, _)| times)
    }

    /// A sequencer whose own executor is behind for a lease, or too slow for longer, holds everybody up: another node should
    /// have the term.
    fn is_too_slow(&mut self) -> bool {
        let (now, lease_ns) = (self.now.mono, ns(self.settings.lease));
        let others = self.peers.ready(now, false).len();
        // What was measured before the guest had nothing to do says nothing any more.
        let busy = self.work.activity() == Activity::Busy;
        let hopeless = busy && grants::is_hopeless(self.work.ticks_per_s(), self.usual_speed());
        let RoleState::Sequencer(own) = &mut self.role_state else {
            return false;
        };
        if self.own_readiness != Readiness::CatchingUp && !hopeless || others == 0 {
            own.behind_since = None;
            return false;
        }
        // On a busy host each speed is now and then half of what it is.
        let time_limit_ns = if hopeless { HOPELESS_LEASES * lease_ns } else { lease_ns };
        now.since(*own.behind_since.get_or_insert(now)) > time_limit_ns
    }

    /// [`grants::usual`] of the nodes that keep up, in instructions a second; 0: not known.
    pub(super) fn usual_speed(&self) -> u64 {
        let others = self.peers.speeds(self.now.mono);
        let others = others.filter(|(readiness, _)| readiness.takes_part());
        let others = others.map(|(_, speed)| speed);
        grants::usual(others.chain([self.work.ticks_per_s()])).unwrap_or_default()
    }

    /// Back to following. What others offered is forgotten: they offer it again; so are the appends under way:
    /// those that landed will be read.
    pub(super) fn step_down(&mut self, cause: Cause) {
        self.cause = Some(cause);
        self.role_state = RoleState::Follower;
        self.offers.start_over();
        self.watched_at = None;
    }

    /// When this node may challenge the lease, if it is fit to sequence.
    pub(super) fn challenge_at(&self) -> Option<Mono> {
        let is_behind = self.kept.is_lacking() || self.own_readiness == Readiness::DatabaseBehind;
        if !self.caught_up || is_behind || !matches!(self.role_state, RoleState::Follower) {
            return None;
        }
        let now = self.now.mono;
        if self.is_nominated() {
            return Some(self.not_before);
        }
        let voted_out = self.censorship.voted_out_at().zip(self.holder.newest());
        let voted_out = voted_out.map(|(at, (_, node))| (node, at));
        let lost = voted_out.or_else(|| self.holder.lost_holder(now, ns(self.settings.lease)));
        // A node cut off from all others must not take the term from a sequencer that serves the rest: the lease decides.
        // Nor one whose own way there is broken, while another ready node hears it.
        // Nor one that could not serve: the other may be able to, and only their link broke.
        let believed = lost.filter(|(node, at)| {
            voted_out.is_some()
                || *node != self.settings.me
                    && !self.own_readiness.is_witness()
                    && !self.peers.all_silent(now, *node, *at)
                    && !self.peers.is_heard(self.holder.term(), now)
        });
        let usual = self.usual_speed();
        let me_fit = self.own_readiness == Readiness::Ready && !grants::is_hopeless(self.work.ticks_per_s(), usual);
        let rank = self.peers.rank(
            now,
            (me_fit, self.writes.shortest_us()),
            usual,
            lost.map(|(node, _)| node),
        );
        let Settings {
            me, incarnation, lease, ..
        } = self.settings;
        let at = self
            .holder
            .challenge_at(me, incarnation, ns(lease), rank, believed.map(|(_, at)| at));
        at.map(|at| at.max(self.not_before))
    }

    /// The lease was just read, by a question of `asked_at`: challenge it if that is due.
    pub(super) fn challenge(&mut self, asked_at: Mono) {
        let due = self.challenge_at().is_some_and(|at| at <= asked_at);
        if let (true, Some(mut seen)) = (due, self.holder.seen()) {
            let cause = match self.censorship.voted_out_at() {
                Some(_) => Cause::VotedOut,
                None if self.is_nominated() => Cause::Moved,
                None => self.holder.doubt(self.now.mono, ns(self.settings.lease)),
            };
            if matches!(cause, Cause::VotedOut | Cause::Moved) {
                seen.renewal = Lease::ANY_RENEWAL; // the holder still renews it
            }
            self.cause = Some(cause);
            self.hand_over_at = self.now.mono + DRAINED_KEEPS_NS;
            self.role_state = RoleState::Taking {
                seen,
                ask_at: self.now.mono,
            };
        }
    }

    /// Renew what is held, a third of the lease after the last time, or at once when it is not confirmed any more.
    pub(super) fn hold_lease(&mut self, actions: &mut Vec<Action>) {
        let (now, lease) = (self.now.mono, self.settings.lease);
        let lease_ns = ns(lease);
        let Some(reign) = self.role_state.reign_mut() else {
            return;
        };
        if !reign.holds(now, lease_ns) {
            reign.renew_at = reign.renew_at.min(self.renew_asked_at + LEASE_PAUSE_NS);
        }
        let Reign { term, renew_at, .. } = *reign;
        if self.requests.is_open(Kind::Renew) {
            return;
        }
        if now < renew_at {
            return self.wake(renew_at);
        }
        reign.renew_at = now + lease_ns / 3;
        let wake_at = reign.renew_at;
        self.renew_asked_at = now;
        self.renewing = term;
        self.requests.ask(LogRequest::Renew { term, lease }, now, actions);
        self.wake(wake_at);
    }

    pub(super) fn renew_answered(&mut self, asked_at: Mono, reply: Result<LogReply, LogError>) {
        let (now, lease_ns, renewing) = (self.now.mono, ns(self.settings.lease), self.renewing);
        let Some(reign) = self.role_state.reign_mut().filter(|reign| reign.term == renewing) else {
            return;
        };
        match reply {
            Ok(LogReply::Renew(Some(_))) => {
                reign.confirm(asked_at, now, lease_ns);
                // While the term is a sequencer's, the log ends where it appended last.
                if self.sequencing_term().is_some() {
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
                    renew_at: now + ns(self.settings.lease) / 3,
                };
                self.role_state = RoleState::Reading { reign, since: now };
                self.tail_at = now;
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
        if self.is_outrun() || !self.kept.allows_barrier(self.follower.end().index, self.now.mono) {
            return;
        }
        let id = self.append_id();
        let end = self.follower.end();
        // The barrier lets no time pass: it only closes the older terms.
        let grant = Grant {
            ticks: 0,
            until: end.grant.until,
        };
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
                    return self.wake(*ask_at);
                }
                let request = LogRequest::Take { seen: *seen, lease };
                self.requests.ask(request, now, actions);
            }
            RoleState::Barrier { .. } => self.ask_pending(actions),
            _ => {}
        }
    }
}
