//! `quorate db`: checks and maintains the database.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use quorate_guest::copy::holders;
use quorate_guest::explain::rfc3339;
use quorate_guest::settings::Config;
use quorate_manage::recover::last_row;
use quorate_manage::waiting::runtime;
use quorate_protocol::log::{CodecError, Entry, LogError};
use quorate_store::{self as store, Missing, Verdict};

use crate::log::{StoreArgs, Target, verify};
use crate::migrate::{MigrateArgs, migrate};
use crate::output::{findings_table, print, wrong};
use crate::values::seconds;
use crate::{Exit, Failure};

#[derive(Debug, Subcommand)]
pub(super) enum DbCommand {
    /// Create the store's tables or upgrade them to this version's schema, and convert a machine from an earlier
    /// release
    Migrate(MigrateArgs),
    /// Permanently delete a machine from the store: its log, its checkpoints and the saved states of evicted nodes.
    /// Stop the machine's nodes first
    Remove {
        /// The machine's name
        name: String,
        /// Delete the machine; without this option, only show what would be deleted
        #[arg(long)]
        yes: bool,
        /// The URL of the store [default: the store in the settings]
        #[arg(long, value_name = "URL")]
        store: Option<String>,
        /// Timeout for reaching the store
        #[arg(long = "timeout", value_name = "SECONDS", value_parser = seconds, default_value = "10")]
        time_limit: Duration,
    },
    /// Move the running machine to another store; clients keep their connections
    Move(super::moving::MoveArgs),
    /// Recover the store: write the nodes' newest state to an empty, outdated or different store
    Recover(super::recover::RecoverArgs),
    /// Check whether the store is suitable for quorate, and verify the replicated log as `quorate log verify` does
    Check {
        #[command(flatten)]
        store: StoreArgs,
        /// Print the report as JSON
        #[arg(long)]
        json: bool,
    },
}

pub(super) fn db(
    command: &DbCommand,
    settings: Result<PathBuf, Failure>,
    config: impl FnOnce() -> Result<Config, Failure>,
) -> Result<(), Failure> {
    match command {
        DbCommand::Migrate(arguments) => migrate(arguments, settings),
        DbCommand::Remove {
            name,
            yes,
            store,
            time_limit,
        } => {
            let url = match store {
                Some(url) => url.clone(),
                None => config()?.cluster.store.url(),
            };
            if *yes {
                let removed = runtime()?.block_on(store::remove(&url, name, *time_limit))?;
                return print(format!("removed: {}\n", removed.join(", ")).as_bytes());
            }
            let last = runtime()?.block_on(last_entry(&url, name, *time_limit))?;
            let text = format!("{name} would be removed permanently: its log ends with {last}\n");
            print(text.as_bytes())?;
            Err(Failure::new(
                Exit::Usage,
                "nothing was removed",
                "add --yes to remove it",
            ))
        }
        DbCommand::Move(arguments) => super::moving::run(arguments, &settings?, &config()?),
        DbCommand::Recover(arguments) => super::recover::recover(arguments, &settings?),
        DbCommand::Check { store, json } => {
            let config = (!store.is_named()).then(config).transpose()?;
            let mut target = store.target_of(config.as_ref().map(|config| &config.cluster))?;
            target.holders = config.as_ref().and_then(holders);
            check(&target, config.as_ref(), *json)
        }
    }
}

/// The last entry, in words.
async fn last_entry(url: &str, machine: &str, time_limit: Duration) -> Result<String, LogError> {
    let log = store::open(url, machine, time_limit, Missing::Refuse).await?;
    let row = last_row(&log).await?;
    let index = row.index;
    match Entry::decode(&row) {
        Ok(last) => Ok(format!(
            "entry {}, at {} by the guest's clock",
            index.0,
            rfc3339(last.grant.until)
        )),
        Err(CodecError::FirstFormat) => Ok(format!("entry {}, in the format of an earlier release", index.0)),
        Err(error) => Err(error.at(index)),
    }
}

/// A table of what an operator must know, and then the log.
fn check(target: &Target, config: Option<&Config>, json: bool) -> Result<(), Failure> {
    let mut findings = runtime()?.block_on(store::survey(&target.url, &target.machine, target.time_limit))?;
    let standing = config.and_then(|config| quorate_manage::check::recovery::standing(config, target.time_limit));
    let lacks = standing.as_ref().filter(|found| found.verdict == Verdict::Wrong);
    let lacks = lacks.map(|found| Failure::new(Exit::Config, &found.found, &found.remedy));
    findings.extend(standing);
    if !json {
        print(format!("{}\n", findings_table(&findings)).as_bytes())?;
    }
    match runtime()?.block_on(target.open()) {
        Err(error)
            if error.is_missing()
                && let Some(lacks) = lacks =>
        {
            return Err(lacks);
        }
        Err(LogError::Machine(what)) if !json => {
            print(format!("{what}: the first `quorate run` creates it\n").as_bytes())?
        }
        _ => verify(target, json, Some(&findings))?,
    }
    match wrong(&findings) {
        0 => Ok(()),
        count => Err(Failure::new(
            Exit::Config,
            format!("{count} checks of the database failed"),
            "see the table, and docs/how-to/database.md",
        )),
    }
}
