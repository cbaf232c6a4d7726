//! `quorate db move`.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use quorate_guest::settings::Config;
use quorate_manage::moving::{self, Finished, Move, Moved};
use quorate_store as store;

use crate::Failure;
use crate::operator::OperatorArgs;
use crate::output::{print, print_json};
use crate::values::{node, seconds};

/// Where to move.
#[derive(Debug, Args)]
pub(crate) struct MoveArgs {
    /// The new store: a database URL as for `quorate init --store`, or `built-in`
    #[arg(value_name = "URL", required_unless_present = "finish")]
    store: Option<String>,
    /// When moving to `built-in`: a witness, which is an additional host that runs a member of the store but no node
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = node)]
    witness: Option<(String, SocketAddr)>,
    /// Complete a move on this host: write the new store into the settings, and start or stop this host's member of the
    /// built-in store. Run this on each host after the move
    #[arg(long, conflicts_with_all = ["store", "witness"])]
    finish: bool,
    #[command(flatten)]
    operator: OperatorArgs,
    /// Timeout for reaching a store or a node
    #[arg(long = "timeout", value_name = "SECONDS", value_parser = seconds, default_value = "20")]
    time_limit: Duration,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) fn run(it: &MoveArgs, file: &Path, config: &Config) -> Result<(), Failure> {
    let Some(store) = it.store.clone() else {
        return match moving::finish(file)? {
            Finished { store, changed, .. } if it.json => {
                print_json(&serde_json::json!({ "store": store, "changed": changed }))
            }
            Finished {
                changed: true, text, ..
            } => print(text.as_bytes()),
            Finished { store, text, .. } => {
                let hint = "if it was down during one, start it, wait until it is ready, and run this command again";
                print(
                    format!("the settings name {store}, and this node knows of no later move;\n{hint}\n{text}")
                        .as_bytes(),
                )
            }
        };
    };
    let wanted = Move {
        store,
        witness: it.witness.clone(),
        operator: it.operator.key(),
        time_limit: it.time_limit,
    };
    match moving::run(&wanted, file, config)? {
        moved if it.json => print_json(&moved),
        moved => print(show(&moved, file, config, it).as_bytes()),
    }
}

fn show(Moved { store, entry, absent }: &Moved, file: &Path, config: &Config, arguments: &MoveArgs) -> String {
    let Some(entry) = entry else {
        let next =
            quorate_manage::fate::unfinished_move(file).map_or(String::new(), |it| format!("now {}\n", it.remedy));
        let invite =
            |(name, _): &(String, SocketAddr)| format!("unless the witness has joined, run `quorate invite {name}`\n");
        let witness = arguments.witness.as_ref().map(invite).unwrap_or_default();
        return format!("the machine is already in {store}\n{next}{witness}");
    };
    let mut text = format!("the machine has moved to {store}, after entry {entry}\n");
    if !absent.is_empty() {
        text += &format!(
            "not serving yet: {}; a node follows when it meets the others\n",
            absent.join(", ")
        );
    }
    if store.starts_with(store::etcd::url::SCHEME) && config.cluster.current_nodes().count() > 1 {
        text += "until the next step, the store may be on one host alone, which `quorate status` names\n";
    }
    text += "now run `quorate db move --finish` on each node's host, one after the other\n";
    for witness in config.cluster.witnesses() {
        let retire = quorate_manage::install::retire_witness(&config.cluster.machine);
        text += &format!("on the former witness {}, {retire}\n", witness.name);
    }
    if let Some((name, _)) = &arguments.witness {
        text += &format!("then run `quorate invite {name}` for the witness\n");
    }
    text
}
