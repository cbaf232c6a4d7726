//! The roll: the state of the cluster as recorded in the log. It contains which inputs are in the log, which nodes are
//! ready, whose state is correct, what is stored, who the operators are, and the real time.
//!
//! Each node has two copies of the roll. One is at the log's end, for the agreement (`replica`). The other is at the last
//! applied entry; like the machine, it is replicated state (`guest`) and part of every checkpoint. Both copies process the
//! same entries, so a roll is a pure function of the log.

mod anchors;
mod ballot;
mod checkpoints;
mod events;
mod marks;
mod open_grants;
mod operators;
mod orders;
mod settings;
mod split;
mod tally;
mod versions;
mod web_users;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::log::{AgreedTime, Entry, Index, Input, InputId, NodeId, Payload};

pub(crate) use ballot::Ballot;
pub use ballot::Verdict;
pub(crate) use checkpoints::Requested;
pub use events::{AuditAction, ClusterEvent};
pub(crate) use marks::Marks;
pub use marks::Place;
pub use open_grants::Cut;
pub(crate) use open_grants::OpenGrant;
pub(super) use open_grants::{Quiet, REPEATS_MAX};
pub use operators::{Ignored, Operators};
pub use settings::SettingsEntry;
use split::Doubt;
pub use tally::Agreement;
use versions::Versions;
pub use versions::{ActiveProposal, Obstacle};
pub(crate) use web_users::WebUsers;

/// The state of the cluster according to the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    marks: Marks,
    ready: Vec<NodeId>,
    /// Who computes and votes, and lets nothing out.
    silent_nodes: Vec<NodeId>,
    /// How many nodes there are, ready or not, as most of them say: a state counts by most of them. 0: nobody said so yet.
    nodes: u16,
    /// What the last membership said of that, and in which entry it was.
    listed_nodes: u16,
    listed_at: Option<Index>,
    /// What each node's last vote said of it, and when.
    counted: BTreeMap<NodeId, (u16, AgreedTime)>,
    /// Agreed time at the end of the last entry.
    now: AgreedTime,
    /// Who wrote the last membership.
    leader: Option<NodeId>,
    /// Who was put out, and at which index its state was wrong.
    evicted: BTreeMap<NodeId, Index>,
    split: Option<Doubt>,
    /// The newest index that most agreed on. What was open before is no question any more.
    settled: Option<Index>,
    ballot: Ballot,
    requested: Option<Requested>,
    /// What its uploader says is stored, before enough nodes voted on it.
    claimed: Option<(Index, [u8; 32])>,
    /// What was agreed on at the newest snapshot. Who came back since has no vote on it, and is not waited for.
    sealed: Option<(Index, [u8; 32])>,
    /// The newest that is stored whole, and agreed on.
    stored: Option<Index>,
    /// How far real time is ahead of agreed time; 0 until the log says it.
    ahead_ns: i64,
    /// Bytes of the log so far, as rows of the database.
    written: u64,
    /// The same at `stored`.
    covered: u64,
    operators: Operators,
    web_users: WebUsers,
    versions: Versions,
}

/// What a row of the log takes beside its inputs: header, hashes, signature and index.
const ROW_BYTES: u64 = 300;

impl ClusterState {
    /// Processes the next entry. Returns the resulting changes, in order.
    ///
    /// # Errors
    /// One of its inputs is already in the log or comes too early. Then nothing is changed.
    pub fn take_in(&mut self, entry: &Entry) -> Result<Vec<ClusterEvent>, InputId> {
        let mut marks = self.marks.clone();
        for input in &entry.inputs {
            if marks.place(input.id) != Place::Next {
                return Err(input.id);
            }
            marks.advance(input.id);
        }
        self.marks = marks;
        self.now = entry.grant.until;
        self.written += ROW_BYTES + entry.input_bytes();
        let mut turns = Vec::new();
        let mut forgers = BTreeSet::new();
        for (place, input) in entry.inputs.iter().enumerate() {
            let origin = input.id.origin;
            match self.admit(input, entry.author, &mut forgers) {
                Ok(()) => self.take_in_one(entry, input, &mut turns),
                Err(why) => turns.push(ClusterEvent::Ignored { place, origin, why }),
            }
        }
        self.note_grant(entry);
        self.operators.end(entry);
        self.web_users.end(entry, self.ahead_ns);
        Ok(turns)
    }

    fn take_in_one(&mut self, entry: &Entry, input: &Input, turns: &mut Vec<ClusterEvent>) {
        let origin = input.id.origin;
        match &input.payload {
            Payload::Order(order) => self.obey(order, entry.index, turns),
            // It may still append: it knows how to reach the database.
            _ if self.is_evicted(origin) => {}
            // Only the sequencer says these, in its own entries.
            Payload::Membership { .. } | Payload::Snapshot { .. } | Payload::RealTime { .. }
                if origin != entry.author => {}
            // One in each entry: all votes are counted again.
            Payload::Membership { .. } if self.listed_at == Some(entry.index) => {}
            Payload::Membership {
                ready,
                witnesses: silent_nodes,
                nodes,
            } => {
                (self.leader, self.listed_at) = (Some(origin), Some(entry.index));
                self.list(ready, silent_nodes, *nodes);
                turns.push(self.membership());
                // Whoever left is not waited for any more.
                self.count(turns);
            }
            // One in each entry: a node copies its state for it.
            Payload::Snapshot { .. } if self.requested.is_some_and(|requested| requested.index == entry.index) => {}
            Payload::Snapshot { .. }
                if self
                    .settings_entry()
                    .is_some_and(|settings_entry| settings_entry.entry == entry.index) => {}
            Payload::Snapshot { uploader } => self.request(entry, *uploader, turns),
            Payload::Digest { index, digest, nodes }
                if *index < entry.index && !self.is_doubted(origin, input.id.incarnation) =>
            {
                // A checkpoint may take long, and counts only if these votes are still there.
                let requested = self.requested.map(|requested| requested.index);
                self.ballot.vote(origin, *index, *digest, requested);
                // A late vote has the number of nodes of the former settings.
                if self
                    .settings_entry()
                    .is_none_or(|settings_entry| settings_entry.entry < *index)
                {
                    self.counted.insert(origin, (*nodes, self.now));
                }
                self.count_one(*index, turns);
            }
            Payload::Stored { index, digest } => self.claim(origin, *index, *digest, turns),
            Payload::Tried { since, finding } => self.tried(input.id, *since, *finding),
            Payload::Operators(operators) => {
                let nodes = self.nodes_seen();
                self.operators.state(origin, operators, nodes);
            }
            Payload::RealTime { ahead_ns } => self.ahead_ns = *ahead_ns,
            Payload::Digest { .. } | Payload::Frame { .. } | Payload::DiskPause { .. } => {}
            unsigned => {
                if let Some(act) = unsigned.act() {
                    self.perform(act, entry.index, turns);
                }
            }
        }
    }

    /// The sequencer says who is there, and how many nodes there are.
    fn list(&mut self, ready: &[NodeId], silent_nodes: &[NodeId], nodes: u16) {
        // Later, only votes change it: a sequencer that lies could otherwise decide alone what the right state is.
        if self.nodes == 0 {
            self.nodes = nodes;
        }
        self.listed_nodes = nodes;
        let in_office = |all: &[NodeId]| all.iter().copied().filter(|node| !self.is_evicted(*node)).collect();
        (self.ready, self.silent_nodes) = (in_office(ready), in_office(silent_nodes));
    }

    fn membership(&self) -> ClusterEvent {
        ClusterEvent::Membership {
            ready: self.ready.clone(),
            leader: self.leader,
        }
    }

    /// Inputs that are in.
    #[must_use]
    pub fn marks(&self) -> &Marks {
        &self.marks
    }

    /// The nodes that send outputs, ascending.
    #[must_use]
    pub fn ready(&self) -> &[NodeId] {
        &self.ready
    }

    /// The nodes that execute entries and vote: those that send outputs, and those that lack an uplink or are being
    /// drained.
    pub fn present(&self) -> impl Iterator<Item = NodeId> {
        self.ready.iter().chain(&self.silent_nodes).copied()
    }

    /// The last membership, as an input that would repeat it.
    #[must_use]
    pub fn listed(&self) -> Payload {
        Payload::Membership {
            ready: self.ready.clone(),
            witnesses: self.silent_nodes.clone(),
            nodes: self.listed_nodes,
        }
    }

    /// How many nodes the cluster has, as most of them say; 0: nobody said so yet.
    #[must_use]
    pub fn nodes(&self) -> u16 {
        self.nodes
    }

    /// The sequencer that wrote the last membership, ready or not; `None`: there was none yet.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Whether `node` was evicted or [removed](ClusterState::removed).
    #[must_use]
    pub fn is_evicted(&self, node: NodeId) -> bool {
        self.evicted.contains_key(&node) || self.removed().contains(&node)
    }

    /// The evicted nodes, ascending, each with the index at which its state was wrong.
    #[must_use]
    pub fn evicted(&self) -> &BTreeMap<NodeId, Index> {
        &self.evicted
    }

    /// During a split: the index at which no state has a majority.
    #[must_use]
    pub fn split(&self) -> Option<Index> {
        self.split.as_ref().map(Doubt::index)
    }

    /// Whether there is a split, and this process of a node voted in it: its state may be the wrong one.
    #[must_use]
    pub fn is_doubted(&self, node: NodeId, incarnation: u64) -> bool {
        let doubt = self.split.as_ref();
        doubt.is_some_and(|doubt| doubt.concerns(node, incarnation))
    }

    /// How far real time is ahead of agreed time, in nanoseconds.
    #[must_use]
    pub fn ahead_ns(&self) -> i64 {
        self.ahead_ns
    }

    /// Who may type at the console, reset the machine and readmit nodes.
    #[must_use]
    pub fn operators(&self) -> &Operators {
        &self.operators
    }

    /// The last orders of people at the browser console.
    #[must_use]
    pub fn web_users(&self) -> &WebUsers {
        &self.web_users
    }
}

#[cfg(test)]
mod test;
