//! Whether somebody would be told of an incident, and those incidents that no other check finds.

use std::time::Duration;

use quorate_history::Event;
use quorate_history::request::{Request, State};
use quorate_recorder::site::Site;
use quorate_store::{Finding, Verdict};

/// The subject of the finding that the machine has no notification target.
pub const NOTIFICATIONS: &str = "notifications";

pub(super) fn findings(site: &Site, time_limit: Duration) -> Vec<Finding> {
    let state: State = match crate::events::ask(site, &Request::State, time_limit) {
        Ok(state) => state,
        Err(failure) => return vec![Finding::new("events", failure.what(), Verdict::Look, failure.fix())],
    };
    let mut findings = vec![match state.targets.len() {
        0 => {
            let found = "events are recorded, but nobody is notified of a failure";
            Finding::new(NOTIFICATIONS, found, Verdict::Look, "run `quorate notify add`")
        }
        _ => Finding::good(
            "events",
            "events are recorded; `quorate notify test` tests the notification targets",
        ),
    }];
    if state.lacks_backup && state.backup_within_ms != Some(0) {
        let remedy = "run `quorate backup DIRECTORY` regularly; if the machine needs no backup, run `quorate notify set --backup-within off`";
        findings.push(Finding::new("backup", "none is recorded", Verdict::Look, remedy));
    }
    let machine = &site.machine;
    for host in state.unheard {
        let remedy =
            format!("start quorate-recorder@{machine} on {host}; after an upgrade, restart quorate-store@{machine}");
        findings.push(Finding::new(
            &format!("events on {host}"),
            "that host's recorder does not answer",
            Verdict::Look,
            &remedy,
        ));
    }
    for (name, fault) in state
        .targets
        .iter()
        .filter_map(|(name, it)| Some((name, it.fault.as_ref()?)))
    {
        let remedy = format!("correct the cause, and run `quorate notify test {name}`");
        findings.push(Finding::new(
            &format!("target {name}"),
            fault.to_string(),
            Verdict::Look,
            &remedy,
        ));
    }
    for line in state.incidents {
        let (about, remedy) = match line.key.event {
            Event::BackupFailed { .. } | Event::BackupOverdue { .. } => {
                ("backup", "run `quorate backup`, and check its timer")
            }
            Event::GuestPanic { .. } => ("guest's kernel", "`quorate reset` restarts the guest"),
            _ => continue,
        };
        findings.push(Finding::new(about, line.text(), Verdict::Look, remedy));
    }
    findings
}
