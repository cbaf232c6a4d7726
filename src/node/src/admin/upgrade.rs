//! Which version runs, and which is on trial. Scripts rely on the field names.

use quorate_protocol::log::{Finding, Version};
use serde::{Deserialize, Serialize};

/// What the log says of versions, and what this node does about it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradeStatus {
    /// The version that the log names.
    pub version: Option<Version>,
    /// What the process that answers has to do with that version.
    pub process: Process,
    /// Its id. After an upgrade it is not the one that was started as the node.
    pub pid: u32,
    /// The version on trial.
    pub trial: Option<ProposalStatus>,
}

/// The part of a node's process in an upgrade.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Process {
    /// It runs the version that the log names.
    #[default]
    Running,
    /// It is about to hand over.
    Leaving,
    /// It has just taken over; its predecessor still waits.
    Arriving,
    /// The program of that version failed to take over, so the one before goes on.
    StandsIn,
}

/// A trial.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProposalStatus {
    /// Of which version.
    pub version: Version,
    /// The entry that began it.
    pub since: u64,
    /// Other settings are on trial, and the version stays.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub of_settings: bool,
    /// All nodes.
    pub nodes: Vec<TriedStatus>,
}

/// One node in a trial.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriedStatus {
    /// Its name.
    pub node: String,
    /// The log lists it as ready, so a switch needs it.
    pub is_ready: bool,
    /// What it has found; `None`: it has not said.
    pub finding: Option<Finding>,
}

impl std::fmt::Display for TriedStatus {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.finding {
            Some(finding) => write!(to, "{}: {finding}", self.node),
            None if self.is_ready => write!(to, "{}: no answer yet", self.node),
            None => write!(to, "{}: not ready", self.node),
        }
    }
}
