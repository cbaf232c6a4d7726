//! Edits of this host's settings that nobody has applied.

use quorate_guest::config::Config;
use quorate_guest::files::images::follow_networks;
use quorate_store::{Finding, Verdict};

use crate::admin::device_config;
use crate::in_force::running;

/// Names the keys in which the files differ from what the node runs with.
pub(super) fn unapplied(config: &Config) -> Option<Finding> {
    let differences = running(config)?.differences(&config.shared);
    let keys = Vec::from_iter(differences.into_iter().map(|it| it.key)).join(", ");
    let remedy = "`quorate config apply --dry-run` shows the values; apply them, or undo the edit of cluster.toml; \
        if you have undone one, restart the node";
    let found = format!("the node runs with other values of {keys}");
    (!keys.is_empty()).then(|| Finding::new("settings", found, Verdict::Look, remedy))
}

/// `config` with the addresses that the guest has, as far as the node tells: clients use these, whatever the files say.
pub(super) fn with_agreed_networks(config: &Config) -> Config {
    let mut agreed = config.clone();
    if let Ok(Some(present)) = device_config(&config.admin.socket) {
        follow_networks(&mut agreed.cluster, &present);
    }
    agreed
}
