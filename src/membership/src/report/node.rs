//! A node's part of its host's report.

use std::collections::BTreeMap;
use std::fmt;

use quorate_protocol::replica::Readiness;
use serde::{Deserialize, Serialize};

use super::{GuestTrouble, Replay, Resources};
use crate::health::{Disk, NodeVitals};

/// What a node says of itself, and of the other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// Of all nodes of its settings, itself included, by their names.
    pub states: BTreeMap<String, NodeState>,
    /// The nodes to which it has no link. It may still know their states through a third one.
    pub unlinked: Vec<String>,
    /// The last entry that it has executed, if it follows the log; otherwise 0.
    pub applied: u64,
    /// The TCP port of its links; 0: it is not known.
    pub port: u16,
    /// Its measurements. They stand in for the datagrams of a host whose monitor is not heard.
    pub vitals: NodeVitals,
    /// See [`NodeReport::vitals`].
    pub disk: Disk,
    /// What its host has left. `None`: it has not measured that yet.
    pub resources: Option<Resources>,
    /// The CPU engine has crashed in this entry, so the node uses portable code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub engine_crash: Option<u64>,
    /// For each snapshot, its time according to the log and its real time, in nanoseconds. Only other nodes get them.
    pub snapshots: Vec<(u64, u64)>,
    /// What is wrong with the guest, if the node follows the log.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub guest: Vec<GuestTrouble>,
    /// Why it does not follow the log yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replay: Option<Replay>,
}

impl NodeReport {
    /// Stands for the node called `name`, which does not answer.
    #[must_use]
    pub fn of_lost(name: &str) -> NodeReport {
        NodeReport {
            states: [(name.to_owned(), NodeState::Lost)].into(),
            ..NodeReport::default()
        }
    }
}

/// How a node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// It lets packets out.
    Ready,
    /// The log was not confirmed in time.
    Unconfirmed,
    /// It is behind.
    CatchingUp,
    /// Its uplink or TAP is not fit.
    EdgeUnfit,
    /// An operator took it out of service.
    Draining,
    /// The log does not list it.
    Unlisted,
    /// No majority knows whose state is right.
    Split,
    /// It was put out.
    Evicted,
    /// The database lacks entries that it or another node has run.
    DatabaseBehind,
    /// It is not heard over its link; its heartbeat in the database goes on, or stands still for less than the limit.
    LostLink,
    /// It is heard over its link (or nobody says whether it is), and its heartbeat in the database stands still.
    LostDatabase,
    /// Neither is heard of.
    Lost,
    /// It was never heard of.
    Unknown,
}

impl From<Readiness> for NodeState {
    fn from(readiness: Readiness) -> NodeState {
        match readiness {
            Readiness::Ready => NodeState::Ready,
            Readiness::Unconfirmed => NodeState::Unconfirmed,
            Readiness::CatchingUp => NodeState::CatchingUp,
            Readiness::EdgeUnfit => NodeState::EdgeUnfit,
            Readiness::Draining => NodeState::Draining,
            Readiness::Unlisted => NodeState::Unlisted,
            Readiness::Split => NodeState::Split,
            Readiness::Evicted => NodeState::Evicted,
            Readiness::DatabaseBehind => NodeState::DatabaseBehind,
        }
    }
}

impl fmt::Display for NodeState {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            NodeState::Ready => "ready",
            NodeState::Unconfirmed => "not ready: log not confirmed",
            NodeState::CatchingUp => "not ready: catching up",
            NodeState::EdgeUnfit => "not ready: uplink or TAP",
            NodeState::Draining => "drained",
            NodeState::Unlisted => "not ready: not listed",
            NodeState::Split => "not ready: diverged, no majority",
            NodeState::Evicted => "evicted",
            NodeState::DatabaseBehind => "not ready: the database lacks entries",
            NodeState::LostLink => "lost (link)",
            NodeState::LostDatabase => "lost (database)",
            NodeState::Lost => "lost",
            NodeState::Unknown => "not seen yet",
        })
    }
}

impl NodeState {
    /// Whether the node executes the log, and so takes part in a change of the settings.
    #[must_use]
    pub fn follows(self) -> bool {
        matches!(self, NodeState::Ready | NodeState::Draining | NodeState::EdgeUnfit)
    }

    /// Whether whoever says this of a node has no link to it.
    #[must_use]
    pub fn is_unheard(self) -> bool {
        matches!(self, NodeState::LostLink | NodeState::Lost | NodeState::Unknown)
    }
}
