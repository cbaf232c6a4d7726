//! `quorate restore`: like `quorate init`, for a machine that goes on from a backup.
//!
//! The invitations are printed last, because a node that found the store empty would begin a new machine there. Until then they are in a
//! file beside the settings, by which a repeated command knows that it only has to write the store.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use quorate_guest::backup::{Backups, Item, Manifest};
use quorate_guest::config::spelling;
use quorate_guest::config::{Config, Store};
use quorate_guest::explain::rfc3339;
use quorate_node::node::log_id;
use quorate_protocol::log::LogError;
use quorate_store::heartbeats::Heartbeats;
use quorate_store::{self as store, Missing};
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::settings::{CLUSTER, GUEST, SECRETS};
use super::{BackupError, chosen};
use crate::init::{self, built_in, start_services};
use crate::install::{Invitation, Prepared, SETTINGS, Secret, at};
use crate::output::{print, print_json, progress};
use crate::waiting::{runtime, seconds};
use crate::{Exit, Failure};

const UNFINISHED: &str = "restoring";
/// A node of the original accepts a connection within this time.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// What to restore, and on which hosts.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The directory that `quorate backup` has written
    directory: PathBuf,
    /// The backup, as `quorate backup list` names it [default: the newest]
    name: Option<String>,
    /// A node's new peer address, as in a=192.0.2.1; may be repeated [default: its former address]
    #[arg(long = "node", value_name = "NAME=ADDRESS", value_parser = init::node)]
    nodes: Vec<(String, SocketAddr)>,
    /// An empty database [default: the built-in store, on the nodes' hosts]
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// A further host that has only a member of the built-in store
    #[arg(long, value_name = "NAME=ADDRESS", value_parser = init::node, conflicts_with = "store")]
    witness: Option<(String, SocketAddr)>,
    /// The name of this host's node [default: the node whose address belongs to this host]
    #[arg(long, value_name = "NAME")]
    this: Option<String>,
    /// Continue although something answers at the address of a node of the original
    #[arg(long)]
    force: bool,
    /// Timeout for reaching the store
    #[arg(long = "timeout", value_name = "SECONDS", value_parser = seconds, default_value = "20")]
    time_limit: Duration,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// What the file [`UNFINISHED`] has, and what is printed.
#[derive(Debug, Serialize, Deserialize)]
struct Restored {
    backup: String,
    machine: String,
    entry: u64,
    time: String,
    invitations: Vec<Invited>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Invited {
    node: String,
    address: SocketAddr,
    invitation: String,
}

pub(crate) fn restore(arguments: &RestoreArgs) -> Result<(), Failure> {
    let backups = Backups::open(&arguments.directory)?;
    let name = chosen(&backups, &arguments.directory, arguments.name.as_deref())?
        .pop()
        .unwrap_or_default();
    let manifest = backups.manifest(&name)?;
    let (machine, directory) = (&manifest.machine, Path::new(SETTINGS).join(&manifest.machine));
    let unfinished = directory.join(UNFINISHED);
    let begun = fs::read(&unfinished)
        .ok()
        .and_then(|bytes| serde_json::from_slice::<Restored>(&bytes).ok());
    let restored = match begun.filter(|begun| begun.backup == name) {
        Some(begun) => begun,
        None => install(arguments, &backups, (&name, &manifest))?,
    };
    let config = Config::load(&directory.join("node.toml"))?;
    let (url, time_limit) = (config.cluster.store.url(), arguments.time_limit);
    if matches!(config.cluster.store, Store::Etcd(_)) {
        eprint!("{}", start_services(machine, &[built_in::SERVICE], false)?);
    }
    let progress = progress("writing the machine into the store", 0);
    let written = runtime()?.block_on(async {
        let store = crate::recover::create(&url, machine, time_limit).await?;
        backups.restore(&manifest, &store, |bytes| progress.inc(bytes)).await?;
        progress.finish_and_clear();
        crate::recover::send_files(&config, &url, time_limit).await
    });
    progress.finish_and_clear();
    written.map_err(|failure| {
        let fix = format!(
            "{}; then run the command again, or remove {} to begin anew",
            failure.fix(),
            directory.display()
        );
        Failure::new(failure.exit, failure.what(), fix)
    })?;
    match arguments.json {
        true => print_json(&restored),
        false => print(show(&restored).as_bytes()),
    }?;
    fs::remove_file(&unfinished).map_err(at(&unfinished))?;
    eprint!("{}", start_services(machine, &[("quorate", "run")], false)?);
    Ok(())
}

/// Writes this host's settings and the guest's files.
fn install(
    arguments: &RestoreArgs,
    backups: &Backups,
    (name, manifest): (&str, &Manifest),
) -> Result<Restored, Failure> {
    let cluster = manifest
        .files
        .iter()
        .find(|item| item.name == CLUSTER)
        .ok_or_else(unreadable)?;
    let mut cluster: Table = toml::from_slice(&backups.read(cluster)?).map_err(|_| unreadable())?;
    let (nodes, keys) = renew_nodes(&mut cluster, manifest, arguments)?;
    let here = init::this_node(&nodes, arguments.this.as_ref())?;
    let (store, mut secrets) = init::store_and_secrets(arguments.store.as_deref(), &nodes, arguments.witness.as_ref())?;
    for (name, item) in below(manifest, SECRETS) {
        secrets.retain(|(other, _)| other != name);
        secrets.push((name.to_owned(), backups.read(item)?));
    }
    cluster.insert("store".to_owned(), store.into());
    let invitation = |node: &str| Invitation {
        machine: manifest.machine.clone(),
        node: node.to_owned(),
        from: here.clone(),
        cluster: cluster.to_string(),
        secrets: secrets
            .iter()
            .chain(nodes.iter().zip(&keys).filter(|(it, _)| it.0 == node).map(|it| it.1))
            .cloned()
            .collect(),
    };
    // Its names become those of files.
    let prepared = Prepared::new(&invitation(&here).to_string().parse()?)?;
    let mut others: Vec<_> = nodes
        .iter()
        .filter(|it| it.0 != here)
        .map(|it| (invitation(&it.0), it.1))
        .collect();
    match &prepared.config.cluster.store {
        Store::Etcd(url) => {
            built_in::check_first_host(&prepared.config, url)?;
            others.extend(
                arguments
                    .witness
                    .iter()
                    .map(|it| (built_in::of_witness(&invitation(&it.0), url), it.1)),
            );
        }
        store => check_empty(store, &manifest.machine, arguments.time_limit)?,
    }
    extract_guest(backups, manifest, &prepared)?;
    let invited = |(invitation, address): (Invitation, SocketAddr)| Invited {
        invitation: invitation.to_string(),
        node: invitation.node,
        address,
    };
    let restored = Restored {
        backup: name.to_owned(),
        machine: manifest.machine.clone(),
        entry: manifest.entry.0,
        time: rfc3339(manifest.time),
        invitations: others.into_iter().map(invited).collect(),
    };
    activate(prepared, &restored)?;
    Ok(restored)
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
        backups.extract(item, &folder.join(name), |bytes| progress.inc(bytes))?;
        prepared.share(&folder.join(name), 0o640)?;
    }
    progress.finish_and_clear();
    Ok(())
}

fn activate(prepared: Prepared, restored: &Restored) -> Result<(), Failure> {
    prepared.add_private(
        UNFINISHED,
        &serde_json::to_vec(restored).expect("texts and numbers can be encoded"),
    )?;
    if matches!(prepared.config.cluster.store, Store::Etcd(_)) {
        prepared.found_store()?;
    }
    let log = log_id::file(&prepared.config.state_dir, &restored.machine);
    log_id::forget(&log).map_err(at(&log))?;
    Ok(prepared.finish().map(drop)?)
}

fn unreadable() -> Failure {
    Failure::new(
        Exit::Data,
        "the settings in the backup cannot be read",
        "use another backup",
    )
}

type Nodes = Vec<(String, SocketAddr)>;

/// Gives each node in `cluster` its new address, and a new key beside those that have signed the backup. Returns names and addresses,
/// and the secret keys.
fn renew_nodes(
    cluster: &mut Table,
    manifest: &Manifest,
    arguments: &RestoreArgs,
) -> Result<(Nodes, Vec<Secret>), Failure> {
    let (mut nodes, mut secrets) = (Nodes::new(), Vec::new());
    let tables = cluster
        .get_mut("node")
        .and_then(Value::as_array_mut)
        .ok_or_else(unreadable)?;
    for (node, old_keys) in tables.iter_mut().filter_map(Value::as_table_mut).zip(&manifest.keys) {
        node.remove("store_member"); // the new store's URL names its members
        if node.get("removed") == Some(&Value::Boolean(true)) {
            node.insert(
                "key".to_owned(),
                old_keys.iter().map(ToString::to_string).collect::<Vec<_>>().into(),
            );
            continue;
        }
        let text = |key: &str| node.get(key).and_then(Value::as_str).ok_or_else(unreadable);
        let (name, former): (String, SocketAddr) = (
            text("name")?.to_owned(),
            former_address(arguments, text("name")?, text("peer")?)?,
        );
        if !arguments.force && TcpStream::connect_timeout(&former, ANSWERS_WITHIN).is_ok() {
            let what = format!("the original still runs; node {name} answers at {former}");
            let fix = "two machines must not have one address: stop and disable all its nodes; if that is no node, add --force";
            return Err(Failure::unchanged(Exit::Temporary, what, fix));
        }
        let address = arguments.nodes.iter().find(|it| it.0 == name).map_or(former, |it| it.1);
        let (secret, key) = init::node_key()?;
        let keys: Vec<String> = old_keys.iter().chain([&key]).map(ToString::to_string).collect();
        node.extend([
            ("peer".to_owned(), address.to_string().into()),
            ("key".to_owned(), keys.into()),
        ]);
        nodes.push((name, address));
        secrets.push(secret);
    }
    let names: Vec<&str> = nodes.iter().map(|(name, _)| name.as_str()).collect();
    if let Some((other, _)) = arguments.nodes.iter().find(|(name, _)| !names.contains(&name.as_str())) {
        let (what, fix) = (
            format!("--node: the machine has no node {other}"),
            format!("use {}", names.join(", ")),
        );
        return Err(Failure::new(Exit::Usage, what, fix));
    }
    Ok((nodes, secrets))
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

fn show(restored: &Restored) -> String {
    let Restored {
        machine, entry, time, ..
    } = restored;
    let mut text = format!("{machine} goes on after entry {entry}, of {time}\n");
    for invited in &restored.invitations {
        text += &init::explain_line(&invited.node, &invited.invitation, invited.address.ip());
    }
    text + "\nKeep the hosts of the original off: they would run a second machine with the same addresses.\n"
}

/// The address of a node in the backup. Its host's name may be gone with the host.
fn former_address(arguments: &RestoreArgs, name: &str, peer: &str) -> Result<SocketAddr, Failure> {
    let given = arguments.nodes.iter().find(|node| node.0 == name).map(|node| node.1);
    let fix = format!("give it an address with --node {name}=ADDRESS");
    spelling::address(peer, spelling::PEER_PORT)
        .or_else(|what| given.ok_or(Failure::new(Exit::Config, format!("node {name}: {what}"), fix)))
}
