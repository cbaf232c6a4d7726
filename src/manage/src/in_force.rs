//! The settings of this host, for a command that passes them on or judges them.

use std::path::Path;

use quorate_guest::settings::{Files, Settings};
use quorate_node::admin::Client;
use quorate_store::{Finding, Verdict};

use crate::Failure;

/// [`Settings::load`], also beside a node of a release before 0.4.0, which has to be asked what it runs with.
pub fn settings(file: &Path) -> Result<Settings, Failure> {
    let files = Files::read(file)?;
    let status = Client::connect(&files.settings(None)?.in_force.admin.socket).and_then(Client::settings);
    Ok(files.settings(status.ok().and_then(|it| it.text.parse().ok()))?)
}

/// What `quorate check` says while the settings in `file` name a store that the node has left.
pub fn unfinished_move(file: &Path) -> Option<Finding> {
    Settings::load(file).ok()?.pending.former_store?;
    let found = "the machine has moved, but the settings still name its former store";
    Some(Finding::new(
        "store",
        found,
        Verdict::Look,
        "run `quorate db move --finish` on this host",
    ))
}
