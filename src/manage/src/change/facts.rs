//! Gathers the facts on which [`quorate_membership::change`] decides, and explains its refusals.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_guest::settings::{Cluster, ClusterNode, Store};
use quorate_membership::Host;
use quorate_membership::change::{Facts, Node, Refusal};
use quorate_node::admin::Client;
use quorate_node::admin::Status;
use quorate_store::etcd::standing::{standings, voters};
use quorate_store::etcd::status::{self, MemberState, WholeMember};
use quorate_store::etcd::url::SCHEME;

use super::Change;
use super::minority;
use crate::waiting::{poll, runtime};
use crate::{Exit, Failure};

/// A member that knows no leader gets this time to find one, so that an election refuses no command.
const ELECTED_WITHIN: Duration = Duration::from_secs(3);

/// What the members say. On a host they are asked now, which also works after its own node has left. It is empty with another store.
fn members(change: &Change<'_>) -> Result<Vec<WholeMember>, Failure> {
    if let Some(cluster) = change.host.as_ref().map(|host| &host.config.cluster) {
        let Store::Etcd(url) = &cluster.store else {
            return Ok(Vec::new());
        };
        let (runtime, url) = (runtime()?, url.to_string());
        let ask = || runtime.block_on(status::whole_members(&url, &cluster.machine));
        let elects = |it: &WholeMember| it.state == MemberState::NoQuorum && it.fault.is_none();
        let settled = || ask().map(|all| (!all.iter().any(elects)).then_some(all)).transpose();
        return Ok(poll(ELECTED_WITHIN, settled).unwrap_or_else(ask)?);
    }
    let heard = || match Client::connect(&change.socket).and_then(Client::whole_status) {
        Ok(status) if status.store.starts_with(SCHEME) && status.members.is_empty() => None,
        status => Some(status.map_or(Vec::new(), |status| status.members)),
    };
    change.wait("waiting for the store's members", heard)
}

/// The witnesses in this host's file, with the addresses that nodes would have there.
pub(super) fn witnesses(change: &Change<'_>) -> Vec<Host> {
    let members = change.host.iter().flat_map(|host| host.config.cluster.witnesses());
    members.map(|it| it.host()).collect()
}

/// `status`: of the node that the command talks to, if that still runs.
pub(super) fn gather(change: &Change<'_>, status: Option<&Status>) -> Result<Facts, Failure> {
    let (cluster, members) = (change.present.cluster()?, members(change)?);
    let node = |node: &ClusterNode| {
        let mut all = status.iter().flat_map(|status| &status.nodes);
        let (seen, address) = (all.find(|it| it.node == node.name), node.member().address.to_string());
        Node {
            name: node.name.clone(),
            address: node.peer,
            is_removed: node.removed,
            follows: seen.is_some_and(|it| super::follows(it.state)),
            has_run: seen.is_some_and(|it| it.version.is_some()),
            has_member: members.iter().any(|it| it.member == node.name),
            votes: voters(&members).iter().any(|it| *it == node.name || *it == address),
        }
    };
    let unplaced = members.iter().filter(|it| it.is_witness && change.host.is_none());
    let unplaced = unplaced.map(|it| (it.member.clone(), SocketAddr::from(([0; 4], 0))));
    Ok(Facts {
        nodes: cluster.nodes.iter().map(node).collect(),
        witnesses: unplaced.chain(witnesses(change)).collect(),
        shares_witnesses: cluster.listed_witnesses.is_some(),
        hosts: standings(&members, &[]),
        own: change.host.as_ref().map(|host| host.config.node.clone()),
        filed: change.host.as_ref().and_then(|host| minority::filed(&host.file)),
    })
}

/// Why nothing happens to the host called `name`.
pub(super) fn explain(refusal: Refusal, name: &str, cluster: &Cluster) -> Failure {
    let usage = |what: String, fix: &str| Failure::new(Exit::Usage, what, fix);
    let later = |why: String, fix: &str| Failure::unchanged(Exit::Temporary, why, fix);
    match refusal {
        Refusal::Unknown => {
            let names: Vec<&str> = cluster.current_nodes().map(|(_, node)| node.name.as_str()).collect();
            let fix = format!("use one of {}", names.join(", "));
            usage(format!("{name} is not a node of this cluster"), &fix)
        }
        Refusal::Own => usage(
            format!("{name} is this host's node"),
            "run this command on another host",
        ),
        Refusal::OnlyNode => usage(format!("{name} is the only node"), "add another one first"),
        Refusal::OnlyMember => usage(
            format!("{name} is the only node with a member of the store"),
            "add another one first",
        ),
        Refusal::Exists => usage(
            format!("{name} is a node already"),
            "`quorate node replace` gives its place to another host; remove it before it becomes a witness",
        ),
        Refusal::Taken((other, address)) => {
            let kind = cluster.node_id(&other).map_or("witness", |_| "node");
            let fix = match other == name {
                true => "choose another name, or use `quorate node replace`",
                false => "choose another address",
            };
            usage(format!("there is a {kind} {other} at {address}"), fix)
        }
        Refusal::Witness => usage(
            format!("only a node's host can change the witness {name}"),
            "run this command there, without --socket",
        ),
        Refusal::HasWitness(other) => usage(
            format!("the store has the witness {other}"),
            "use `quorate node replace`, or remove that one first",
        ),
        Refusal::NotBuiltIn => usage(
            "only the built-in store has a witness".to_owned(),
            "see `quorate db move`",
        ),
        Refusal::Needed(missing) => later(
            format!("the store would stop without {name} ({})", missing.join("; ")),
            "first start these hosts, or remove or replace them; if they run, check the firewalls between them and this host",
        ),
        Refusal::KeepsAddress(address) => later(
            format!("too few nodes run to give {name} another address"),
            &format!("give the new host the address {}", address.ip()),
        ),
        Refusal::Unjoined(other) => later(
            format!("node {other} has got a new host, which does not serve"),
            &format!("let that host join first; if it is lost, too, run `quorate node replace {other}` first"),
        ),
        Refusal::Contended => later(
            format!("another command has added {name} meanwhile"),
            "use the invitation that it has printed, or run this command again",
        ),
    }
}
