//! `quorate backup`: makes, lists and verifies backups.

mod mend;
pub(super) mod restore;

use std::io::ErrorKind;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use comfy_table::Table;
use indicatif::HumanBytes;
use quorate_guest::backup::{BackupError, Backups, Manifest, Origin, Taken};
use quorate_guest::copy::Directory;
use quorate_guest::explain::rfc3339;
use quorate_guest::recovery::restore::Plan;
use quorate_guest::settings::Config;
use quorate_history::Event;
use quorate_manage::backup::{Gathered, chosen, gather};
use quorate_node::admin::{self, NodeState};
use quorate_node::node::scheduling::yield_to_others;
use serde::Serialize;

use super::{Exit, Failure};
use crate::output::{print, print_json, progress};
use quorate_manage::events::post;

/// File systems and file managers leave these in an empty directory.
const OF_SYSTEMS: [&str; 4] = ["lost+found", "Thumbs.db", "desktop.ini", "System Volume Information"];
const CHECKPOINT_WITHIN: Duration = Duration::from_secs(30);

/// What to back up, and where to.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct BackupArgs {
    #[command(subcommand)]
    command: Option<BackupCommand>,
    /// The directory of this machine's backups; it is created if it does not exist
    #[arg(required = true)]
    directory: Option<PathBuf>,
    /// Afterwards, remove all but this many backups, the newest ones [default: keep all]
    #[arg(long, value_name = "COUNT")]
    keep: Option<NonZeroUsize>,
    /// Back up what this node has, even if it does not serve, and so may be far behind
    #[arg(long)]
    force: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// List the backups in a directory
    List(LookArgs),
    /// Read all data of the backups in a directory, and check that a node would load each
    Verify(LookArgs),
    /// Take this host's damaged blocks from the backups in a directory; its node must be stopped
    Mend(mend::MendArgs),
}

#[derive(Debug, Args)]
struct LookArgs {
    /// The directory of backups
    directory: PathBuf,
    /// Only this backup [default: all]
    name: Option<String>,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

/// One backup, for people and scripts.
#[derive(Debug, Default, Serialize)]
struct Listed {
    name: String,
    machine: String,
    node: String,
    entry: u64,
    /// The guest's.
    time: String,
    /// Before compression, and with what it shares with other backups.
    bytes: u64,
    fault: Option<String>,
}

impl Listed {
    fn new(name: &str, manifest: &Manifest) -> Listed {
        Listed {
            name: name.to_owned(),
            machine: manifest.machine.clone(),
            node: manifest.node.clone(),
            entry: manifest.entry.0,
            time: rfc3339(manifest.time),
            bytes: manifest.bytes(),
            fault: None,
        }
    }
}

#[derive(Debug, Serialize)]
struct Made {
    #[serde(flatten)]
    backup: Listed,
    added_bytes: u64,
    removed: Vec<String>,
}

pub(super) fn backup(arguments: &BackupArgs, file: impl Fn() -> Result<PathBuf, Failure>) -> Result<(), Failure> {
    let note = |failure: &Failure| {
        file().map(|file| {
            post(
                &file,
                Event::BackupFailed {
                    why: failure.what().into(),
                },
            )
        })
    };
    match (&arguments.command, &arguments.directory) {
        (Some(BackupCommand::List(look)), _) => list(look, false),
        (Some(BackupCommand::Verify(look)), _) => {
            list(look, true).inspect_err(|it| drop((it.exit == Exit::Data).then(|| note(it))))
        }
        (Some(BackupCommand::Mend(from)), _) => mend::mend(from, &Config::in_force(&file()?)?),
        (None, directory) => {
            make(arguments, directory.as_deref().expect("clap requires it"), &file()?).inspect_err(|it| drop(note(it)))
        }
    }
}

fn make(arguments: &BackupArgs, directory: &Path, file: &Path) -> Result<(), Failure> {
    let config = quorate_manage::in_force::settings(file)?.in_force;
    check_directory(directory)?;
    let state = admin::client::status(&config.admin.socket).map(|status| NodeState::from(status.readiness));
    if !arguments.force && !matches!(state, Ok(NodeState::Ready | NodeState::Draining | NodeState::EdgeUnfit)) {
        let state = state.map_or_else(|error| error.to_string(), |state| format!("it is {state}"));
        let what = format!("this node's copy of the machine may be out of date ({state})");
        return Err(Failure::new(Exit::Temporary, what, "use another host, or add --force"));
    }
    yield_to_others();
    let copy = &Directory::of(&config.state_dir, &config.cluster.machine);
    wait_for_checkpoint(&config);
    wait_for_hardware(&config, copy)?;
    let Gathered { texts, files, of_root } = gather(file, &config)?;
    let origin = Origin {
        machine: &config.cluster.machine,
        node: &config.node,
        keys: config.cluster.public_keys()?,
        copy,
        texts,
        files,
    };
    let backups = Backups::create(directory)?;
    let (taken, mut removed) = take(&backups, (&origin, &config, &of_root), arguments.keep)?;
    post(
        file,
        Event::Backup {
            name: (&taken.name).into(),
        },
    );
    // Only the status would lack it.
    let _ = admin::Client::connect(&config.admin.socket).and_then(|node| node.backed_up(taken.manifest.entry.0));
    if let Some(count) = arguments.keep {
        removed.extend(backups.keep(count.get())?);
    }
    let made = Made {
        backup: Listed::new(&taken.name, &taken.manifest),
        added_bytes: taken.added_bytes,
        removed,
    };
    if arguments.json {
        return print_json(&made);
    }
    let (
        Listed {
            name, machine, entry, ..
        },
        added,
    ) = (&made.backup, HumanBytes(made.added_bytes));
    let removed: String = made.removed.iter().map(|name| format!("removed: {name}\n")).collect();
    let directory = std::path::absolute(directory).unwrap_or_default();
    let directory = directory.display();
    print(
        format!("backup {name} has {machine} after entry {entry}, and has added {added} to {directory}\n{removed}")
            .as_bytes(),
    )
}

/// Reads all of the backups called `names`, and returns why each cannot be restored.
fn verify(backups: &Backups, names: &[String]) -> Vec<Option<BackupError>> {
    let progress = progress("reading the backups", 0);
    let faults = backups.verify(names, |bytes| progress.inc(bytes));
    progress.finish_and_clear();
    let proved =
        |(fault, name): (Option<_>, &String)| fault.or_else(|| quorate_manage::restore::prove(backups, name).err());
    faults.into_iter().zip(names).map(proved).collect()
}

/// Makes a backup. If it replaces an older one, all of it is read from the medium, also what it shares with that.
fn take_one(
    backups: &Backups,
    (origin, config, of_root): (&Origin<'_>, &Config, &[PathBuf]),
    keep: Option<NonZeroUsize>,
) -> Result<Taken, BackupError> {
    let progress = progress("reading the machine", 0);
    let taken = backups.take_checked(origin, config, of_root, |bytes| progress.inc(bytes));
    progress.finish_and_clear();
    let (taken, count) = (taken?, backups.names()?.len());
    if keep.is_some_and(|keep| count > keep.get())
        && let Some(fault) = verify(backups, std::slice::from_ref(&taken.name)).remove(0)
    {
        backups.withdraw(&taken.name)?;
        return Err(fault);
    }
    Ok(taken)
}

/// The same. On a full disk, the backups that `keep` would remove afterwards go first, if the newest is sound. Returns their names.
fn take(
    backups: &Backups,
    from: (&Origin<'_>, &Config, &[PathBuf]),
    keep: Option<NonZeroUsize>,
) -> Result<(Taken, Vec<String>), Failure> {
    let attempt = || match take_one(backups, from, keep) {
        Err(error @ BackupError::Damaged { .. }) => {
            eprintln!("warning: {error}; it is written again, but check the medium");
            take_one(backups, from, keep)
        }
        taken => taken,
    };
    let is_full = |error: &BackupError| {
        let full = [ErrorKind::StorageFull, ErrorKind::QuotaExceeded];
        matches!(error, BackupError::File { error, .. } if full.contains(&error.kind()))
    };
    let (mut taken, mut removed) = (attempt(), Vec::new());
    if let Some(count) = keep.filter(|_| taken.as_ref().is_err_and(is_full)) {
        backups.drop_incoming()?;
        if verify(backups, backups.names()?.pop().as_slice())
            .iter()
            .all(Option::is_none)
        {
            removed = backups.keep((count.get() - 1).max(1))?;
        }
        taken = attempt();
    }
    match taken {
        Err(error) if is_full(&error) => {
            backups.drop_incoming()?;
            removed.iter().for_each(|name| eprintln!("removed: {name}"));
            let fix = "the disk must hold a new backup beside the ones that stay: make room, or name fewer with --keep";
            let what = error.to_string();
            Err(Failure::new(Failure::from(error).exit, what, fix))
        }
        taken => Ok((taken?, removed)),
    }
}

/// Refuses a directory whose file system is not mounted, and one that has other files and never had a backup.
fn check_directory(directory: &Path) -> Result<(), Failure> {
    if let Some(point) = quorate_host::mounts::missing_above(directory, true) {
        let what = format!(
            "{} is not mounted, so the backup would go to this host's own disk",
            point.display()
        );
        return Err(Failure::new(
            Exit::Temporary,
            what,
            "mount it, or name another directory",
        ));
    }
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let names: Vec<String> = entries
        .map(|it| it.file_name().to_string_lossy().into_owned())
        .collect();
    let is_ours = |name: &String| ["chunks", "incoming"].contains(&name.as_str());
    match names
        .iter()
        .find(|name| !name.starts_with(['.', '@', '#', '$']) && !OF_SYSTEMS.contains(&name.as_str()))
    {
        Some(other) if !names.iter().any(is_ours) => {
            let what = format!("{} has other files, such as {other:?}", directory.display());
            Err(Failure::new(Exit::Usage, what, "name a new or empty directory"))
        }
        _ => Ok(()),
    }
}

/// Without one, the backup has more of the log, and is as whole.
fn wait_for_checkpoint(config: &Config) {
    let waits = || {
        admin::Client::connect(&config.admin.socket)
            .and_then(admin::Client::awaits_checkpoint)
            .unwrap_or(false)
    };
    if waits() {
        eprintln!("waiting for a new checkpoint, so that a restore need not replay for long");
        while waits() {
            std::thread::sleep(CHECKPOINT_WITHIN / 60);
        }
    }
}

/// A backup has the files of the present hardware, so its checkpoint must be of that, too.
fn wait_for_hardware(config: &Config, copy: &Directory) -> Result<(), Failure> {
    let (Some(hardware), Some(genesis), begun) = (config.cluster.hardware(), copy.genesis(), Instant::now()) else {
        return Ok(());
    };
    let is_old = || Plan::best(copy, &genesis, None).first.index.0 <= hardware.entry;
    if is_old() {
        let _ = admin::Client::connect(&config.admin.socket).and_then(admin::Client::wish_checkpoint); // the wait fails then
    }
    while is_old() {
        if begun.elapsed() > CHECKPOINT_WITHIN {
            let what = "this node has no checkpoint since the guest got other hardware";
            return Err(Failure::new(
                Exit::Temporary,
                what,
                "see `quorate status`, or use another host",
            ));
        }
        std::thread::sleep(CHECKPOINT_WITHIN / 60);
    }
    Ok(())
}

fn list(arguments: &LookArgs, verifies: bool) -> Result<(), Failure> {
    let backups = Backups::open(&arguments.directory)?;
    let names = chosen(&backups, &arguments.directory, arguments.name.as_deref())?;
    let listed = |name: &String| match backups.manifest(name) {
        Ok(manifest) => Listed::new(name, &manifest),
        Err(error) => Listed {
            name: name.clone(),
            fault: Some(error.to_string()),
            ..Listed::default()
        },
    };
    let mut all: Vec<Listed> = names.iter().map(listed).collect();
    if verifies {
        for (listed, fault) in all.iter_mut().zip(verify(&backups, &names)) {
            listed.fault = fault.map(|error| error.to_string());
        }
    }
    match arguments.json {
        true => print_json(&all),
        false => print(show(&all, if verifies { "sound" } else { "" }).as_bytes()),
    }?;
    match all.iter().filter(|listed| listed.fault.is_some()).count() {
        0 => Ok(()),
        count => Err(Failure::new(
            Exit::Data,
            format!("{count} of {} backups cannot be restored", all.len()),
            "check the medium, and make a new backup: it writes the damaged data again if the machine still has it",
        )),
    }
}

fn show(all: &[Listed], without_fault: &str) -> String {
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(["backup", "machine", "entry", "size", ""]);
    for listed in all {
        let (entry, size) = (listed.entry.to_string(), HumanBytes(listed.bytes).to_string());
        let state = listed.fault.as_deref().unwrap_or(without_fault);
        table.add_row([&listed.name, &listed.machine, &entry, &size, state]);
    }
    format!("{}\n", table.trim_fmt())
}
