//! Takes a node out of service, and lets an evicted one return.

use std::path::Path;
use std::time::Duration;

use quorate_membership::health::of_sick;
use quorate_node::admin::{AdminError, Client, NodeState, Service, Status};
use quorate_protocol::log::{Act, NodeId};

use crate::operator::OperatorKey;
use crate::report::{note, step};
use crate::{Exit, Failure};

/// How often a node that drains is asked how far it is.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The usual advice for a stopped node is to start it, which is of no use to an operator who wants the node out of service.
fn status_before(socket: &Path) -> Result<Status, Failure> {
    match Client::connect(socket) {
        Err(error @ AdminError::NotRunning(_)) => Err(Failure::new(
            Exit::Temporary,
            error.to_string(),
            "a stopped node serves no clients, and is not drained when it starts again. If the node is starting, wait; `quorate check` shows its state",
        )),
        client => Ok(client?.status()?),
    }
}

/// Returns whether the machine needs this host.
fn warn_if_needed(status: &Status) -> bool {
    let tolerance = status.survey().map(|survey| survey.tolerance);
    let Some(tolerance) = tolerance.filter(|it| !it.may_fail.contains(&status.node)) else {
        return false;
    };
    note(format!(
        "warning: do not stop this host before `quorate wait` returns: {}",
        tolerance.summary
    ));
    true
}

/// Returns when the others have the node's share.
pub fn drain(socket: &Path, back_after: Option<Duration>, force: bool) -> Result<(), Failure> {
    let for_s = back_after.map(|after| after.as_secs().max(1));
    let before = status_before(socket)?;
    Client::connect(socket)?.drain(for_s, force)?;
    let has_warned = warn_if_needed(&before);
    let others = Vec::from_iter(before.health.iter().filter(|it| it.host != before.node).cloned());
    of_sick(&others)
        .iter()
        .for_each(|ailment| note(format!("warning: {ailment}")));
    loop {
        let status = Client::connect(socket)?.status()?;
        // Another host may have drained at the same time.
        if status.service == Service::Drained && !has_warned {
            warn_if_needed(&status);
        }
        match (status.service, back_after) {
            (Service::Draining, _) => std::thread::sleep(LOOK_EVERY),
            (Service::Drained, None) => {
                let until = "until `quorate node undrain`, or until it is started again";
                return step(format!("{} is drained {until}\n", status.node));
            }
            (Service::Drained, Some(after)) => {
                let after = humantime::format_duration(after);
                return step(format!("{} is drained for {after}\n", status.node));
            }
            (Service::In, _) => {
                return Err(Failure::new(
                    Exit::Temporary,
                    "the node was put back into service before it was drained",
                    "",
                ));
            }
        }
    }
}

pub fn undrain(socket: &Path) -> Result<(), Failure> {
    let before = Client::connect(socket)?.status()?;
    Client::connect(socket)?.undrain()?;
    step(match before.service {
        Service::In => format!("{} was not drained\n", before.node),
        Service::Draining | Service::Drained => format!("{} is no longer drained\n", before.node),
    })
}

pub fn readmit(socket: &Path, operator: &OperatorKey, name: &str) -> Result<(), Failure> {
    let nodes = Client::connect(socket)?.status()?.nodes;
    // They are listed by their numbers.
    let Some((id, node)) = (0..).map(NodeId).zip(&nodes).find(|(_, node)| node.node == name) else {
        let names: Vec<&str> = nodes.iter().map(|node| node.node.as_str()).collect();
        let what = format!("{name} is not a node of this cluster");
        return Err(Failure::new(
            Exit::Usage,
            what,
            format!("use one of {}", names.join(", ")),
        ));
    };
    if node.state != NodeState::Evicted {
        let what = format!("{name} is not evicted: {}", node.state);
        return Err(Failure::new(Exit::Data, what, "there is nothing to do"));
    }
    // The list lacks the nodes that were removed.
    let places = Client::connect(socket)?
        .settings()
        .map_or(Vec::new(), |settings| settings.nodes);
    let place = (0..)
        .map(NodeId)
        .zip(places)
        .find(|(_, node)| node.as_deref() == Some(name));
    let id = place.map_or(id, |(id, _)| id);
    let signer = operator.signer(socket)?;
    let order = signer.map(|mut signer| signer.sign(Act::Readmit { node: id }));
    let readmitted = Client::connect(socket)?.readmit(name, order)?;
    let (index, term) = (readmitted.index, readmitted.term);
    step(format!(
        "{name} is readmitted by entry {index} of term {term}; start it again\n"
    ))
}
