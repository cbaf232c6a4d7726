//! `quorate db recover`.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use quorate_guest::copy::Directory;
use quorate_guest::settings::Config;
use quorate_manage::recover::{self, Recovered, Recovery};

use crate::Failure;
use crate::output::{print, print_json};
use crate::values::seconds;

/// What to recover from.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// Recover into this database; afterwards, set `store` to the same URL on every host [default: the store in the
    /// settings]
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Continue even if some of the guest's recent work will or may be lost; without this option, the command only
    /// prints what would be lost
    #[arg(long)]
    accept_data_loss: bool,
    /// Keep the store's log as it is, and make the nodes discard the log entries that the store does not have
    #[arg(long, conflicts_with_all = ["store", "replace"])]
    from_database: bool,
    /// Replace the store's log and checkpoints even if no entry is missing; use this option if they are damaged
    #[arg(long)]
    replace: bool,
    /// Give up on damaged blocks of which no host has an intact copy; the guest gets an I/O error when it reads them.
    /// Stop all nodes first
    #[arg(long, conflicts_with = "from_database")]
    skip_damaged: bool,
    /// Timeout for reaching the store
    #[arg(long = "timeout", value_name = "SECONDS", value_parser = seconds, default_value = "20")]
    time_limit: Duration,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) fn recover(it: &RecoverArgs, file: &Path) -> Result<(), Failure> {
    let config = &Config::at_start(file)?;
    let recovery = Recovery {
        store: it.store.clone(),
        accept_data_loss: it.accept_data_loss,
        from_database: it.from_database,
        replace: it.replace,
        skip_damaged: it.skip_damaged,
        time_limit: it.time_limit,
    };
    recover::recover(&recovery, (file, config), |recovered| match recovered {
        _ if it.json => print_json(&recovered),
        None => print(b"the database has all that this node has run: there is nothing to recover\n"),
        Some(recovered) => print(show(&recovered, config).as_bytes()),
    })
}

fn show(recovered: &Recovered, config: &Config) -> String {
    let Recovered {
        entry, time, losses, ..
    } = recovered;
    let lost = match &losses[..] {
        [] => "nothing is lost".to_owned(),
        losses => losses.join("\n"),
    };
    let next = match recovered.has_moved {
        true => "now set `store` to this database on every host, and restart the nodes",
        false if recovered.is_rescued => "now start the nodes",
        false => "running nodes resume automatically",
    };
    let mut text = format!("the machine resumes after entry {entry}, of {time} by the guest's clock\n{lost}\n{next}\n");
    if recovered.is_rescued && config.cluster.current_nodes().count() > 2 {
        let own = &config.node;
        text += &format!(
            "only this node has voted for that state, so each host that remains needs `invited_by = {own:?}` in its node.toml\n"
        );
    }
    if recovered.is_unverifiable {
        let copy = Directory::of(&config.state_dir, &config.cluster.machine);
        let copy = copy.path().display();
        text += &format!("the votes for the checkpoint are lost: copy {copy} to each host that has no copy\n");
    }
    text
}
