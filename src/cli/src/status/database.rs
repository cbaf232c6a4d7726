//! `quorate status --from-database`: how all nodes are, by their heartbeats.

use std::fmt::Write as _;

use quorate_guest::settings::Config;
use quorate_manage::heartbeats;
use quorate_manage::waiting::runtime;
use quorate_node::admin::NodeState;

use super::{StatusArgs, show_checkpoint, show_evicted, show_nodes, show_split};
use crate::Failure;
use crate::output::{print, print_json};

pub(super) fn from_database(
    arguments: &StatusArgs,
    config: impl FnOnce() -> Result<Config, Failure>,
) -> Result<(), Failure> {
    // Who names a store has perhaps no settings here: then only nodes that ever wrote are known.
    let cluster = match arguments.store.is_named() {
        true => None,
        false => Some(config()?.cluster),
    };
    let target = arguments.store.target_of(cluster.as_ref())?;
    let status = runtime()?
        .block_on(async { heartbeats::status(&target.open().await?, &target.machine, cluster.as_ref()).await })?;
    if arguments.json {
        return print_json(&status);
    }
    let mut text = format!("machine {}, according to its database\n", status.machine);
    if let Some(checkpoint) = status.checkpoint {
        let _ = writeln!(text, "checkpoint {}", show_checkpoint(checkpoint));
    }
    for evicted in &status.evicted {
        let _ = writeln!(text, "evicted {}", show_evicted(evicted));
    }
    if let Some(index) = status.split {
        let _ = writeln!(text, "split {}", show_split(index));
    }
    let _ = write!(text, "\n{}", show_nodes(&status.nodes));
    // Without the links, a stopped node looks like one that has lost only the database.
    for silent in status.nodes.iter().filter(|it| it.state == NodeState::LostDatabase) {
        let _ = writeln!(
            text,
            "Node {0} writes no heartbeat: the node is stopped, or cannot reach the database. Run `quorate check` on {0}.",
            silent.node
        );
    }
    print(text.as_bytes())
}
