//! A fork: a new machine, with its own name, key, log and network, that continues from a rebuilt moment.
//!
//! The fork keeps the machine itself: registers, memory, disks, devices. It starts at the moment's agreed time, with its
//! own randomness. (Its sequencer then makes up for the first seconds of the time that has passed since, see
//! `replica::clock`.) It does not keep the flows of the translation, nor an answer of the gateway that was in transit: the
//! fork and the original's peers cannot reach each other. Its external addresses are from a network for documentation (RFC
//! 5737), its TAP is its own, and its only node listens on loopback. Its IPv6 prefix is also for documentation (RFC 3849):
//! the guest learns of it at once, and packets from its old addresses go nowhere.
//!
//! ```text
//! FOLDER/machine.quorate   the saved machine      FOLDER/cluster.toml   settings, one node "a"
//! FOLDER/cluster.key       a new key              FOLDER/node.toml      that node
//! FOLDER/state/            its admin socket
//! ```

use std::fs;
use std::io::{self, Write};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ipnetwork::Ipv6Network;
use quorate_host::private;
use quorate_protocol::log::{Entry, Log, LogError};
use quorate_store as store;
use quorate_store::Missing;

use super::{Rebuilt, ReplayError};
use crate::files::images::GuestFiles;
use crate::settings::{Cluster, ClusterNode, Config, Mode, Network, all_external, create_key_file};

/// TEST-NET-1 and TEST-NET-2 (RFC 5737): no router forwards to them.
const NOWHERE: [Ipv4Addr; 2] = [Ipv4Addr::new(192, 0, 2, 0), Ipv4Addr::new(198, 51, 100, 0)];
/// Networks of 64 bits for documentation (RFC 3849).
const fn nowhere_ipv6(number: u16) -> Ipv6Addr {
    Ipv6Addr::new(0x2001, 0xdb8, 0xf, number, 0, 0, 0, 0)
}
/// Addresses of such a network that are used.
const NOWHERE_MAX: u8 = 254;
/// The one node.
const NODE: &str = "a";
/// Where it keeps its files, in the fork's folder.
const STATE: &str = "state";

/// The settings of a new fork.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The new machine's name.
    pub name: String,
    /// The database its log is in, which may be the original's.
    pub store: String,
    /// A folder that does not exist.
    pub folder: PathBuf,
    /// How long a call to the database may take.
    pub patience: Duration,
}

/// A fork that is ready to be run.
#[derive(Debug)]
pub struct Fork {
    /// Its node's settings, as a node reads them.
    pub config: Config,
    /// Where they are.
    pub config_file: PathBuf,
    /// The first entry of its log.
    pub genesis: Entry,
}

/// Why no fork was created.
#[derive(Debug, thiserror::Error)]
pub enum ForkError {
    /// The database has a machine of that name.
    #[error("the database already has a machine {0:?}")]
    Taken(String),
    /// A file.
    #[error("{}: {error}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// What the system said.
        error: io::Error,
    },
    /// The settings cannot be written as TOML.
    #[error("the settings cannot be written: {0}")]
    Toml(#[from] toml::ser::Error),
    /// What a replay may meet too.
    #[error(transparent)]
    Replay(#[from] ReplayError),
}

impl From<LogError> for ForkError {
    fn from(error: LogError) -> ForkError {
        ReplayError::from(error).into()
    }
}

/// Makes a fork of the machine of `cluster` at the rebuilt moment. Changes nothing of the original machine.
///
/// # Errors
/// The name is taken, the folder exists, or one of the two cannot be written. Then no folder is left behind.
pub fn create(rebuilt: &mut Rebuilt, cluster: &Cluster, plan: &Plan) -> Result<Fork, ForkError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(ReplayError::io("the runtime cannot start"))?;
    let mut plan = plan.clone();
    plan.folder = std::path::absolute(&plan.folder).map_err(file_error(&plan.folder))?;
    if let Some(path) = plan.store.strip_prefix("sqlite:") {
        let path = std::path::absolute(path).map_err(file_error(Path::new(path)))?;
        plan.store = format!("sqlite:{}", path.display());
    }
    private::directory(&plan.folder).map_err(file_error(&plan.folder))?;
    let made = make(rebuilt, cluster, &plan, &runtime);
    if made.is_err() {
        drop(fs::remove_dir_all(&plan.folder)); // ours, and half of it is of no use
    }
    made
}

fn make(
    rebuilt: &mut Rebuilt,
    cluster: &Cluster,
    plan: &Plan,
    runtime: &tokio::runtime::Runtime,
) -> Result<Fork, ForkError> {
    runtime.block_on(store::migrate(&plan.store, plan.patience))?;
    match runtime.block_on(store::open(&plan.store, &plan.name, plan.patience, Missing::Refuse)) {
        Ok(_) => return Err(ForkError::Taken(plan.name.clone())),
        Err(LogError::Machine(_)) => {}
        Err(error) => return Err(error.into()),
    }
    let state = rebuilt.guest_mut().save_machine();
    let saved = plan.folder.join("machine.quorate");
    write(&saved, &state.0)?;
    let key_file = plan.folder.join("cluster.key");
    create_key_file(&key_file).map_err(file_error(&key_file))?;
    let mut cluster = cluster.clone();
    if let Some(device_config) = rebuilt.guest().present_device_config() {
        cluster.narrow(device_config);
    }
    let settings = settings(cluster, plan, saved, key_file)?;
    write(
        &plan.folder.join("cluster.toml"),
        cluster_text(&settings, &plan.store)?.as_bytes(),
    )?;
    let config_file = plan.folder.join("node.toml");
    write(&config_file, node_text(&plan.name, settings.networks.len()).as_bytes())?;
    let state_dir = plan.folder.join(STATE);
    private::directory(&state_dir).map_err(file_error(&state_dir))?;

    let config = Config::in_force(&config_file).map_err(ReplayError::from)?;
    let files = GuestFiles::open(&config.cluster).map_err(ReplayError::from)?;
    let mut id = [0; 16];
    getrandom::fill(&mut id).map_err(|error| ReplayError::io("read random bytes")(io::Error::other(error)))?;
    let (version, start) = (quorate_host::build::version().clone(), rebuilt.guest().time());
    let genesis = files.genesis(&config.cluster, version, start, u128::from_le_bytes(id));
    runtime.block_on(async {
        let log = store::open(&plan.store, &plan.name, plan.patience, Missing::Create).await?;
        match log.genesis(genesis.to_row()).await? {
            row if row == genesis.to_row() => Ok(()),
            _ => Err(ForkError::Taken(plan.name.clone())), // in this very moment
        }
    })?;
    Ok(Fork {
        config,
        config_file,
        genesis,
    })
}

/// The original's settings with another name, log and network. What the guest sees of the network stays: it remembers.
fn settings(mut settings: Cluster, plan: &Plan, saved: PathBuf, key_file: PathBuf) -> Result<Cluster, ForkError> {
    settings.machine.clone_from(&plan.name);
    settings.key_file = key_file;
    let peer = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
    settings.nodes = vec![ClusterNode {
        name: NODE.to_owned(),
        peer: peer.map_err(ReplayError::io("find a free port"))?,
        keys: Vec::new(),
        external: Vec::new(),
        removed: false,
        store_member: false,
    }];
    settings.revision = None;
    settings.operators.clear(); // it belongs to whoever made it
    settings.web = None;
    (settings.checkpoint.sql_blocks, settings.checkpoint.database_blocks) = (None, None); // it has one node, and another store
    move_nowhere(&mut settings.networks);
    let guest = &mut settings.guest;
    guest.saved = Some(saved);
    for path in guest.files_mut() {
        *path = std::path::absolute(&*path).map_err(file_error(path))?;
    }
    Ok(settings)
}

/// Gives translated networks external addresses and prefixes that no router forwards to, none of them the guest's own.
fn move_nowhere(networks: &mut [Network]) {
    let originals = networks.iter().filter_map(Network::translation);
    let originals: Vec<_> = originals.map(|nat| (nat.guest, nat.prefix)).collect();
    let is_free = |network: &Ipv4Addr| !originals.iter().any(|(guest, _)| guest.contains(*network));
    let [a, b, c, _] = NOWHERE.into_iter().find(is_free).unwrap_or(NOWHERE[0]).octets();
    let mut hosts = (1..=NOWHERE_MAX).map(|host| Ipv4Addr::new(a, b, c, host));
    let share = usize::from(NOWHERE_MAX) / originals.len().max(1);
    let is_new = |prefix: &Ipv6Addr| {
        !originals
            .iter()
            .any(|(_, prefixes)| prefixes.is_some_and(|one| one.contains(*prefix)))
    };
    let mut prefixes = (1..).map(nowhere_ipv6).filter(is_new);
    for network in networks {
        network.bridge = None;
        let (Mode::Nat(nat), options) = (&mut network.mode, &mut network.options) else {
            continue;
        };
        let before = all_external(nat, options);
        nat.external = hosts.by_ref().take(nat.external.len().min(share)).collect();
        match (nat.prefix.and_then(|_| prefixes.next()), &mut options.external_ipv6) {
            (Some(prefix), Some(external)) => *external = Ipv6Addr::from_bits(prefix.to_bits() + 1),
            (prefix, _) => {
                nat.prefix = prefix.map(|prefix| Ipv6Network::new(prefix, 64).expect("64 bits are not too many"))
            }
        }
        // A rule for one address moves with it, or goes with it.
        let after = all_external(nat, options);
        options.rules.retain_mut(|rule| {
            let Some(old) = rule.to else { return true };
            let moved = before.iter().zip(&after).find(|(before, _)| **before == old);
            rule.to = moved.map(|(_, new)| *new).filter(|new| new.is_ipv6() == old.is_ipv6());
            rule.to.is_some()
        });
    }
}

/// `store` may hold a password, which settings do not show.
fn cluster_text(settings: &Cluster, store: &str) -> Result<String, ForkError> {
    let mut table = toml::Table::try_from(settings)?;
    table.insert("store".to_owned(), store.into());
    let head = format!(
        "# A fork of another machine, made by `quorate replay --fork {}`.\n",
        settings.machine
    );
    Ok(head + &toml::to_string(&table)?)
}

fn node_text(name: &str, nics: usize) -> String {
    let mut text = format!("node = \"{NODE}\"\nstate_dir = \"{STATE}\"\n");
    let table = if nics == 1 { "[tap]" } else { "[[tap]]" };
    for nic in 0..nics {
        let tap = tap_name(name, nic);
        text += &format!("\n{table}\nname = \"{tap}\" # nothing is bridged or routed to it\n");
    }
    text
}

/// Of network card `nic`. At most 15 bytes, and nobody else's.
fn tap_name(name: &str, nic: usize) -> String {
    let of_nic = if nic == 0 { String::new() } else { nic.to_string() };
    format!("fork{}{of_nic}", &blake3::hash(name.as_bytes()).to_hex()[..8])
}

/// A new file that only its owner reads: a guest's memory and a database's URL hold secrets.
fn write(path: &Path, bytes: &[u8]) -> Result<(), ForkError> {
    let written = private::file(path).and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()));
    written.map_err(file_error(path))
}

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> ForkError {
    let path = path.to_owned();
    move |error| ForkError::File { path, error }
}
