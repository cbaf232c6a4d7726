//! Starts and restarts a machine's services on this host.

mod started;

use std::path::Path;
use std::process::Command;

use quorate_recorder::site::Site;

use crate::install::SETTINGS;
use crate::neighbours::is_own;
use crate::report::step;
use crate::{Exit, Failure};

/// The name of its unit, and the command that it runs.
pub type Service = (&'static str, &'static str);

pub(crate) const NODE: Service = ("quorate", "run");
pub(crate) const MEMBER: Service = ("quorate-store", "store");
pub(crate) const RECORDER: Service = ("quorate-recorder", "recorder");

/// A sound node may exit once or twice in a row, to run with other settings or as another version.
pub(crate) const RESTARTS_MAX: u32 = 2;

pub(super) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

pub fn systemctl(arguments: &[&str]) -> Result<(), Failure> {
    let said = match Command::new("systemctl").args(arguments).output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().replace('\n', " "),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(
        Exit::Temporary,
        format!("`systemctl {}` has failed: {said}", arguments.join(" ")),
        "check that the package is installed and the unit is not masked, and run that yourself; the settings are complete",
    ))
}

/// What systemd says of a `unit`.
pub fn property(unit: &str, name: &str) -> Option<String> {
    let arguments = ["show", "--value", "--property", name, "--", unit];
    let output = Command::new("systemctl").args(arguments).output().ok()?;
    let value = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    output.status.success().then_some(value)
}

/// Starts the services of `site` where systemd runs, and waits until they answer. Returns what to tell.
pub(crate) fn start(site: &Site, no_start: bool) -> Result<String, Failure> {
    let has_member = site.members().iter().any(|it| it.name == site.host);
    let services = Vec::from_iter(
        [has_member.then_some(MEMBER), site.node.as_ref().map(|_| NODE)]
            .into_iter()
            .flatten(),
    );
    let said = start_services(&site.machine, &services, no_start)?;
    // Without its address, a host's services wait until it gets that.
    let lacks_address = site
        .peers()
        .iter()
        .any(|(name, peer)| *name == site.host && !is_own(peer.ip()));
    if no_start || !has_systemd() || lacks_address {
        return Ok(said);
    }
    services
        .into_iter()
        .map(|service| started::wait(site, service))
        .collect()
}

/// Enables and starts `services` of `machine` where systemd runs. Returns what to tell.
pub(super) fn start_services(machine: &str, services: &[Service], no_start: bool) -> Result<String, Failure> {
    let start = |(service, command): &Service| {
        let unit = format!("{service}@{machine}.service");
        if no_start || !has_systemd() {
            return Ok(format!(
                "to start `quorate --machine {machine} {command}`, run `systemctl enable --now {unit}`, or follow all steps under \
                 \"Without systemd\" in docs/reference/configuration.md\n"
            ));
        }
        systemctl(&["enable", "--quiet", "--now", "--no-block", &unit])?;
        Ok(format!(
            "{unit} is starting; `quorate check --machine {machine}` shows its state\n"
        ))
    };
    services.iter().map(start).collect()
}

/// Whether the package's services run with the settings in `file`.
pub(crate) fn is_packaged(file: &Path) -> bool {
    has_systemd() && file.canonicalize().is_ok_and(|file| file.starts_with(SETTINGS))
}

/// Runs `systemctl` with these `options` for the `services` of `machine`.
fn control(options: &[&str], machine: &str, services: &[Service]) -> Result<(), Failure> {
    let units = Vec::from_iter(services.iter().map(|it| format!("{}@{machine}.service", it.0)));
    systemctl(&Vec::from_iter(
        options.iter().copied().chain(units.iter().map(String::as_str)),
    ))
}

/// Returns before a node serves, because that may need other hosts.
pub fn restart(site: &Site, services: &[Service]) -> Result<(), Failure> {
    let names = |name: &dyn Fn(&Service) -> String| {
        Vec::from_iter(services.iter().filter(|it| **it != RECORDER).map(name)).join(" and ")
    };
    if !is_packaged(&site.file) {
        return step(format!("now restart {}\n", names(&|it| format!("`quorate {}`", it.1))));
    }
    control(&["restart", "--no-block"], &site.machine, services)?;
    // This waits for the job above, so the next host finds the new member.
    if services.contains(&MEMBER) {
        control(&["start"], &site.machine, &[MEMBER])?;
    }
    step(format!(
        "restarting {}, which takes some seconds\n",
        names(&|it| format!("{}@{}", it.0, site.machine))
    ))
}
