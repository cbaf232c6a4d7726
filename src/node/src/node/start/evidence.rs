//! Saves the state of an evicted node, for `quorate digest diff`. Whatever goes wrong here, the node ends as it would have.

use std::time::Duration;

use quorate_guest::checkpoint::evidence::{self, Locker, STORED_MIB_MAX};
use quorate_guest::settings::Config;
use quorate_membership::budget::{self, Work};
use quorate_protocol::log::Index;
use quorate_store::AnyLog;
use tokio::sync::oneshot;
use tracing::{info, warn};

use crate::node::Node;
use crate::node::executor::Command;

/// It must not hold up the end for longer.
const WITHIN: Duration = Duration::from_secs(180);

/// The `node` was evicted for its vote on the entry at `index`.
pub(super) async fn leave(config: &Config, node: &mut Node<AnyLog>, index: Index) {
    let (name, locker) = (
        evidence::name(&config.cluster.machine, &config.node, index),
        Locker::of(config),
    );
    // A node that is started again has a correct state, and is still evicted.
    if locker.name().is_some_and(|saved| saved == name) {
        return;
    }
    match tokio::time::timeout(WITHIN, save(config, node, &locker, &name)).await {
        Ok(Ok(place)) => info!(name, "this node's state was saved {place}"),
        Ok(Err(error)) => warn!(%error, "this node's state could not be saved"),
        Err(_) => warn!("this node's state could not be saved in time"),
    }
}

/// Returns where.
async fn save(
    config: &Config,
    node: &mut Node<AnyLog>,
    locker: &Locker,
    name: &str,
) -> Result<&'static str, Box<dyn std::error::Error>> {
    let (reports, is_large) = (node.reports(), node.sizes().holdings.total() > STORED_MIB_MAX);
    let mut hosts = budget::hosts(&reports);
    hosts.retain(|(host, _)| !is_large || *host == config.node);
    let url = locker.reserve(name, is_large).await?;
    if let Some(lack) = budget::lacks(&hosts, Work::Evidence).first() {
        return Err(lack.to_string().into());
    }
    let (reply, answer) = oneshot::channel();
    node.executor.command(Command::Evidence { reply })?;
    let draft = answer.await?;
    evidence::keep(&url, name, (config.me, &draft), !is_large).await?;
    Ok(if is_large { "on its host" } else { "in the database" })
}
