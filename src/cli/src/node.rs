//! `quorate node`: the cluster's nodes, as the running node sees them.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use quorate_guest::settings::Config;
use quorate_manage::change::nodes::Role;
use quorate_manage::draining;

use super::Failure;
use super::admin::SocketArgs;
use super::config::nodes::{self, AddArgs, NewNodeArgs, RemoveArgs};
use super::config::nodes::{ReaddressArgs, readdress};
use super::operator::OperatorArgs;
use super::status::show_nodes;
use crate::output::{print, print_json};

#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// List all nodes
    List {
        #[command(flatten)]
        socket: SocketArgs,
        /// Print the nodes as JSON
        #[arg(long)]
        json: bool,
    },
    /// Add a node or a witness, or turn the witness into a node, and print the invitation for its host
    Add(AddArgs),
    /// Permanently remove a node or the witness, whether or not it is running
    Remove(RemoveArgs),
    /// Replace a node's host with another host under the same node name, and print the invitation for the new host
    Replace(NewNodeArgs),
    /// Change the addresses of nodes or of the witness
    Readdress(ReaddressArgs),
    /// Take this node out of service: withdraw its route to the guest, then hand its work over to the other nodes
    Drain {
        #[command(flatten)]
        socket: SocketArgs,
        /// Put the node back into service automatically after this time, for example 10m
        #[arg(long = "for", value_name = "TIME", value_parser = crate::values::time)]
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
    /// Allow an evicted node to rejoin the cluster, and print the log entry that records the readmission
    Readmit {
        #[command(flatten)]
        socket: SocketArgs,
        #[command(flatten)]
        operator: OperatorArgs,
        /// The name of the evicted node
        name: String,
    },
}

impl NodeCommand {
    /// Whether it is for all nodes of this host, unless a machine is named.
    pub(super) fn is_for_host(&self) -> bool {
        matches!(self, NodeCommand::Drain { socket, .. } | NodeCommand::Undrain { socket } if !socket.is_named())
    }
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
            let nodes = crate::status::of_node(&socket.path(config)?)?.nodes;
            if *json {
                return print_json(&nodes);
            }
            print(show_nodes(&nodes).as_bytes())
        }
        NodeCommand::Drain {
            socket,
            back_after,
            force,
        } => draining::drain(&socket.path(config)?, *back_after, *force),
        NodeCommand::Undrain { socket } => draining::undrain(&socket.path(config)?),
        NodeCommand::Readmit { socket, operator, name } => {
            draining::readmit(&socket.path(config)?, &operator.key(), name)
        }
    }
}
