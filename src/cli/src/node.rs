//! `quorate node`: the cluster's nodes, as the running node sees them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use quorate_guest::settings::Config;
use quorate_manage::change::nodes::Role;
use quorate_node::admin::{Client, NodeState, Service};
use quorate_protocol::log::{Act, NodeId};

use super::admin::SocketArgs;
use super::config::nodes::{self, AddArgs, NewNodeArgs, RemoveArgs};
use super::config::nodes::{ReaddressArgs, readdress};
use super::operator::OperatorArgs;
use super::status::show_nodes;
use super::{Exit, Failure};
use crate::output::{print, print_json};

/// How often a node that drains is asked how far it is.
const LOOK_EVERY: Duration = Duration::from_millis(50);

#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// List all nodes
    List {
        #[command(flatten)]
        socket: SocketArgs,
        /// Print them as JSON
        #[arg(long)]
        json: bool,
    },
    /// Add a node or a witness, or make the witness a node, and print the invitation for its host
    Add(AddArgs),
    /// Remove a node or the witness for good, whether it runs or not
    Remove(RemoveArgs),
    /// Give a node's name to another host, and print the invitation for it
    Replace(NewNodeArgs),
    /// Give hosts new addresses
    Readdress(ReaddressArgs),
    /// Take this node out of service: withdraw its route, then hand over its work to other nodes
    Drain {
        #[command(flatten)]
        socket: SocketArgs,
        /// Return to service after this time, for example 10m
        #[arg(long = "for", value_name = "TIME", value_parser = humantime::parse_duration)]
        back_after: Option<Duration>,
        /// Drain even if no other node is ready; the guest is then unreachable
        #[arg(long)]
        force: bool,
    },
    /// Put this node back into service
    Undrain {
        #[command(flatten)]
        socket: SocketArgs,
    },
    /// Allow an evicted node to return, and print the log entry that records this
    Readmit {
        #[command(flatten)]
        socket: SocketArgs,
        #[command(flatten)]
        operator: OperatorArgs,
        /// The node's name
        name: String,
    },
}

/// `own`: the settings of this host's node or witness.
pub(super) fn node(command: &NodeCommand, own: &Result<PathBuf, Failure>) -> Result<(), Failure> {
    let file = || crate::member::unless_witness(own.clone()?);
    let config = || Ok(Config::in_force(&file()?)?);
    match command {
        NodeCommand::Add(AddArgs { new, witness: false }) => nodes::add(new, Role::Node, file),
        NodeCommand::Add(AddArgs { new, witness: true }) => nodes::add(new, Role::Witness, file),
        NodeCommand::Replace(arguments) => nodes::add(arguments, Role::Successor, file),
        NodeCommand::Remove(arguments) => nodes::remove(arguments, file),
        NodeCommand::Readdress(arguments) => readdress(arguments, &own.clone()?),
        NodeCommand::List { socket, json } => {
            let nodes = socket.connect(config)?.status()?.nodes;
            if *json {
                return print_json(&nodes);
            }
            print(show_nodes(&nodes).as_bytes())
        }
        NodeCommand::Drain {
            socket,
            back_after,
            force,
        } => drain(socket, *back_after, *force, config),
        NodeCommand::Undrain { socket } => Ok(socket.connect(config)?.undrain()?),
        NodeCommand::Readmit { socket, operator, name } => readmit(&socket.path(config)?, operator, name),
    }
}

/// Returns when the others have the node's share.
fn drain(
    socket: &SocketArgs,
    back_after: Option<Duration>,
    force: bool,
    config: impl Fn() -> Result<Config, Failure>,
) -> Result<(), Failure> {
    let for_s = back_after.map(|after| after.as_secs().max(1));
    let before = socket.connect(&config)?.whole_status()?;
    socket.connect(&config)?.drain(for_s, force)?;
    let tolerance = before.survey().map(|survey| survey.tolerance);
    if let Some(tolerance) = tolerance.filter(|it| !it.may_fail.contains(&before.node)) {
        eprintln!(
            "warning: do not stop this host before `quorate wait` returns: {}",
            tolerance.summary
        );
    }
    let others = Vec::from_iter(before.health.iter().filter(|it| it.host != before.node).cloned());
    crate::health::of_sick(&others)
        .iter()
        .for_each(|ailment| eprintln!("warning: {ailment}"));
    loop {
        let status = socket.connect(&config)?.status()?;
        match (status.service, back_after) {
            (Service::Draining, _) => std::thread::sleep(LOOK_EVERY),
            (Service::Drained, None) => {
                let until = "until `quorate node undrain`, or until it is started again";
                return print(format!("{} is drained {until}\n", status.node).as_bytes());
            }
            (Service::Drained, Some(after)) => {
                let after = humantime::format_duration(after);
                return print(format!("{} is drained for {after}\n", status.node).as_bytes());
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

fn readmit(socket: &Path, operator: &OperatorArgs, name: &str) -> Result<(), Failure> {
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
    let signer = operator.key().signer(socket)?;
    let order = signer.map(|mut signer| signer.sign(Act::Readmit { node: id }));
    let readmitted = Client::connect(socket)?.readmit(name, order)?;
    let (index, term) = (readmitted.index, readmitted.term);
    print(format!("{name} is readmitted by entry {index} of term {term}; start it again\n").as_bytes())
}
