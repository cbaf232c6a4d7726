//! Gathers the facts on which [`quorate_membership::change`] decides, and explains its refusals.

use std::net::SocketAddr;

use quorate_guest::settings::{Cluster, ClusterNode, Store};
use quorate_membership::Host;
use quorate_membership::change::{Facts, Node, Refusal};
use quorate_membership::survey::Survey;
use quorate_node::admin::Client;
use quorate_node::admin::Status;

use super::Change;
use super::minority;
use crate::{Exit, Failure, survey};

/// What the members say. On a host they are asked now, which also works after its own node has left. It has none with another store.
fn members(change: &Change<'_>) -> Result<Option<Survey>, Failure> {
    if let Some(cluster) = change.host.as_ref().map(|host| &host.config.cluster) {
        let Store::Etcd(url) = &cluster.store else {
            return Ok(None);
        };
        return survey::of_settled_members(url, &cluster.machine).map(Some);
    }
    let heard = || match Client::connect(&change.socket).and_then(Client::status) {
        Ok(status) => status.survey().map(Some),
        Err(_) => Some(None),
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
    let (cluster, survey) = (change.present.cluster()?, members(change)?);
    let (members, voters) = (
        || survey.iter().flat_map(Survey::members),
        || survey.iter().flat_map(Survey::voters),
    );
    let node = |node: &ClusterNode| {
        let mut all = status.iter().flat_map(|status| &status.nodes);
        let (seen, address) = (all.find(|it| it.node == node.name), node.member().address.to_string());
        Node {
            name: node.name.clone(),
            address: node.peer,
            is_removed: node.removed,
            follows: seen.is_some_and(|it| it.state.follows()),
            has_run: seen.is_some_and(|it| it.version.is_some()),
            has_member: members().any(|(name, _)| name == node.name),
            votes: voters().any(|it| *it == node.name || *it == address),
        }
    };
    let unplaced = members().filter(|(_, member)| member.is_witness && change.host.is_none());
    let unplaced = unplaced.map(|(name, _)| (name.to_owned(), SocketAddr::from(([0; 4], 0))));
    Ok(Facts {
        nodes: cluster.nodes.iter().map(node).collect(),
        witnesses: unplaced.chain(witnesses(change)).collect(),
        shares_witnesses: cluster.listed_witnesses.is_some(),
        hosts: survey.as_ref().map_or(Vec::new(), Survey::of_store),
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
