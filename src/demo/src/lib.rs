//! `quorate demo`: one guest on three nodes of this host, a client that talks to it, and a node that dies meanwhile.
//!
//! [`supervise()`] runs in the host's namespaces and cleans up; [`run()`] is the story, in a process and namespaces of its own.
//! The topology and the cluster here are also what the end-to-end tests and the benchmarks run on.

pub mod cities;
mod city_clients;
pub mod client;
pub mod cluster;
mod console;
pub mod debian;
pub mod doors;
mod freertos;
mod image;
pub mod mail;
mod nodes;
mod office;
pub mod postgres;
mod relay;
mod report;
mod router;
mod run;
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

use quorate_host::failure::{Exit, Failure};
use quorate_protocol::log::LogError;

use cities::Distances;
use cluster::ClusterError;
use debian::DebianError;

pub use report::{Outcome, Tally};
pub use run::run;
pub use supervise::{Ended, supervise};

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

impl From<DemoError> for Failure {
    fn from(error: DemoError) -> Failure {
        let what = error.to_string();
        match error {
            DemoError::Store(error) => error.into(),
            DemoError::Cluster(ClusterError::Topology(_)) => Failure::new(Exit::Permission, what, ""),
            DemoError::Debian(DebianError::Config(error)) => error.into(),
            DemoError::Debian(DebianError::Solo(error)) => error.into(),
            DemoError::Debian(_) => Failure::new(Exit::Data, what, ""),
            DemoError::Cluster(_) | DemoError::Io { .. } => Failure::new(Exit::Temporary, what, ""),
        }
    }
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

fn io_error(what: &'static str) -> impl FnOnce(io::Error) -> DemoError {
    move |error| DemoError::Io { what, error }
}
