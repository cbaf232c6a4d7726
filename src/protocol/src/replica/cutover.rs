//! The end of a replica at a cutover. It takes in no later entry and appends none; its successor goes on from there.

use super::confirmation::Confirmation;
use super::context::Context;
use super::ns;
use super::roles::RoleState;
use crate::log::{Payload, Step, Term};

/// Packets may still reach a node for so long after it lost its readiness, in nanoseconds. It offers them even without the store.
const ROUTE_STAYS_NS: u64 = 250_000_000;

/// Whether an entry that is under way may be a cutover. None must follow it: the inputs in it would be offered again.
pub(super) fn may_be_cutting_over(context: Context<'_>, role: &RoleState) -> bool {
    let (RoleState::Sequencer(own), Some(_)) = (role, context.cluster_state().active_proposal()) else {
        return false;
    };
    let mut inputs = own
        .sequencer
        .pipeline
        .newest()
        .into_iter()
        .flat_map(|entry| &entry.inputs);
    inputs.any(|input| matches!(input.payload.step(), Some(Step::Switch { .. } | Step::Adopt { .. })))
}

/// Whether this process would learn what the sequencer of `term` does with an offer. If that term may begin after a switch, it would
/// not, and its successor would offer the same inputs again.
pub(super) fn may_offer_in(context: Context<'_>, confirmation: &Confirmation, term: Term) -> bool {
    // A trial takes some votes, so none has begun and ended since the store last confirmed the log.
    let is_recent = confirmation.is_within(ns(context.settings.confirm_max) + ROUTE_STAYS_NS, context.now);
    let is_cutover_far = is_recent && context.cluster_state().active_proposal().is_none();
    !context.follower.has_cut_over() && (is_cutover_far || term <= context.follower.end().term)
}

/// Whether the successor should offer this input, which is not in the log.
pub(super) fn is_inherited(payload: &Payload) -> bool {
    payload.is_for_guest()
        || matches!(
            payload,
            Payload::Digest { .. } | Payload::Stored { .. } | Payload::Order(_)
        )
}
