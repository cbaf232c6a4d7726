//! `quorate snapshot`: each command goes into the log, and waits until this node's machine has carried it out.

use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

use clap::{Args, Subcommand};
use comfy_table::Table;
use machine::{SNAPSHOTS_MAX, SnapshotInfo};
use quorate_guest::settings::Config;
use quorate_manage::room;
use quorate_manage::waiting::ask_soon;
use quorate_manage::waiting::poll;
use quorate_membership::budget::Work;
use quorate_node::admin::Client;
use quorate_protocol::log::{Act, SnapshotCommand, SnapshotName, SnapshotVerb};

use super::admin::ButtonArgs;
use super::{Exit, Failure};
use crate::output::{print, print_json, progress};
use crate::values::seconds;

/// After so long it says what it waits for.
const TELL_AFTER: Duration = Duration::from_secs(5);

/// What `quorate snapshot` can do.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Save the guest's memory and disks under a name, while the guest keeps running
    Create {
        #[command(flatten)]
        change: ChangeArgs,
        /// Create the snapshot even if a host has too little free disk space for it
        #[arg(long)]
        force: bool,
    },
    /// List the snapshots, oldest first
    List(ListArgs),
    /// Revert the guest to a snapshot; the guest loses everything that it has done since the snapshot
    #[command(alias = "restore", alias = "rollback")]
    Revert(ChangeArgs),
    /// Delete a snapshot
    Delete(ChangeArgs),
}

/// Arguments of `list`.
#[derive(Debug, Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    socket: super::admin::SocketArgs,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

/// Arguments of the others.
#[derive(Debug, Args)]
pub(super) struct ChangeArgs {
    /// The snapshot's name, which may contain letters, digits and the characters . _ : -
    name: SnapshotName,
    #[command(flatten)]
    node: ButtonArgs,
    /// How long to wait for the operation to finish
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "600")]
    wait: Duration,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) fn snapshot(command: &Command, config: impl FnOnce() -> Result<Config, Failure>) -> Result<(), Failure> {
    let (verb, arguments) = match command {
        Command::List(arguments) => return list(&snapshots(&arguments.socket.path(config)?)?, arguments.json),
        Command::Create { change, .. } => (SnapshotVerb::Create, change),
        Command::Revert(arguments) => (SnapshotVerb::Revert, arguments),
        Command::Delete(arguments) => (SnapshotVerb::Delete, arguments),
    };
    let (socket, name) = (arguments.node.socket.path(config)?, arguments.name.as_str());
    let all = snapshots(&socket)?;
    let before = all.iter().find(|it| it.name == name);
    check(verb, name, &all)?;
    if let Command::Create { force, .. } = command {
        let status = room::fresh_status(&socket)?;
        room::needs_running_guest(&status)?;
        if !force && before.is_none() {
            room::refuse("a snapshot", &room::lacks(&status, Work::Snapshot))?;
        }
    }
    // An interrupted `create` goes on in the machine.
    if verb != SnapshotVerb::Create || before.is_none() {
        let name = arguments.name.clone();
        let command = SnapshotCommand { verb, name };
        let signer = arguments.node.operator.key().signer(&socket)?;
        let order = signer.map(|mut signer| signer.sign(Act::Snapshot(command.clone())));
        Client::connect(&socket)?.snapshot(command, order)?;
    }
    let after = wait(&socket, arguments, |now| match verb {
        SnapshotVerb::Create => now.is_some_and(|it| it.complete),
        SnapshotVerb::Revert => now.map(|it| it.reverts) > before.map(|it| it.reverts),
        SnapshotVerb::Delete => now.is_none(),
    })?;
    let text = match verb {
        _ if arguments.json => return print_json(&after.as_ref().or(before)),
        SnapshotVerb::Create => format!("snapshot {name} was created\n"),
        SnapshotVerb::Revert if before.is_some_and(|it| it.boots) => {
            format!("the guest boots from the disks of snapshot {name}, because it has got other devices since\n")
        }
        SnapshotVerb::Revert => format!("the guest was reverted to snapshot {name}\n"),
        SnapshotVerb::Delete => format!("snapshot {name} was deleted\n"),
    };
    print(text.as_bytes())
}

fn snapshots(socket: &Path) -> Result<Vec<SnapshotInfo>, Failure> {
    ask_soon("the snapshots", || Client::connect(socket)?.snapshots())
}

/// Refuses what the machine would ignore.
fn check(verb: SnapshotVerb, name: &str, all: &[SnapshotInfo]) -> Result<(), Failure> {
    let (found, unfinished) = (
        all.iter().find(|it| it.name == name),
        all.iter().find(|it| !it.complete),
    );
    let usage = |what: String, fix: &str| Err(Failure::new(Exit::Usage, what, fix));
    match (verb, found, unfinished) {
        (SnapshotVerb::Create, Some(found), _) if found.complete => usage(
            format!("there is a snapshot {name} already"),
            "choose another name, or delete that one first",
        ),
        (SnapshotVerb::Create, Some(_), _) | (SnapshotVerb::Delete, Some(_), _) => Ok(()),
        (SnapshotVerb::Revert | SnapshotVerb::Delete, None, _) => usage(
            format!("there is no snapshot {name}"),
            "`quorate snapshot list` shows the names",
        ),
        (_, _, Some(other)) => Err(Failure::new(
            Exit::Temporary,
            format!("snapshot {} is still being created", other.name),
            "wait until it is complete, or delete it",
        )),
        (SnapshotVerb::Create, ..) if all.len() >= SNAPSHOTS_MAX => usage(
            format!("the machine has {SNAPSHOTS_MAX} snapshots, and can have no more"),
            "delete one",
        ),
        _ => Ok(()),
    }
}

/// The snapshot that `arguments` name, when the command `is_done`.
fn wait(
    socket: &Path,
    arguments: &ChangeArgs,
    is_done: impl Fn(Option<&SnapshotInfo>) -> bool,
) -> Result<Option<SnapshotInfo>, Failure> {
    let (name, progress) = (arguments.name.as_str(), progress("snapshot", 0));
    let (mut was_listed, mut answered_at) = (false, Some(Instant::now()));
    let mut pause = Ok(());
    let done = poll(arguments.wait, || {
        // The node falls behind during a long revert.
        let Ok(all) = Client::connect(socket).and_then(Client::snapshots) else {
            if answered_at.take_if(|at| at.elapsed() >= TELL_AFTER).is_some() {
                progress.suspend(|| eprintln!("waiting for this host's node, which is behind or does not run"));
            }
            return None;
        };
        let now = all.into_iter().find(|it| it.name == name);
        progress.set_position(now.as_ref().map_or(0, |it| it.bytes));
        let is_gone = std::mem::replace(&mut was_listed, now.is_some()) && now.is_none();
        answered_at = Some(Instant::now());
        if now.as_ref().is_some_and(|it| !it.complete) && !is_done(None) {
            let status = Client::connect(socket).and_then(Client::status);
            pause = status.map_or(Ok(()), |status| room::needs_running_guest(&status));
        }
        (is_gone || pause.is_err() || is_done(now.as_ref())).then_some(now)
    });
    progress.finish_and_clear();
    pause?;
    if matches!(done, Some(None)) && !is_done(None) {
        return Err(Failure::new(
            Exit::Temporary,
            format!("snapshot {name} was deleted meanwhile"),
            "`quorate snapshot list` shows the others",
        ));
    }
    let what = format!("the command is not done after {} s", arguments.wait.as_secs());
    let fix = "it may still take effect: see `quorate snapshot list` and `quorate status`";
    done.ok_or_else(|| Failure::new(Exit::Temporary, what, fix))
}

fn list(all: &[SnapshotInfo], json: bool) -> Result<(), Failure> {
    if json {
        return print_json(&all);
    }
    if all.is_empty() {
        return print(b"the machine has no snapshots\n");
    }
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(["snapshot", "created", "size", "state"]);
    for snapshot in all {
        let state = match snapshot {
            SnapshotInfo { complete: false, .. } => "being created",
            SnapshotInfo { boots: true, .. } => "disks only: the guest has other devices now",
            _ => "complete",
        };
        let size = format!("{} MiB", snapshot.bytes.div_ceil(1 << 20));
        let created =
            humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_nanos(snapshot.created_ns)).to_string();
        table.add_row([&snapshot.name, &created, &size, state]);
    }
    print(format!("{}\n", table.trim_fmt()).as_bytes())
}
