//! The complete successor of [`Status`], with the reports of all hosts.

use quorate_history::graphs::Usage;
use quorate_membership::health::HostHealth;
use quorate_membership::report::{HostReport, NodeReport, add_node};
use quorate_membership::survey::{StoreKind, Survey};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Status;
use super::probes::PathStatus;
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
    /// What the monitors have measured.
    pub health: Vec<HostHealth>,
    /// What the hosts have said last.
    pub reports: Vec<HostReport>,
    /// `None`: it runs no guest.
    pub usage: Option<Usage>,
    /// Why not.
    pub waits: Option<String>,
    /// At which clients reach the guest.
    pub addresses: Vec<std::net::IpAddr>,
}

impl From<Status> for WholeStatus {
    fn from(status: Status) -> WholeStatus {
        let mut reports = Vec::from_iter(status.store_members.iter().map(|member| member.to_report()));
        let others = status.nodes.iter().map(|node| (node.node.clone(), node.state));
        let own = NodeReport {
            states: others.chain([(status.node.clone(), status.readiness.into())]).collect(),
            ..NodeReport::default()
        };
        add_node(&mut reports, &status.node, own);
        WholeStatus {
            status,
            paths: Vec::new(),
            hosts: Vec::new(),
            health: Vec::new(),
            reports,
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
            reports: part(&answer["reports"]).unwrap_or(released.reports),
            usage: part(&answer["usage"]),
            waits: part(&answer["waits"]),
            addresses: part(&answer["addresses"]).unwrap_or_default(),
            status: released.status,
        })
    }

    /// `None`: the node has not asked the members of the built-in store yet.
    #[must_use]
    pub fn survey(&self) -> Option<Survey> {
        let store = store_kind(&self.store);
        let is_known = store != StoreKind::BuiltIn || self.reports.iter().any(|report| report.member.is_some());
        is_known.then(|| Survey::of(store, self.reports.clone(), self.health.clone()))
    }
}

/// That of the store with this `url`.
fn store_kind(url: &str) -> StoreKind {
    match url.split_once(':') {
        Some(("etcd", _)) => StoreKind::BuiltIn,
        Some(("sqlite", _)) => StoreKind::File,
        _ => StoreKind::Database,
    }
}
