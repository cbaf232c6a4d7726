//! Counts the nodes' votes on digests and decides which state is correct.
//!
//! At certain indexes, every node writes the digest of its state into the log. A digest with votes from more than half of
//! the cluster's nodes is correct; a node that voted for a different digest is wrong. Absent nodes count towards the total:
//! otherwise a single node would always agree with itself, even if its memory were corrupt. The electorate of an index is
//! the set of nodes that are expected to vote on it: the ready nodes, nodes that only lack an uplink or are being drained,
//! and others that voted on it. If their votes differ, and no digest can get enough votes any more, nobody knows which
//! state is correct: this is a split.
//!
//! Half of the nodes is enough if all present nodes agree. Otherwise, in a cluster of two, the log would grow for as long
//! as the other node is away, which may be days.
//!
//! Invariants: at most [`OPEN_MAX`] indexes are kept: the newest ones, and the index of the newest snapshot; each node has
//! one vote per index: its last.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::log::{Index, NodeId};

/// A digest of everything replicated.
type Digest = [u8; 32];

/// Indexes that can be voted on: a minute of votes, one a second.
const OPEN_MAX: usize = 64;

/// The result of the votes on one index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Not enough voted yet.
    Open,
    /// Most say this; these say something else.
    Agreed {
        /// What most say.
        digest: Digest,
        /// Who says something else, ascending.
        wrong: Vec<NodeId>,
    },
    /// All that are there say this, and they are too few to know.
    Unopposed([u8; 32]),
    /// They contradict each other, and no digest can get enough votes.
    Split,
}

/// The votes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ballot {
    votes: BTreeMap<Index, BTreeMap<NodeId, Digest>>,
}

impl Ballot {
    /// Count a vote. Those on `kept` are not forgotten, however old they are.
    pub(crate) fn vote(&mut self, node: NodeId, index: Index, digest: Digest, kept: Option<Index>) {
        self.votes.entry(index).or_default().insert(node, digest);
        while self.votes.len() > OPEN_MAX {
            let oldest = self.indexes().find(|index| Some(*index) != kept);
            self.votes.remove(&oldest.expect("more than one"));
        }
    }

    /// Forgets the votes of a node that was evicted.
    pub(crate) fn strike(&mut self, node: NodeId) {
        for votes in self.votes.values_mut() {
            votes.remove(&node);
        }
        self.votes.retain(|_, votes| !votes.is_empty());
    }

    /// Forget all votes on `index` and later ones.
    pub(crate) fn forget_from(&mut self, index: Index) {
        self.votes.split_off(&index);
    }

    /// The indexes somebody voted on, ascending.
    pub(crate) fn indexes(&self) -> impl Iterator<Item = Index> {
        self.votes.keys().copied()
    }

    /// Who voted on `index`, ascending.
    pub(crate) fn voters(&self, index: Index) -> impl Iterator<Item = NodeId> {
        self.votes
            .get(&index)
            .into_iter()
            .flat_map(|votes| votes.keys().copied())
    }

    /// What `node` voted, newest first.
    pub(crate) fn votes_of(&self, node: NodeId) -> impl Iterator<Item = (Index, Digest)> {
        let of_node = move |(index, votes): (&Index, &BTreeMap<NodeId, Digest>)| Some((*index, *votes.get(&node)?));
        self.votes.iter().rev().filter_map(of_node)
    }

    /// The result of the votes on `index`, if `voters` are the nodes that should vote, in a cluster of this many nodes.
    #[must_use]
    pub(crate) fn verdict(&self, index: Index, voters: &[NodeId], nodes: u16) -> Verdict {
        self.verdict_of(index, voters, nodes, |_| true)
    }

    /// The same, but only votes of nodes that `count`.
    #[must_use]
    pub(crate) fn verdict_of(
        &self,
        index: Index,
        voters: &[NodeId],
        nodes: u16,
        count: impl Fn(NodeId) -> bool,
    ) -> Verdict {
        let votes = self.votes.get(&index).into_iter().flatten();
        let votes: BTreeMap<NodeId, Digest> = votes
            .filter(|(node, _)| count(**node))
            .map(|(node, digest)| (*node, *digest))
            .collect();
        if votes.is_empty() {
            return Verdict::Open;
        }
        let electorate: BTreeSet<NodeId> = voters.iter().chain(votes.keys()).copied().collect();
        let nodes = usize::from(nodes).max(electorate.len());
        let mut counts: BTreeMap<Digest, usize> = BTreeMap::new();
        votes
            .values()
            .for_each(|digest| *counts.entry(*digest).or_default() += 1);
        let most = counts.iter().max_by_key(|(_, count)| **count);
        let (digest, count) = most.map(|(digest, count)| (*digest, *count)).expect("a vote");
        let missing = electorate.len() - votes.len();
        let unopposed = counts.len() == 1 && missing == 0;
        if 2 * count > nodes || unopposed && 2 * count == nodes {
            let wrong = votes.iter().filter(|(_, vote)| **vote != digest);
            let wrong = wrong.map(|(node, _)| *node).collect();
            Verdict::Agreed { digest, wrong }
        } else if unopposed {
            Verdict::Unopposed(digest)
        } else if counts.len() > 1 && 2 * (count + missing) <= nodes {
            Verdict::Split
        } else {
            Verdict::Open
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ballot(votes: &[(u16, u8)]) -> Ballot {
        let mut ballot = Ballot::default();
        for (node, digest) in votes {
            ballot.vote(NodeId(*node), Index(5), [*digest; 32], None);
        }
        ballot
    }

    fn nodes(count: u16) -> Vec<NodeId> {
        (0..count).map(NodeId).collect()
    }

    fn agreed(digest: u8, wrong: &[u16]) -> Verdict {
        Verdict::Agreed {
            digest: [digest; 32],
            wrong: wrong.iter().copied().map(NodeId).collect(),
        }
    }

    #[test]
    fn more_than_half_decide() {
        let verdict = |votes: &[(u16, u8)], voters| ballot(votes).verdict(Index(5), &nodes(voters), voters);
        assert_eq!(verdict(&[(0, 1)], 1), agreed(1, &[]), "alone");
        assert_eq!(verdict(&[(0, 1)], 3), Verdict::Open);
        assert_eq!(verdict(&[(0, 1), (2, 1)], 3), agreed(1, &[]));
        assert_eq!(verdict(&[(0, 1), (1, 2)], 3), Verdict::Open);
        assert_eq!(verdict(&[(0, 1), (1, 2), (2, 1)], 3), agreed(1, &[1]));
        assert_eq!(verdict(&[(0, 1), (1, 2), (2, 3)], 3), Verdict::Split);
        assert_eq!(verdict(&[(0, 1), (1, 2)], 2), Verdict::Split, "two of two");
        assert_eq!(
            verdict(&[(0, 1), (1, 1), (7, 2)], 2),
            agreed(1, &[7]),
            "one that is not ready"
        );
        assert_eq!(ballot(&[]).verdict(Index(9), &nodes(3), 3), Verdict::Open);
    }

    #[test]
    fn who_is_away_counts() {
        let verdict = |votes: &[(u16, u8)], voters, all| ballot(votes).verdict(Index(5), &nodes(voters), all);
        let unopposed = Verdict::Unopposed([1; 32]);
        assert_eq!(verdict(&[(0, 1)], 1, 3), unopposed, "alone");
        assert_eq!(verdict(&[(0, 1), (1, 1)], 2, 5), unopposed);
        assert_eq!(verdict(&[(0, 1), (1, 1)], 2, 3), agreed(1, &[]));
        assert_eq!(verdict(&[(0, 1), (1, 2)], 2, 3), Verdict::Split, "one of them is wrong");
        assert_eq!(verdict(&[(0, 1), (1, 1), (2, 2)], 3, 5), Verdict::Split);
        assert_eq!(
            verdict(&[(0, 1), (1, 1), (2, 2)], 4, 5),
            Verdict::Open,
            "the fourth decides"
        );
        assert_eq!(verdict(&[(0, 1)], 1, 2), agreed(1, &[]), "half, and nobody else");
        assert_eq!(
            verdict(&[(0, 1), (1, 1), (2, 2)], 3, 4),
            Verdict::Split,
            "half, and another one"
        );
    }

    #[test]
    fn who_is_out_does_not_count() {
        let mut ballot = ballot(&[(0, 1), (1, 2)]);
        ballot.strike(NodeId(1));
        assert_eq!(ballot.verdict(Index(5), &nodes(1), 1), agreed(1, &[]));
    }

    #[test]
    fn old_indexes_are_forgotten() {
        let mut ballot = Ballot::default();
        let kept = Some(Index(7));
        (0..1000).for_each(|index| ballot.vote(NodeId(0), Index(index), [0; 32], kept));
        assert_eq!(ballot.indexes().count(), OPEN_MAX);
        let oldest: Vec<Index> = ballot.indexes().take(2).collect();
        assert_eq!(
            oldest,
            [Index(7), Index(1001 - OPEN_MAX as u64)],
            "but for one that is wanted"
        );
    }

    proptest! {
        /// Whatever was voted, later votes never give the majority to another digest, and a majority is never a minority.
        #[test]
        fn a_majority_stays(votes in prop::collection::vec((0_u16..7, 0_u8..3), 0..7), voters in 1_u16..7) {
            let mut counted = Ballot::default();
            let mut before = None;
            let mut voted = BTreeSet::new();
            for (node, digest) in votes {
                if !voted.insert(node) {
                    continue;
                }
                counted.vote(NodeId(node), Index(1), [digest; 32], None);
                if let Verdict::Agreed { digest, wrong } = counted.verdict(Index(1), &nodes(voters), 7) {
                    prop_assert!(before.is_none_or(|before| before == digest));
                    prop_assert!(wrong.len() < voted.len() - wrong.len());
                    before = Some(digest);
                }
            }
        }
    }
}
