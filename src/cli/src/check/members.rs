//! What only the built-in store can say about this host and the others.

use std::time::Duration;

use quorate_guest::config::{Config, Store};
use quorate_node::admin::Status;
use quorate_store::etcd::{standing, status};
use quorate_store::{Etcd, Finding, Missing, Verdict, member};

use crate::runtime;

pub(super) const REMOVED: &str = "was removed from the cluster";

/// The store's own line knows nothing of the nodes, and the node has asked the members some seconds ago.
pub(super) fn judge_hosts(findings: &mut [Finding], config: &Config, status: &Status) {
    let url = config.cluster.store.url();
    let ask = || {
        runtime()
            .ok()?
            .block_on(status::members(&url, &config.cluster.machine))
            .ok()
    };
    // Until its restart, the node does not use the addresses in this host's files.
    let outdated = Some(status.store_members.clone()).filter(|members| members.iter().any(standing::has_moved));
    let status = Status {
        store_members: outdated.or_else(ask).unwrap_or_default(),
        ..status.clone()
    };
    let whole = status
        .tolerance()
        .map(|it| standing::finding(&it, &status.store_members));
    if let Some(whole) = whole
        && let Some(line) = findings.iter_mut().rfind(|it| it.about == whole.about)
    {
        *line = whole;
    }
}

/// What has become of this host's node, if the store knows more than the host's own settings.
pub(super) fn fate(config: &Config, time_limit: Duration) -> Option<&'static str> {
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

pub(super) fn set_aside(config: &Config) -> Option<Finding> {
    let path = member::set_aside(&config.state_dir, &config.cluster.machine)?;
    let found = format!(
        "{} has what this host has given up; remove it when you do not need it",
        path.display()
    );
    Some(Finding::good("former stores", found))
}

/// Whoever names the setting has chosen.
pub(super) fn second_copy(config: &Config) -> Option<Finding> {
    let found = "it keeps a second copy of the guest's data, so this host needs twice the space and writes several times as much";
    let remedy = "when all nodes and members run this version, set sql_blocks = false in [checkpoint] with `quorate config edit`; see docs/how-to/store.md";
    let is_unchosen = matches!(config.cluster.store, Store::Etcd(_)) && config.store_has_blocks().is_none();
    is_unchosen.then(|| Finding::new("archive", found, Verdict::Look, remedy))
}
