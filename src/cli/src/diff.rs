//! `quorate digest diff`: what was wrong with a node that was evicted.

use std::time::Duration;

use clap::Args;
use quorate_guest::checkpoint::evidence::{self, Difference};
use quorate_guest::files::images::{GuestFiles, networks};
use quorate_guest::replay::{Source, Wanted, begin};
use quorate_guest::settings::Config;
use quorate_protocol::log::Index;
use serde::Serialize;

use super::{Exit, Failure};
use crate::output::print;
use crate::values::seconds;

/// Whose state.
#[derive(Debug, Args)]
pub(super) struct DiffArgs {
    /// The name of the evicted node
    node: String,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Timeout for reaching the store
    #[arg(long = "timeout", value_name = "SECONDS", value_parser = seconds, default_value = "10")]
    time_limit: Duration,
}

/// What is printed.
#[derive(Debug, Serialize)]
struct Report<'a> {
    node: &'a str,
    /// The vote for which it was evicted.
    differed_at: u64,
    /// Where its state and the right one are compared.
    compared_at: u64,
    #[serde(flatten)]
    difference: Difference,
}

pub(super) fn diff(arguments: &DiffArgs, config: impl FnOnce() -> Result<Config, Failure>) -> Result<(), Failure> {
    let config = config()?;
    let cluster = &config.cluster;
    let node = &arguments.node;
    let id = cluster.node_id(node).ok_or_else(|| {
        let names: Vec<_> = cluster.nodes.iter().map(|node| node.name.as_str()).collect();
        let fix = format!("the cluster's nodes are {}", names.join(", "));
        Failure::new(Exit::Usage, format!("no node is called {node:?}"), fix)
    })?;
    let files = GuestFiles::of_host(&config)?;
    let url = cluster.store.url();
    let mut source = Source::of(&config, &url, arguments.time_limit)?;
    let Some(index) = source.eviction(id)? else {
        let what = format!("the retained part of the log has no eviction of node {node}");
        return Err(Failure::new(
            Exit::Data,
            what,
            "see `quorate log tail` and `quorate status`",
        ));
    };
    let name = evidence::name(&cluster.machine, node, index);
    let kept_at = evidence::Locker::of(&config).url(&name);
    let left = Source::open(&kept_at, &name, arguments.time_limit).map_err(|_| {
        let what = format!("neither the database nor this host has the state of node {node}");
        let fix = format!(
            "run this command on the host of {node}, which keeps a state of more than {} MiB for a day; if it has none, that \
             node's journal says why",
            evidence::STORED_MIB_MAX
        );
        Failure::new(Exit::Data, what, fix)
    })?;
    let at = left.checkpoints()?.last().copied().ok_or_else(|| {
        let what = format!("the state that node {node} saved as {name:?} is incomplete");
        Failure::new(
            Exit::Data,
            what,
            "the node exited while saving its state; see that node's journal",
        )
    })?;
    let genesis = source.first()?;
    let mut rebuilt = begin(&source, cluster, &files, at, Wanted::State)?;
    rebuilt.advance(&mut source, at, &mut (), |_| ())?;
    let found = left.load_alone(&files.definition(cluster, &genesis), &networks(cluster), at)?;
    rebuilt.guest_mut().repeat_like(&found);
    rebuilt.guest_mut().current_digest();
    let report = Report {
        node,
        differed_at: index.0,
        compared_at: at.0,
        difference: Difference::between(rebuilt.guest(), &found),
    };
    print(shown(&report, arguments.json, index, at).as_bytes())
}

fn shown(report: &Report<'_>, json: bool, index: Index, at: Index) -> String {
    if json {
        return serde_json::to_string(report).expect("a report has string keys and no custom code") + "\n";
    }
    format!(
        "node {} was evicted for its vote on entry {}; compared after entry {}:\n{}",
        report.node, index.0, at.0, report.difference
    )
}
