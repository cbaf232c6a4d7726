//! Says where the copies of a machine are.

use std::time::Duration;

use quorate_protocol::log::LogError;
use quorate_store::copies::{Holder, Holders};
use quorate_store::{AnyLog, Missing};

use super::Directory;
use crate::settings::{ClusterNode, Config, Store};

/// `None`: the machine has no database. The built-in store finds the copies by itself.
#[must_use]
pub fn holders(config: &Config) -> Option<Holders> {
    matches!(config.cluster.store, Store::Postgresql(_)).then(|| nodes(config))
}

/// The same with any store.
#[must_use]
pub fn nodes(config: &Config) -> Holders {
    let cluster = &config.cluster;
    let others = cluster
        .current_nodes()
        .filter(|(id, _)| *id != config.me)
        .map(|(_, node)| node);
    let holder = |node: &ClusterNode| Holder {
        name: node.name.clone(),
        address: node.peer,
    };
    Holders {
        own: Directory::of(&config.state_dir, &cluster.machine).checkpoints(),
        nodes: [cluster.node(config.me)]
            .into_iter()
            .chain(others)
            .map(holder)
            .collect(),
        keys: cluster
            .key_ring()
            .map(|ring| quorate_store::keys::derived(&ring, "quorate copies 1"))
            .map_err(|error| error.to_string()),
    }
}

/// Opens the machine's store, so that it can read checkpoints whose blocks are in the copies.
///
/// # Errors
/// See [`quorate_store::open`].
pub async fn open_store(config: &Config, time_limit: Duration, missing: Missing) -> Result<AnyLog, LogError> {
    let cluster = &config.cluster;
    let store = quorate_store::open(&cluster.store.url(), &cluster.machine, time_limit, missing).await?;
    Ok(store.with_holders(holders(config)))
}
