//! A node runs a repeat of an open grant only after that entry's commit, and only if the log has it for good: the next entry does not cut
//! it, whichever sequencer appends that entry.

use std::collections::BTreeMap;

use quorate_protocol::log::{Index, NodeId};

use super::Invariant;
use crate::facts::Fact;

#[derive(Default)]
pub struct Repeats {
    committed: Index,
    /// The most that any node has run, of each entry.
    run: BTreeMap<Index, (u8, NodeId)>,
    /// How many the log has of each entry but the newest.
    logged: BTreeMap<Index, u8>,
}

impl Invariant for Repeats {
    fn name(&self) -> &'static str {
        "repeats are in the log"
    }

    fn observe(&mut self, fact: &Fact) -> Result<(), String> {
        let index = match *fact {
            Fact::Committed { ref entry, .. } => {
                self.committed = self.committed.max(entry.index);
                return Ok(());
            }
            Fact::Repeated { node, index, .. } if index > self.committed => {
                return Err(format!("node {} repeats {} before its commit", node.0, index.0));
            }
            Fact::Repeated { node, index, repeats } => {
                let most = self.run.entry(index).or_insert((repeats, node));
                *most = (repeats, node).max(*most);
                index
            }
            Fact::Cut { index, repeats } => {
                self.logged.insert(index, repeats);
                index
            }
            _ => return Ok(()),
        };
        match self.run.get(&index).zip(self.logged.get(&index)) {
            Some(((run, node), logged)) if run > logged => Err(format!(
                "node {} has run {run} repeats of {}, and the log has {logged}",
                node.0, index.0
            )),
            _ => Ok(()),
        }
    }
}
