//! The end of a replica at a switch of versions. It takes in no later entry and appends none; its successor goes on from there.

use super::roles::RoleState;
use super::{Replica, ns};
use crate::log::{Entry, Payload, Step, Term};

/// Packets may still reach a node for so long after it lost its readiness, in nanoseconds. It offers them even without the store.
const ROUTE_STAYS_NS: u64 = 250_000_000;

impl Replica {
    /// The newest entry, if it is a switch.
    #[must_use]
    pub fn switched_at(&self) -> Option<&Entry> {
        self.follower.is_switched().then(|| self.follower.end())
    }

    /// Whether an entry that is under way may be a switch. None must follow it: the inputs in it would be offered again.
    pub(super) fn may_be_switching(&self) -> bool {
        let (RoleState::Sequencer(own), Some(_)) = (&self.role_state, self.follower.cluster_state().trial()) else {
            return false;
        };
        let mut inputs = own
            .sequencer
            .pipeline
            .newest()
            .into_iter()
            .flat_map(|entry| &entry.inputs);
        inputs.any(|input| matches!(input.payload.step(), Some(Step::Switch { .. })))
    }

    /// Whether this process would learn what the sequencer of `term` does with an offer. If that term may begin after a switch, it would
    /// not, and its successor would offer the same inputs again.
    pub(super) fn may_offer_in(&self, term: Term) -> bool {
        // A trial takes some votes, so none has begun and ended since the store last confirmed the log.
        let is_recent = |at| self.now.mono.since(at) <= ns(self.settings.confirm_max) + ROUTE_STAYS_NS;
        let is_switch_far = self.confirmed_at.is_some_and(is_recent) && self.follower.cluster_state().trial().is_none();
        !self.follower.is_switched() && (is_switch_far || term <= self.follower.end().term)
    }

    /// Takes this node's inputs that are not in the log and that its successor should offer. A client would otherwise wait for its
    /// retransmission timer, and a checkpoint for a vote.
    pub fn leave_inputs(&mut self) -> Vec<Payload> {
        let is_owed = |payload: &Payload| {
            matches!(
                payload,
                Payload::Digest { .. } | Payload::Stored { .. } | Payload::Order(_)
            )
        };
        let inputs = self.offers.take_all();
        inputs
            .filter(|payload| payload.is_for_guest() || is_owed(payload))
            .collect()
    }
}
