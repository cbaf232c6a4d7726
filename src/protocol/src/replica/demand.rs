//! What a replica knows of the [need](super::need) for a checkpoint.
//!
//! Only the sequencer's request for a draft counts. That of another node tells the sequencer that this node waits for one.

use super::cluster_state::ClusterState;
use super::need::{Budget, Occasion, Since, Unsaved};
use super::{Applied, Written};
use crate::log::{Entry, Index, Payload};

/// Reading an entry and checking its signature takes about so long.
const ENTRY_NS: u64 = 100_000;
/// Nobody waits for a checkpoint to save a shorter replay.
const LONG_REPLAY_NS: u64 = 10_000_000_000;
/// A backlog of the host's disk slows the guest's disks as much as one of the checkpoints that is so many times larger.
const UNSYNCED_FACTOR: u64 = 4;

#[derive(Debug)]
pub(super) struct Demand {
    budget: Budget,
    memory: Unsaved,
    pub occasion: Occasion,
    /// The newest draft.
    drafted: Index,
    /// The executor's work since that, and from the newest checkpoint up to it.
    replay_ns: u64,
    drafted_ns: u64,
    /// [`Unsaved::allowance_bytes`] at that draft.
    allowed_bytes: u64,
}

impl Demand {
    pub(super) fn new(budget: Budget) -> Demand {
        Demand {
            budget,
            memory: Unsaved::default(),
            occasion: Occasion::Change,
            drafted: Index(0),
            replay_ns: 0,
            drafted_ns: 0,
            allowed_bytes: 0,
        }
    }

    pub(super) fn committed(&mut self, entry: &Entry) {
        for input in &entry.inputs {
            match input.payload {
                Payload::Snapshot { .. } if input.id.origin == entry.author => {
                    self.drafted_ns = self.drafted_ns.saturating_add(std::mem::take(&mut self.replay_ns));
                    self.allowed_bytes = std::mem::take(&mut self.memory).allowance_bytes();
                    (self.drafted, self.occasion) = (entry.index, Occasion::None);
                    return;
                }
                Payload::Snapshot { .. } => self.occasion = Occasion::Wish,
                Payload::Membership { .. } => self.occasion = self.occasion.max(Occasion::Change),
                _ => {}
            }
        }
    }

    pub(super) fn note_stored(&mut self) {
        self.drafted_ns = 0;
    }

    pub(crate) fn note_applied(&mut self, applied: Applied) {
        if applied.index > self.drafted {
            self.replay_ns = self.replay_ns.saturating_add(applied.ran_ns).saturating_add(ENTRY_NS);
        }
    }

    pub(super) fn note_unsaved(&mut self, memory: Unsaved) {
        if memory.at >= self.drafted {
            self.memory = memory;
        }
    }

    pub(crate) fn is_replay_long(&self) -> bool {
        self.drafted_ns.saturating_add(self.replay_ns) > LONG_REPLAY_NS
    }

    pub(crate) fn interval_ns(&self, cluster_state: &ClusterState) -> u64 {
        let Demand {
            memory,
            replay_ns,
            occasion,
            ..
        } = *self;
        self.budget.interval_ns(Since {
            memory,
            log_bytes: cluster_state.uncovered_bytes(),
            replay_ns,
            occasion,
        })
    }

    /// `written` with only the backlog that was not put off on purpose.
    pub(crate) fn discounted(&self, written: Written) -> Written {
        let drafted_bytes = if written.stored < Some(self.drafted) {
            self.allowed_bytes
        } else {
            0
        };
        let unstored_bytes = written
            .unstored_bytes
            .saturating_sub(drafted_bytes + self.memory.allowance_bytes());
        Written {
            unstored_bytes,
            ..written
        }
    }

    /// What the host's own disk adds to it.
    pub(crate) fn host_backlog_bytes(&self) -> u64 {
        UNSYNCED_FACTOR * self.memory.unsynced_bytes
    }
}
