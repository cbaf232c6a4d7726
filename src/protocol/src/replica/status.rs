//! What a node tells the others about itself, and when.

use super::roles::RoleState;
use super::{Action, PeerMessage, Placement, Readiness, Replica, ns};
use crate::log::{NodeId, Term};

/// Every node tells every other how it is this often, in nanoseconds.
pub const STATUS_EVERY_NS: u64 = 100_000_000;
/// A sequencer does so more often: its peers take over when they do not hear it.
const SEQUENCER_EVERY_NS: u64 = 30_000_000;

/// What a status says besides progress: readiness, the terms its node sequences in, hears and suspects, its links, placement.
pub type Said = (Readiness, [Option<Term>; 3], Vec<NodeId>, Placement);

impl Replica {
    pub(super) fn status(&self) -> PeerMessage {
        PeerMessage::Status {
            applied: self.follower.applied(),
            known: self.kept.highest(self.follower.end().index),
            readiness: self.own_readiness,
            ticks_per_s: self.work.ticks_per_s(),
            sequencing: self.upheld_term(),
            hears: self.heard_term(),
            suspects: self.suspects(),
            links: self.peers.links().collect(),
            placement: self.placement(),
        }
    }

    /// The newest term, if its sequencer can be reached, says so, and is not silent.
    fn heard_term(&self) -> Option<Term> {
        let (term, node) = self.holder.newest()?;
        let reached = self.peers.reaches(node, self.now.mono);
        let status = self.peers.get(node).filter(|_| reached)?.status?;
        let (_, silent_at) = self.holder.lost_holder(self.now.mono, ns(self.settings.lease))?;
        (status.sequencing == Some(term) && self.now.mono < silent_at).then_some(term)
    }

    /// The term this node sequences in, while the store confirms it. To say so without that would keep the others from
    /// taking over from a sequencer that they can reach and the store cannot.
    pub(super) fn upheld_term(&self) -> Option<Term> {
        let reign = match &self.role_state {
            RoleState::Sequencer(own) => &own.reign,
            _ => return None,
        };
        reign
            .holds(self.now.mono, ns(self.settings.lease))
            .then_some(reign.term)
    }

    pub(super) fn sequencing_term(&self) -> Option<Term> {
        match &self.role_state {
            RoleState::Sequencer(own) => Some(own.reign.term),
            _ => None,
        }
    }

    pub(super) fn tell_status(&mut self, actions: &mut Vec<Action>) {
        let (sequencing, hears) = (self.upheld_term(), self.heard_term());
        let terms = [sequencing, hears, self.suspects()];
        let content = Some((
            self.own_readiness,
            terms,
            self.peers.links().collect(),
            self.placement(),
        ));
        if self.status_sent != content || self.now.mono >= self.status_at {
            self.status_sent = content;
            let every_ns = sequencing.map_or(STATUS_EVERY_NS, |_| SEQUENCER_EVERY_NS);
            self.status_at = self.now.mono + every_ns;
            let status = self.status();
            self.send_all(&status, actions);
        }
        self.wake(self.status_at);
        if let (Some(_), Some(reign)) = (sequencing, self.role_state.reign()) {
            self.wake(reign.confirmed_at + ns(self.settings.lease) + 1);
        }
        if let (Some(_), Some((_, at))) = (hears, self.holder.lost_holder(self.now.mono, ns(self.settings.lease))) {
            self.wake(at);
        }
    }
}
