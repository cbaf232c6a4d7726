//! Whether the machine has gone on without this host.

use std::path::Path;
use std::time::Duration;

use quorate_guest::settings::{Config, Settings, Witness};
use quorate_store::etcd::reports;
use quorate_store::{Etcd, Finding, Missing, Verdict};

use crate::install::clear_host;
use crate::waiting::runtime;
use crate::{Exit, Failure};

pub const REMOVED: &str = "was removed from the cluster";
const ELSEWHERE: &str = "runs on another host now";

/// What has become of this host's node, if the store knows more than the host's own settings.
pub fn fate(config: &Config, time_limit: Duration) -> Option<&'static str> {
    let (url, machine) = (config.cluster.store.url(), &config.cluster.machine);
    let (known, own) = (config.cluster.membership()?, config.cluster.node(config.me).member());
    runtime().ok()?.block_on(async {
        let store = Etcd::open(&url, machine, time_limit, Missing::Refuse).await.ok()?;
        if store.has_moved(&config.node).await.ok()? {
            return Some(ELSEWHERE);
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

/// What has become of this `witness`, if the store goes on without it.
pub fn of_witness(witness: &Witness) -> Result<Option<&'static str>, Failure> {
    let (url, machine) = (&witness.store, &witness.machine);
    let roster = runtime()?.block_on(reports::roster(url, machine))?.unwrap_or_default();
    let is_out = url
        .position(&witness.name)
        .is_some_and(|at| roster.evicts(url.members[at].address));
    Ok(is_out.then(|| {
        if roster.members.iter().any(|it| it.0 == witness.name) {
            ELSEWHERE
        } else {
            REMOVED
        }
    }))
}

/// What `quorate check` says while the settings in `file` name a store that the node has left.
pub fn unfinished_move(file: &Path) -> Option<Finding> {
    Settings::load(file).ok()?.pending.former_store?;
    let found = "the machine has moved, but the settings still name its former store";
    let remedy = "run `quorate db move --finish` on this host";
    Some(Finding::new("store", found, Verdict::Look, remedy))
}
