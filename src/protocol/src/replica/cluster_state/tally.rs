//! What follows from the votes on digests: agreement, eviction or a split. `ballot.rs` keeps and counts the votes.

use super::split::Doubt;
use super::{ClusterEvent, ClusterState, Verdict};
use crate::log::{AgreedTime, Index, NodeId};

/// Before nodes that disagree stop, they wait for the votes of others who voted so long ago, in nanoseconds of agreed time.
const AWAITED_NS: u64 = 3_000_000_000;

/// The result of a vote on a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Agreement {
    /// Most said the same at this index.
    Agrees(Index),
    /// Most said something else.
    Differs(Index),
    /// Nobody knows who was right.
    Split(Index),
}

impl ClusterState {
    pub(super) fn count(&mut self, turns: &mut Vec<ClusterEvent>) {
        for index in self.ballot.indexes().collect::<Vec<_>>() {
            self.count_one(index, turns);
        }
    }

    /// See what the votes on `index` say, and do it.
    pub(super) fn count_one(&mut self, index: Index, turns: &mut Vec<ClusterEvent>) {
        match self.verdict(index) {
            Verdict::Open => {}
            Verdict::Agreed { digest, wrong } => {
                self.recount(index, &wrong);
                self.settled = self.settled.max(Some(index));
                self.split.take_if(|doubt| doubt.index() <= index);
                turns.push(ClusterEvent::Agreed(index, digest));
                if self.requested.is_some_and(|requested| requested.index == index) {
                    self.sealed = Some((index, digest));
                }
                self.confirm(index, digest, turns);
                for node in wrong {
                    self.evicted.insert(node, index);
                    self.ballot.strike(node);
                    self.counted.remove(&node);
                    self.ready.retain(|other| *other != node);
                    self.silent_nodes.retain(|other| *other != node);
                    turns.extend([ClusterEvent::Evicted(node, index), self.membership()]);
                }
            }
            Verdict::Unopposed(digest) => {
                self.recount(index, &[]);
                self.split.take_if(|doubt| doubt.index() == index);
                turns.push(ClusterEvent::Unopposed(index, digest));
            }
            Verdict::Split => {
                if self.split.is_none() && self.settled < Some(index) {
                    self.split = Some(Doubt::new(index, self.ballot.voters(index), &self.marks));
                    // Whoever said it computes it again.
                    self.ballot.forget_from(index);
                    turns.push(ClusterEvent::Split(index));
                }
            }
        }
    }

    /// Those who agree on the state at `index` also decide how many nodes there are, if enough of them say the same, or if there was
    /// never anybody else.
    fn recount(&mut self, index: Index, wrong: &[NodeId]) {
        let right = self.ballot.voters(index).filter(|node| !wrong.contains(node));
        let said = right.filter_map(|node| self.counted.get(&node));
        let said: Vec<u16> = said.map(|(nodes, _)| *nodes).collect();
        let enough = |nodes: u16| {
            let same = 2 * said.iter().filter(|said| **said == nodes).count();
            let all = usize::from(self.nodes);
            let all_say_it = same == 2 * said.len();
            same > all || all_say_it && (same == all || said.len() == self.nodes_seen())
        };
        if let Some(nodes) = said.iter().copied().find(|nodes| *nodes > 0 && enough(*nodes)) {
            self.nodes = nodes;
        }
    }

    pub(super) fn verdict(&self, index: Index) -> Verdict {
        let mut present: Vec<NodeId> = self.present().collect();
        if self.split() == Some(index) {
            // Who left is not waited for, and its vote counts again when it is back.
            let count = |node| present.contains(&node);
            return self.ballot.verdict_of(index, &present, self.nodes, count);
        }
        let verdict = self.ballot.verdict(index, &present, self.nodes);
        if verdict != Verdict::Split {
            return verdict;
        }
        // A sequencer that lies may list too few: who voted a moment ago may decide it.
        let recent = |at: AgreedTime| self.now.0.saturating_sub(at.0) <= AWAITED_NS;
        let recent = self.counted.iter().filter(|(_, (_, at))| recent(*at));
        present.extend(recent.map(|(node, _)| *node));
        self.ballot.verdict(index, &present, self.nodes)
    }

    /// The result of the newest vote of `node` that is decided; `None`: there is no such vote in memory.
    #[must_use]
    pub fn agreement(&self, node: NodeId) -> Option<Agreement> {
        if let Some(doubt) = self.split.as_ref().filter(|doubt| doubt.voted(node)) {
            return Some(Agreement::Split(doubt.index()));
        }
        self.ballot
            .votes_of(node)
            .find_map(|(index, vote)| match self.verdict(index) {
                Verdict::Open | Verdict::Unopposed(_) => None,
                Verdict::Agreed { digest, .. } if digest == vote => Some(Agreement::Agrees(index)),
                Verdict::Agreed { .. } => Some(Agreement::Differs(index)),
                Verdict::Split => Some(Agreement::Split(index)),
            })
    }

    /// The newest vote of `node` that is remembered.
    #[must_use]
    pub fn vote(&self, node: NodeId) -> Option<(Index, [u8; 32])> {
        self.ballot.votes_of(node).next()
    }

    /// The newest index on which most nodes agree, and the digest there.
    #[must_use]
    pub fn agreed(&self) -> Option<(Index, [u8; 32])> {
        let mut newest = None;
        for index in self.ballot.indexes() {
            if let Verdict::Agreed { digest, .. } = self.verdict(index) {
                newest = Some((index, digest));
            }
        }
        newest
    }
}
