//! Asks the [budget] before a command orders work.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use quorate_guest::settings::Config;
use quorate_membership::budget::{self, Lack, Work};
use quorate_membership::report::GuestTrouble;
use quorate_node::admin::{self, Client, Status};

use crate::waiting::ask_soon;
use crate::{Exit, Failure};

/// By then each node has measured its host, and has told the others of a large change.
const MEASURED_WITHIN: Duration = Duration::from_millis(800);

/// The status of the node at `socket`, with what the hosts have had left after this call began.
pub fn fresh_status(socket: &Path) -> Result<Status, Failure> {
    std::thread::sleep(MEASURED_WITHIN);
    ask_soon("what the hosts have left", || Client::connect(socket)?.status())
}

/// What the hosts in this `status` lack for the `work`. A host that is not heard lacks nothing: it waits for room when it returns.
pub fn lacks(status: &Status, work: Work) -> Vec<Lack> {
    budget::lacks(&budget::hosts(&status.reports), work)
}

/// Refuses `what` if anything `lacks`. The exit code tells that from a timeout, after which the work may still be done.
pub fn refuse(what: &str, lacks: &[Lack]) -> Result<(), Failure> {
    let Some(first) = lacks.first() else { return Ok(()) };
    let all = Vec::from_iter(lacks.iter().map(Lack::to_string)).join("; ");
    let fix = format!(
        "{}; with --force, the guest pauses when its hosts run out",
        first.resource.remedy()
    );
    Err(Failure::unchanged(
        Exit::Config,
        format!("no room for {what}: {all}"),
        fix,
    ))
}

/// The disk space that a further node of the machine of `config` needs at once. `None`: this host's node does not say.
pub(crate) fn holdings_mib(config: &Config) -> Option<u64> {
    let status = admin::client::status(&config.admin.socket).ok()?;
    let filled = budget::hosts(&status.reports)
        .iter()
        .map(|(_, it)| it.holdings.total())
        .max()?;
    let mut guest = config.cluster.guest.clone();
    let sectors = guest
        .files_mut()
        .filter_map(|file| Some(file.metadata().ok()?.blocks()));
    Some(filled.saturating_add(sectors.sum::<u64>() >> 11))
}

/// Refuses a command that waits for the guest, while the guest waits for room.
pub fn needs_running_guest(status: &Status) -> Result<(), Failure> {
    let mut troubles = status.guest.iter().flat_map(|guest| &guest.troubles);
    match troubles.find(|it| matches!(it, GuestTrouble::Paused { .. })) {
        Some(pause) => Err(Failure::new(Exit::Temporary, pause.to_string(), pause.remedy())),
        None => Ok(()),
    }
}
