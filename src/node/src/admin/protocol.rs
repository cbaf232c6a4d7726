//! Answers, and the parts of a status. Do not rename fields: scripts read `quorate status --json`.

use std::collections::BTreeMap;

use quorate_protocol::log::{Anchor, Chain, Operator};
use quorate_protocol::replica::{Readiness, Role};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::peers::Traffic;

/// This node and those that it has a link to, each with the reason why it cannot use a new store yet.
pub(crate) type MoveChecks = BTreeMap<String, Option<String>>;

/// The answer's line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reply<T> {
    /// Done.
    Ok(T),
    /// Not done, and why.
    Error(String),
}

/// A digest and the entry it belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestAt {
    /// The entry.
    pub index: u64,
    /// BLAKE3 in hexadecimal.
    pub digest: String,
}

/// Whose orders count.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// The operators; nobody: the orders need no signature.
    pub operators: Vec<Operator>,
    /// What to sign an order with now, if there are operators.
    pub anchor: Option<Anchor>,
    /// The browser console, if the node serves one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub web: Option<WebSite>,
}

/// What `quorate web` must know.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebSite {
    /// Of every node, by name.
    pub urls: BTreeMap<String, String>,
    /// What a pass must name as its machine; `None`: it has not started yet.
    pub log: Option<Chain>,
    /// Whether the node's program was built with the page.
    pub has_page: bool,
}

/// The entry that lets a node come back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Readmitted {
    /// The node.
    pub node: String,
    /// The entry.
    pub index: u64,
    /// Its term.
    pub term: u64,
}

/// The role of a node in the agreement.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeRole {
    /// It follows.
    #[default]
    Follower,
    /// It is becoming the sequencer.
    Candidate,
    /// It appends.
    Sequencer,
}

impl From<Role> for NodeRole {
    fn from(role: Role) -> NodeRole {
        match role {
            Role::Follower(_) => NodeRole::Follower,
            Role::Candidate(_) => NodeRole::Candidate,
            Role::Sequencer(_) => NodeRole::Sequencer,
        }
    }
}

/// Whether a node is in service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Service {
    /// The world is told to send here while the node is ready.
    #[default]
    In,
    /// It hands its share over.
    Draining,
    /// The others have it.
    Drained,
}

/// A node's part in the last checkpoints.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotStatus {
    /// How long the guest stood still for one, median of the last ones, in microseconds.
    pub pause_p50_us: u64,
    /// The longest of them.
    pub pause_max_us: u64,
    /// The last one this node stored: after which entry; 0: none.
    pub stored: u64,
    /// How many blocks that brought.
    pub stored_blocks: u64,
    /// How long storing it took, in milliseconds.
    pub stored_ms: u64,
}

/// What the guest wrote to a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskStatus {
    /// So much is kept.
    pub written_bytes: u64,
    /// So much may be: the disk's quota, or its length; 0: it is read-only.
    pub written_bytes_max: u64,
}

/// A machine that failed by a mistake of this program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoppedMachine {
    /// In this entry.
    pub index: u64,
    /// The place in the program, and the error.
    pub why: String,
}

/// Packets at the edge.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeStatus {
    /// Taken from the TAP and offered to the log.
    pub frames_in: u64,
    /// Let out.
    pub frames_out: u64,
    /// Of these, let out again because the node that was to do it was lost.
    pub repeated: u64,
    /// Left to another node by the egress policy.
    pub left_to_others: u64,
    /// Computed while this node must not emit: not ready, or late.
    pub withheld: u64,
    /// Dropped, by coarse reasons: `not_admitted` and `translation` stand for several.
    pub dropped: BTreeMap<String, u64>,
    /// The same drops, each by its exact reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub drops: BTreeMap<String, u64>,
    /// A responder on this host is ready to answer for floating addresses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub responder: bool,
}

/// Another node, as this one sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// Its name.
    pub node: String,
    /// Whether there is a link.
    pub link_up: bool,
    /// The last readiness that it reported.
    pub readiness: Option<Readiness>,
    /// The newest entry that it reported as applied.
    pub applied: Option<u64>,
    /// The newest entry that it knows. If it waits for the database, it has run that one, and its copy reaches to `applied`.
    #[serde(default)]
    pub known: Option<u64>,
    /// How long its writes to the database take, as it reported.
    #[serde(default)]
    pub write_us: Option<u32>,
    /// What passes over the link.
    #[serde(default)]
    pub traffic: Traffic,
}

/// The name of an enum value without fields, as used in JSON and in the database.
#[must_use]
pub fn word(value: &impl Serialize) -> String {
    let word = serde_json::to_value(value).ok();
    word.and_then(|word| word.as_str().map(str::to_owned))
        .unwrap_or_default()
}

/// The value of that name.
#[must_use]
pub fn unword<T: DeserializeOwned>(word: &str) -> Option<T> {
    serde_json::from_value(word.into()).ok()
}
