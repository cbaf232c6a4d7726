//! `quorate guest apply`: a short form of a change of the settings.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_manage::change::{Change, ChangeOptions, Scope};

use super::apply_own;
use crate::Failure;
use crate::operator::OperatorArgs;
use crate::values::seconds;

/// Arguments of `guest apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// Only print what would change
    #[arg(long)]
    dry_run: bool,
    /// Give the guest more memory or disk space even if a host has too little free memory or disk space
    #[arg(long)]
    force: bool,
    /// How long to wait for the nodes at each step of the change
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "300")]
    wait: Duration,
    #[command(flatten)]
    operator: OperatorArgs,
}

/// `file`: the node's settings.
pub(crate) fn apply(arguments: &ApplyArgs, file: PathBuf) -> Result<(), Failure> {
    let arguments = ChangeOptions {
        dry_run: arguments.dry_run,
        force: arguments.force,
        wait: arguments.wait,
        ..ChangeOptions::by(&arguments.operator.key())
    };
    super::change::tell(
        &apply_own(&mut Change::begin(&arguments, || Ok(file))?, Scope::Everything)?,
        false,
    )
}
