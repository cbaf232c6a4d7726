//! The state of every node of the cluster, as seen by one node or as stored in the database. Scripts rely on the field
//! names.

use std::fmt;

use quorate_membership::report::NodeState;
use serde::{Deserialize, Serialize};

use super::NodeRole;

/// Whether the majority agrees with a node's digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "verdict", content = "index")]
pub enum DigestVerdict {
    /// More than half voted the same at this entry.
    Agrees(u64),
    /// More than half voted otherwise.
    Differs(u64),
    /// Nobody knows who is right.
    Split(u64),
    /// It voted; not enough others have yet.
    Voted(u64),
    /// No vote of it is known.
    None,
}

impl fmt::Display for DigestVerdict {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DigestVerdict::Agrees(index) => write!(to, "agrees at {index}"),
            DigestVerdict::Differs(index) => write!(to, "differs at {index}"),
            DigestVerdict::Split(index) => write!(to, "no majority at {index}"),
            DigestVerdict::Voted(index) => write!(to, "voted at {index}"),
            DigestVerdict::None => to.write_str("no vote yet"),
        }
    }
}

/// One node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Its name.
    pub node: String,
    /// How it is.
    pub state: NodeState,
    /// What it does for the log.
    pub role: Option<NodeRole>,
    /// Newest entry it applied, as far as is known.
    pub applied: Option<u64>,
    /// How many entries it is behind the newest one.
    pub lag_entries: Option<u64>,
    /// The same in agreed time.
    pub lag_ms: Option<u64>,
    /// Whether the majority agrees with its digests.
    pub digest: DigestVerdict,
    /// Whether its TAP had a carrier when it wrote its heartbeat.
    pub carrier: Option<bool>,
    /// How long ago its heartbeat in the database moved; `None`: it was never seen.
    pub heartbeat_age_ms: Option<u64>,
    /// Time since the last message over its link; `None`: there was none, or it is the node that answers.
    pub heard_age_ms: Option<u64>,
    /// Version of its program.
    pub version: Option<String>,
}

/// The newest checkpoint that more than half agree on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointStatus {
    /// The entry.
    pub index: u64,
    /// Its age in agreed time, if known.
    pub age_ms: Option<u64>,
}

/// How far checkpoints are behind the guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointsStatus {
    /// Seconds from the newest to the next one: by the settings, or by need.
    pub every_s: u64,
    /// Agreed time since the newest confirmed one, or since the log began.
    pub age_ms: u64,
    /// What the guest has written to its disks since then.
    pub unstored_bytes: u64,
    /// The entry of the checkpoint on this node's disk.
    pub copy: Option<u64>,
}

impl CheckpointsStatus {
    /// Whether the next one is long overdue: by six intervals, and five minutes at least.
    #[must_use]
    pub fn is_overdue(&self) -> bool {
        self.age_ms / 1000 > (6 * self.every_s).max(300)
    }
}

/// An evicted node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictedNode {
    /// Its name.
    pub node: String,
    /// Where its state was wrong; `None`: not known (read from the database only).
    pub index: Option<u64>,
}

/// The state of the cluster according to the database: `quorate status --from-database`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseStatus {
    /// Name of the machine.
    pub machine: String,
    /// All nodes.
    pub nodes: Vec<NodeStatus>,
    /// The newest agreed checkpoint.
    pub checkpoint: Option<CheckpointStatus>,
    /// The evicted nodes.
    pub evicted: Vec<EvictedNode>,
    /// During a split: the index at which no state has a majority.
    pub split: Option<u64>,
}
