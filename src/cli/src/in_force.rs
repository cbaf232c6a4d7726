//! The settings that this host's node runs with. Its files may have edits that nobody has applied, and that do not fit the machine.

use std::path::Path;

use quorate_guest::config::{Config, Moves, SharedSettings};
use quorate_node::admin::Client;
use quorate_store::{Finding, Verdict};

/// `None`: the node of `written` does not run, or does not follow the log.
pub(crate) fn running(written: &Config) -> Option<SharedSettings> {
    let status = Client::connect(&written.admin.socket).and_then(Client::settings);
    status.ok()?.text.parse().ok()
}

/// The settings in `file` without such edits, as far as the node tells. Their nodes stay: while too few run, only the file gets new ones.
pub(crate) fn without_edits(file: &Path, written: &Config) -> Config {
    let in_force = running(written).and_then(|mut settings| {
        settings
            .0
            .insert("node".to_owned(), written.shared.0.get("node")?.clone());
        Config::load_with(file, &settings).ok()
    });
    in_force.unwrap_or_else(|| written.clone())
}

/// What `quorate check` says while the settings in `file` name a store that the node has left.
pub(crate) fn unfinished_move(file: &Path) -> Option<Finding> {
    let written = Config::load_as_written(file).ok()?;
    Moves::of(&written).in_force(&written.cluster.store).ok()??;
    let found = "the machine has moved, but the settings still name its former store";
    Some(Finding::new(
        "store",
        found,
        Verdict::Look,
        "run `quorate db move --finish` on this host",
    ))
}
