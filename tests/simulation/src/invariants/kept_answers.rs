//! What the client saw acknowledged is never taken back, unless the operator accepts the loss. An entry whose output went to the
//! client is not replaced in the store, and no node that remembers it goes on without it.
//!
//! There is one exception, because a node may serve alone. If the database loses an entry, a node may append another one in its place
//! when no peer has told it of the entry for [`HEARD_NS`]: all nodes that have it are dead, stopped or cut off, or a power cut has
//! taken it from their disks. Even then a node that remembers the entry does not give it up by itself.

use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::log::{Chain, Index, NodeId};

use super::Invariant;
use crate::dice::MS;
use crate::facts::Fact;

/// A node waits 3 s by its own clock, which drifts.
const HEARD_NS: u64 = 2_990 * MS;

#[derive(Default)]
pub struct KeptAnswers {
    /// Chain hashes of the entries whose outputs went to the client since a loss was last accepted.
    answered: BTreeSet<[u8; 32]>,
    /// What each process has last heard from each peer, and when.
    heard: BTreeMap<(NodeId, NodeId), (Index, u64)>,
    /// For each proposed row, a peer that had said by then that it knows an entry at that position.
    warned: BTreeMap<u128, Option<NodeId>>,
}

impl KeptAnswers {
    fn answered_of(&self, lost: &[(Index, Chain)]) -> Option<u64> {
        let answered = lost.iter().find(|(_, chain)| self.answered.contains(&chain.0));
        answered.map(|(index, _)| index.0)
    }
}

impl Invariant for KeptAnswers {
    fn name(&self) -> &'static str {
        "kept answers"
    }

    fn observe(&mut self, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Answered { chain } => drop(self.answered.insert(chain.0)),
            Fact::LossAccepted => self.answered.clear(),
            Fact::Heard { node, peer, known, at } => drop(self.heard.insert((*node, *peer), (*known, *at))),
            Fact::Ended { node } => self.heard.retain(|(hearer, _), _| hearer != node),
            Fact::Proposed { node, index, id, at } => {
                let mut heard = self.heard.iter().filter(|((hearer, _), _)| hearer == node);
                let warning = heard.find(|(_, (known, then))| known >= index && at - then < HEARD_NS);
                self.warned.entry(*id).or_insert(warning.map(|((_, peer), _)| *peer));
            }
            Fact::Replaced { lost, by } => match (self.answered_of(lost), by.map(|id| self.warned[&id])) {
                (None, _) | (_, Some(None)) => {}
                (Some(index), None) => return Err(format!("a node's copy replaces entry {index}")),
                (Some(index), Some(Some(peer))) => {
                    return Err(format!("entry {index} is replaced though node {} spoke of it", peer.0));
                }
            },
            Fact::Forgot { node, lost } => {
                if let Some(index) = self.answered_of(lost) {
                    return Err(format!("node {} forgets entry {index}", node.0));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
