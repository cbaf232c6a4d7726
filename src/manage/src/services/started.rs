//! Waits until systemd has started a machine's services, and says why one has not started.

use std::process::Command;
use std::time::{Duration, Instant};

use quorate_history::Text;
use quorate_membership::report::MemberState;
use quorate_node::admin::{self, waits::waits_for};
use quorate_recorder::site::Site;
use quorate_store::etcd::reports;

use super::{MEMBER, RESTARTS_MAX, Service, property};
use crate::report::progress;
use crate::waiting::runtime;
use crate::{Exit, Failure};

/// A service that has not failed after this time waits for something outside this host.
const STARTS_WITHIN: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// A failure of this program has two lines.
const JOURNAL_LINES: &str = "--lines=2";

/// Returns what to tell if the `service` of `site` answers, or runs and waits.
pub(super) fn wait(site: &Site, service: Service) -> Result<String, Failure> {
    let (unit, tap) = (
        format!("{}@{}.service", service.0, site.machine),
        format!("quorate-tap@{}.service", site.machine),
    );
    let restarts = || {
        property(&unit, "NRestarts")
            .and_then(|it| it.parse::<u32>().ok())
            .unwrap_or_default()
    };
    let state = |unit: &str| property(unit, "ActiveState").unwrap_or_default();
    let (begun, restarts_before, _progress) = (Instant::now(), restarts(), progress("waiting for the service", None));
    loop {
        let is_late = begun.elapsed() > STARTS_WITHIN;
        let Some(silence) = silence(site, service)? else {
            return Ok(format!("{unit} runs\n"));
        };
        if state(&unit) == "failed" || restarts() > restarts_before + RESTARTS_MAX {
            return Err(failure(&unit, &unit));
        }
        // That unit tries again and again, and the node's unit waits for it.
        if service != MEMBER && (state(&tap) == "failed" || is_late && state(&tap) == "activating") {
            return Err(failure(&tap, &unit));
        }
        if is_late {
            let awaited = match silence {
                Silence::Waits(awaited) => awaited,
                Silence::EtcdFails(fault) => {
                    let fix = format!(
                        "the settings are complete; `journalctl -u {unit}` has more, and the service goes on trying"
                    );
                    return Err(Failure::new(
                        Exit::Temporary,
                        format!("{unit} does not start: {fault}"),
                        fix,
                    ));
                }
            };
            return match property(&unit, "MainPID").filter(|pid| pid != "0") {
                Some(_) => Ok(format!(
                    "{unit} runs, but is not ready yet: {awaited}; `quorate check` shows its state\n"
                )),
                None if restarts() > restarts_before => Err(failure(&unit, &unit)),
                None => Err(Failure::new(
                    Exit::Temporary,
                    format!("systemd has not started {unit} within {} s", STARTS_WITHIN.as_secs()),
                    "the settings are complete; `systemctl list-jobs` shows what systemd waits for",
                )),
            };
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// Why a service does not answer.
enum Silence {
    Waits(String),
    /// The member runs, but its etcd does not.
    EtcdFails(String),
}

/// `None`: the service answers.
fn silence(site: &Site, service: Service) -> Result<Option<Silence>, Failure> {
    if let Some(config) = site.node.as_ref().filter(|_| service != MEMBER) {
        let socket = &config.admin.socket;
        let awaited = || waits_for(socket).unwrap_or_else(|| "it does not answer".to_owned());
        return Ok(admin::client::status(socket)
            .is_err()
            .then(|| Silence::Waits(awaited())));
    }
    let survey = runtime()?.block_on(reports::of_members(&site.store.url(), &site.machine))?;
    let own = survey.member(&site.host).filter(|member| !member.state.is_up());
    Ok(own.map(|it| match (it.state, it.fault.clone()) {
        (MemberState::Failed, Some(fault)) => Silence::EtcdFails(fault),
        (state, fault) => Silence::Waits(fault.unwrap_or_else(|| {
            format!("this host's member is {state}; the other hosts must run, and firewalls must pass the ports of requirements.md")
        })),
    }))
}

/// The unit `failed`, which `wanted` is or needs, with its own last words.
fn failure(failed: &str, wanted: &str) -> Failure {
    let journal = |filter: &str| {
        let mut journalctl = Command::new("journalctl");
        let output = journalctl
            .args(["--quiet", "--boot", "--output=cat", JOURNAL_LINES, filter])
            .output();
        Some(output.ok()?.stdout).filter(|said| !said.is_empty())
    };
    let _ = Command::new("journalctl").arg("--sync").output(); // without it, the last lines may be missing
    // If the program has not said anything, systemd has.
    let said = journal(&format!("_SYSTEMD_UNIT={failed}")).or_else(|| journal(&format!("--unit={failed}")));
    let said = String::from_utf8_lossy(&said.unwrap_or_default()).into_owned();
    let lines = String::from_iter(said.lines().map(|line| format!("\n  | {}", Text::from(line))));
    Failure::new(
        Exit::Temporary,
        format!("{failed} does not start{lines}"),
        format!(
            "the settings are complete; `journalctl -u {failed}` has more; correct the cause, and run `systemctl restart {wanted}`"
        ),
    )
}
