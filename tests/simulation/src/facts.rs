//! What happened, as the invariants see it: from outside, whatever the nodes believe.

use std::sync::Arc;

use quorate_protocol::log::{AgreedTime, Chain, Entry, Index, InputId, NodeId};
use quorate_protocol::replica::cluster_state::ClusterEvent;

use crate::guest::BLOCKS;

#[derive(Debug, Clone)]
pub enum Fact {
    /// The store has this row now.
    Committed { entry: Arc<Entry>, at: u64 },
    /// What an entry of the log changed in the roll.
    Turned { index: Index, turn: ClusterEvent },
    /// A process started on this node and knows the log up to there, nothing else.
    Started { node: NodeId, index: Index },
    /// The process on this node ended.
    Ended { node: NodeId },
    /// A process made its guest from this checkpoint.
    Loaded {
        node: NodeId,
        index: Index,
        digest: [u8; 32],
    },
    /// A bit of a node's state turned over.
    Flipped { node: NodeId, at: AgreedTime },
    /// A node's executor knows its digest after an entry that is voted on.
    Voted {
        node: NodeId,
        index: Index,
        digest: [u8; 32],
        /// What its memory's blocks are known by.
        hashes: Box<[[u8; 32]; BLOCKS]>,
    },
    /// The checkpoints in the store.
    Store(Holdings),
    /// A node gave this entry to its executor.
    Handed { node: NodeId, entry: Arc<Entry> },
    /// A node's executor finished an entry.
    Applied {
        node: NodeId,
        index: Index,
        digest: [u8; 32],
    },
    /// The sequencer has announced a horizon at this agreed time.
    Announced { until: AgreedTime, at: u64 },
    /// A node's executor runs the repeats of this entry's grant up to so many.
    Repeated { node: NodeId, index: Index, repeats: u8 },
    /// The entry after this one is committed, and leaves it so many repeats.
    Cut { index: Index, repeats: u8 },
    /// A node let an output out.
    Emitted {
        node: NodeId,
        at: u64,
        index: Index,
        ordinal: u32,
        /// What the node itself had said.
        ready: bool,
        /// How long ago, on its own clock, it asked the newest question that was answered.
        confirmed_ns_ago: Option<u64>,
    },
    /// A node took this frame in (it carries its number).
    Accepted {
        node: NodeId,
        incarnation: u64,
        number: u64,
        flow: u64,
    },
    /// A node says that this input is in the log.
    Acknowledged { node: NodeId, id: InputId, index: Index },
    /// An output of this entry is on its way to the client.
    Answered { chain: Chain },
    /// A node has learned that a peer knows the log up to there.
    Heard {
        node: NodeId,
        peer: NodeId,
        known: Index,
        at: u64,
    },
    /// A node asks the store to append this row.
    Proposed {
        node: NodeId,
        index: Index,
        id: u128,
        at: u64,
    },
    /// The store has lost some of what it had; the log had come as far as `end`, and the entries up to `left` remain.
    DatabaseLost { end: Index, left: Index },
    /// The store has another entry in the place of the first of these: the proposed row of this id, or one from a node's disk.
    Replaced {
        lost: Vec<(Index, Chain)>,
        by: Option<u128>,
    },
    /// A node goes on without these entries, which its disk said that it has run.
    Forgot { node: NodeId, lost: Vec<(Index, Chain)> },
    /// The operator has said `--accept-data-loss`.
    LossAccepted,
}

/// What the store holds besides the log's newest entries.
#[derive(Debug, Clone)]
pub struct Holdings {
    /// Those that are agreed on, ascending.
    pub checkpoints: Vec<Checkpoint>,
    /// What was removed just now: all that nothing from this checkpoint on needs.
    pub retired: Option<Index>,
    /// What the log counts as stored, if it is not there.
    pub stored: Option<Index>,
    /// The log's first entry is there.
    pub genesis: bool,
}

/// A checkpoint that is agreed on.
#[derive(Debug, Clone)]
pub struct Checkpoint {
    pub index: Index,
    /// What its blocks are known by, unless contents are missing.
    pub hashes: Option<[[u8; 32]; BLOCKS]>,
    /// The log has its entry, and those that follow.
    pub followed: bool,
}

/// How often what happened in a run.
#[derive(Debug, Clone, Default)]
pub struct Happened {
    pub entries: u64,
    pub inputs: u64,
    pub outputs: u64,
    /// Packets that another node may have taken with it, and answers that a client got.
    pub repeated: u64,
    pub answers: u64,
    pub reigns: u64,
    pub crashes: u64,
    pub pauses: u64,
    pub cuts: u64,
    /// Appends that landed though their answer was lost, and those that did not.
    pub landed_unanswered: u64,
    pub unanswered: u64,
    /// Appends that came too late: fenced or taken.
    pub too_late: u64,
    pub invisible: u64,
    /// Appends that began before earlier ones were answered; void rows that a later term replaced; moves of the sequencer.
    pub ahead: u64,
    pub replaced: u64,
    pub moves: u64,
    /// Checkpoints: agreed on, given up, loaded by a node, removed meanwhile; removals; calls of dead uploaders.
    pub checkpoints: u64,
    pub given_up: u64,
    pub loaded: u64,
    pub overtaken: u64,
    pub retired: u64,
    pub late_calls: u64,
    /// Nodes that found the log trimmed.
    pub trimmed: u64,
    pub flips: u64,
    pub evictions: u64,
    pub splits: u64,
    pub readmissions: u64,
    /// Runs that ended because most agreed on a wrong state.
    pub beyond_votes: u64,
    /// Horizons that nodes have run to; open grants that were cut, and those that a barrier has followed.
    pub repeats: u64,
    pub cuts_of_grants: u64,
    pub open_takeovers: u64,
}

impl Happened {
    pub fn counts(&self) -> [(&'static str, u64); 31] {
        let mut all = self.clone();
        all.each().map(|(what, count)| (what, *count))
    }

    pub fn add(&mut self, other: &Happened) {
        let others = other.counts();
        for ((_, count), (_, more)) in self.each().into_iter().zip(others) {
            *count += more;
        }
    }

    fn each(&mut self) -> [(&'static str, &mut u64); 31] {
        [
            ("entries", &mut self.entries),
            ("inputs", &mut self.inputs),
            ("outputs", &mut self.outputs),
            ("repeated", &mut self.repeated),
            ("answers", &mut self.answers),
            ("reigns", &mut self.reigns),
            ("crashes", &mut self.crashes),
            ("pauses", &mut self.pauses),
            ("cuts", &mut self.cuts),
            ("landed unanswered", &mut self.landed_unanswered),
            ("unanswered", &mut self.unanswered),
            ("too late", &mut self.too_late),
            ("invisible", &mut self.invisible),
            ("ahead", &mut self.ahead),
            ("replaced", &mut self.replaced),
            ("moves", &mut self.moves),
            ("checkpoints", &mut self.checkpoints),
            ("given up", &mut self.given_up),
            ("loaded", &mut self.loaded),
            ("overtaken", &mut self.overtaken),
            ("retired", &mut self.retired),
            ("late calls", &mut self.late_calls),
            ("trimmed", &mut self.trimmed),
            ("flips", &mut self.flips),
            ("evictions", &mut self.evictions),
            ("splits", &mut self.splits),
            ("readmissions", &mut self.readmissions),
            ("beyond votes", &mut self.beyond_votes),
            ("repeats", &mut self.repeats),
            ("cuts of grants", &mut self.cuts_of_grants),
            ("open takeovers", &mut self.open_takeovers),
        ]
    }
}
