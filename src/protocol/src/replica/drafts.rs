//! When the sequencer asks for a draft, and who stores it.
//!
//! Only the newest draft can become a checkpoint. So the sequencer asks for no other one while its uploader gets on.

use std::collections::BTreeSet;

use super::cluster_state::ClusterState;
use super::context::Context;
use super::demand::Demand;
use super::need::Occasion;
use super::offers::Offers;
use super::throttle::Throttle;
use super::{Mono, Written, ns};
use crate::log::{ActRef, AgreedTime, Entry, Index, NodeId, Payload};

/// A checkpoint that is not stored after this much agreed time is given up. The next one gets twice as long, by another node: a
/// first one of gigabytes takes minutes, and a node may not reach the tables.
const STORED_WITHIN_NS: u64 = 20_000_000_000;
/// How often that is doubled at most: 3 hours.
const DOUBLED_MAX: u32 = 9;
/// The same, when the node that should store it is not ready any more.
const UPLOADER_LOST_NS: u64 = 1_000_000_000;
/// An upload gets on if its node has said so within so many nanoseconds.
const GETS_ON_NS: u64 = 20_000_000_000;

/// What a node knows of drafts beside the roll.
#[derive(Debug)]
pub(super) struct Drafts {
    /// How many there were since one was stored.
    unstored: u32,
    /// Of the newest one.
    requested_at: AgreedTime,
    /// From the newest stored one to the entry that says so, in agreed time.
    took_ns: u64,
    /// See [`Event::Part`](super::Event::Part).
    is_parting: bool,
    /// See [`Replica::pause_guest`](super::Replica::pause_guest).
    pub is_paused: bool,
    /// The newest one that was seen during a pause, and when. Agreed time stands still then.
    seen_in_pause: Option<(Index, Mono)>,
    /// The newest entry with an operator's command.
    ordered_last: Index,
    /// Who should store the newest one is not there since then.
    uploader_lost_at: Option<Mono>,
    /// When more of the one at this index was stored last.
    got_on: Option<(Index, Mono)>,
    /// The newest entry that may have let the guest run.
    ran_last: Index,
    throttle: Throttle,
    /// `None`: the settings name the interval.
    pub demand: Option<Demand>,
    /// The age at which the newest checkpoint is or was due to be followed.
    pub interval_ns: u64,
}

impl Drafts {
    /// Of a node that starts after the entry at `start`, where the log has this `cluster_state`.
    pub(super) fn new(start: Index, cluster_state: &ClusterState) -> Drafts {
        Drafts {
            unstored: 0,
            requested_at: cluster_state.requested().map(|it| it.at).unwrap_or_default(),
            took_ns: 0,
            is_parting: false,
            is_paused: false,
            seen_in_pause: None,
            ordered_last: start,
            uploader_lost_at: None,
            got_on: None,
            ran_last: start,
            throttle: Throttle::default(),
            demand: None,
            interval_ns: 0,
        }
    }

    /// This entry is the log's end now.
    pub(super) fn committed(&mut self, entry: &Entry) {
        self.demand.iter_mut().for_each(|demand| demand.committed(entry));
        if entry.grant.ticks > 0 {
            self.ran_last = entry.index;
        }
        let may_free = |act| matches!(act, ActRef::Snapshot(_) | ActRef::Press(_));
        if entry
            .inputs
            .iter()
            .filter_map(|input| input.payload.act())
            .any(may_free)
        {
            self.ordered_last = entry.index;
        }
    }

    /// The log asks for another snapshot `at` this time.
    pub(crate) fn note_requested(&mut self, at: AgreedTime) {
        (self.unstored, self.requested_at) = (self.unstored + 1, at);
    }

    /// The newest snapshot is stored at this time. The same entry may ask for the next one.
    pub(super) fn note_stored(&mut self, now: AgreedTime) {
        (self.unstored, self.took_ns) = (0, now.0.saturating_sub(self.requested_at.0));
        self.demand.iter_mut().for_each(Demand::note_stored);
    }

    /// The executor's newest figures about the disks.
    pub(crate) fn note_written(&mut self, written: Written) {
        match &self.demand {
            Some(demand) => self
                .throttle
                .note(demand.discounted(written), demand.host_backlog_bytes()),
            None => self.throttle.note(written, 0),
        }
    }

    /// Whether a new checkpoint would save much work, and could be confirmed.
    pub(crate) fn is_worth_waiting(&self, context: Context<'_>) -> bool {
        self.demand.as_ref().is_some_and(Demand::is_replay_long) && can_checkpoint(context)
    }

    /// This node needs a checkpoint of the present state.
    pub(super) fn wish(&mut self, me: NodeId, is_sequencer: bool, offers: &mut Offers) {
        if let Some(demand) = &mut self.demand
            && (is_sequencer || offers.draft_waits() || offers.push(Payload::Snapshot { uploader: me }).is_ok())
        {
            demand.occasion = Occasion::Wish;
        }
    }

    /// Keeps `interval_ns` current. Only the sequencer's measurements decide, so no checkpoint is late before it asks for one.
    pub(super) fn review(&mut self, context: Context<'_>) {
        let state = context.cluster_state();
        if let (Some(demand), Some(last)) = (&self.demand, state.requested())
            && state.stored() == Some(last.index)
            && can_checkpoint(context)
        {
            self.interval_ns = demand
                .interval_ns(state)
                .max(context.follower.end().grant.until.0.saturating_sub(last.at.0));
        }
    }

    /// See [`Event::Part`](super::Event::Part).
    pub(super) fn part(&mut self) {
        self.is_parting = true;
    }

    pub(super) fn is_parting(&self) -> bool {
        self.is_parting
    }

    /// Whether the guest has not run since the newest snapshot.
    pub(super) fn is_last(&self, cluster_state: &ClusterState) -> bool {
        cluster_state
            .requested()
            .is_some_and(|last| last.index >= self.ran_last)
    }

    /// As a sequencer: put a pause of the disks into the log if the guest owes one. Where no checkpoint can count, waiting would not help.
    pub(crate) fn propose_disk_pause(&mut self, context: Context<'_>, is_sequencer: bool, offers: &mut Offers) {
        let may_pause = is_sequencer && can_checkpoint(context);
        self.throttle
            .propose(may_pause, context.follower.end().grant.until, offers);
    }

    /// `node` has stored more of the snapshot at `index`.
    pub(crate) fn note_storing(&mut self, context: Context<'_>, node: NodeId, index: Index) {
        let requested = context.cluster_state().requested();
        if requested.is_some_and(|last| (last.index, last.uploader) == (index, node)) {
            self.got_on = Some((index, context.now));
        }
    }

    /// As a sequencer: let all nodes take a snapshot of their state when that is due.
    pub(super) fn propose(&mut self, context: Context<'_>, offers: &mut Offers) {
        let Some(every) = context.settings.checkpoint_every else {
            return;
        };
        let (me, cluster_state) = (context.settings.me, context.cluster_state());
        if cluster_state.split().is_some() || offers.draft_waits() {
            return;
        }
        let unstored = cluster_state
            .requested()
            .is_some_and(|last| cluster_state.stored() != Some(last.index));
        let uploader = if self.is_parting {
            // The others end, too.
            let is_safe =
                cluster_state.requested().is_some_and(|last| last.uploader == me) || cluster_state.is_uploaded();
            (!(self.is_last(cluster_state) && is_safe)).then_some(me)
        } else {
            (can_checkpoint(context) && self.is_due(context, ns(every))).then(|| self.uploader(context, unstored))
        };
        if let Some(uploader) = uploader {
            // If the queue is full, a later event tries again.
            let _ = offers.push(Payload::Snapshot { uploader });
        }
    }

    /// Whether the last checkpoint is old enough, lacks much of the disks, or will not be stored. During a pause, a checkpoint is what
    /// frees space, so each change gets one.
    fn is_due(&mut self, context: Context<'_>, every_ns: u64) -> bool {
        let (now, cluster_state) = (context.now, context.cluster_state());
        let Some(last) = cluster_state.requested() else {
            return true;
        };
        let age_ns = context.follower.end().grant.until.0.saturating_sub(last.at.0);
        let seen = self.seen_in_pause.filter(|(index, _)| *index == last.index);
        self.seen_in_pause = self.is_paused.then(|| seen.unwrap_or((last.index, now)));
        // A guest that is off changes nothing, although its time passes.
        let has_run = self.ran_last > last.index && context.follower.end().grant.ticks == 0;
        let is_outdated = self.is_paused && (has_run || self.ordered_last > last.index);
        if cluster_state.stored() == Some(last.index) {
            self.uploader_lost_at = None;
            let is_old = age_ns >= every_ns.max(self.interval_ns);
            return is_old || is_outdated || self.throttle.wants_checkpoint(last.index);
        }
        let age_ns = age_ns.max(self.seen_in_pause.map_or(0, |(_, at)| now.since(at)));
        let is_lost = !cluster_state.present().any(|node| node == last.uploader) || !is_there(context, last.uploader);
        // It took over from nobody yet: a node that leaves for a moment comes back.
        let lost_at = is_lost.then(|| self.uploader_lost_at.unwrap_or(now));
        self.uploader_lost_at = lost_at;
        let gets_on = |(index, at): (Index, Mono)| index == last.index && now.since(at) < GETS_ON_NS;
        let least_ns = match lost_at {
            Some(at) if now.since(at) >= UPLOADER_LOST_NS => 0,
            // Not for ever: the node may lie.
            _ if self.got_on.is_some_and(gets_on) => STORED_WITHIN_NS << DOUBLED_MAX,
            _ if is_outdated => 0,
            _ => every_ns.max(self.storing_ns_max(context.nodes())),
        };
        age_ns >= least_ns
    }

    /// How long the newest snapshot may take to be stored, in agreed time: no less than twice what the last one took. Where that is
    /// known, the tables are away rather than the checkpoint much larger than the last, and it is tried again soon after they are
    /// back.
    fn storing_ns_max(&self, nodes: u16) -> u64 {
        let doubled = self.unstored.saturating_sub(1).min(DOUBLED_MAX);
        let within_ns = STORED_WITHIN_NS << doubled;
        match self.took_ns {
            // The next one may have to contain everything.
            _ if self.unstored > 2 * u32::from(nodes) => within_ns,
            0 => within_ns,
            took_ns => {
                let usual_ns = (8 * took_ns).max(STORED_WITHIN_NS);
                within_ns.min(usual_ns << (doubled / 2)).max(2 * took_ns)
            }
        }
    }

    /// Who should store the next checkpoint: the one that stored the last, or else the next one; this node, which has
    /// enough to do, only if there is no other, or none of them could. `unstored`: the last one was not.
    fn uploader(&self, context: Context<'_>, unstored: bool) -> NodeId {
        let (me, cluster_state) = (context.settings.me, context.cluster_state());
        let last = cluster_state.requested().map_or(me, |requested| requested.uploader);
        let others = || {
            let others = cluster_state
                .present()
                .filter(|node| *node != me && is_there(context, *node));
            others.collect::<BTreeSet<NodeId>>().into_iter()
        };
        if unstored && self.unstored as usize >= others().count() && last != me {
            return me;
        }
        others()
            .find(|node| *node > last || *node == last && !unstored)
            .or_else(|| others().next())
            .unwrap_or(me)
    }
}

/// The vote on the snapshot at `index`, if a checkpoint still waits for votes.
pub(super) fn vote(cluster_state: &ClusterState, index: Index, digest: [u8; 32]) -> Option<Payload> {
    let is_newest = cluster_state.requested().is_some_and(|last| last.index == index);
    let is_open = cluster_state.sealed().is_none_or(|(sealed, _)| sealed != index) && cluster_state.split().is_none();
    (is_newest && is_open).then(|| super::votes::vote_on(index, digest))
}

/// Whether a checkpoint can count: there are checkpoints, and at least half of the nodes vote.
fn can_checkpoint(context: Context<'_>) -> bool {
    let cluster_state = context.cluster_state();
    let present = cluster_state.present().count();
    context.settings.checkpoint_every.is_some() && present > 0 && 2 * present >= usize::from(cluster_state.nodes())
}

/// Whether a listed node can be expected to do something: of a fixed set, only those that are seen.
fn is_there(context: Context<'_>, node: NodeId) -> bool {
    context.settings.detect.enabled || context.seen_ready().contains(&node)
}
