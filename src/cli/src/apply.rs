//! `quorate guest apply`: gives the running machine what cluster.toml says now.
//!
//! It is an upgrade to the version that runs. The order carries this host's outline, and the switch counts only if the other hosts'
//! settings say the same.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_guest::config::{Config, all_external};
use quorate_guest::state::{DeviceConfig, DeviceConfigError, NetworkConfig};
use quorate_node::admin::Client;
use quorate_node::lan::{Floating, floating};
use quorate_node::node::build;
use quorate_protocol::log::Step;

use super::config::apply_own;
use super::config::change::{Change, ChangeArgs};
use super::init::network::check_free;
use super::operator::OperatorArgs;
use super::upgrade::{Purpose, Upgrade};
use super::verdict::{Past, judge};
use super::{Exit, Failure, print, seconds};

/// How a Linux guest finds a new device.
pub(super) const RESCAN: &str = "the guest finds new devices when it boots, or when it scans its bus; in Linux:\n  \
    echo 1 > /sys/bus/pci/rescan   # on a PC, or with virtio = \"pci\"\n  \
    cd /sys/bus/platform; for d in devices/*virtio*; do echo ${d#*/} > drivers_probe; done   # otherwise\n";
pub(super) const WITH_PORTS: &str =
    "with ports, a PC gets the faster revision 2 of its processor; this machine then cannot go back to version 0.2.0\n";

/// Arguments of `guest apply`.
#[derive(Debug, Args)]
pub(super) struct ApplyArgs {
    /// Only print the changes to disks and networks
    #[arg(long)]
    dry_run: bool,
    /// Timeout for the nodes to respond
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "300")]
    wait: Duration,
    #[command(flatten)]
    operator: OperatorArgs,
}

/// `file`: the node's settings.
pub(super) fn apply(arguments: &ApplyArgs, file: PathBuf) -> Result<(), Failure> {
    let config = Config::load(&file)?;
    if config.cluster.revision.is_none() {
        return apply_by_shadows(arguments, &config);
    }
    // The log has settings, which must follow.
    let arguments = ChangeArgs {
        dry_run: arguments.dry_run,
        wait: arguments.wait,
        json: false,
        socket: Default::default(),
        operator: arguments.operator.clone(),
    };
    let mut change = Change::begin(&arguments, || Ok(file))?;
    change.opens_ports = true;
    apply_own(&mut change)
}

fn apply_by_shadows(arguments: &ApplyArgs, config: &Config) -> Result<(), Failure> {
    let socket = &config.admin.socket;
    let Some(present) = device_config(config)? else {
        return Err(Failure::new(
            Exit::Config,
            "this machine was created by a version without `guest apply`",
            "`quorate upgrade --try` and `quorate upgrade` apply all settings but [guest] and [network]",
        ));
    };
    let status = Client::connect(socket)?.status()?;
    let mut wanted = wanted(config, &present)?;
    // A node that names no speaker runs a version with only the first revision of the translation.
    let is_first = |config: &DeviceConfig| *config == config.clone().in_first_revision();
    if status.speaker.is_none() && is_first(&present) && !is_first(&wanted) {
        wanted = wanted.in_first_revision();
        print(b"the running version has only revision 1 of the translation: run this command again after `quorate upgrade`\n")?;
    }
    if Client::connect(socket)?.knows_ports()? {
        wanted = wanted.with_ports();
    }
    let changes = present.changes_to(&wanted)?;
    check_new_addresses(config, &present)?;
    match &changes[..] {
        [] => print(b"disks and networks stay as they are\n")?,
        lines => print(format!("{}\n", lines.join("\n")).as_bytes())?,
    }
    if wanted.has_ports() && !present.has_ports() {
        print(WITH_PORTS.as_bytes())?;
    }
    if arguments.dry_run {
        return Ok(());
    }
    let status = status.upgrade;
    if let Some(trial) = status.trial {
        let what = format!(
            "a shadow run of version {} is in progress: an upgrade, or another `guest apply`",
            trial.version
        );
        let fix = "wait until it finishes; if it was interrupted, cancel it with `quorate upgrade --cancel`";
        return Err(Failure::new(Exit::Temporary, what, fix));
    }
    let version = status.version.unwrap_or_else(|| build::version().clone());
    let upgrade = Upgrade {
        socket: socket.clone(),
        version: version.clone(),
        purpose: Purpose::Settings,
        operator: &arguments.operator,
        wait: arguments.wait,
    };
    let outline = wanted.encode();
    let switched = upgrade
        .try_it(Step::Change { version, outline })
        .and_then(|()| upgrade.switch(false));
    if switched.is_err() {
        // Each host would go on running the guest twice.
        let _ = upgrade.cancel(); // the first failure is the one to tell
    }
    switched?;
    if !self::device_config(config)?.is_some_and(|now| now.says_the_same(&wanted)) {
        let what = "another shadow run was started in the meantime, and the machine has switched to that one";
        return Err(Failure::new(Exit::Temporary, what, "run this command again"));
    }
    print(b"the machine runs with the new settings\n")?;
    match wanted.devices() > present.devices() {
        true => print(RESCAN.as_bytes()),
        false => Ok(()),
    }
}

/// A new floating address must be free, as for `quorate init`.
pub(super) fn check_new_addresses(config: &Config, present: &DeviceConfig) -> Result<(), Failure> {
    let translations = present.networks().filter_map(NetworkConfig::translation);
    let old: Vec<IpAddr> = translations
        .flat_map(|(nat, options)| all_external(nat, options))
        .collect();
    let nodes: Vec<IpAddr> = config.cluster.nodes.iter().map(|node| node.peer.ip()).collect();
    for Floating { interface, claim, .. } in floating(config) {
        let mut new = claim.addresses.into_iter().filter(|address| !old.contains(address));
        new.try_for_each(|address| check_free("network.external:", address, &interface, &nodes))?;
    }
    Ok(())
}

/// What the guest has, as this host's node says.
pub(super) fn device_config(config: &Config) -> Result<Option<DeviceConfig>, Failure> {
    device_config_at(&config.admin.socket)
}

/// The same, from the node at `socket`.
pub(super) fn device_config_at(socket: &std::path::Path) -> Result<Option<DeviceConfig>, Failure> {
    let encoded = match Client::connect(socket)?.device_config() {
        Err(error) if error.is_unknown_request() => None, // a program from before outlines
        answer => answer?,
    };
    Ok(encoded.as_ref().map(DeviceConfig::decode).transpose()?)
}

/// What the settings say, if the board takes it.
fn wanted(config: &Config, present: &DeviceConfig) -> Result<DeviceConfig, Failure> {
    let cluster = &config.cluster;
    let files = judge(cluster, Past::Known(present))?;
    Ok(files.device_config(cluster, Some(present)))
}

impl From<DeviceConfigError> for Failure {
    fn from(error: DeviceConfigError) -> Failure {
        Failure::new(Exit::Config, error.to_string(), error.fix())
    }
}
