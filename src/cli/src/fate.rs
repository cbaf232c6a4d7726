//! Whether the machine has gone on without this host.

use std::time::Duration;

use quorate_guest::config::{Config, Witness};
use quorate_store::etcd::standing::has_moved;
use quorate_store::etcd::status::{self, WholeMember};
use quorate_store::{Etcd, Missing};

use crate::install::clear_host;
use crate::waiting::runtime;
use crate::{Exit, Failure};

pub(crate) const REMOVED: &str = "was removed from the cluster";

/// What has become of this host's node, if the store knows more than the host's own settings.
pub(crate) fn fate(config: &Config, time_limit: Duration) -> Option<&'static str> {
    let (url, machine) = (config.cluster.store.url(), &config.cluster.machine);
    let (known, own) = (config.cluster.membership()?, config.cluster.node(config.me).member());
    runtime().ok()?.block_on(async {
        let store = Etcd::open(&url, machine, time_limit, Missing::Refuse).await.ok()?;
        if store.has_moved(&config.node).await.ok()? {
            return Some("runs on another host now");
        }
        let is_removed = store.has_removed(&(own.name, own.address), &known).await;
        is_removed.ok()?.then_some(REMOVED)
    })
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

/// Whether another host has the place of this `witness`.
pub(crate) fn is_replaced(witness: &Witness) -> Result<bool, Failure> {
    let members = runtime()?.block_on(status::whole_members(&witness.store.to_string(), &witness.machine))?;
    Ok(is_elsewhere(witness, &members))
}

/// The same for a caller that has asked the `members` already.
pub(crate) fn is_elsewhere(witness: &Witness, members: &[WholeMember]) -> bool {
    members.iter().any(|it| it.member == witness.name && has_moved(it))
}
