//! Gathers the hosts' reports on this host: from its node, from the members, or from both.

use std::time::Duration;

use quorate_membership::report::{MemberState, NodeReport, NodeState, add_node};
use quorate_membership::survey::Survey;
use quorate_membership::tolerance::Tolerance;
use quorate_node::admin::waits::waits_for;
use quorate_node::admin::{Client, Status};
use quorate_store::etcd::reports::Paths;
use quorate_store::recorders::Hosts;

use crate::site::Site;

/// A node that takes longer hangs.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// What one host sees.
pub struct Seen {
    /// `None`: no node here answers.
    pub status: Option<Status>,
    /// `None`: nobody has answered who could know.
    pub survey: Option<Survey>,
}

impl Seen {
    /// What this host's node has heard in the last seconds. The members are asked only if it does not know.
    pub(crate) async fn lately(site: &Site, hosts: &Hosts) -> Seen {
        let status = status(site).await;
        match status.as_ref().and_then(Status::survey) {
            Some(survey) => Seen {
                status,
                survey: Some(survey),
            },
            None => Seen::of(site, status, hosts.survey(&site.machine, Paths::Usual).await),
        }
    }

    /// For a command that acts on the result: the members are asked now, and try their paths again.
    pub async fn now(site: &Site, hosts: &Hosts) -> Seen {
        let of_members = hosts.survey(&site.machine, Paths::Again).await;
        Seen::of(site, status(site).await, of_members)
    }

    fn of(site: &Site, status: Option<Status>, of_members: Option<Survey>) -> Seen {
        let of_node = status.as_ref().and_then(Status::survey);
        // Until its restart, the node does not use the addresses in this host's files.
        let Some(mut asked) = of_members.filter(|_| !of_node.as_ref().is_some_and(Survey::has_moved_member)) else {
            return Seen {
                status,
                survey: of_node,
            };
        };
        for report in status.iter().flat_map(|status| &status.reports) {
            let has_one = asked
                .reports
                .iter()
                .any(|it| it.host == report.host && it.node.is_some());
            // A node tells its links of a change at once, and its member only twice a second.
            let mut peers = status.iter().flat_map(|status| &status.peers);
            let is_newer = report.host == site.host || peers.any(|it| it.node == report.host && it.link_up);
            if let Some(node) = report.node.clone().filter(|_| is_newer || !has_one) {
                add_node(&mut asked.reports, &report.host, node);
            }
        }
        if site.node.is_some() && status.is_none() {
            add_node(&mut asked.reports, &site.host, NodeReport::of_lost(&site.host));
        }
        Seen {
            status,
            survey: Some(Survey::of(asked.store, asked.reports, asked.health)),
        }
    }

    pub fn tolerance(&self) -> Option<&Tolerance> {
        self.survey.as_ref().map(|survey| &survey.tolerance)
    }

    /// Whether `host` is known, and all the parts work that it has according to `site`. A former witness votes before it has a node.
    pub fn works(&self, site: &Site, host: &str) -> bool {
        let has_node = site.node.as_ref().is_some_and(|it| it.cluster.node_id(host).is_some());
        let mut standings = self.survey.iter().flat_map(|survey| &survey.standings);
        standings.any(|it| {
            let mut parts = [&it.vote, &it.archive, &it.node].into_iter().flatten();
            it.name == host && parts.all(Result::is_ok) && (it.node.is_some() || !has_node)
        })
    }

    /// Whether this host is out, and does not come back by itself.
    pub fn stays_out(&self, site: &Site) -> bool {
        let is_stopped = self.status.is_none() && site.node.iter().any(|it| waits_for(&it.admin.socket).is_none());
        let is_out = |survey: &Survey| {
            let (member, health) = (survey.member(&site.host), survey.health_of(&site.host));
            matches!(
                survey.nodes.get(&site.host),
                Some(NodeState::Draining | NodeState::EdgeUnfit)
            ) || member.is_some_and(|it| it.fault.is_some() && it.state != MemberState::Joining)
                || health.is_some_and(|it| it.risk().is_some())
        };
        is_stopped || self.survey.as_ref().is_some_and(is_out)
    }
}

async fn status(site: &Site) -> Option<Status> {
    let socket = site.node.as_ref()?.admin.socket.clone();
    let asked = tokio::task::spawn_blocking(move || Client::connect(&socket)?.status());
    tokio::time::timeout(ANSWER_WITHIN, asked).await.ok()?.ok()?.ok()
}
