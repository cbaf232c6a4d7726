//! The record of a split: which nodes still have to recompute their state.
//!
//! A bit flip in memory does not happen again when the log is replayed. So each process that voted reloads the last agreed
//! checkpoint, and then votes again as a new process.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Marks;
use crate::log::{Index, NodeId};

/// A split.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Doubt {
    index: Index,
    /// Who voted, and as which incarnation.
    voters: BTreeMap<NodeId, u64>,
}

impl Doubt {
    /// At `index`, on which these voted.
    pub(super) fn new(index: Index, voters: impl Iterator<Item = NodeId>, marks: &Marks) -> Doubt {
        Doubt {
            index,
            voters: voters.map(|node| (node, marks.incarnation(node))).collect(),
        }
    }

    /// The index of the split.
    pub(super) fn index(&self) -> Index {
        self.index
    }

    /// Whether a process of `node` voted.
    pub(super) fn voted(&self, node: NodeId) -> bool {
        self.voters.contains_key(&node)
    }

    /// Whether this very process voted.
    pub(crate) fn concerns(&self, node: NodeId, incarnation: u64) -> bool {
        self.voters.get(&node) == Some(&incarnation)
    }
}
