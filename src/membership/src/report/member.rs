//! A member's part of its host's report.

use serde::{Deserialize, Serialize};

use crate::{Rank, Reason, Roster};

/// What a member of the built-in store says of itself. Whoever gets no answer notes that here.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberReport {
    /// Its part in the quorum.
    pub state: MemberState,
    /// Whether it has no node and no archive.
    pub is_witness: bool,
    /// See [`Controller::rank`](crate::Controller::rank).
    pub rank: Rank,
    /// `quorate db recover` runs on its host.
    pub is_recovering: bool,
    /// The newest one that it knows.
    pub roster: Roster,
    /// The members that vote, as far as it knows.
    pub voters: Vec<String>,
    /// Of its etcd.
    pub version: String,
    /// The size of etcd's file.
    pub database_bytes: u64,
    /// The resident memory of its etcd.
    pub memory_bytes: u64,
    /// Its election timeout.
    pub election_ms: u64,
    /// The last entry in its archive.
    pub archived: u64,
    /// The log was known to have this entry then. The other archives may not answer, or lag as well.
    pub logged: u64,
    /// The newest checkpoint in its archive.
    pub checkpoint: Option<u64>,
    /// While its archive catches up: so many bytes of a checkpoint, of so many.
    pub fetching: Option<(u64, u64)>,
    /// What is wrong with it.
    pub fault: Option<String>,
    /// The kind of that fault, if it decides something.
    pub trouble: Option<Trouble>,
    /// What it has found lately of the other members' ports. `None`: the member has not answered.
    pub paths: Option<Vec<Path>>,
}

/// A member's part in etcd's quorum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MemberState {
    /// It leads.
    Leader,
    /// It votes, and knows the leader.
    Follower,
    /// It runs, and does not vote yet.
    Joining,
    /// It runs, and knows no leader.
    NoQuorum,
    /// Its service runs, but its etcd does not.
    Failed,
    /// It does not answer.
    #[default]
    Unreachable,
    /// It does not answer, and the others do not count on it.
    NotJoined,
}

impl MemberState {
    /// Whether it belongs to a working quorum.
    #[must_use]
    pub fn is_up(self) -> bool {
        matches!(self, MemberState::Leader | MemberState::Follower)
    }
}

impl std::fmt::Display for MemberState {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str(match self {
            MemberState::Leader => "leader",
            MemberState::Follower => "follower",
            MemberState::Joining => "joining",
            MemberState::NoQuorum => "without a quorum",
            MemberState::Failed => "failed",
            MemberState::Unreachable => "unreachable",
            MemberState::NotJoined => "not joined",
        })
    }
}

/// The faults of a member that decide something.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Trouble {
    /// `quorate node replace` has given it another address than the URL has.
    #[error("it has a new address, and this host still uses the former one")]
    Moved,
    /// It waits for its turn to join.
    #[error("{}", Reason::Queued)]
    Queued,
    /// Its archive cannot follow the store.
    #[error("its archive fails")]
    ArchiveFails,
    /// Its etcd may soon be unable to write.
    #[error("its disk is nearly full")]
    LacksRoom,
    /// One that a later version knows.
    #[error("a later version has found something")]
    #[serde(other)]
    Unknown,
}

/// The result of a new TCP connection to a port of another member, over which a packet of full size was sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Path {
    /// The other member.
    pub to: String,
    /// Who listens there.
    pub listener: Listener,
    /// Its number.
    pub port: u16,
    /// `None`: the packet has arrived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Obstacle>,
}

/// What a member has on each of its TCP ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Listener {
    /// etcd, for its clients.
    Clients,
    /// etcd, for the other members' etcd.
    Raft,
    /// The member's own service.
    Service,
}

impl Listener {
    /// In the order of their ports.
    pub const ALL: [Listener; 3] = [Listener::Clients, Listener::Raft, Listener::Service];
}

/// Why a path is not proved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Obstacle {
    /// No connection comes about.
    Closed,
    /// A connection comes about, and loses packets of full size.
    DropsLarge,
    /// Nobody has tried lately.
    Untried,
}
