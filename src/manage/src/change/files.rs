//! Changes that a file describes.

use std::path::Path;

use quorate_guest::settings::{BASED_ON, EditState, LOCAL_KEYS, Settings, SharedSettings};

use super::{Change, Changed, Scope};
use crate::report::note;
use crate::{Exit, Failure, install};

/// Puts into force what this host's files say.
pub fn apply_own(change: &mut Change<'_>, scope: Scope) -> Result<Changed, Failure> {
    change.scope = scope;
    let Some(host) = &change.host else {
        return Err(Failure::new(
            Exit::Usage,
            "with --socket, there is no cluster.toml",
            "name a file",
        ));
    };
    for edit in Settings::load(&host.file)?
        .pending
        .edits
        .iter()
        .filter(|it| it.state != EditState::Pending)
    {
        note(format!(
            "warning: this does not apply the edit of {}; `quorate check` says why",
            edit.key
        ));
    }
    let (wanted, file) = (host.config.shared.clone(), install::cluster_table(&host.file)?.0);
    change.make(wanted, file.parent().unwrap_or(Path::new("")))
}

/// Puts the settings in `file` into force. A relative path in them is one from `directory`.
pub fn apply(change: &mut Change<'_>, file: &Path, directory: &Path) -> Result<Changed, Failure> {
    change.scope = Scope::Keys;
    let whole = SharedSettings::read_checked(file)?;
    let based_on = whole.get(BASED_ON).and_then(toml::Value::as_str);
    change.is_outdated = based_on.is_some_and(|it| it != change.present.fingerprint());
    if let Some(host) = &change.host {
        let (own_file, own) = install::cluster_table(&host.file)?;
        // Changes through the log leave this file as it is.
        let is_own = own_file
            .canonicalize()
            .is_ok_and(|own| file.canonicalize().is_ok_and(|it| it == own));
        if is_own && SharedSettings::of(own.clone()).revised().unwrap_or_default().entry < change.entry {
            let what = format!(
                "{} lacks the changes that were made since it was written",
                file.display()
            );
            let fix = "run `quorate config apply` without a file, which applies only your edits";
            return Err(Failure::unchanged(Exit::Usage, what, fix));
        }
        if let Some(key) = LOCAL_KEYS
            .into_iter()
            .find(|key| whole.get(*key).is_some_and(|value| Some(value) != own.get(*key)))
        {
            let what = format!(
                "{}: `{key}` is not one of the settings that the hosts share",
                file.display()
            );
            let fix = "remove it; `quorate db move` changes the store, `quorate key change` the key, and a machine keeps its name";
            return Err(Failure::new(Exit::Config, what, fix));
        }
    }
    change.make(SharedSettings::of(whole), directory)
}
