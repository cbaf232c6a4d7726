//! `quorate upgrade`.

use std::time::Duration;

use clap::Args;
use quorate_guest::settings::Config;
use quorate_host::build;
use quorate_manage::upgrade::Upgrade;
use quorate_protocol::log::Version;

use super::Failure;
use super::admin::SocketArgs;
use super::operator::OperatorArgs;
use crate::output::print;
use crate::values::seconds;

/// Arguments of `upgrade`.
#[derive(Debug, Args)]
pub(super) struct UpgradeArgs {
    /// The version to switch to; an older version rolls the machine back [default: the version of this program]
    #[arg(id = "to", value_name = "VERSION")]
    version: Option<Version>,
    /// Do not switch yet: start a shadow run, in which every node also runs the guest with that version and compares
    /// the states, and print the results
    #[arg(long = "try")]
    try_it: bool,
    /// Cancel the shadow run that --try started
    #[arg(long, conflicts_with_all = ["to", "try_it", "may_differ"])]
    cancel: bool,
    /// Switch even if that version computes a different guest state; the guest is paused while its memory is copied
    #[arg(long = "allow-divergence", conflicts_with = "try_it")]
    may_differ: bool,
    /// How long to wait for the nodes to respond
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "300")]
    wait: Duration,
    #[command(flatten)]
    socket: SocketArgs,
    #[command(flatten)]
    operator: OperatorArgs,
}

pub(super) fn upgrade(
    arguments: &UpgradeArgs,
    config: impl FnOnce() -> Result<Config, Failure>,
) -> Result<(), Failure> {
    let version = arguments.version.as_ref().unwrap_or(build::version());
    let mut own = None;
    let upgrade = Upgrade {
        socket: arguments.socket.path(|| Ok(own.insert(config()?).clone()))?,
        version: version.clone(),
        operator: arguments.operator.key(),
        wait: arguments.wait,
    };
    if !arguments.cancel {
        upgrade.check_versions(own.as_ref())?;
    }
    let said = if arguments.cancel {
        upgrade.cancel()?;
        "no shadow run is in progress now\n".to_owned()
    } else if arguments.try_it {
        upgrade.try_it()?;
        format!("`quorate upgrade {version}` cuts over to it\n")
    } else {
        upgrade.cut_over(arguments.may_differ)?;
        format!("the machine runs version {version}\n")
    };
    print(said.as_bytes())
}
