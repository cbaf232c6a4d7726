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
//! [`Replica`] coordinates parts. Each part owns its state, and reads what it needs of the others through a `Context`. The
//! coordination itself is in this file and in `roles`, `reading`, `proposals`, `appending` and `peers`.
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
mod checkpoints;
mod clock;
pub mod cluster_state;
mod coalesce;
mod commit_notice;
mod condition;
mod confirmation;
mod context;
mod contract;
mod crowd;
mod cutover;
mod demand;
mod distance;
mod drafts;
mod execution;
mod failure_detector;
mod fair;
mod follower;
pub(crate) mod grants;
mod holder;
mod horizon;
mod hosts;
mod lag;
mod need;
mod offers;
mod pace;
mod peers;
mod pipeline;
mod placement;
mod proposals;
mod queue;
mod reading;
mod reads;
mod real_time;
mod relay;
mod relief;
mod reload;
mod repeats;
mod requests;
mod roles;
mod roster;
mod schedule;
mod sequencer;
mod silence;
mod sparse;
mod status;
mod stored;
mod stretch;
mod tenure;
#[cfg(any(test, feature = "fuzzing"))]
pub mod test;
mod throttle;
mod votes;

pub use bandwidth::Bandwidth;
pub use clock::OWED_NS_MAX;
pub use commit_notice::Abridged;
pub use contract::*;
pub use failure_detector::Fitnesses;
pub use failure_detector::{PeerStatus, PeerView};
pub use fair::flow_of;
pub(crate) use follower::FollowError;
pub use follower::Start;
pub use horizon::{Horizon, HorizonAction};
pub use need::{Budget, Unsaved};
pub use throttle::CHECKPOINT_BYTES;
pub use votes::Votes;

use std::time::Duration;

use crate::log::{Chain, Entry, Index, LogError, NodeId, Payload};

use crate::replica::cluster_state::{ClusterEvent, ClusterState};
use censorship::Censorship;
use condition::{Condition, Standing};
use confirmation::Confirmation;
use context::context;
use drafts::Drafts;
use failure_detector::Peers;
use follower::Follower;
use holder::Holder;
use lag::Lag;
use offers::Offers;
use pace::{Latency, Work};
use placement::Locality;
use reads::Reads;
use reload::Kept;
use requests::{Kind, Requests};
use roles::RoleState;
use roster::Roster;
use schedule::Schedule;
use status::{Reports, STATUS_EVERY_NS};
use stored::Stored;
use tenure::Tenure;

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
    reads: Reads,
    work: Work,
    lag: Lag,
    latency: Latency,
    locality: Locality,
    role_state: RoleState,
    tenure: Tenure,
    relief: relief::Relief,
    real_time: real_time::RealTime,
    catch_up: clock::Pace,
    confirmation: Confirmation,
    condition: Condition,
    reports: Reports,
    roster: Roster,
    kept: Kept,
    stored: Stored,
    censorship: Censorship,
    drafts: Drafts,
    schedule: Schedule,
    /// `None`: the shell takes none.
    horizon_actions: Option<Vec<HorizonAction>>,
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
                .with_transparent(settings.transparent.clone())
                .with_limits(settings.entry_bytes_max, settings.apart.link_bytes_per_s),
            peers: Peers::new(settings.me, settings.nodes, &settings.detect).without(start.roll.removed()),
            holder: Holder::default(),
            requests: Requests::new(),
            reads: Reads::default(),
            work: Work::default(),
            lag: Lag::default(),
            latency: Latency::default(),
            locality: Locality::default(),
            role_state: RoleState::Follower,
            tenure: Tenure::new(),
            relief: relief::Relief::default(),
            real_time: real_time::RealTime::default(),
            catch_up: clock::Pace::default(),
            confirmation: Confirmation::default(),
            condition: Condition::new(),
            reports: Reports::default(),
            roster: Roster::default(),
            kept: Kept::default(),
            stored: Stored::default(),
            censorship: Censorship::default(),
            drafts: Drafts::new(start.end.index, &start.roll),
            schedule: Schedule::new(),
            horizon_actions: None,
            settings,
        }
    }

    /// Tells a new replica the highest entry that its node has run. The store may lose that entry after it was
    /// judged, while the node loads a checkpoint and catches up.
    #[must_use]
    pub fn having_run(mut self, index: Index, chain: Chain) -> Replica {
        self.kept.note_ran(index, chain);
        self
    }

    /// The caller should have run at `due`, and has not run before `now`. It tells this before the next event.
    pub fn note_delay(&mut self, due: Mono, now: Mono) {
        self.holder.discount(now.since(due.max(self.now.mono)));
    }

    /// Processes an event at `now`, and adds the resulting actions to `actions`.
    pub fn handle(&mut self, event: Event, now: Now, actions: &mut Vec<Action>) {
        if self.schedule.is_halted() {
            return;
        }
        if let Event::Frame(payload) = event {
            return self.take_in(payload, actions);
        }
        let slept_ns = now.mono.since(self.now.mono);
        if slept_ns > 2 * STATUS_EVERY_NS && self.role_state.sequencing_term().is_some() {
            self.peers.slept(slept_ns); // or it would take healthy nodes off the membership
        }
        self.now = Now {
            mono: now.mono.max(self.now.mono),
            wall: self.real_time.at(now),
        };
        self.announce_readiness(actions);
        match event {
            Event::Tick => {}
            Event::Local(payload) | Event::Frame(payload) => self.take_in(payload, actions),
            Event::Edge { fit } => self.condition.set_edge_fit(fit),
            Event::Drain(draining) => {
                self.condition.set_draining(draining);
                self.tenure.note_drain(self.now.mono);
            }
            Event::PeerUp(peer) => self.peer_up(peer, actions),
            Event::PeerDown(peer) => self.peer_down(peer),
            Event::Peer(peer, message) => self.peer_said(peer, message, actions),
            Event::Log(tag, reply) => self.log_answered(tag, reply, actions),
            Event::Heartbeats(beats) => self.peers.note_beats(&beats, self.now.mono),
            Event::Wrote(took_ns) => self.locality.note_write(took_ns),
            Event::Sessions(count) => self.requests.set_sessions(count),
            Event::Storing(index) => {
                self.drafts.note_storing(context!(self), self.settings.me, index);
                self.send_all(&PeerMessage::Storing(index), actions);
            }
            Event::Written(written) => self.drafts.note_written(written),
            Event::Part => self.drafts.part(),
            Event::Applied(applied) => match self.follower.applied_one(applied.index) {
                Ok(()) => {
                    self.work.note(applied, self.rate(), self.now.mono);
                    self.drafts
                        .demand
                        .iter_mut()
                        .for_each(|demand| demand.note_applied(applied));
                }
                Err(what) => self.fatal(what, actions),
            },
        }
        self.proceed(actions);
    }

    /// Queues an input of this node.
    fn take_in(&mut self, mut payload: Payload, actions: &mut Vec<Action>) {
        if let Payload::Digest { nodes, .. } = &mut payload {
            *nodes = context!(self).nodes();
        }
        if let Some(payload) = self.stored.pass(payload)
            && let Err(payload) = self.offers.push(payload)
        {
            actions.push(Action::Refused(payload));
        }
    }

    /// When [`Event::Tick`] is wanted at the latest, on the monotonic clock in nanoseconds. `None` after
    /// [`Action::Fatal`].
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        self.schedule.deadline()
    }

    /// The role of this node in the agreement.
    #[must_use]
    pub fn role(&self) -> Role {
        self.tenure.announced()
    }

    /// Whether this node may let outputs out.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        self.condition.announced()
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

    /// How long a write to the database takes this node, in microseconds; `None`: not known yet.
    #[must_use]
    pub fn write_us(&self) -> Option<u32> {
        self.locality.write_us()
    }

    /// Whether the guest has not run since the newest draft.
    #[must_use]
    pub fn is_draft_last(&self) -> bool {
        self.drafts.is_last(self.cluster_state())
    }

    /// This node's vote on the draft at `index`, if a checkpoint still waits for that. A node that is catching up casts no other votes,
    /// and taking a large draft is enough to fall behind.
    #[must_use]
    pub fn vote_on_draft(&self, index: Index, digest: [u8; 32]) -> Option<Payload> {
        drafts::vote(self.cluster_state(), index, digest)
    }

    /// The newest entry, if it is a cutover.
    #[must_use]
    pub fn cutover_at(&self) -> Option<&Entry> {
        self.follower.has_cut_over().then(|| self.follower.end())
    }

    /// Takes this node's inputs that are not in the log and that its successor should offer. A client would otherwise wait for its
    /// retransmission timer, and a checkpoint for a vote.
    pub fn leave_inputs(&mut self) -> Vec<Payload> {
        self.offers.take_all().filter(cutover::is_inherited).collect()
    }

    /// All that is due now, in order.
    fn proceed(&mut self, actions: &mut Vec<Action>) {
        self.schedule.clear();
        if self.schedule.is_halted() {
            return;
        }
        if let Err(index) = self.stored.compare(&self.follower, &mut self.offers) {
            return self.differs_from_store(index, actions);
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
        self.run_repeats();
        self.propose();
        self.offer(actions);
        self.watch_sequencer(actions);
        self.sequence(actions);
        self.locality
            .look_for_nominee(context!(self), &mut self.role_state, &self.censorship);
        self.read(actions);
        self.tenure.announce(context!(self), &self.role_state, actions);
        self.tell_status(actions);
    }

    /// What the log said of the cluster since the last event.
    fn note_turns(&mut self, actions: &mut Vec<Action>) {
        for turn in self.follower.take_turns() {
            // What the log says of the past was acted on then.
            match &turn {
                ClusterEvent::Ordered(operator, deed) if self.condition.is_caught_up() => {
                    actions.push(Action::Ordered(operator.clone(), *deed));
                }
                ClusterEvent::Ignored { origin, why, .. } if self.condition.is_caught_up() => {
                    actions.push(Action::Ignored(*origin, *why))
                }
                _ => {}
            }
            match (&turn, self.follower.cluster_state().requested()) {
                (ClusterEvent::Snapshot(_), Some(requested)) => self.drafts.note_requested(requested.at),
                (ClusterEvent::Stored(index, uploader), _) => {
                    self.drafts.note_stored(self.follower.end().grant.until);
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
                if self.condition.is_caught_up() {
                    actions.push(Action::PeerEvicted(node, index));
                }
            }
        }
    }

    fn fatal(&mut self, what: String, actions: &mut Vec<Action>) {
        self.halt(Action::Fatal(what), actions);
    }

    /// Whether this node starts over. It must see the log's end for that: another one's vote may have decided.
    fn reload(&mut self, actions: &mut Vec<Action>) -> bool {
        let Some(index) = reload::doubted_split(context!(self)).filter(|_| self.is_confirmed()) else {
            return false;
        };
        self.start_over(ReloadCause::Split(index), actions);
        true
    }

    /// A row of the store does not fit what this node knows.
    fn misfit(&mut self, what: impl std::fmt::Display, actions: &mut Vec<Action>) {
        let (end, what) = (self.follower.end().index, what.to_string());
        self.start_over(ReloadCause::Misfit { end, what }, actions);
    }

    fn differs_from_store(&mut self, index: Index, actions: &mut Vec<Action>) {
        self.misfit(
            format_args!("entry {} differs from the entry in the database", index.0),
            actions,
        );
    }

    fn start_over(&mut self, cause: ReloadCause, actions: &mut Vec<Action>) {
        self.halt(Action::Reload(cause), actions);
    }

    /// Ends this replica with the action `last`.
    fn halt(&mut self, last: Action, actions: &mut Vec<Action>) {
        actions.push(last);
        self.schedule.halt();
        self.schedule.clear();
    }

    /// The store showed, to a question asked at `asked_at`, that the log ended at `end`.
    fn confirm(&mut self, end: Index, asked_at: Mono) {
        self.confirmation.note(end, asked_at, self.follower.end().index);
    }

    /// Whether the store showed lately that this node knows the whole log.
    fn is_confirmed(&self) -> bool {
        self.confirmation.is_within(self.confirm_limit_ns(), self.now.mono)
    }

    fn announce_readiness(&mut self, actions: &mut Vec<Action>) {
        self.confirmation.reaches(self.follower.end().index);
        let (now, me, is_sequencer) = (
            self.now.mono,
            self.settings.me,
            self.role_state.sequencing_term().is_some(),
        );
        let lag_ns_max = self.lag.limit_ns(context!(self), is_sequencer);
        let (is_confirmed, is_outrun) = (self.is_confirmed(), context!(self).is_outrun());
        let is_current = self.kept.is_current(is_outrun, self.confirmation.at(), now);
        let is_caught_up = self.follower.caught_up(now, lag_ns_max, is_confirmed && is_current);
        if is_confirmed && let Some(at) = self.confirmation.at() {
            self.schedule.wake(at + self.confirm_limit_ns() + 1);
        }
        if is_caught_up && let Some(at) = self.follower.late_at(lag_ns_max) {
            self.schedule.wake(at);
        }
        let standing = Standing {
            is_confirmed,
            is_outrun,
            is_caught_up,
        };
        let cluster_state = self.follower.cluster_state();
        self.condition.update(standing, me, cluster_state, actions);
        // Last: it must be silent before anything else.
        if is_confirmed && let Some(index) = cluster_state.evicted().get(&me) {
            actions.push(Action::Evicted(*index));
            self.schedule.halt();
        }
    }

    fn log_answered(&mut self, tag: u64, reply: Result<LogReply, LogError>, actions: &mut Vec<Action>) {
        let Some(open) = self.requests.answered(tag) else {
            return;
        };
        if let Err(LogError::Damaged { index, what }) = &reply {
            return self.fatal(format!("the log is damaged at entry {}: {what}", index.0), actions);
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
