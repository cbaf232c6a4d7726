//! `quorate demo`: one guest on three nodes of this host, a client that talks to it, and a node that dies meanwhile.
//!
//! [`supervise()`] runs in the host's namespaces and cleans up; [`run`] is the story, in a process and namespaces of its own.
//! The topology and the cluster here are also what the end-to-end tests and the benchmarks run on.

pub mod cities;
pub mod client;
pub mod cluster;
mod console;
pub mod debian;
pub mod doors;
mod freertos;
mod image;
pub mod mail;
mod office;
pub mod postgres;
mod relay;
mod report;
pub mod router;
pub mod s3;
mod services;
pub mod ssh;
mod story;
mod supervise;
pub mod topology;
pub mod transactions;
pub mod viewer;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use quorate_host::clock;
use quorate_host::lifetime;
use quorate_protocol::log::LogError;

use cities::Distances;
use cluster::{Cluster, ClusterError, Spec};
use debian::DebianError;
use story::Story;
use topology::{isolate, node};

pub use report::{Outcome, Tally};
pub use supervise::{Ended, supervise};

/// Patience for the nodes to get ready: the engine starts in milliseconds, a first database connection in a second, and a
/// guest's disk images are hashed.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The same for an image of any length, which every node hashes and perhaps unpacks.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(600);

/// Which node dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Victim {
    /// The node that appends to the log.
    Sequencer,
    /// Another node.
    Follower,
    /// None: only the conversation.
    None,
}

/// Which guest, and what it is asked to do.
#[derive(Debug, Clone)]
pub enum Show {
    /// FreeRTOS echoes.
    Freertos {
        /// An ELF file.
        firmware: PathBuf,
    },
    /// FreeRTOS controls doors, and an intruder takes over a node.
    Doors {
        /// An ELF file.
        firmware: PathBuf,
        /// The program that attacks: an example of this package. `None`: nobody comes.
        intruder: Option<PathBuf>,
    },
    /// Debian keeps a directory.
    Ldap(Machine),
    /// Debian takes mail, and uploads it.
    Mail(Machine),
    /// Three people use one Debian, which grows.
    Office {
        /// Its description, a guest.json.
        description: PathBuf,
        /// An archive with a compiler (`tests/guests/debian/workbench`).
        workbench: PathBuf,
    },
    /// Somebody's own guest boots.
    Image(Image),
}

/// A Debian guest.
#[derive(Debug, Clone)]
pub struct Machine {
    /// Its description, a guest.json.
    pub description: PathBuf,
    /// Boot it on the cluster, instead of going on from a machine booted before.
    pub cold: bool,
    /// A Python interpreter that has the clients' libraries.
    pub python: PathBuf,
}

/// A guest that nothing is known about but what [`import`](quorate_guest::import) finds.
#[derive(Debug, Clone)]
pub struct Image {
    /// What it is, for people.
    pub about: String,
    /// The keys of `[guest]`.
    pub guest: String,
    /// It has booted when it is idle and has said nothing for so long.
    pub silence: Duration,
}

/// What to show.
#[derive(Debug, Clone)]
pub struct Options {
    /// Which guest, and what it is asked to do.
    pub show: Show,
    /// Nodes, 1 to 9.
    pub nodes: usize,
    /// How far they are from each other and from the database; `None`: all are in one room.
    pub distances: Option<Distances>,
    /// Who dies.
    pub kill: Victim,
    /// Store URL that is reachable from network namespaces.
    pub store: String,
    /// Where the nodes' files go: an empty folder.
    pub directory: PathBuf,
    /// The process that started this one, which removes the folder in the end.
    pub parent: u32,
    /// Print one JSON object instead of the story.
    pub json: bool,
    /// Leave the cluster running until the user presses Enter.
    pub keep: bool,
}

/// Why the demo did not come to its end.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    /// The cluster.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The database.
    #[error(transparent)]
    Store(#[from] LogError),
    /// The Debian guest.
    #[error(transparent)]
    Debian(#[from] DebianError),
    /// The client, or files.
    #[error("cannot {what}: {error}")]
    Io {
        /// What was tried.
        what: &'static str,
        /// What the system said.
        error: io::Error,
    },
}

impl From<topology::TopologyError> for DemoError {
    fn from(error: topology::TopologyError) -> DemoError {
        DemoError::Cluster(error.into())
    }
}

/// How a demo came out.
#[derive(Debug, Clone)]
pub struct Ending {
    /// Everything held.
    pub held: bool,
    /// The survivors hold the same machine.
    pub digests_equal: bool,
    /// The story's last line.
    pub verdict: String,
}

/// Run the demo. Must be called on the process's only thread when it is not root.
///
/// # Errors
/// The cluster cannot be built, or the guest does not come up. A connection that breaks is not an error but an outcome.
pub fn run(options: &Options) -> Result<Ending, DemoError> {
    let story = Story::new(options.json);
    isolate()?;
    // After it: entering a user namespace may clear what the kernel was told.
    lifetime::end_with(options.parent).map_err(io_error("tie this process to the one that started it"))?;
    match &options.show {
        Show::Freertos { firmware } => freertos::run(options, firmware, &story),
        Show::Doors { firmware, intruder } => doors::run(options, firmware, intruder.as_deref(), &story),
        Show::Ldap(machine) => services::run(options, machine, services::Kind::Ldap, &story),
        Show::Office { description, workbench } => office::run(options, description, workbench, &story),
        Show::Image(image) => image::run(options, image, &story),
        Show::Mail(machine) => services::run(options, machine, services::Kind::Mail, &story),
    }
}

/// Start the nodes and wait until they are ready. `guest`: the lines of `[guest]`; further lines: of `[network]`, and of the rest of
/// cluster.toml.
fn start(
    options: &Options,
    guest: String,
    [network_extra, mut cluster_extra]: [String; 2],
    story: &Story,
) -> Result<Cluster, DemoError> {
    let program = std::env::current_exe().map_err(io_error("find the program's own file"))?;
    if let Some(Distances { between, database }) = &options.distances {
        story.say(&format!(
            "The nodes are connected by a simulated WAN with a round-trip time of {between:?}. A commit takes"
        ));
        let each = database.iter().enumerate();
        let each: Vec<String> = each
            .map(|(index, time)| format!("{time:?} from {}", node(index)))
            .collect();
        story.say(&format!("  {}, where the database has its leader", each.join(", ")));
        cluster_extra += cities::clients::SETTINGS;
    }
    let spec = Spec {
        program,
        nodes: options.nodes,
        // A database may hold logs of earlier demos.
        machine: format!("demo-{:x}", clock::wall_ns() / 1_000_000),
        store: options.store.clone(),
        stores: Vec::new(),
        guest,
        network_extra,
        mode: "nat",
        egress: "ingress-owner",
        cluster_extra,
        node_extra: String::new(),
        second_card: false,
        own_addresses: false,
        distances: options.distances.clone(),
    };
    let step = story.step("starting the nodes");
    let cluster = Cluster::start(spec, &options.directory)?;
    cluster.wait_ready(match options.show {
        Show::Image(_) => IMAGE_TIMEOUT,
        _ => START_TIMEOUT,
    })?;
    step.done(&format!(
        "{} nodes ready, {} sequences the log",
        options.nodes,
        cluster.sequencer().map_or("no node".into(), node)
    ));
    Ok(cluster)
}

/// The node that is to die. A sequencer's host first gets the leader of the built-in store, too, which is the worst case.
fn victim(kill: Victim, cluster: &Cluster) -> Option<usize> {
    let sequencer = cluster.sequencer();
    match kill {
        // If that fails, the story says what the host has instead.
        Victim::Sequencer => sequencer.inspect(|index| drop(cluster.lead_store(*index))),
        Victim::Follower => cluster.running().into_iter().find(|&index| Some(index) != sequencer),
        Victim::None => None,
    }
}

/// What a victim is called.
fn role(kill: Victim) -> &'static str {
    if kill == Victim::Sequencer {
        "sequencer"
    } else {
        "follower"
    }
}

fn io_error(what: &'static str) -> impl FnOnce(io::Error) -> DemoError {
    move |error| DemoError::Io { what, error }
}
