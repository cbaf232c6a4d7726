//! What a recorder is asked at its socket. A connection carries one request and its answer, as JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::event::Text;
use crate::graphs::Graphs;
use crate::history::{Line, Record};
use crate::recorder::Gossip;
use crate::settings::Change;

/// The fullest days of one [`Gossip`] fit.
pub const BYTES_MAX: u64 = 32 << 20;

#[derive(Serialize, Deserialize)]
pub enum Request {
    /// Its times are by this host's clock. Returns nothing.
    Note(Record),
    /// Returns another.
    Gossip(Gossip),
    /// Returns the hosts that do not have the changes yet, or a [`ChangeError`](crate::ChangeError).
    Change(Vec<Change>),
    /// Sends a test to one target or to all, from all hosts or from this one. Returns [`Trial`]s.
    Test { target: Option<Text>, is_for_all: bool },
    /// Returns a [`State`].
    State,
    /// Returns the digest, and unless that is the `known` one the [`Line`]s of the records that reach to `since_ms`.
    Lines { since_ms: u64, known: Option<u64> },
    /// Returns an [`Overview`].
    Overview,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Trial {
    pub host: Text,
    pub target: Text,
    pub fault: Option<Text>,
}

/// It has no secret.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct State {
    pub targets: BTreeMap<Text, TargetState>,
    pub grace_ms: u64,
    pub backup_within_ms: Option<u64>,
    /// The history has no backup.
    #[serde(default)]
    pub lacks_backup: bool,
    /// The conditions that alarm now.
    pub incidents: Vec<Line>,
    /// Hosts that answer, although their recorders do not.
    pub unheard: Vec<Text>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct TargetState {
    pub destination: Text,
    /// Of this host's last attempt.
    pub fault: Option<Text>,
}

/// For the browser console.
#[derive(Debug, Serialize, Deserialize)]
pub struct Overview {
    pub now_ms: u64,
    /// The newest ones.
    pub lines: Vec<Line>,
    pub graphs: Graphs,
    pub neighbours: Vec<Neighbour>,
}

/// Another machine on this host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Neighbour {
    pub machine: Text,
    /// `None`: it is not known.
    pub spare_hosts: Option<i64>,
    pub summary: Text,
    /// Of its console.
    pub url: Option<Text>,
}
