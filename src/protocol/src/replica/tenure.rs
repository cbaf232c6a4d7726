//! When a node gives its role up, how long it then leaves the lease to others, and how a new role is announced.

use super::context::Context;
use super::roles::RoleState;
use super::schedule::Schedule;
use super::{Action, Activity, Cause, Mono, Readiness, Role, censorship, grants, placement};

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

/// What the shell has asked of this node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Duties {
    /// See [`Event::Drain`](super::Event::Drain).
    pub is_draining: bool,
    /// See [`Event::Part`](super::Event::Part).
    pub is_parting: bool,
}

/// What a node remembers from one role to the next.
#[derive(Debug)]
pub(super) struct Tenure {
    announced: Role,
    /// Why the role is about to change.
    cause: Option<Cause>,
    /// It keeps a term until then, though it is drained.
    hand_over_at: Mono,
    /// It got nothing into the log lately: the others go first until then.
    not_before: Mono,
    /// How often in a row that happened, and when last.
    stuck: Option<(u32, Mono)>,
}

impl Tenure {
    /// Of a follower that knows no sequencer.
    pub(super) fn new() -> Tenure {
        Tenure {
            announced: Role::Follower(None),
            cause: None,
            hand_over_at: Mono::default(),
            not_before: Mono::default(),
            stuck: None,
        }
    }

    /// The role that was announced last.
    pub(super) fn announced(&self) -> Role {
        self.announced
    }

    /// The earliest time at which this node may challenge the lease.
    pub(super) fn not_before(&self) -> Mono {
        self.not_before
    }

    /// A drain began or ended: a term that this node holds is not protected any more.
    pub(crate) fn note_drain(&mut self, now: Mono) {
        self.hand_over_at = now;
    }

    /// This node challenges the lease.
    pub(crate) fn note_challenge(&mut self, cause: Cause, now: Mono) {
        self.cause = Some(cause);
        self.hand_over_at = now + DRAINED_KEEPS_NS;
    }

    /// This node becomes a follower again.
    pub(crate) fn note_step_down(&mut self, cause: Cause) {
        self.cause = Some(cause);
    }

    /// An append took longer than a lease, so this node still needs the longer timeout that it has learned.
    pub(crate) fn note_slow_append(&mut self, now: Mono) {
        if let Some((_, at)) = &mut self.stuck {
            *at = now;
        }
    }

    /// Announces the role if it has changed.
    pub(super) fn announce(&mut self, context: Context<'_>, role: &RoleState, actions: &mut Vec<Action>) {
        let current = match role {
            RoleState::Follower | RoleState::Taking { .. } => {
                let holder = context.holder.newest().map(|(_, node)| node);
                Role::Follower(holder.filter(|node| *node != context.settings.me))
            }
            RoleState::Reading { reign, .. } | RoleState::Barrier { reign, .. } => Role::Candidate(reign.term),
            RoleState::Sequencer(own) => Role::Sequencer(own.reign.term),
        };
        if current != self.announced {
            self.announced = current;
            actions.push(Action::Role(current, self.cause.take()));
        }
        if matches!(role, RoleState::Follower) {
            self.cause = None;
        }
    }

    /// Why this node must leave its role now, if it must.
    pub(super) fn review(
        &mut self,
        context: Context<'_>,
        role: &mut RoleState,
        duties: Duties,
        schedule: &mut Schedule,
    ) -> Option<Cause> {
        let superseded = match &*role {
            RoleState::Follower => false,
            RoleState::Taking { seen, .. } => context.holder.term() > seen.term,
            part => part
                .reign()
                .is_some_and(|reign| context.holder.term() > reign.term || context.follower.end().term > reign.term),
        };
        let (now, lease_ns) = (context.now, context.lease_ns());
        let cause = if placement::has_nominee_taken_over(context, role) {
            Cause::Moved
        } else if superseded {
            Cause::Replaced
        } else if context.readiness == Readiness::DatabaseBehind && role.reign().is_some() {
            Cause::LogStuck
        } else if duties.is_draining && self.hands_over(context, role, schedule) {
            Cause::Draining
        } else if role
            .sequencing_term()
            .is_some_and(|term| censorship::is_voted_out(context, term))
        {
            Cause::VotedOut
        } else if self.is_stuck(context, role, schedule) {
            Cause::LogStuck
        } else if self.serves_nobody(context, role, duties.is_parting, schedule) {
            Cause::Alone
        } else if is_too_slow(context, role) {
            Cause::TooSlow
        } else {
            return None;
        };
        if matches!(cause, Cause::LogStuck | Cause::Alone) {
            self.stuck = Some((self.stuck_lately(now) + 1, now));
        }
        if !superseded && cause != Cause::Moved {
            self.not_before = now + UNFIT_LEASES * lease_ns;
        }
        Some(cause)
    }

    /// The lease is renewed, and for as long as it lasts nothing got into the log, or it could not be read to its end: the way to
    /// the log's table is broken, and another node's may not be. Where it is the same for all, each has twice the patience the
    /// next time: an append that takes longer than a lease must succeed somewhere.
    fn is_stuck(&self, context: Context<'_>, role: &RoleState, schedule: &mut Schedule) -> bool {
        let (now, lease_ns) = (context.now, context.lease_ns());
        let Some(reign) = role.reign().filter(|reign| reign.holds(now, lease_ns)) else {
            return false;
        };
        let since = match role {
            RoleState::Reading { since, .. } => Some(*since),
            RoleState::Barrier { pending, .. } => Some(pending.since),
            RoleState::Sequencer(own) => own.sequencer.pipeline.waits_since(),
            RoleState::Follower | RoleState::Taking { .. } => None,
        };
        let Some(since) = since.map(|since| since.max(reign.held_since)) else {
            return false;
        };
        let time_limit_ns = lease_ns << self.stuck_lately(now).min(STUCK_DOUBLED_MAX);
        if now.since(since) <= time_limit_ns {
            schedule.wake(since + time_limit_ns + 1);
            return false;
        }
        // Whoever sees the log can append, with an uplink or without.
        is_anybody(context, |readiness| readiness.votes() || readiness == Readiness::Split)
    }

    /// A sequencer that does not serve, while nobody else does, though there may be somebody who could and whom it cannot list. Where
    /// there was none, it has twice the patience the next time.
    fn serves_nobody(
        &self,
        context: Context<'_>,
        role: &mut RoleState,
        is_parting: bool,
        schedule: &mut Schedule,
    ) -> bool {
        let now = context.now;
        let one_may = is_anybody(context, |readiness| {
            !readiness.is_silent_node() && readiness != Readiness::Evicted
        });
        let serves = !context.readiness.is_silent_node() || is_parting;
        let alone = !serves && context.peers.ready(now, false).is_empty() && one_may;
        let time_limit_ns = context.lease_ns() << self.stuck_lately(now).min(STUCK_DOUBLED_MAX);
        let RoleState::Sequencer(own) = role else {
            return false;
        };
        if !alone {
            own.alone_since = None;
            return false;
        }
        let until = *own.alone_since.get_or_insert(now) + time_limit_ns;
        if now <= until {
            schedule.wake(until + 1);
        }
        now > until
    }

    /// Out of service, while another node could sequence. A term that it took since nobody else did it keeps for a while: the others
    /// may be ready, and their way to the log broken.
    fn hands_over(&self, context: Context<'_>, role: &RoleState, schedule: &mut Schedule) -> bool {
        let holds = !matches!(role, RoleState::Follower);
        if !holds || context.peers.ready(context.now, false).is_empty() {
            return false;
        }
        if context.now < self.hand_over_at {
            schedule.wake(self.hand_over_at);
        }
        context.now >= self.hand_over_at
    }

    /// How often in a row it was stuck, unless that is long ago.
    pub(crate) fn stuck_lately(&self, now: Mono) -> u32 {
        let lately = |(_, at): &(u32, Mono)| now.since(*at) < STUCK_FORGOTTEN_NS;
        self.stuck.filter(lately).map_or(0, |(times, _)| times)
    }
}

/// Whether there may be a peer that is `fit`: it says so, or it is not heard here, and its heartbeat does not stand still.
fn is_anybody(context: Context<'_>, fit: impl Fn(Readiness) -> bool) -> bool {
    context.peers.views(context.now).any(|peer| match peer.status {
        Some(status) if peer.fresh => fit(status.readiness),
        _ => peer.still != Some(true),
    })
}

/// A sequencer whose own executor is behind for a lease, or too slow for longer, holds everybody up: another node should
/// have the term.
fn is_too_slow(context: Context<'_>, role: &mut RoleState) -> bool {
    let (now, lease_ns) = (context.now, context.lease_ns());
    let others = context.peers.ready(now, false).len();
    // What was measured before the guest had nothing to do says nothing any more.
    let busy = context.work.activity() == Activity::Busy;
    let hopeless = busy && grants::is_hopeless(context.work.ticks_per_s(), context.usual_speed());
    let RoleState::Sequencer(own) = role else {
        return false;
    };
    if context.readiness != Readiness::CatchingUp && !hopeless || others == 0 {
        own.behind_since = None;
        return false;
    }
    // On a busy host each speed is now and then half of what it is.
    let time_limit_ns = if hopeless { HOPELESS_LEASES * lease_ns } else { lease_ns };
    now.since(*own.behind_since.get_or_insert(now)) > time_limit_ns
}
