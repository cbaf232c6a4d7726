//! Decides whether this node is ready, and announces each change.

use super::cluster_state::ClusterState;
use super::{Action, Readiness};
use crate::log::NodeId;

/// How this node stands with the log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Standing {
    /// The store showed lately that this node knows the whole log.
    pub is_confirmed: bool,
    /// A peer has run entries that the store lacks.
    pub is_outrun: bool,
    /// The executor is close enough to the end of the log.
    pub is_caught_up: bool,
}

/// This node's readiness, and what it depends on beside the log.
#[derive(Debug)]
pub(super) struct Condition {
    edge_fit: bool,
    draining: bool,
    caught_up: bool,
    own: Readiness,
    announced: Readiness,
}

impl Condition {
    /// Not ready, and without an uplink.
    pub(super) fn new() -> Condition {
        Condition {
            edge_fit: false,
            draining: false,
            caught_up: false,
            own: Readiness::Unconfirmed,
            announced: Readiness::Unconfirmed,
        }
    }

    pub(super) fn set_edge_fit(&mut self, fit: bool) {
        self.edge_fit = fit;
    }

    pub(crate) fn set_draining(&mut self, draining: bool) {
        self.draining = draining;
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining
    }

    pub(crate) fn is_caught_up(&self) -> bool {
        self.caught_up
    }

    /// What this node thinks of itself and tells its peers.
    pub(super) fn own(&self) -> Readiness {
        self.own
    }

    /// What was announced last. It is ready only if the log also lists this node.
    pub(super) fn announced(&self) -> Readiness {
        self.announced
    }

    /// Decides again, and announces the result if it is new.
    pub(super) fn update(
        &mut self,
        standing: Standing,
        me: NodeId,
        cluster_state: &ClusterState,
        actions: &mut Vec<Action>,
    ) {
        self.caught_up = standing.is_caught_up;
        self.own = match (standing.is_confirmed, self.caught_up, self.edge_fit) {
            _ if cluster_state.is_evicted(me) => Readiness::Evicted,
            _ if cluster_state.split().is_some() => Readiness::Split,
            (false, _, _) => Readiness::Unconfirmed,
            _ if standing.is_outrun => Readiness::DatabaseBehind,
            (_, false, _) => Readiness::CatchingUp,
            (_, _, false) => Readiness::EdgeUnfit,
            _ if self.draining => Readiness::Draining,
            (true, true, true) => Readiness::Ready,
        };
        // What the guest sends would leave elsewhere, and what this node takes in reaches no sequencer.
        let announced = if self.own == Readiness::Ready && !cluster_state.ready().contains(&me) {
            Readiness::Unlisted
        } else {
            self.own
        };
        if announced != self.announced {
            self.announced = announced;
            actions.push(Action::Readiness(announced));
        }
    }
}
