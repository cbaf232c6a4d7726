//! When the sequencer asks for a snapshot, and who stores it.
//!
//! Only the newest snapshot can become a checkpoint. So the sequencer asks for no other one while its uploader gets on.

use std::collections::BTreeSet;

use super::{Mono, Replica, ns};
use crate::log::{Entry, Index, NodeId, Payload};

/// A checkpoint that is not stored after this much agreed time is given up. The next one gets twice as long, by another node: a
/// first one of gigabytes takes minutes, and a node may not reach the tables.
const STORED_WITHIN_NS: u64 = 20_000_000_000;
/// How often that is doubled at most: 3 hours.
const DOUBLED_MAX: u32 = 9;
/// The same, when the node that should store it is not ready any more.
const UPLOADER_LOST_NS: u64 = 1_000_000_000;
/// An upload gets on if its node has said so within so many nanoseconds.
const GETS_ON_NS: u64 = 20_000_000_000;

/// What a node knows of snapshots beside the roll.
#[derive(Debug)]
pub(super) struct Snapshots {
    /// How many there were since one was stored.
    pub unstored: u32,
    /// From the newest stored one to the entry that says so, in agreed time.
    pub took_ns: u64,
    /// See [`Event::Part`](super::Event::Part).
    pub is_parting: bool,
    /// Who should store the newest one is not there since then.
    uploader_lost_at: Option<Mono>,
    /// When more of the one at this index was stored last.
    got_on: Option<(Index, Mono)>,
    /// The newest entry that may have let the guest run.
    ran_last: Index,
}

impl Snapshots {
    /// Of a node that starts after the entry at `start`.
    pub fn new(start: Index) -> Snapshots {
        Snapshots {
            unstored: 0,
            took_ns: 0,
            is_parting: false,
            uploader_lost_at: None,
            got_on: None,
            ran_last: start,
        }
    }

    /// This entry is the log's end now.
    pub fn committed(&mut self, entry: &Entry) {
        if entry.grant.ticks > 0 {
            self.ran_last = entry.index;
        }
    }
}

impl Replica {
    /// Whether the guest has not run since the newest snapshot.
    #[must_use]
    pub fn is_snapshot_last(&self) -> bool {
        let requested = self.follower.cluster_state().requested();
        requested.is_some_and(|last| last.index >= self.snapshots.ran_last)
    }

    /// This node's vote on the snapshot at `index`, if a checkpoint still waits for that. A node that is catching up casts no other votes,
    /// and taking a large snapshot is enough to fall behind.
    #[must_use]
    pub fn vote_on_snapshot(&self, index: Index, digest: [u8; 32]) -> Option<Payload> {
        let cluster_state = self.follower.cluster_state();
        let is_newest = cluster_state.requested().is_some_and(|last| last.index == index);
        let is_open =
            cluster_state.sealed().is_none_or(|(sealed, _)| sealed != index) && cluster_state.split().is_none();
        (is_newest && is_open).then(|| super::votes::vote_on(index, digest))
    }

    /// Whether a checkpoint can count: there are checkpoints, and at least half of the nodes vote.
    pub(super) fn can_checkpoint(&self) -> bool {
        let cluster_state = self.follower.cluster_state();
        let present = cluster_state.present().count();
        self.settings.checkpoint_every.is_some() && present > 0 && 2 * present >= usize::from(cluster_state.nodes())
    }

    /// `node` has stored more of the snapshot at `index`.
    pub(super) fn note_storing(&mut self, node: NodeId, index: Index) {
        let requested = self.follower.cluster_state().requested();
        if requested.is_some_and(|last| (last.index, last.uploader) == (index, node)) {
            self.snapshots.got_on = Some((index, self.now.mono));
        }
    }

    /// As a sequencer: let all nodes take a snapshot of their state when that is due.
    pub(super) fn propose_snapshot(&mut self) {
        let Some(every) = self.settings.checkpoint_every else {
            return;
        };
        let (me, cluster_state) = (self.settings.me, self.follower.cluster_state());
        if self.sequencing_term().is_none() || cluster_state.split().is_some() || self.offers.snapshot_waits() {
            return;
        }
        let unstored = cluster_state
            .requested()
            .is_some_and(|last| cluster_state.stored() != Some(last.index));
        let uploader = if self.snapshots.is_parting {
            // The others end, too.
            let is_safe =
                cluster_state.requested().is_some_and(|last| last.uploader == me) || cluster_state.is_uploaded();
            (!(self.is_snapshot_last() && is_safe)).then_some(me)
        } else {
            (self.can_checkpoint() && self.is_snapshot_due(ns(every))).then(|| self.uploader(unstored))
        };
        if let Some(uploader) = uploader {
            // If the queue is full, a later event tries again.
            let _ = self.offers.push(Payload::Snapshot { uploader });
        }
    }

    /// Whether the last checkpoint is old enough, lacks much of the disks, or will not be stored.
    fn is_snapshot_due(&mut self, every_ns: u64) -> bool {
        let (now, cluster_state) = (self.now.mono, self.follower.cluster_state());
        let Some(last) = cluster_state.requested() else {
            return true;
        };
        let age_ns = self.follower.end().grant.until.0.saturating_sub(last.at.0);
        if cluster_state.stored() == Some(last.index) {
            self.snapshots.uploader_lost_at = None;
            return age_ns >= every_ns || self.throttle.wants_checkpoint(last.index);
        }
        let is_lost = !cluster_state.present().any(|node| node == last.uploader) || !self.is_there(last.uploader);
        // It took over from nobody yet: a node that leaves for a moment comes back.
        let lost_at = is_lost.then(|| self.snapshots.uploader_lost_at.unwrap_or(now));
        self.snapshots.uploader_lost_at = lost_at;
        let gets_on = |(index, at): (Index, Mono)| index == last.index && now.since(at) < GETS_ON_NS;
        let least_ns = match lost_at {
            Some(at) if now.since(at) >= UPLOADER_LOST_NS => 0,
            // Not for ever: the node may lie.
            _ if self.snapshots.got_on.is_some_and(gets_on) => STORED_WITHIN_NS << DOUBLED_MAX,
            _ => every_ns.max(self.storing_ns_max()),
        };
        age_ns >= least_ns
    }

    /// How long the newest snapshot may take to be stored, in agreed time: no less than twice what the last one took. Where that is
    /// known, the tables are away rather than the checkpoint much larger than the last, and it is tried again soon after they are
    /// back.
    fn storing_ns_max(&self) -> u64 {
        let doubled = self.snapshots.unstored.saturating_sub(1).min(DOUBLED_MAX);
        let within_ns = STORED_WITHIN_NS << doubled;
        match self.snapshots.took_ns {
            // The next one may have to contain everything.
            _ if self.snapshots.unstored > 2 * u32::from(self.settings.nodes) => within_ns,
            0 => within_ns,
            took_ns => {
                let usual_ns = (8 * took_ns).max(STORED_WITHIN_NS);
                within_ns.min(usual_ns << (doubled / 2)).max(2 * took_ns)
            }
        }
    }

    /// Who should store the next checkpoint: the one that stored the last, or else the next one; this node, which has
    /// enough to do, only if there is no other, or none of them could. `unstored`: the last one was not.
    fn uploader(&self, unstored: bool) -> NodeId {
        let (me, cluster_state) = (self.settings.me, self.follower.cluster_state());
        let last = cluster_state.requested().map_or(me, |requested| requested.uploader);
        let others = || {
            let others = cluster_state
                .present()
                .filter(|node| *node != me && self.is_there(*node));
            others.collect::<BTreeSet<NodeId>>().into_iter()
        };
        if unstored && self.snapshots.unstored as usize >= others().count() && last != me {
            return me;
        }
        others()
            .find(|node| *node > last || *node == last && !unstored)
            .or_else(|| others().next())
            .unwrap_or(me)
    }

    /// Whether a listed node can be expected to do something: of a fixed set, only those that are seen.
    fn is_there(&self, node: NodeId) -> bool {
        self.settings.detect.enabled || self.seen_ready().contains(&node)
    }
}
