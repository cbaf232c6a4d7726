//! Finds the paths between running services that the reports do not prove.
//!
//! A failover needs TCP from each member to all three ports of each other one, and a link between each two nodes. It does not need UDP,
//! whose datagrams also travel over those connections.

use std::collections::BTreeMap;

use super::{members, nodes};
use crate::health::HostHealth;
use crate::report::{Blocked, HostReport, Listener, MemberReport, MemberState, NodeState, Obstacle};

/// Whether the `member` of a host with these measurements is known to have that `listener`.
fn listens(member: &MemberReport, measured: Option<&HostHealth>, listener: Listener) -> bool {
    match member.state {
        MemberState::Leader | MemberState::Follower => true,
        // An etcd that starts accepts no client until it has a quorum.
        MemberState::NoQuorum => listener != Listener::Clients,
        // Its datagrams show that only its service's port is closed.
        MemberState::Unreachable => measured
            .and_then(|measured| measured.vitals.as_ref())
            .is_some_and(|vitals| vitals.voter.is_some()),
        MemberState::Joining | MemberState::Failed | MemberState::NotJoined => false,
    }
}

/// Whether any member has lately reached any port of the host `to`.
fn is_reached(reports: &[HostReport], to: &str) -> bool {
    let mut paths = members::of(reports).flat_map(|(_, member)| member.paths.iter().flatten());
    paths.any(|path| path.to == to && path.obstacle.is_none())
}

/// `states`: those of all nodes.
pub(super) fn blocked_from(
    from: &str,
    (reports, health): (&[HostReport], &[HostHealth]),
    states: &BTreeMap<String, NodeState>,
) -> Vec<Blocked> {
    let blocked = |to: &str, ports, obstacle, is_of_nodes| Blocked {
        from: from.to_owned(),
        to: to.to_owned(),
        ports,
        obstacle,
        is_of_nodes,
    };
    let own = members::of(reports).find(|(host, _)| *host == from);
    let tried = own.and_then(|(_, own)| own.paths.as_ref());
    let runs = own.is_some_and(|(_, own)| own.state.is_up() || own.paths.is_some());
    let mut all = Vec::new();
    for (to, member) in members::of(reports).filter(|(to, _)| *to != from && runs) {
        let measured = health.iter().find(|measured| measured.host == to);
        let is_hidden = member.state == MemberState::Unreachable && is_reached(reports, to);
        let mut ports = BTreeMap::<Obstacle, Vec<u16>>::new();
        for listener in Listener::ALL {
            let path = tried
                .into_iter()
                .flatten()
                .find(|path| path.to == to && path.listener == listener);
            let obstacle = path.map_or(Some(Obstacle::Untried), |path| path.obstacle);
            if let Some(obstacle) = obstacle.filter(|_| is_hidden || listens(member, measured, listener)) {
                ports.entry(obstacle).or_default().extend(path.map(|path| path.port));
            }
        }
        all.extend(
            ports
                .into_iter()
                .map(|(obstacle, ports)| blocked(to, ports, obstacle, false)),
        );
    }
    for host in states.keys().filter(|host| from < host.as_str()) {
        if nodes::are_unlinked(reports, from, host) {
            let node = reports
                .iter()
                .filter(|report| report.host == *host)
                .flat_map(|report| &report.node);
            let port = node.map(|node| node.port).filter(|port| *port > 0);
            all.push(blocked(host, port.collect(), Obstacle::Closed, true));
        }
    }
    all
}
