//! One node's part in the agreement, without I/O: it receives events and the time, and returns actions.
//!
//! Production (tokio) and the simulation (one thread, seeded) run the same code. It tracks which entries are committed,
//! which node is the sequencer, which inputs wait for their commit, and which nodes are ready.
//!
//! ```text
//!   doorbells, reads, own appends -> follower -> Execute          holder: whose lease, when to challenge it
//!   Local inputs -> offers -> the sequencer (a peer, or this node) membership: links, statuses, who is ready
//!   offered inputs -> sequencer -> Append -> follower, doorbells   pace: speed, latency, work left
//! ```
//!
//! [`Replica::handle`] first checks the clock: a node that was stopped for a while must not act on outdated knowledge. Then
//! it processes the event, and finally everything that is due, in a fixed order: roles, readiness, executing, offering,
//! appending, reading, sending the status. So readiness is always announced before an entry is handed out.
//!
//! Invariants:
//! - `Execute` comes exactly once for each index, in ascending order, and only for committed entries.
//! - An entry is committed when the store has it and all before it. If the result of an append is unknown, the same row is sent
//!   again until the result is known or the term is over.
//! - Nothing is appended unless the store confirmed this node's term within the lease.

mod appending;
mod bandwidth;
mod censorship;
mod clock;
pub mod cluster_state;
mod commit_notice;
mod contract;
mod distance;
mod fair;
mod follower;
pub mod grants;
mod holder;
mod membership;
mod offers;
mod pace;
mod peers;
mod pipeline;
mod placement;
mod proposals;
mod queue;
mod reading;
mod relay;
mod reload;
mod requests;
mod roles;
mod sequencer;
mod silence;
mod snapshots;
mod sparse;
mod status;
mod stored;
mod switch;
#[cfg(any(test, feature = "fuzzing"))]
pub mod test;
mod throttle;
mod votes;

pub use bandwidth::Bandwidth;
pub use commit_notice::Abridged;
pub use contract::*;
pub use fair::flow_of;
pub use follower::{FollowError, Start};
pub use membership::{PeerStatus, PeerView};
pub use votes::Votes;

use std::sync::Arc;
use std::time::Duration;

use crate::log::{APPENDS_MAX, Entry, Index, InputId, LogError, NodeId, Payload, Row, Term};

use crate::replica::cluster_state::{ClusterEvent, ClusterState};
use censorship::Censorship;
use commit_notice::commit_notice;
use follower::Follower;
use holder::Holder;
use membership::Peers;
use offers::Offers;
use pace::{Latency, Work};
use placement::{Nominations, Writes};
use reload::Kept;
use requests::{Kind, Requests};
use roles::RoleState;
use snapshots::Snapshots;
use status::{STATUS_EVERY_NS, Said};
use stored::Stored;
use throttle::Throttle;

// Names of release 0.1.0.
#[doc(hidden)]
pub use cluster_state as roll;

/// One node's part in the agreement.
#[derive(Debug)]
pub struct Replica {
    settings: Settings,
    now: Now,
    follower: Follower,
    offers: Offers,
    peers: Peers,
    holder: Holder,
    requests: Requests,
    work: Work,
    latency: Latency,
    writes: Writes,
    nominations: Nominations,
    /// For how many appends at once the store has sessions.
    sessions: u8,
    role_state: RoleState,
    /// The whole log as of then was known here: start of the newest question that proved it.
    confirmed_at: Option<Mono>,
    /// The log as of that question will be known once its end is this entry.
    confirms: Option<(Index, Mono)>,
    edge_fit: bool,
    draining: bool,
    /// It keeps a term until then, though it is drained.
    hand_over_at: Mono,
    caught_up: bool,
    /// What this node thinks of itself and tells its peers; see [`Replica::readiness`] for what counts.
    own_readiness: Readiness,
    /// What was announced last.
    readiness: Readiness,
    role: Role,
    status_sent: Option<Said>,
    status_at: Mono,
    /// Earliest time of the next read of each kind.
    tail_at: Mono,
    /// The entry that the read must show first, because this node knows it.
    tail_own: Option<Index>,
    /// The last read did not show that entry.
    misses_own: bool,
    tail_limit: u32,
    watch_at: Mono,
    /// When the lease was last read, or asked for, and last renewed.
    watched_at: Option<Mono>,
    renew_asked_at: Mono,
    /// The term the last renewal was for.
    renewing: Term,
    /// Rows asked for by id so far: makes the next id.
    ids: u64,
    deadline: Option<Mono>,
    halted: bool,
    kept: Kept,
    /// It got nothing into the log lately: the others go first until then.
    not_before: Mono,
    /// How often in a row that happened, and when last.
    stuck: Option<(u32, Mono)>,
    /// Why the role is about to change.
    cause: Option<Cause>,
    /// When this node learned of the split.
    split_at: Option<Mono>,
    censorship: Censorship,
    stored: Stored,
    /// When a peer last spoke of a term that the store had not shown.
    doubted_at: Mono,
    /// Messages that other nodes were to pass on.
    relayed: u64,
    snapshots: Snapshots,
    throttle: Throttle,
}

impl Replica {
    /// A node that knows the log up to `start` and nothing else. Until the first [`Action::Readiness`] it is not ready; its
    /// edge counts as unfit until [`Event::Edge`] says otherwise. The first event should be [`Event::Tick`].
    #[must_use]
    pub fn new(settings: Settings, start: &Start) -> Replica {
        Replica {
            now: Now::default(),
            follower: Follower::new(start, settings.keys.clone()),
            offers: Offers::new(settings.me, settings.incarnation, settings.pending_max)
                .with_transparent(settings.transparent.clone()),
            peers: Peers::new(settings.me, settings.nodes, &settings.detect),
            holder: Holder::default(),
            requests: Requests::default(),
            work: Work::default(),
            latency: Latency::default(),
            writes: Writes::default(),
            nominations: Nominations::default(),
            sessions: 1,
            role_state: RoleState::Follower,
            confirmed_at: None,
            confirms: None,
            edge_fit: false,
            draining: false,
            hand_over_at: Mono::default(),
            caught_up: false,
            own_readiness: Readiness::Unconfirmed,
            readiness: Readiness::Unconfirmed,
            role: Role::Follower(None),
            status_sent: None,
            status_at: Mono::default(),
            tail_at: Mono::default(),
            tail_own: None,
            misses_own: false,
            tail_limit: 0,
            watch_at: Mono::default(),
            watched_at: None,
            renew_asked_at: Mono::default(),
            renewing: Term(0),
            ids: 0,
            deadline: Some(Mono::default()),
            halted: false,
            kept: Kept::default(),
            not_before: Mono::default(),
            stuck: None,
            cause: None,
            split_at: None,
            censorship: Censorship::default(),
            stored: Stored::default(),
            doubted_at: Mono::default(),
            relayed: 0,
            snapshots: Snapshots::new(start.end.index),
            throttle: Throttle::default(),
            settings,
        }
    }

    /// Processes an event at `now`, and adds the resulting actions to `actions`.
    pub fn handle(&mut self, event: Event, now: Now, actions: &mut Vec<Action>) {
        if self.halted {
            return;
        }
        if let Event::Frame(payload) = event {
            return self.take_in(payload, actions);
        }
        let slept_ns = now.mono.since(self.now.mono);
        if slept_ns > 2 * STATUS_EVERY_NS && self.sequencing_term().is_some() {
            self.peers.slept(slept_ns); // or it would take healthy nodes off the membership
        }
        self.now = Now {
            mono: now.mono.max(self.now.mono),
            wall: now.wall,
        };
        self.announce_readiness(actions);
        match event {
            Event::Tick => {}
            Event::Local(payload) | Event::Frame(payload) => self.take_in(payload, actions),
            Event::Edge { fit } => self.edge_fit = fit,
            Event::Drain(draining) => (self.draining, self.hand_over_at) = (draining, self.now.mono),
            Event::PeerUp(peer) => self.peer_up(peer, actions),
            Event::PeerDown(peer) => self.peer_down(peer),
            Event::Peer(peer, message) => self.peer_said(peer, message, actions),
            Event::Log(tag, reply) => self.log_answered(tag, reply, actions),
            Event::Heartbeats(beats) => self.peers.note_beats(&beats, self.now.mono),
            Event::Wrote(took_ns) => self.writes.note(took_ns),
            Event::Sessions(count) => self.sessions = count.clamp(1, APPENDS_MAX),
            Event::Storing(index) => {
                self.note_storing(self.settings.me, index);
                self.send_all(&PeerMessage::Storing(index), actions);
            }
            Event::Written(written) => self.throttle.note(written),
            Event::Part => self.snapshots.is_parting = true,
            Event::Applied(applied) => match self.follower.applied_one(applied.index) {
                Ok(()) => self.work.note(applied, self.rate(), self.now.mono),
                Err(what) => self.fatal(what, actions),
            },
        }
        self.proceed(actions);
    }

    /// Queues an input of this node.
    fn take_in(&mut self, mut payload: Payload, actions: &mut Vec<Action>) {
        if let Payload::Digest { index, nodes, .. } = &mut payload {
            *nodes = self.settings.nodes;
            if *index > self.stored.up_to {
                return self.stored.hold(*index, payload);
            }
        }
        if let Err(payload) = self.offers.push(payload) {
            actions.push(Action::Refused(payload));
        }
    }

    /// When [`Event::Tick`] is wanted at the latest, on the monotonic clock in nanoseconds. `None` after
    /// [`Action::Fatal`].
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        self.deadline
    }

    /// The role of this node in the agreement.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role
    }

    /// Whether this node may let outputs out.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        self.readiness
    }

    /// The newest entry known to be committed, without a hole before it.
    #[must_use]
    pub fn committed(&self) -> Index {
        self.follower.end().index
    }

    /// The newest entry applied.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.follower.applied()
    }

    /// The ready nodes according to the newest committed membership.
    #[must_use]
    pub fn ready_nodes(&self) -> &[NodeId] {
        self.follower.ready()
    }

    /// The roll at the log's end, as far as the log is known here.
    #[must_use]
    pub fn cluster_state(&self) -> &ClusterState {
        self.follower.cluster_state()
    }

    #[doc(hidden)]
    pub fn roll(&self) -> &ClusterState {
        self.cluster_state()
    }

    /// This node's inputs that wait for their commit.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.offers.len()
    }

    /// How many of them are not frames.
    #[must_use]
    pub fn pending_control(&self) -> usize {
        self.offers.control_count()
    }

    /// How much room is left for frames that wait for their commit, in thousandths.
    #[must_use]
    pub fn frames_left_permille(&self) -> u32 {
        self.offers.frames_left_permille()
    }

    /// Instructions a second while the guest was busy, as measured here; 0: not known.
    #[must_use]
    pub fn ticks_per_s(&self) -> u64 {
        self.work.ticks_per_s()
    }

    /// Every peer as it looks at `now_mono`.
    pub fn peers(&self, now_mono: Mono) -> impl Iterator<Item = PeerView> {
        self.peers.views(now_mono)
    }

    /// Offered inputs and doorbells that were of no use: (inputs, doorbells).
    #[must_use]
    pub fn dropped(&self) -> (u64, u64) {
        let inputs = match &self.role_state {
            RoleState::Sequencer(own) => own.sequencer.dropped,
            _ => 0,
        };
        (inputs, self.follower.rejected())
    }

    /// All that is due now, in order.
    fn proceed(&mut self, actions: &mut Vec<Action>) {
        self.deadline = None;
        if self.halted {
            return;
        }
        if self.compare_with_store(actions) {
            return;
        }
        self.kept.reaches(self.follower.end().index);
        self.note_turns(actions);
        self.review_part();
        self.hold_lease(actions);
        self.advance_candidate(actions);
        self.announce_readiness(actions);
        while let Some(entry) = self.follower.next_to_run() {
            actions.push(Action::Execute(entry));
        }
        if self.reload(actions) {
            return;
        }
        self.propose_membership();
        self.propose_snapshot();
        self.propose_disk_pause();
        self.propose_real_time();
        self.state_operators();
        self.offer(actions);
        self.watch_sequencer(actions);
        self.sequence(actions);
        self.look_for_nominee();
        self.read(actions);
        self.announce_role(actions);
        self.tell_status(actions);
    }

    /// What the log said of the cluster since the last event.
    fn note_turns(&mut self, actions: &mut Vec<Action>) {
        for turn in self.follower.take_turns() {
            // What the log says of the past was acted on then.
            match &turn {
                ClusterEvent::Ordered(operator, deed) if self.caught_up => {
                    actions.push(Action::Ordered(operator.clone(), *deed));
                }
                ClusterEvent::Ignored { origin, why, .. } if self.caught_up => {
                    actions.push(Action::Ignored(*origin, *why))
                }
                _ => {}
            }
            match (&turn, self.follower.cluster_state().requested()) {
                (ClusterEvent::Snapshot(_), _) => self.snapshots.unstored += 1,
                (ClusterEvent::Stored(index, uploader), Some(requested)) => {
                    self.snapshots.unstored = 0;
                    self.snapshots.took_ns = self.follower.end().grant.until.0.saturating_sub(requested.at.0);
                    if *uploader == self.settings.me {
                        actions.push(Action::Stored(*index));
                    }
                }
                _ => {}
            }
            if let ClusterEvent::Evicted(node, index) = turn
                && node != self.settings.me
            {
                self.holder.lost(node, self.now.mono);
                if self.caught_up {
                    actions.push(Action::PeerEvicted(node, index));
                }
            }
        }
    }

    /// Ask for a tick at `at` or before.
    fn wake(&mut self, at: Mono) {
        self.deadline = Some(self.deadline.map_or(at, |deadline| deadline.min(at)));
    }

    fn fatal(&mut self, what: String, actions: &mut Vec<Action>) {
        actions.push(Action::Fatal(what));
        self.halted = true;
        self.deadline = None;
    }

    /// Within how many nanoseconds the store must have confirmed the log: a sequencer that missed its lease may have been
    /// replaced.
    fn confirm_ns_max(&self) -> u64 {
        let confirm_ns_max = ns(self.settings.confirm_max);
        match self.role_state {
            RoleState::Sequencer(_) => confirm_ns_max.min(ns(self.settings.lease)),
            _ => confirm_ns_max,
        }
    }

    /// The store showed, to a question asked at `asked_at`, that the log ended at `end`. That confirms the log here as soon
    /// as this node knows everything up to there; an answer alone, from a log that has moved on, confirms nothing.
    fn confirm(&mut self, end: Index, asked_at: Mono) {
        if end <= self.follower.end().index {
            self.confirmed_at = self.confirmed_at.max(Some(asked_at));
        } else {
            // The older question is answered first.
            self.confirms.get_or_insert((end, asked_at));
        }
    }

    fn note_confirmed(&mut self) {
        if let Some((_, asked_at)) = self.confirms.take_if(|(index, _)| *index <= self.follower.end().index) {
            self.confirmed_at = self.confirmed_at.max(Some(asked_at));
        }
    }

    /// Whether the store showed lately that this node knows the whole log.
    fn is_confirmed(&self) -> bool {
        let recent = |at| self.now.mono.since(at) <= self.confirm_ns_max();
        self.confirmed_at.is_some_and(recent)
    }

    fn announce_readiness(&mut self, actions: &mut Vec<Action>) {
        self.note_confirmed();
        let (now, limit_ns, lag_ns_max) = (self.now.mono, self.confirm_ns_max(), ns(self.settings.lag_max));
        let confirmed = self.is_confirmed();
        let is_outrun = self.is_outrun();
        let is_current = self.kept.is_current(is_outrun, self.confirmed_at, now);
        self.caught_up = self.follower.caught_up(now, lag_ns_max, confirmed && is_current);
        let (me, cluster_state) = (self.settings.me, self.follower.cluster_state());
        let evicted = cluster_state.evicted().get(&me).copied();
        let readiness = match (confirmed, self.caught_up, self.edge_fit) {
            _ if evicted.is_some() => Readiness::Evicted,
            _ if cluster_state.split().is_some() => Readiness::Split,
            (false, _, _) => Readiness::Unconfirmed,
            _ if is_outrun => Readiness::DatabaseBehind,
            (_, false, _) => Readiness::CatchingUp,
            (_, _, false) => Readiness::EdgeUnfit,
            _ if self.draining => Readiness::Draining,
            (true, true, true) => Readiness::Ready,
        };
        if confirmed && let Some(at) = self.confirmed_at {
            self.wake(at + limit_ns + 1);
        }
        if self.caught_up
            && let Some(at) = self.follower.late_at(lag_ns_max)
        {
            self.wake(at);
        }
        self.own_readiness = readiness;
        // What the guest sends would leave elsewhere, and what this node takes in reaches no sequencer.
        let listed = self.follower.ready().contains(&self.settings.me);
        let announced = if readiness == Readiness::Ready && !listed {
            Readiness::Unlisted
        } else {
            readiness
        };
        if announced != self.readiness {
            self.readiness = announced;
            actions.push(Action::Readiness(announced));
        }
        // Last: it must be silent before anything else.
        if let (Some(index), true) = (evicted, confirmed) {
            actions.push(Action::Evicted(index));
            self.halted = true;
        }
    }

    fn announce_role(&mut self, actions: &mut Vec<Action>) {
        let role = match &self.role_state {
            RoleState::Follower | RoleState::Taking { .. } => {
                let holder = self.holder.newest().map(|(_, node)| node);
                Role::Follower(holder.filter(|node| *node != self.settings.me))
            }
            RoleState::Reading { reign, .. } | RoleState::Barrier { reign, .. } => Role::Candidate(reign.term),
            RoleState::Sequencer(own) => Role::Sequencer(own.reign.term),
        };
        if role != self.role {
            self.role = role;
            actions.push(Action::Role(role, self.cause.take()));
        }
        if matches!(self.role_state, RoleState::Follower) {
            self.cause = None;
        }
    }

    fn log_answered(&mut self, tag: u64, reply: Result<LogReply, LogError>, actions: &mut Vec<Action>) {
        let Some(open) = self.requests.answered(tag) else {
            return;
        };
        if let Err(LogError::Damaged { index, what }) = &reply {
            return self.fatal(format!("the log is damaged at {}: {what}", index.0), actions);
        }
        match (open.kind, reply) {
            (Kind::Tail, reply) => self.tail_answered(open.asked_at, reply, actions),
            (Kind::Watch, reply) => self.watch_answered(open.asked_at, reply, actions),
            (Kind::Take, reply) => self.take_answered(open.asked_at, reply),
            (Kind::Renew, reply) => self.renew_answered(open.asked_at, reply),
            (Kind::Append, reply) => self.append_answered(tag, open.asked_at, reply, actions),
        }
    }
}

/// A duration in nanoseconds; half a millennium is enough.
fn ns(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX / 4)
}

fn acknowledged(id: InputId, index: Index) -> Action {
    Action::Acknowledged(id, index)
}
