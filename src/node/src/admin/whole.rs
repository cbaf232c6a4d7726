//! The complete successor of [`Status`], and which hosts may fail according to it.

use quorate_guest::settings::Store;
use quorate_history::graphs::Usage;
use quorate_membership::health::HostHealth;
use quorate_membership::tolerance::{Standing, Tolerance, tolerance};
use quorate_store::etcd::standing::standings;
use quorate_store::etcd::status::WholeMember;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::probes::PathStatus;
use super::{NodeState, Status};
use crate::load::HostCondition;

/// The answer to [`Request::Status`](super::Request::Status).
#[derive(Debug, Clone, Serialize)]
pub struct WholeStatus {
    /// The keys of release 0.2.0.
    #[serde(flatten)]
    pub status: Status,
    /// What the probes have found.
    pub paths: Vec<PathStatus>,
    /// What release 0.3.0 knows of the hosts' health.
    pub hosts: Vec<HostCondition>,
    /// The verdict on all hosts.
    pub health: Vec<HostHealth>,
    /// Of the built-in store.
    pub members: Vec<WholeMember>,
    /// `None`: it runs no guest.
    pub usage: Option<Usage>,
    /// Why not.
    pub waits: Option<String>,
    /// At which clients reach the guest.
    pub addresses: Vec<std::net::IpAddr>,
}

impl From<Status> for WholeStatus {
    fn from(status: Status) -> WholeStatus {
        WholeStatus {
            members: status.store_members.iter().map(WholeMember::of_released).collect(),
            status,
            paths: Vec::new(),
            hosts: Vec::new(),
            health: Vec::new(),
            usage: None,
            waits: None,
            addresses: Vec::new(),
        }
    }
}

impl std::ops::Deref for WholeStatus {
    type Target = Status;

    fn deref(&self) -> &Status {
        &self.status
    }
}

impl WholeStatus {
    /// A node of another version may lack a part, or have another form of it.
    pub(super) fn read(answer: &serde_json::Value) -> serde_json::Result<WholeStatus> {
        fn part<T: DeserializeOwned>(value: &serde_json::Value) -> Option<T> {
            T::deserialize(value).ok()
        }
        let released = WholeStatus::from(Status::deserialize(answer)?);
        Ok(WholeStatus {
            paths: part(&answer["paths"]).unwrap_or_default(),
            hosts: part(&answer["hosts"]).unwrap_or_default(),
            health: part(&answer["health"]).unwrap_or_default(),
            members: part(&answer["members"]).unwrap_or(released.members),
            usage: part(&answer["usage"]),
            waits: part(&answer["waits"]),
            addresses: part(&answer["addresses"]).unwrap_or_default(),
            status: released.status,
        })
    }

    /// `None`: no member of the built-in store has answered.
    #[must_use]
    pub fn tolerance(&self) -> Option<Tolerance> {
        self.members.first().map(|_| tolerance(&self.standings()))
    }

    /// The same for any `store`. Of a database it knows only that it answers.
    #[must_use]
    pub fn protection(&self, store: &Store) -> Option<Tolerance> {
        let mut judged = tolerance(&self.standings());
        match store {
            Store::Etcd(_) => return self.tolerance(),
            _ if judged.spare_hosts < 0 => {}
            Store::Postgresql(_) => judged.summary += "; `quorate db check` judges the database's own hosts",
            Store::Sqlite(_) => {
                (judged.spare_hosts, judged.may_fail) = (0, Vec::new());
                judged.summary = "the log is in one SQLite file: if its host is lost, the machine is lost".to_owned();
            }
        }
        Some(judged)
    }

    /// What it knows of each host.
    #[must_use]
    pub fn standings(&self) -> Vec<Standing> {
        let mut hosts = standings(&self.members, &self.health);
        // A node hears of the others sooner than the monitors do.
        for node in &self.nodes {
            let at = hosts.iter().position(|host| host.name == node.node).unwrap_or_else(|| {
                hosts.push(Standing {
                    name: node.node.clone(),
                    risk: self
                        .health
                        .iter()
                        .find(|it| it.host == node.node)
                        .and_then(HostHealth::risk)
                        .map(ToString::to_string),
                    ..Standing::default()
                });
                hosts.len() - 1
            });
            let fault = || format!("its node is {}", node.state);
            hosts[at].node = Some((node.state == NodeState::Ready).then_some(()).ok_or_else(fault));
        }
        hosts
    }
}
