//! What only the built-in store can say about this host and the others.

use quorate_guest::config::{Config, Store};
use quorate_node::admin::Status;
use quorate_store::etcd::{standing, status};
use quorate_store::{Finding, Verdict, member};

use crate::waiting::runtime;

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
