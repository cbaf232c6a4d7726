//! Gets the verdict on the hosts from this host's node, or else from the members, and names its conditions.

use quorate_guest::settings::Store;
use quorate_history::{Event, Sight, Text, View};
use quorate_membership::health::{Ailment, Fitness, HostHealth};
use quorate_membership::tolerance::{Standing, Tolerance, tolerance};
use quorate_node::admin::waits::waits_for;
use quorate_node::admin::{Client, NodeState, WholeStatus};
use quorate_store::etcd::standing::standings;
use quorate_store::etcd::status::{MemberState, WholeMember};
use quorate_store::recorders::Hosts;

use crate::site::Site;

/// A node that takes longer hangs.
const ANSWER_WITHIN: std::time::Duration = std::time::Duration::from_secs(2);

pub struct Survey {
    /// `None`: no node here runs the guest.
    pub(crate) status: Option<WholeStatus>,
    members: Vec<WholeMember>,
    health: Vec<HostHealth>,
    standings: Vec<Standing>,
    /// `None`: nobody has answered who could know.
    pub tolerance: Option<Tolerance>,
}

impl Survey {
    pub async fn take(site: &Site, hosts: &Hosts) -> Survey {
        let status = async {
            let socket = site.node.as_ref()?.admin.socket.clone();
            let asked = tokio::task::spawn_blocking(move || Client::connect(&socket)?.whole_status());
            let status = tokio::time::timeout(ANSWER_WITHIN, asked).await.ok()?.ok()?.ok()?;
            Some((status.protection(&site.store)?, status))
        };
        if let Some((tolerance, status)) = status.await {
            let (members, health, standings) = (status.members.clone(), status.health.clone(), status.standings());
            return Survey {
                status: Some(status),
                members,
                health,
                standings,
                tolerance: Some(tolerance),
            };
        }
        let (members, health) = hosts.members(&site.machine).await;
        let mut standings = standings(&members, &health);
        // The monitors cannot tell nodes that are all down from those of release 0.3.0. A host with a node can.
        if site.node.is_some() && !health.is_empty() {
            for it in standings.iter_mut().filter(|it| it.archive.is_some()) {
                it.node.get_or_insert(Err("its node is lost".to_owned()));
            }
        }
        let tolerance = matches!(site.store, Store::Etcd(_)).then(|| tolerance(&standings));
        Survey {
            status: None,
            members,
            health,
            standings,
            tolerance,
        }
    }

    fn parts(&self, host: &str) -> (Option<NodeState>, Option<&WholeMember>, Option<&HostHealth>) {
        (
            self.status
                .iter()
                .flat_map(|it| &it.nodes)
                .find(|it| it.node == host)
                .map(|it| it.state),
            self.members.iter().find(|it| it.member == host),
            self.health.iter().find(|it| it.host == host),
        )
    }

    /// How far the clock of `host` is ahead of the others'.
    pub(crate) fn clock_ahead_ms(&self, host: &str) -> Option<i64> {
        let health = self.parts(host).2.filter(|it| it.vitals.is_some())?;
        let wrong = |it: &Ailment| {
            if let Ailment::WrongClock { ahead_ms } = it {
                *ahead_ms
            } else {
                0
            }
        };
        Some(health.ailments.iter().map(wrong).sum())
    }

    /// Whether `host` is known, and all the parts work that it has according to `site`. A former witness votes before it has a node.
    pub fn works(&self, site: &Site, host: &str) -> bool {
        let has_node = site.node.as_ref().is_some_and(|it| it.cluster.node_id(host).is_some());
        let is_whole = |it: &Standing| {
            let mut parts = [&it.vote, &it.archive, &it.node].into_iter().flatten();
            parts.all(Result::is_ok) && (it.node.is_some() || !has_node)
        };
        self.standings.iter().any(|it| it.name == host && is_whole(it))
    }

    /// Whether this host is out, and does not come back by itself.
    pub fn stays_out(&self, site: &Site) -> bool {
        let (node, member, health) = self.parts(&site.host);
        let is_stopped = node.is_none()
            && site
                .node
                .as_ref()
                .is_some_and(|it| waits_for(&it.admin.socket).is_none());
        is_stopped
            || matches!(node, Some(NodeState::Draining | NodeState::EdgeUnfit))
            || member.is_some_and(|it| it.fault.is_some() && it.state != MemberState::Joining)
            || health.is_some_and(|it| it.risk().is_some())
    }

    /// Without the conditions of this host's own disk.
    pub(crate) fn view(&self, site: &Site, names: &[String]) -> View {
        let of_host = |it: &Standing| {
            Vec::from_iter(
                self.conditions(it)
                    .into_iter()
                    .map(|event| (Some(Text::from(&it.name)), event)),
            )
        };
        let mut conditions = Vec::from_iter(self.standings.iter().flat_map(of_host));
        // A member that is cut off says for some seconds that it has a quorum, so the voters are counted.
        let voters = || {
            self.standings
                .iter()
                .filter(|it| it.vote.is_some() || self.members.is_empty())
        };
        let heard = voters()
            .filter(|it| !conditions.contains(&(Some((&it.name).into()), Event::HostLost)))
            .count();
        let has_database = self.members.is_empty() && self.status.as_ref().is_some_and(|it| it.readiness.votes());
        let sight = match (has_database || 2 * heard > voters().count(), &self.status) {
            (false, _) => Sight::Blind,
            (true, Some(status)) if status.readiness.votes() => Sight::Node,
            (true, _) if site.node.is_none() => Sight::Witness,
            (true, _) => Sight::Members,
        };
        if let Some(Tolerance {
            spare_hosts,
            summary,
            reasons,
            ..
        }) = &self.tolerance
        {
            let is_exposed = *spare_hosts < 1 && site.can_be_protected();
            conditions.extend(is_exposed.then(|| (None, Event::ProtectionLost { why: summary.into() })));
            conditions.extend((*spare_hosts < 0).then(|| {
                (
                    None,
                    Event::Paused {
                        why: reasons.join("; ").into(),
                    },
                )
            }));
        }
        View {
            hosts: names.iter().map(Text::from).collect(),
            sight,
            conditions,
        }
    }

    fn conditions(&self, standing: &Standing) -> Vec<Event> {
        let (node, member, health) = self.parts(&standing.name);
        if member.is_some_and(|it| it.state == MemberState::NotJoined) {
            return Vec::new();
        }
        let fitness = health.map_or(Fitness::Unmeasured, |it| it.fitness);
        let is_silent = fitness == Fitness::Silent
            || fitness == Fitness::Unmeasured && member.is_none_or(|it| it.state == MemberState::Unreachable);
        if is_silent
            && matches!(
                node,
                None | Some(NodeState::Lost | NodeState::LostLink | NodeState::Unknown)
            )
        {
            return vec![Event::HostLost];
        }
        let matters = |it: &&Ailment| {
            fitness == Fitness::Sick
                || matches!(
                    it,
                    Ailment::WrongClock { .. } | Ailment::Rival { .. } | Ailment::TooSlowToVote { .. }
                )
        };
        let ailment = health.and_then(|it| it.ailments.iter().find(matters));
        let of_member = standing
            .vote
            .clone()
            .and_then(Result::err)
            .or_else(|| member?.fault.clone());
        let of_node = |why: String| match node {
            Some(NodeState::Draining) => Event::Drained,
            _ => Event::NodeDown { why: why.into() },
        };
        [
            ailment.map(|it| Event::HostSick {
                why: format!("its {} {}: {it}", it.part().name(), it.predicate()).into(),
            }),
            standing.node.clone().and_then(Result::err).map(of_node),
            of_member.map(|why| Event::MemberDown { why: why.into() }),
        ]
        .into_iter()
        .flatten()
        .collect()
    }
}
