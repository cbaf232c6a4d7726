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
    /// The URL of the store [default: the store in the settings]
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Timeout for reaching the store
    #[arg(long = "timeout", value_name = "SECONDS", value_parser = seconds, default_value = "10")]
    time_limit: Duration,
    /// The quorate binary of the earlier release that ran the machine; it is needed to execute the log entries after
    /// the newest checkpoint [default: search /usr/lib/quorate and PATH]
    #[arg(long, value_name = "PATH")]
    old_program: Option<PathBuf>,
    /// If the old binary is not available, convert the newest checkpoint, and discard everything that the guest did
    /// after that checkpoint
    #[arg(long)]
    accept_data_loss: bool,
    /// Convert only the disks; the guest then boots as after a power failure
    #[arg(long)]
    boot_from_disks: bool,
    /// Upgrade the tables even if the database has other machines that need converting; those machines cannot run until
    /// you convert them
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
