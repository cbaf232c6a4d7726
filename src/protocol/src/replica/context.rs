//! What the parts of a replica may read of each other when they decide something.

use super::cluster_state::ClusterState;
use super::failure_detector::Peers;
use super::follower::Follower;
use super::holder::Holder;
use super::pace::Work;
use super::{Mono, Readiness, Settings, grants, ns};
use crate::log::NodeId;

/// A read-only view of what a node knows now.
#[derive(Debug, Clone, Copy)]
pub(super) struct Context<'a> {
    pub settings: &'a Settings,
    pub now: Mono,
    pub follower: &'a Follower,
    pub peers: &'a Peers,
    pub holder: &'a Holder,
    pub work: &'a Work,
    /// The readiness that this node reports to its peers.
    pub readiness: Readiness,
}

/// The [`Context`] of a replica. A method would borrow the whole replica; the macro leaves the other parts free to change.
macro_rules! context {
    ($replica:ident) => {
        $crate::replica::context::Context {
            settings: &$replica.settings,
            now: $replica.now.mono,
            follower: &$replica.follower,
            peers: &$replica.peers,
            holder: &$replica.holder,
            work: &$replica.work,
            readiness: $replica.condition.own(),
        }
    };
}
pub(super) use context;

impl Context<'_> {
    /// The cluster's state at the end of the log.
    pub(super) fn cluster_state(&self) -> &ClusterState {
        self.follower.cluster_state()
    }

    /// How many nodes the cluster has according to this node's settings.
    pub(super) fn nodes(&self) -> u16 {
        self.cluster_state().nodes_among(self.settings.nodes)
    }

    pub(crate) fn lease_ns(&self) -> u64 {
        ns(self.settings.lease) + self.peers.fitnesses.slack_ns
    }

    /// See [`Holder::lost_holder`]. What a node has learned from earlier silences excuses no host that the monitors miss, too.
    pub(crate) fn lost_holder(&self) -> Option<(NodeId, Mono)> {
        const MISSED_NS: u64 = 200_000_000;
        let is_missed = self.peers.fitnesses.silent.contains(&self.holder.newest()?.1);
        self.holder.lost_holder(
            self.now,
            self.lease_ns().min(if is_missed { MISSED_NS } else { u64::MAX }),
        )
    }

    /// The nodes that are ready as this one sees them, ascending.
    pub(crate) fn seen_ready(&self) -> Vec<NodeId> {
        self.peers.ready(self.now, self.readiness.takes_part())
    }

    /// [`grants::usual`] of the nodes that keep up, in instructions a second; 0: not known.
    pub(crate) fn usual_speed(&self) -> u64 {
        let others = self.peers.speeds(self.now);
        let others = others.filter(|(readiness, _)| readiness.takes_part());
        let others = others.map(|(_, speed)| speed);
        grants::usual(others.chain([self.work.ticks_per_s()])).unwrap_or_default()
    }

    /// Whether a peer waits because it has run entries beyond the end of the log that is known here.
    pub(crate) fn is_outrun(&self) -> bool {
        let said = self.peers.views(self.now).filter(|peer| peer.fresh);
        let mut said = said.filter_map(|peer| peer.status);
        said.any(|said| said.readiness == Readiness::DatabaseBehind && said.known > self.follower.end().index)
    }
}
