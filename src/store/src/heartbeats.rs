//! Heartbeats: each node writes its status into the database about once a second, and the other nodes read it.
//!
//! ```text
//!   every node, through a connection of its own: beat -----> table `heartbeat`, one row a node
//!                                 every few beats: rows <---'
//!   rows -----> replica: whose counter stands still        (a second witness for the membership, see `replica`)
//!         `---> `quorate status`, also of nodes that are down; `--from-database` needs no node at all
//! ```
//!
//! Correctness never depends on heartbeats: the log fences itself, and each node decides by itself whether it may send.

use std::future::Future;

use quorate_protocol::log::{AgreedTime, Index, LogError, NodeId, Term};
use serde::{Deserialize, Serialize};

/// A node's row.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Which node.
    pub node: NodeId,
    /// What the settings call it.
    pub name: String,
    /// Start of its process (see [`quorate_protocol::log::Log::incarnate`]).
    pub incarnation: u64,
    /// Newest entry it applied.
    pub applied: Index,
    /// Agreed time at the end of that entry.
    pub time: AgreedTime,
    /// Whether it sends outputs, and if not, why: the same word as in `quorate status --json`.
    pub readiness: String,
    /// `follower`, `candidate` or `sequencer`.
    pub role: String,
    /// The newest term it knows.
    pub term: Term,
    /// Whether its TAP has a carrier.
    pub carrier: bool,
    /// Its newest vote: an index, and the digest of its state there.
    pub voted: Option<(Index, [u8; 32])>,
    /// Names of the evicted nodes, as far as this node knows the log.
    pub evicted: Vec<String>,
    /// During a split: the index at which no state has a majority.
    pub split: Option<Index>,
    /// Version of its program.
    pub version: String,
}

/// A row as it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seen {
    /// The last heartbeat of the node.
    pub heartbeat: Heartbeat,
    /// How often it wrote: grows with every heartbeat, over all its starts.
    pub counter: u64,
    /// How long ago, by the database's clock, in milliseconds.
    pub age_ms: u64,
}

impl Seen {
    /// Whether the node wrote again after `before` was read: it runs.
    #[must_use]
    pub fn wrote_since(&self, before: &[Seen]) -> bool {
        let mut same = before.iter().filter(|seen| seen.heartbeat.node == self.heartbeat.node);
        same.any(|seen| self.counter > seen.counter)
    }
}

/// The heartbeats of one machine's nodes. Each call keeps trying within the store's patience, as the log's do.
pub trait Heartbeats: Send + Sync + 'static {
    /// Write a node's row. One of a later start of the same node stays. Never waits for an append, nor makes one wait.
    fn beat(&self, heartbeat: &Heartbeat) -> impl Future<Output = Result<(), LogError>> + Send;
    /// All rows, ascending by node.
    fn heartbeats(&self) -> impl Future<Output = Result<Vec<Seen>, LogError>> + Send;
}
