//! What a member knows when it decides.

use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::version::Version;
use crate::{Rank, Roster};

/// One look at the world. Any of it may have changed by the time that the step is taken.
///
/// The fields must be read in their order. Then a current [`View`] is at least as new as each report of the same store, and a provisional
/// store whose command had ended stays provisional.
#[derive(Debug, Clone)]
pub struct Look {
    /// Of a monotonic clock.
    pub now: Duration,
    /// Any number that nobody else has.
    pub random: u64,
    /// What the disk says.
    pub record: Record,
    /// The disk has data that etcd can start from.
    pub has_data: bool,
    /// The disk is not nearly full.
    pub has_room: bool,
    /// Of this host's etcd, if it says.
    pub version: Option<Version>,
    /// What a command has asked for.
    pub order: Option<Order>,
    /// `quorate db recover` runs on this host.
    pub is_recovering: bool,
    /// Of the other members that answer.
    pub reports: Vec<Report>,
    /// The member with the highest rank that has asked for this one's report since the last look.
    pub caller: Option<(SocketAddr, Rank)>,
    /// This host's etcd.
    pub process: Process,
    /// The current view of the member that [`source`] names, if it has one.
    pub other: Option<(SocketAddr, View)>,
    /// While its etcd has no quorum: this host is sound, and so are its links to the etcd of all other voters.
    pub is_unhindered: bool,
    /// The result of a comparison of etcd's data, if one has just ended.
    pub hashes: Option<Hashes>,
}

/// What a member keeps on its disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Of the store that its archive and its etcd's data belong to; 0: none.
    pub generation: u64,
    /// The newest epoch that it has seen there.
    pub epoch: u64,
    /// It never serves a store of a lower rank.
    pub floor: Rank,
    /// What its data is worth.
    pub stage: Stage,
}

/// See [`Record`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// The member is filling a new cluster. After an interruption, etcd's data is worth nothing.
    Seeding,
    /// `quorate db recover` has not opened the new store yet. No other host and no node knows of it.
    Provisional,
    /// It belongs to a store.
    #[default]
    Member,
    /// Another store goes on in place of this one.
    GivenUp,
}

impl Record {
    /// The highest rank of a store that was ever open, as far as this disk knows.
    #[must_use]
    pub fn rank(&self) -> Rank {
        match self.stage {
            Stage::Member => self.floor.max(Rank::new(self.generation, self.epoch)),
            _ => self.floor,
        }
    }
}

/// A command asks the member to begin a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// The first one of a machine. It may wait on the disk until the member starts.
    Begin,
    /// One that replaces the present store. It holds only while its command runs.
    Recover,
}

/// What another member says of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// Of its etcd, for clients.
    pub address: SocketAddr,
    /// See [`Controller::rank`](crate::Controller::rank).
    pub rank: Rank,
    /// It votes in an open store, and knows the leader.
    pub is_up: bool,
    /// Of its etcd, if that has run.
    pub version: Option<Version>,
    /// `quorate db recover` runs on its host.
    pub is_recovering: bool,
}

/// Whom a member asks for [`Look::other`]. `None`: nobody, because none works, or its `own` etcd has just shown the same store.
#[must_use]
pub fn source(reports: &[Report], own: &Process, random: u64) -> Option<SocketAddr> {
    let working = || reports.iter().filter(|report| report.is_up);
    let best = working().map(|report| report.rank).max()?;
    let is_same = |view: &View| view.rank().generation() == best.generation();
    let of_best: Vec<&Report> = working().filter(|it| it.rank == best).collect();
    (!own.current().is_some_and(is_same)).then(|| of_best[(random % of_best.len() as u64) as usize].address)
}

/// The state of a member's own etcd.
#[derive(Debug, Clone)]
pub enum Process {
    /// It does not run. Somebody may have killed it, which says nothing about its data.
    Stopped,
    /// It has ended by itself since the last look.
    Ended,
    /// It runs, and does not answer.
    Silent,
    /// It answers.
    Answers(Box<Etcd>),
}

impl Process {
    /// Whether there is a process.
    #[must_use]
    pub fn runs(&self) -> bool {
        matches!(self, Process::Silent | Process::Answers(_))
    }

    /// What it says.
    #[must_use]
    pub fn etcd(&self) -> Option<&Etcd> {
        match self {
            Process::Answers(etcd) => Some(etcd),
            _ => None,
        }
    }

    /// Its view, if a quorum has confirmed that.
    #[must_use]
    pub fn current(&self) -> Option<&View> {
        self.etcd().filter(|etcd| etcd.is_current)?.view.as_ref()
    }
}

/// What a running etcd says.
#[derive(Debug, Clone, Default)]
pub struct Etcd {
    /// Its member's id.
    pub id: u64,
    /// It does not vote, and has no view.
    pub is_learner: bool,
    /// It is the leader.
    pub leads: bool,
    /// The cluster refuses writes until somebody disarms an alarm.
    pub has_alarm: bool,
    /// Its file has nearly reached the quota with which it was started.
    pub is_at_quota: bool,
    /// What it has of the store.
    pub view: Option<View>,
    /// The view is from a linearizable read.
    pub is_current: bool,
}

/// What etcd holds about the store itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct View {
    /// 0: the cluster is being set up.
    pub generation: u64,
    /// Of its voters.
    pub epoch: Epoch,
    /// See [`Stage::Provisional`].
    pub is_provisional: bool,
    /// As it was announced last.
    pub roster: Option<Roster>,
    /// etcd's own list.
    pub members: Vec<Listed>,
}

impl View {
    /// Of the store.
    #[must_use]
    pub fn rank(&self) -> Rank {
        Rank::new(self.generation, self.epoch.number)
    }

    /// The ids of the members that vote, ascending.
    #[must_use]
    pub fn voters(&self) -> Vec<u64> {
        let voters = self.members.iter().filter(|member| !member.is_learner);
        let mut ids: Vec<u64> = voters.map(|member| member.id).collect();
        ids.sort_unstable();
        ids
    }

    /// The member at `address`.
    #[must_use]
    pub fn at(&self, address: SocketAddr) -> Option<&Listed> {
        self.members.iter().find(|member| member.address == address)
    }
}

impl Roster {
    /// Makes it the successor of what `view` has: whoever was wanted or is a member there, and is not wanted here, has to leave.
    pub fn succeed(&mut self, view: &View) {
        for host in view.roster.iter().flat_map(|it| it.members.iter().chain(&it.removed)) {
            if !self.members.contains(host) && !self.removed.contains(host) {
                self.removed.push(host.clone());
            }
        }
        for member in &view.members {
            if self
                .members
                .iter()
                .chain(&self.removed)
                .all(|host| host.1 != member.address)
            {
                self.removed.push((member.address.to_string(), member.address));
            }
        }
    }
}

/// A time in which a store has the same voters. The first one, with the founder alone, is the default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    /// The upper half counts, and the lower half is random.
    pub number: u64,
    /// Their ids, ascending.
    pub voters: Vec<u64>,
}

/// A member as etcd lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// No other member of the cluster ever has it.
    pub id: u64,
    /// For clients.
    pub address: SocketAddr,
    /// It does not vote.
    pub is_learner: bool,
    /// An etcd has run under this id.
    pub has_started: bool,
}

/// Hashes of etcd's keys and values up to one revision.
#[derive(Debug, Clone)]
pub struct Hashes {
    /// Of this member.
    pub own: u64,
    /// Of the other voters that could say.
    pub others: Vec<u64>,
}

impl Hashes {
    /// Stands in for hashes, which members whose revisions have drifted apart cannot compare. `revisions` were read through the quorum
    /// from one member after the other, this one first, in two rounds. So those of sound members never fall. `None`: they do not.
    #[must_use]
    pub fn of_revisions(revisions: &[u64]) -> Option<Hashes> {
        let (first, second) = revisions.split_at(revisions.len() / 2);
        let first_alike = |at: usize| {
            (0..at)
                .find(|it| [first[*it], first[at], second[*it]].is_sorted())
                .unwrap_or(at) as u64
        };
        let others = Vec::from_iter((1..first.len()).map(first_alike));
        others.iter().any(|it| *it > 0).then_some(Hashes { own: 0, others })
    }
}
