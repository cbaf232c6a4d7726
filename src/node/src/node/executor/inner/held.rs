//! What waits for the votes of other nodes.

use std::collections::{BTreeMap, VecDeque};

use quorate_guest::state::Output;
use quorate_protocol::log::{Index, StateDigest};

/// Outputs that wait for a majority at most: a second of a fast network.
const HELD_MAX: usize = 65_536;
/// Own digests that are remembered: as many as indexes can be voted on.
pub(super) const OWN_MAX: usize = 64;

/// Outputs that wait for a majority, in order.
#[derive(Debug, Default)]
pub(super) struct Held {
    outputs: VecDeque<(Index, u64, Output)>,
}

impl Held {
    /// Too many wait only while there is no majority: what is older than the newest of them is stale by then. True: one was dropped.
    pub(super) fn push(&mut self, index: Index, received: u64, output: &Output) -> bool {
        self.outputs.push_back((index, received, output.clone()));
        self.outputs.len() > HELD_MAX && self.outputs.pop_front().is_some()
    }

    pub(super) fn newest(&self) -> Option<Index> {
        self.outputs.back().map(|(index, ..)| *index)
    }

    /// Takes those up to the entry at `agreed`: when the node learned of their entry, and what they are.
    pub(super) fn until(&mut self, agreed: Index) -> Vec<(u64, Output)> {
        let count = self.outputs.partition_point(|(index, ..)| *index <= agreed);
        let released = self.outputs.drain(..count);
        released.map(|(_, received, output)| (received, output)).collect()
    }
}

/// Digests of this node's last states that were voted on.
#[derive(Debug, Default)]
pub(super) struct OwnDigests(pub BTreeMap<Index, [u8; 32]>);

impl OwnDigests {
    pub(super) fn note(&mut self, state: StateDigest) {
        self.0.insert(state.index, state.digest);
        while self.0.len() > OWN_MAX {
            self.0.pop_first();
        }
    }

    /// Whether this node's state was the one with `digest`; `None`: that is not known any more.
    pub(super) fn is(&self, index: Index, digest: [u8; 32]) -> Option<bool> {
        self.0.get(&index).map(|own| *own == digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_most_nodes_have_is_compared_with_the_own_state() {
        let mut own = OwnDigests::default();
        let state = |index, digest| StateDigest {
            index: Index(index),
            digest: [digest; 32],
        };
        own.note(state(5, 1));
        assert_eq!(own.is(Index(5), [1; 32]), Some(true));
        assert_eq!(own.is(Index(5), [2; 32]), Some(false));
        assert_eq!(own.is(Index(6), [1; 32]), None);
        (6..1000).for_each(|index| own.note(state(index, 1)));
        assert_eq!((own.is(Index(5), [1; 32]), own.0.len()), (None, OWN_MAX));
    }
}
