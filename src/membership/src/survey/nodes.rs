//! What the nodes' reports say of each node.
//!
//! A node knows its own state best, but its last report outlives it, and it may not know that the log has dropped it. So the word of
//! another node counts for those cases.

use std::collections::{BTreeMap, BTreeSet};

use crate::health::HostHealth;
use crate::report::{GuestTrouble, HostReport, NodeState, Replay};
use crate::tolerance::Standing;

/// What the node on the host `by` says `of` a node.
fn word(reports: &[HostReport], by: &str, of: &str) -> Option<NodeState> {
    let report = reports.iter().find(|report| report.host == by)?;
    report.node.as_ref()?.states.get(of).copied()
}

/// Whether both nodes run, and each misses the other one.
pub(super) fn lack_link(reports: &[HostReport], one: &str, other: &str) -> bool {
    [(one, other), (other, one)]
        .into_iter()
        .all(|(by, of)| word(reports, by, of).is_some_and(NodeState::is_unheard))
}

/// Whether both nodes run, and have no link. Beside a database, the report of one of them may be missing for that very reason.
pub(super) fn are_unlinked(reports: &[HostReport], one: &str, other: &str) -> bool {
    let node = |host: &str| reports.iter().find(|report| report.host == host)?.node.as_ref();
    let misses = |by: &str, of: &str| node(by).is_some_and(|node| node.unlinked.iter().any(|name| name == of));
    let agrees =
        |of: &str, by: &str| misses(of, by) || node(of).is_none() && word(reports, by, of) == Some(NodeState::Ready);
    lack_link(reports, one, other)
        || misses(one, other) && agrees(other, one)
        || misses(other, one) && agrees(one, other)
}

pub(super) fn states(reports: &[HostReport]) -> BTreeMap<String, NodeState> {
    let nodes = || {
        reports
            .iter()
            .filter_map(|report| Some((&report.host, report.node.as_ref()?)))
    };
    let follows = |host: &str| word(reports, host, host).is_some_and(NodeState::follows);
    // A node that does not follow the log may have settings from before a removal.
    let has_followers = nodes().any(|(host, _)| follows(host));
    let listing = nodes().filter(|(host, _)| follows(host) || !has_followers);
    let names = BTreeSet::from_iter(listing.flat_map(|(_, node)| node.states.keys()));
    let state = |name: &str| {
        let others = nodes().filter(|(host, _)| *host != name && !lack_link(reports, host, name));
        let words = others.filter_map(|(host, node)| Some((follows(host), *node.states.get(name)?)));
        let is_unknown_to_it = |state: NodeState| {
            state.is_unheard()
                || matches!(
                    state,
                    NodeState::Evicted | NodeState::Unlisted | NodeState::LostDatabase
                )
        };
        match word(reports, name, name) {
            Some(own) => {
                let mut trusted = words.filter(|(follows, _)| *follows).map(|(_, state)| state);
                trusted.find(|state| is_unknown_to_it(*state)).unwrap_or(own)
            }
            None => {
                let worst = words.min_by_key(|(follows, state)| (!follows, *state == NodeState::Ready));
                worst.map_or(NodeState::Unknown, |(_, state)| state)
            }
        }
    };
    names.into_iter().map(|name| (name.clone(), state(name))).collect()
}

/// By the node that has come furthest. Just after a start, the only one that has reported may be one that the others have not heard yet.
pub(super) fn guest(reports: &[HostReport], states: &BTreeMap<String, NodeState>) -> Vec<GuestTrouble> {
    let follows = |host: &String| states.get(host).is_some_and(|state| state.follows());
    let nodes = reports
        .iter()
        .filter_map(|it| Some((follows(&it.host), it.node.as_ref()?)));
    let at_the_end = nodes.filter(|(_, node)| node.applied > 0);
    let newest = at_the_end.max_by_key(|(follows, node)| (*follows, node.applied));
    newest.map(|(_, node)| node.guest.clone()).unwrap_or_default()
}

/// A host that has run out of something cannot keep the guest running for another one.
pub(super) fn add_shortages(standings: &mut [Standing], reports: &[HostReport]) {
    for (name, resources) in crate::budget::hosts(reports) {
        let standing = standings.iter_mut().find(|standing| standing.name == name);
        if let Some((standing, shortage)) = standing.zip(resources.shortage) {
            standing.risk = Some(format!("it {shortage}"));
        }
    }
}

/// Why a node in this `state` does not serve.
fn fault(state: NodeState) -> String {
    let (condition, cause) = match state {
        NodeState::Unconfirmed => ("not ready", "the log was not confirmed in time"),
        NodeState::CatchingUp => ("not ready", "it is catching up with the log"),
        NodeState::EdgeUnfit => ("not ready", "an uplink or the TAP is down, or no probe gets through"),
        NodeState::Unlisted => ("not ready", "the cluster does not list it"),
        NodeState::Split => ("not ready", "the nodes have diverged and no state has a majority"),
        NodeState::DatabaseBehind => ("not ready", "the database lacks entries"),
        NodeState::LostLink => ("lost", "it does not answer over its link"),
        NodeState::LostDatabase => ("lost", "its heartbeat in the database has stopped"),
        NodeState::Unknown => return "its node has not been seen yet".to_owned(),
        NodeState::Ready | NodeState::Draining | NodeState::Evicted | NodeState::Lost => {
            return format!("its node is {state}");
        }
    };
    format!("its node is {condition}, because {cause}")
}

fn replay(reports: &[HostReport], host: &str) -> Option<Replay> {
    reports.iter().find(|report| report.host == host)?.node.as_ref()?.replay
}

/// Gives the `standings` the nodes with these `states`, and adds the hosts without a member.
pub(super) fn add(
    standings: &mut Vec<Standing>,
    states: &BTreeMap<String, NodeState>,
    reports: &[HostReport],
    health: &[HostHealth],
) {
    let measured = |name: &str| health.iter().find(|measured| measured.host == name);
    for name in states.keys() {
        if standings.iter().all(|host| host.name != *name) {
            standings.push(Standing {
                name: name.clone(),
                risk: measured(name).and_then(HostHealth::risk).map(ToString::to_string),
                is_silent: word(reports, name, name).is_none() && states[name].is_unheard(),
                ..Standing::default()
            });
        }
    }
    // A node whose report does not arrive may still be in its host's vitals.
    let is_any_heard = !states.is_empty() || health.iter().flat_map(|host| &host.vitals).any(|it| it.node.is_some());
    let is_any_ready = states.values().any(|state| state.follows());
    for host in standings {
        let has_node = host.archive.is_some() && !is_any_ready;
        let in_vitals = measured(&host.name).and_then(HostHealth::node);
        host.node = match states.get(&host.name) {
            Some(NodeState::Ready) => Some(Ok(())),
            Some(NodeState::CatchingUp | NodeState::Unlisted | NodeState::Unconfirmed)
                if let Some(replay) = replay(reports, &host.name) =>
            {
                host.replays = true;
                Some(Err(format!("its node is {replay}")))
            }
            Some(state) => Some(Err(fault(*state))),
            None if is_any_ready => None,
            None if is_any_heard => in_vitals.or(has_node.then(|| Err("its node is lost".to_owned()))),
            None => {
                host.risk = host
                    .risk
                    .take()
                    .or(has_node.then(|| "its node has not reported".to_owned()));
                None
            }
        };
    }
}
