//! Asks this host's recorder, and tells it of events.

use std::io;
use std::path::Path;
use std::time::Duration;

use quorate_history::Event;
use quorate_history::request::Request;
use quorate_host::recorder::record;
use quorate_recorder::site::Site;
use serde::de::DeserializeOwned;

use crate::fate::REMOVED;
use crate::install::clear_host;
use crate::node_files::as_owner;
use crate::{Exit, Failure};

pub fn ask<T: DeserializeOwned>(site: &Site, request: &Request, timeout: Duration) -> Result<T, Failure> {
    site.directory().ask(request, timeout).map_err(|error| {
        let (what, verb) = match error.kind() {
            _ if site.is_removed() => {
                return Failure::new(Exit::Config, format!("this host {REMOVED}"), clear_host(&site.machine));
            }
            io::ErrorKind::PermissionDenied => {
                return Failure::of_file(&error, format!("{}: {error}", site.directory().0.display()));
            }
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => ("does not run", "start"),
            _ => ("does not answer", "restart"),
        };
        let fix = format!("run `systemctl {verb} quorate-recorder@{}`", site.machine);
        Failure::new(Exit::Temporary, format!("this host's recorder {what}"), fix)
    })
}

/// Puts `event` into the history of the machine with the settings in `file`, if that has one here.
pub fn post(file: &Path, event: Event) -> Option<()> {
    let site = Site::load(file).ok()?;
    as_owner(&site.directory().0, &site.state_dir, || {
        site.directory().post(&record(event))
    })
    .ok()?
    .ok()
}
