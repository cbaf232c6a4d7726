//! Whether the machine has gone on without this host.

use std::time::Duration;

use quorate_guest::config::{Config, Store};
use quorate_store::{Etcd, Missing};

use crate::install::clear_host;
use crate::waiting::runtime;
use crate::{Exit, Failure};

pub(crate) const REMOVED: &str = "was removed from the cluster";

/// What has become of this host's node, if the store knows more than the host's own settings.
pub(crate) fn fate(config: &Config, time_limit: Duration) -> Option<&'static str> {
    let (url, machine) = (config.cluster.store.url(), &config.cluster.machine);
    let ask = async {
        let store = Etcd::open(&url, machine, time_limit, Missing::Refuse).await.ok()?;
        match store.has_moved(&config.node).await.ok()? {
            true => Some("runs on another host now"),
            false => store
                .has_removed(&config.node, config.cluster.revised_at().0)
                .await
                .ok()?
                .then_some(REMOVED),
        }
    };
    matches!(config.cluster.store, Store::Etcd(_)).then(|| runtime().ok()?.block_on(ask))?
}

/// Fails if the built-in store knows that this host has no node any more.
pub(crate) fn refuse_if_gone(config: &Config, time_limit: Duration) -> Result<(), Failure> {
    fate(config, time_limit).map_or(Ok(()), |fate| {
        let fix = clear_host(&config.cluster.machine);
        Err(Failure::unchanged(
            Exit::Config,
            format!("node {} {fate}", config.node),
            fix,
        ))
    })
}
