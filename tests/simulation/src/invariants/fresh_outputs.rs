//! A ready node is not far behind: what it lets out was the newest there was a few seconds before. A node that was stopped,
//! cut off or restarted must not tell the world of the past.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use quorate_protocol::log::{Index, NodeId};

use super::Invariant;
use crate::facts::Fact;

/// The log may be unconfirmed for 1.5 s, and what is known then may be applied up to twice 1 s later.
const AGE_NS_MAX: u64 = 3_600_000_000;

#[derive(Default)]
pub struct FreshOutputs {
    /// Commits of the last seconds, oldest first, and the newest one before those.
    recent: VecDeque<(u64, Index)>,
    old: Index,
    lost: Vec<RangeInclusive<Index>>,
    restarted: BTreeSet<NodeId>,
}

impl Invariant for FreshOutputs {
    fn name(&self) -> &'static str {
        "fresh outputs"
    }

    fn observe(&mut self, fact: &Fact) -> Result<(), String> {
        let (node, at, index) = match fact {
            Fact::Committed { entry, at } => {
                self.recent.push_back((*at, entry.index));
                return Ok(());
            }
            Fact::DatabaseLost { end, left } => {
                self.lost.push(left.next()..=*end);
                return Ok(());
            }
            Fact::Ended { node } => {
                self.restarted.insert(*node);
                return Ok(());
            }
            Fact::Emitted { node, at, index, .. } => (node, *at, *index),
            _ => return Ok(()),
        };
        while let Some((_, index)) = self.recent.pop_front_if(|(then, _)| *then + AGE_NS_MAX < at) {
            self.old = index;
        }
        // After a loss of power, a node cannot tell lost entries that another one writes again from new ones.
        let looks_new = self.restarted.contains(node) && self.lost.iter().any(|lost| lost.contains(&index));
        if index < self.old && !looks_new {
            return Err(format!(
                "node {} emits of entry {}, {} is old already",
                node.0, index.0, self.old.0
            ));
        }
        Ok(())
    }
}
