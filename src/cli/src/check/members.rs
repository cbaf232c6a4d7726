//! What only the built-in store can say about this host and the others.

use quorate_guest::settings::{Config, Store};
use quorate_manage::waiting::runtime;
use quorate_node::admin::WholeStatus;
use quorate_store::etcd::{self, standing, status};
use quorate_store::{Finding, Verdict, member};

/// Without a node's `status`, a member is asked.
pub(super) fn health(config: &Config, status: Option<&WholeStatus>) -> Vec<Finding> {
    let ask = || {
        Some(
            runtime()
                .ok()?
                .block_on(etcd::health::hosts(&config.cluster.store.url())),
        )
    };
    let hosts = status
        .map(|it| it.health.clone())
        .filter(|all| !all.is_empty())
        .or_else(ask);
    let answers = |name: &str| {
        status.is_some_and(|status| match status.members.iter().find(|it| it.member == name) {
            Some(member) => member.state.is_up(),
            None => status.peers.iter().any(|it| it.node == name && it.link_up),
        })
    };
    crate::health::findings(&hosts.unwrap_or_default(), status.map(|it| &it.status), answers)
}

/// The node knows more of the other nodes than the store's own line, but it has asked the members some seconds ago.
pub(super) fn judge_hosts(findings: &mut [Finding], config: &Config, status: &WholeStatus) {
    let url = config.cluster.store.url();
    let ask = || {
        runtime()
            .ok()?
            .block_on(status::whole_members(&url, &config.cluster.machine))
            .ok()
    };
    // Until its restart, the node does not use the addresses in this host's files.
    let outdated = Some(status.members.clone()).filter(|members| members.iter().any(standing::has_moved));
    let status = WholeStatus {
        members: outdated.or_else(ask).unwrap_or_default(),
        ..status.clone()
    };
    let whole = status.tolerance().map(|it| standing::finding(&it, &status.members));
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
    let is_unchosen = matches!(config.cluster.store, Store::Etcd(_)) && config.cluster.checkpoint.sql_blocks.is_none();
    is_unchosen.then(|| Finding::new("archive", found, Verdict::Look, remedy))
}
