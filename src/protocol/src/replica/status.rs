//! What a node tells the others about itself, and when.

use super::context::Context;
use super::schedule::Schedule;
use super::{Mono, Placement, Readiness};
use crate::log::{NodeId, Term};

/// Every node tells every other how it is this often, in nanoseconds.
pub(crate) const STATUS_EVERY_NS: u64 = 100_000_000;
/// A sequencer does so more often: its peers take over when they do not hear it.
const SEQUENCER_EVERY_NS: u64 = 30_000_000;

/// What a status says besides progress; see [`PeerMessage::Status`](super::PeerMessage::Status).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Said {
    pub readiness: Readiness,
    pub sequencing: Option<Term>,
    pub hears: Option<Term>,
    pub suspects: Option<Term>,
    pub links: Vec<NodeId>,
    pub placement: Placement,
}

/// When this node sent its status last, and what that said.
#[derive(Debug, Default)]
pub(super) struct Reports {
    sent: Option<Said>,
    next_at: Mono,
}

impl Reports {
    /// Whether a status that says `said` is to be sent now: it has changed, or the last one is old. If so, it counts as sent.
    pub(super) fn take_due(&mut self, said: &Said, now: Mono, schedule: &mut Schedule) -> bool {
        let is_due = self.sent.as_ref() != Some(said) || now >= self.next_at;
        if is_due {
            self.sent = Some(said.clone());
            self.next_at = now + said.sequencing.map_or(STATUS_EVERY_NS, |_| SEQUENCER_EVERY_NS);
        }
        schedule.wake(self.next_at);
        is_due
    }
}

/// The newest term, if its sequencer can be reached, says so, and is not silent.
pub(super) fn heard_term(context: Context<'_>) -> Option<Term> {
    let (term, node) = context.holder.newest()?;
    let reached = context.peers.reaches(node, context.now);
    let status = context.peers.get(node).filter(|_| reached)?.status?;
    let (_, silent_at) = context.lost_holder()?;
    (status.sequencing == Some(term) && context.now < silent_at).then_some(term)
}
