//! The membership that a sequencer writes into the log.

use super::Mono;
use super::context::Context;
use super::offers::Offers;
use super::schedule::Schedule;
use crate::log::{Index, NodeId, Payload};

/// Who voted in a split has so long to compute its state again; then it is not waited for any more.
const SPLIT_WAITS_NS: u64 = 60_000_000_000;

/// Decides which nodes are listed.
#[derive(Debug, Default)]
pub(super) struct Roster {
    /// When this node learned of the split.
    split_at: Option<Mono>,
}

impl Roster {
    /// As a sequencer: put the ready nodes into the log when they are not those the log says. A new sequencer does so anyway: that
    /// makes it the speaker, long before a silent predecessor leaves the membership.
    pub(super) fn propose(
        &mut self,
        context: Context<'_>,
        is_sequencer: bool,
        offers: &mut Offers,
        schedule: &mut Schedule,
    ) {
        let now = context.now;
        if context.cluster_state().split().is_none() {
            self.split_at = None;
        } else {
            let again_at = *self.split_at.get_or_insert(now) + SPLIT_WAITS_NS;
            if now < again_at {
                return schedule.wake(again_at);
            }
        }
        if !is_sequencer {
            return;
        }
        if let Some(at) = context.peers.expires_at(now) {
            schedule.wake(at);
        }
        let (membership, cluster_state) = (self.membership(context), context.cluster_state());
        let is_new = cluster_state
            .leader()
            .is_some_and(|leader| leader != context.settings.me);
        if (is_new || membership != cluster_state.listed()) && !offers.membership_waits() {
            // Filled in when it is appended. If the queue is full, a later event tries again.
            let _ = offers.push(membership);
        }
    }

    /// What the log should say of the nodes, as this one sees them.
    pub(super) fn membership(&self, context: Context<'_>) -> Payload {
        let ready = self.ready(context);
        let in_office = |node: &NodeId| !ready.contains(node) && !context.cluster_state().is_evicted(*node);
        let mut silent_nodes = context.peers.voting(context.now);
        if context.readiness.is_silent_node() {
            silent_nodes.push(context.settings.me);
            silent_nodes.sort_unstable();
        }
        silent_nodes.retain(in_office);
        Payload::Membership {
            ready,
            witnesses: silent_nodes,
            nodes: context.nodes(),
        }
    }

    /// Who should be listed as ready, ascending: those that are, as this node sees them, or a fixed set.
    fn ready(&self, context: Context<'_>) -> Vec<NodeId> {
        let mut ready = if context.settings.detect.enabled {
            context.seen_ready()
        } else {
            (0..context.settings.nodes).map(NodeId).collect()
        };
        ready.retain(|node| !context.cluster_state().is_evicted(*node));
        if let (Some(split), Some(since)) = (context.cluster_state().split(), self.split_at)
            && context.now >= since + SPLIT_WAITS_NS
        {
            // Who has not come back, or crawls, is not waited for.
            ready.retain(|node| has_applied(context, *node, split));
        }
        ready
    }
}

/// Whether a node's executor has been at `index`, as far as is known here.
fn has_applied(context: Context<'_>, node: NodeId, index: Index) -> bool {
    if node == context.settings.me {
        return context.follower.applied() >= index;
    }
    let status = context.peers.get(node).and_then(|peer| peer.status);
    status.is_some_and(|status| status.applied >= index)
}
