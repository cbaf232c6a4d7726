//! `quorate db migrate`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_guest::convert::Choices;
use quorate_manage::migrate::{self, Migration};

use super::Failure;
use crate::values::seconds;

#[derive(Debug, Args)]
pub(super) struct MigrateArgs {
    /// The database [default: from the settings]
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Timeout for reaching the database
    #[arg(long = "timeout", alias = "patience", value_name = "SECONDS", value_parser = seconds, default_value = "10")]
    time_limit: Duration,
    /// The program that ran a machine of an earlier release; it executes the end of the log [default: look in /usr/lib/quorate and
    /// on PATH]
    #[arg(long, value_name = "PATH")]
    old_program: Option<PathBuf>,
    /// Without that program, convert the newest checkpoint, and discard what the guest did after it
    #[arg(long)]
    accept_data_loss: bool,
    /// Convert only the disks: the guest boots as after a power cut
    #[arg(long)]
    boot_from_disks: bool,
    /// Upgrade the tables although other machines in the database must be converted, too; they cannot run until then
    #[arg(long)]
    others_later: bool,
    /// Only print what a conversion would do
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn migrate(arguments: &MigrateArgs, settings: Result<PathBuf, Failure>) -> Result<(), Failure> {
    let migration = Migration {
        store: arguments.store.clone(),
        time_limit: arguments.time_limit,
        choices: Choices {
            old_program: arguments.old_program.clone(),
            accept_data_loss: arguments.accept_data_loss,
            boot_from_disks: arguments.boot_from_disks,
        },
        others_later: arguments.others_later,
        dry_run: arguments.dry_run,
    };
    migrate::migrate(&migration, settings)
}
