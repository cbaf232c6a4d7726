//! Why systemd cannot run the node.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::install::{STATE, all_settings};
use crate::services::{RESTARTS_MAX, is_packaged, property};
use crate::waiting::poll;
use quorate_guest::copy::Directory;
use quorate_guest::settings::Config;
use quorate_node::admin::waits::waits_for;
use quorate_store::{Finding, Verdict};

use super::output;

/// After more restarts, the present attempt is watched for so long.
const FAILS_WITHIN: Duration = Duration::from_secs(5);

/// A node answers only when it has its guest, which a new host first fetches.
pub(super) fn starting(config: &Config) -> Option<Finding> {
    let unit = format!("quorate@{}", config.cluster.machine);
    // systemd knows of a node that has not said yet what it waits for.
    let runs = || property(&unit, "SubState").filter(|state| ["start", "running"].contains(&state.as_str()));
    let awaited = waits_for(&config.admin.socket).or_else(|| runs().and(property(&unit, "StatusText")))?;
    let found = format!("the node's service runs, but the node does not answer yet: {awaited}");
    let remedy = format!("wait; `journalctl -u {unit}` shows what the node is doing");
    Some(Finding::new(
        "node",
        found.trim_end_matches([':', ' ', '\n']),
        Verdict::Look,
        &remedy,
    ))
}

/// Whether the node does not serve yet, and attempts that took too long to watch lie between its last service and this one.
fn follows_slow_failures(unit: &str) -> Option<bool> {
    let time = |name| property(unit, name)?.parse().ok().map(Duration::from_micros);
    let between = time("ExecMainStartTimestampMonotonic")?.saturating_sub(time("ActiveExitTimestampMonotonic")?);
    Some(between > FAILS_WITHIN && property(unit, "SubState")? == "start")
}

/// A node that was stopped is no fault, but one whose service has failed is.
pub(super) fn failure(config: &Config) -> Option<Finding> {
    let unit = format!("quorate@{}", config.cluster.machine);
    let restarts: u32 = property(&unit, "NRestarts")?.parse().unwrap_or_default();
    let fails = || property(&unit, "SubState").filter(|state| state.starts_with("auto-restart"));
    if restarts > RESTARTS_MAX && (follows_slow_failures(&unit) == Some(true) || poll(FAILS_WITHIN, fails).is_some()) {
        let (found, remedy) = (
            format!("has failed again after {restarts} restarts"),
            format!("`journalctl -u {unit}` says why"),
        );
        return Some(Finding::new("service", found, Verdict::Wrong, &remedy));
    }
    output("systemctl", &["is-failed", "--", &unit])?;
    let remedy = format!("`journalctl -u {unit}` says why; correct the cause, and run `systemctl start {unit}`");
    Some(Finding::new("service", "has failed", Verdict::Wrong, &remedy))
}

/// A node that root has run by hand leaves files that the service's user cannot write.
pub(super) fn ownership(config: &Config) -> Option<Finding> {
    let (path, machine) = (config.state_dir.display(), &config.cluster.machine);
    let owner = config.state_dir.metadata().ok()?.uid();
    let copy = Directory::of(&config.state_dir, machine);
    (owner != 0 && copy.path().metadata().ok()?.uid() != owner).then(|| {
        let remedy = format!("stop the node, and run `chown -R --reference={path} {path}`");
        Finding::new("copy", "belongs to another user than state_dir", Verdict::Look, &remedy)
    })
}

/// Whether the node's service sees the files of another machine. `file`: its own settings.
pub(super) fn isolation(file: &Path, config: &Config) -> Option<Finding> {
    let (machine, all) = (&config.cluster.machine, all_settings());
    let pid = (is_packaged(file) && all.len() > 1).then(|| property(&format!("quorate@{machine}"), "MainPID"))??;
    let seen = PathBuf::from(format!("/proc/{pid}/root{STATE}"));
    let mut names = all.iter().filter_map(|file| file.parent()?.file_name()?.to_str());
    let other = names.find(|name| name != machine && seen.join(name).exists())?;
    let remedy = format!(
        "run `systemctl daemon-reload`, and restart quorate@{machine} and quorate-store@{machine}; if this warning remains, see security.md"
    );
    Some(Finding::new(
        "isolation",
        format!("the node can reach the files of the machine {other}"),
        Verdict::Look,
        &remedy,
    ))
}
