//! `quorate restore`: like `quorate init`, for a machine that goes on from a backup.
//!
//! The invitations are printed last, because a node that found the store empty would begin a new machine there. Until then they are in a
//! file beside the settings, by which a repeated command knows that it only has to write the store.
//!
//! A machine's name and addresses are in its log. So one that gets others, as `elsewhere` says, begins a new log.

mod elsewhere;
mod plan;

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_guest::backup::{BackupError, Backups, Item, Manifest};
use quorate_guest::explain::rfc3339;
use quorate_guest::settings::{Config, Store};
use quorate_node::node::{log_id, snapshot_times_file};
use quorate_protocol::log::signing::NodeKey;
use quorate_protocol::log::{Index, LogError};
use quorate_store::heartbeats::Heartbeats;
use quorate_store::{self as store, AnyLog, Missing};
use serde::{Deserialize, Serialize};

use crate::backup::{GUEST, SNAPSHOT_TIMES, chosen};
use crate::examine;
use crate::init::{self, built_in};
use crate::install::{self, Invitation, Invited, Prepared, RESTORING, SETTINGS, at};
use crate::report::{note, progress};
use crate::services::{MEMBER, start_services};
use crate::ssh::Ssh;
use crate::starting::{Starting, command_id};
use crate::waiting::runtime;
use crate::{Exit, Failure};
pub use elsewhere::Elsewhere;
use plan::{original, plan, settings};

/// The options of `quorate restore`.
#[derive(Default)]
pub struct Restore {
    pub directory: PathBuf,
    /// The backup; `None`: the newest.
    pub name: Option<String>,
    pub elsewhere: Elsewhere,
    /// Those that get new addresses.
    pub nodes: Vec<(String, SocketAddr)>,
    pub store: Option<String>,
    pub witness: Option<(String, SocketAddr)>,
    pub this: Option<String>,
    /// Something may answer at the address of a node of the original.
    pub force: bool,
    pub ssh: Option<Ssh>,
    pub time_limit: Duration,
}

/// What the file [`RESTORING`] has.
#[derive(Debug, Serialize, Deserialize)]
struct Begun {
    #[serde(flatten)]
    restored: Restored,
    /// The secret keys of all nodes, if the machine begins a new log.
    #[serde(default)]
    signers: Vec<[u8; 32]>,
}

/// What is printed.
#[derive(Debug, Serialize, Deserialize)]
pub struct Restored {
    pub backup: String,
    pub machine: String,
    pub entry: u64,
    pub time: String,
    pub invitations: Vec<Invited>,
}

/// The restore is complete only when `deliver` has passed the invitations on.
pub fn restore(arguments: &Restore, deliver: impl FnOnce(&Restored) -> Result<(), Failure>) -> Result<(), Failure> {
    let backups = Backups::open(&arguments.directory)?;
    let (name, manifest, begun) = choose(arguments, &backups)?;
    let machine = arguments.elsewhere.machine(&manifest.machine)?;
    let (directory, is_copy) = (Path::new(SETTINGS).join(machine), *machine != manifest.machine);
    let unfinished = directory.join(RESTORING);
    let command = command_id(&("restore", &name));
    if let Some(left) = Starting::left_by(&command, machine).filter(|_| begun.is_none())
        && let Ok(restored) = serde_json::from_str(&left.told)
    {
        deliver(&restored)?;
        return left.finish(machine, false, as_note);
    }
    let Begun { restored, signers } = match begun {
        Some(begun) => begun,
        None => install(arguments, &backups, (&name, &manifest))?,
    };
    let config = Config::at_start(&directory.join("node.toml"))?;
    arguments.elsewhere.check_begun(&config.cluster)?;
    let _lock = lock(&unfinished)?;
    let (url, time_limit) = (config.cluster.store.url(), arguments.time_limit);
    if matches!(config.cluster.store, Store::Etcd(_)) {
        note(start_services(machine, &[MEMBER], false)?.trim_end());
    }
    let progress = progress("writing the machine into the store", 0);
    let written = runtime()?.block_on(async {
        write_machine((&backups, &manifest), (&config, signers), time_limit, &progress).await?;
        drop(progress);
        crate::recover::send_files(&config, &url, time_limit).await
    });
    written.map_err(|failure| {
        let fix = format!(
            "{}; then run the command again, or begin anew after `quorate destroy {machine}`",
            failure.fix()
        );
        Failure::new(failure.exit, failure.what(), fix)
    })?;
    if let Some(item) = manifest.files.iter().find(|item| item.name == SNAPSHOT_TIMES) {
        install::write_state(&snapshot_times_file(&config), &backups.read(item)?)?;
    }
    if is_copy {
        hand_over(&config.state_dir).map_err(at(&config.state_dir))?;
    }
    let file = directory.join("node.toml");
    arguments
        .ssh
        .iter()
        .try_for_each(|ssh| ssh.keep(&file, &restored.invitations))?;
    deliver(&restored)?;
    let starting = Starting {
        command,
        told: serde_json::to_string(&restored).expect("texts and numbers can be encoded"),
        was_witness: false,
    };
    starting.write(&directory)?;
    fs::remove_file(&unfinished).map_err(at(&unfinished))?;
    starting.finish(machine, false, as_note)?;
    arguments.ssh.as_ref().map_or(Ok(()), |ssh| ssh.complete(&file))
}

/// With `signers`, the machine begins a new log.
async fn write_machine(
    (backups, manifest): (&Backups, &Manifest),
    (config, signers): (&Config, Vec<[u8; 32]>),
    time_limit: Duration,
    wrote: &dyn Fn(u64),
) -> Result<(), Failure> {
    let (url, machine) = (config.cluster.store.url(), &config.cluster.machine);
    if signers.is_empty() {
        let store = crate::recover::create(&url, machine, time_limit).await?;
        backups.restore(manifest, &store, wrote).await?;
        return Ok(());
    }
    let original = original(&settings(backups, manifest, machine)?)?;
    let store = emptied(&url, machine, time_limit).await?;
    let signers = signers.into_iter().map(NodeKey::new).collect();
    backups
        .restore_as((manifest, &original), (config, signers), &store, wrote)
        .await?;
    Ok(())
}

/// Standard output may be JSON.
fn as_note(lines: String) -> Result<(), Failure> {
    note(lines.trim_end());
    Ok(())
}

/// The backup that is named, or else that of an interrupted command, or else the newest; and what that command has left.
fn choose(arguments: &Restore, backups: &Backups) -> Result<(String, Manifest, Option<Begun>), Failure> {
    let names = chosen(backups, &arguments.directory, arguments.name.as_deref())?;
    let newest = names.last().cloned().unwrap_or_default();
    let manifest = backups.manifest(&newest)?;
    let machine = arguments.elsewhere.machine(&manifest.machine)?;
    let left = fs::read(Path::new(SETTINGS).join(machine).join(RESTORING)).unwrap_or_default();
    let Ok(begun) = serde_json::from_slice::<Begun>(&left) else {
        return Ok((newest, manifest, None));
    };
    let name = &begun.restored.backup;
    if !names.contains(name) {
        let what = format!("an unfinished restore of {machine} has begun with another backup, {name}");
        let fix = format!("name that backup if it still exists, or begin anew after `quorate destroy {machine}`");
        return Err(Failure::new(Exit::Config, what, fix));
    }
    Ok((name.clone(), backups.manifest(name)?, Some(begun)))
}

/// Checks that the backup called `name` has the settings that a restore needs, and a guest that a node would load.
pub(crate) fn prove(backups: &Backups, name: &str) -> Result<(), BackupError> {
    let manifest = backups.manifest(name)?;
    let cluster = settings(backups, &manifest, &manifest.machine).and_then(|settings| original(&settings));
    let unusable = |failure: Failure| BackupError::Damaged {
        path: name.into(),
        what: failure.what().to_owned(),
    };
    backups.prove(&manifest, &cluster.map_err(unusable)?, GUEST)
}

fn lock(unfinished: &Path) -> Result<fs::File, Failure> {
    let file = fs::File::open(unfinished).map_err(at(unfinished))?;
    let busy = |_| {
        Failure::new(
            Exit::Temporary,
            "another command is restoring this machine",
            "wait until it has ended",
        )
    };
    file.try_lock().map_err(busy).map(|()| file)
}

/// A new log cannot go on where an interrupted command has left another one.
async fn emptied(url: &str, machine: &str, time_limit: Duration) -> Result<AnyLog, Failure> {
    let store = crate::recover::create(url, machine, time_limit).await?;
    if !store.heartbeats().await?.is_empty() {
        return Err(BackupError::Occupied.into());
    }
    if store.read_range(Index(0), 1).await?.is_empty() {
        return Ok(store);
    }
    drop(store);
    store::remove(url, machine, time_limit).await?;
    Ok(crate::recover::create(url, machine, time_limit).await?)
}

/// Gives the store's files to the owner of `state_dir`. SQLite may still be removing those that it needed while it was open.
fn hand_over(state_dir: &Path) -> std::io::Result<()> {
    let owner = state_dir.metadata()?;
    for entry in fs::read_dir(state_dir)? {
        match lchown(entry?.path(), Some(owner.uid()), Some(owner.gid())) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            changed => changed?,
        }
    }
    Ok(())
}

/// Writes this host's settings and the guest's files.
fn install(arguments: &Restore, backups: &Backups, (name, manifest): (&str, &Manifest)) -> Result<Begun, Failure> {
    let machine = arguments.elsewhere.machine(&manifest.machine)?;
    let planned = plan(arguments, backups, manifest, machine)?;
    prove(backups, name)?;
    let (nodes, keys, secrets) = (&planned.nodes, &planned.keys, &planned.secrets);
    let here = init::this_node(nodes, arguments.this.as_ref())?;
    let invitation = |node: &str| Invitation {
        machine: machine.clone(),
        node: node.to_owned(),
        from: here.clone(),
        cluster: planned.cluster.to_string(),
        holdings_mib: None,
        secrets: secrets
            .iter()
            .chain(
                nodes
                    .iter()
                    .zip(keys)
                    .filter(|(it, _)| it.0 == node)
                    .map(|(_, key)| &key.0),
            )
            .cloned()
            .collect(),
    };
    examine::admit(&invitation(&here), false)?;
    // Its names become those of files.
    let prepared = Prepared::new(&invitation(&here).to_string().parse()?)?;
    crate::neighbours::check_new(&prepared.node_file())?;
    let mut others: Vec<_> = nodes
        .iter()
        .filter(|it| it.0 != here)
        .map(|it| (invitation(&it.0), it.1))
        .collect();
    match &prepared.config.cluster.store {
        Store::Etcd(url) => {
            built_in::check_first_host(&prepared.config, url)?;
            others.extend(
                planned
                    .witness
                    .iter()
                    .map(|it| (built_in::of_witness(&invitation(&it.0), url), it.1)),
            );
        }
        _ if *machine != manifest.machine => elsewhere::confine(&prepared)?,
        store => check_empty(store, machine, arguments.time_limit)?,
    }
    extract_guest(backups, manifest, &prepared)?;
    let restored = Restored {
        backup: name.to_owned(),
        machine: machine.clone(),
        entry: manifest.entry.0,
        time: rfc3339(manifest.time),
        invitations: others
            .into_iter()
            .map(|(invitation, address)| invitation.at(address))
            .collect(),
    };
    let signers = keys.iter().filter(|_| planned.has_new_log).map(|key| key.1).collect();
    activate(prepared, Begun { restored, signers })
}

/// The items whose names are `prefix` and the name of a file.
fn below<'a>(manifest: &'a Manifest, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a Item)> {
    let named = manifest
        .files
        .iter()
        .filter_map(move |item| Some((item.name.strip_prefix(prefix)?, item)));
    named.filter(|(name, _)| Path::new(name).file_name() == Some(name.as_ref()))
}

fn extract_guest(backups: &Backups, manifest: &Manifest, prepared: &Prepared) -> Result<(), Failure> {
    let (folder, progress) = (prepared.guest_folder()?, progress("writing the guest's files", 0));
    for (name, item) in below(manifest, GUEST) {
        backups.extract(item, &folder.join(name), &progress)?;
        prepared.share(&folder.join(name), 0o640)?;
    }
    drop(progress);
    Ok(())
}

fn activate(prepared: Prepared, begun: Begun) -> Result<Begun, Failure> {
    prepared.add_private(
        RESTORING,
        &serde_json::to_vec(&begun).expect("texts and numbers can be encoded"),
    )?;
    if matches!(prepared.config.cluster.store, Store::Etcd(_)) {
        prepared.found_store()?;
    }
    let log = log_id::file(&prepared.config.state_dir, &begun.restored.machine);
    log_id::forget(&log).map_err(at(&log))?;
    Ok(prepared.finish().map(|_| begun)?)
}

/// Refuses a database that cannot be reached, or in which a node has run a machine of this name.
fn check_empty(store: &Store, machine: &str, time_limit: Duration) -> Result<(), Failure> {
    let heartbeats = async {
        store::open(&store.url(), machine, time_limit, Missing::Refuse)
            .await?
            .heartbeats()
            .await
    };
    match runtime()?.block_on(heartbeats) {
        Ok(seen) if !seen.is_empty() => Err(BackupError::Occupied.into()),
        Err(error) if !LogError::is_missing(&error) => Err(error.into()),
        _ => Ok(()),
    }
}
