//! The node's admin socket. `quorate status`, `console`, `digest` and `capture` connect to it.
//!
//! A client connects to a Unix socket, sends one [`Request`] as a JSON line, and gets one JSON line back: `{"ok": ...}` or
//! `{"error": "..."}`. After the reply to `console` or `capture`, the connection is a plain byte stream: serial output (and
//! serial input in the other direction), or pcapng. Anyone who can open the socket can send every request, so its mode is
//! 0600.
//!
//! This module contains the protocol, the server and the client. The node's runtime produces the answers
//! ([`AdminBackend`]), and `cli` prints them.

pub mod client;
pub mod drill;
mod feed;
mod memory;
mod network;
mod nodes;
pub mod probes;
mod protocol;
mod request;
mod server;
mod settings;
mod status;
mod upgrade;
pub mod waits;

#[cfg(test)]
pub(crate) mod test;

use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

pub(crate) use client::Stream;
pub use client::{Client, Input};
pub(crate) use feed::Received;
pub use feed::{Feed, Listener};
pub use memory::{HostStatus, MemoryStatus};
pub(crate) use network::{Direction, Speaking};
pub use network::{FLOWS_PAGE, FlowStatus};
pub(crate) use nodes::CheckpointsStatus;
pub use nodes::{CheckpointStatus, DatabaseStatus, DigestVerdict, EvictedNode, NodeStatus};
pub(crate) use protocol::MoveChecks;
pub use protocol::{
    Authority, DigestAt, NodeRole, PeerStatus, Readmitted, Reply, Service, StoppedMachine, WebSite, unword, word,
};
pub use protocol::{DiskStatus, EdgeStatus, SnapshotStatus};
pub use quorate_membership::report::NodeState;
pub use request::Request;
pub use server::AdminServer;
pub use settings::SettingsStatus;
pub(crate) use status::PERCENTILE_SAMPLES;
pub use status::Status;
pub use upgrade::{Process, ProposalStatus, TriedStatus, UpgradeStatus};

use quorate_protocol::log::moving::MoveNotice;
use quorate_protocol::log::{Index, Order, Payload};

use crate::screen::Seats;

/// The serial port consoles are joined to.
pub const CONSOLE_PORT: u8 = 0;

/// The node's interface for the server. Answers may take time; clients do not delay each other.
pub trait AdminBackend: Send + Sync + 'static {
    /// How the node is.
    fn status(&self) -> impl Future<Output = Result<Status, Refusal>> + Send;
    /// The directory of this host's recorder.
    fn recorder(&self) -> Option<&quorate_host::recorder::Directory> {
        None
    }
    /// The machine's digest after entry `at`, or after the last entry applied.
    fn digest(&self, at: Option<Index>) -> impl Future<Output = Result<DigestAt, Refusal>> + Send;
    /// Who may type at the console, reset the board and readmit nodes.
    fn operators(&self) -> impl Future<Output = Result<Authority, Refusal>> + Send;
    /// The guest's disks and cards, if the log names them.
    fn outline(&self) -> Option<quorate_protocol::log::EncodedDeviceConfig> {
        None
    }
    /// A page of the flows that come `after` this NIC and id.
    fn flows(&self, _after: Option<(u8, u64)>) -> impl Future<Output = Result<Vec<FlowStatus>, Refusal>> + Send {
        async { Ok(Vec::new()) }
    }
    /// The guest's named snapshots.
    fn snapshots(&self) -> impl Future<Output = Result<Vec<machine::SnapshotInfo>, Refusal>> + Send {
        async { Err(Refusal("it is waiting for the database".into())) }
    }
    /// The cluster's settings.
    fn settings(&self) -> impl Future<Output = Result<SettingsStatus, Refusal>> + Send {
        async { Err(Refusal("it is waiting for the database".into())) }
    }
    /// This host has made a backup of the machine after this entry.
    fn backed_up(&self, _index: u64) -> impl Future<Output = Result<(), Refusal>> + Send {
        async { Err(Refusal("it is waiting for the database".into())) }
    }
    /// Whether the node is the speaker, now and later.
    fn speaking(&self) -> Option<tokio::sync::watch::Receiver<Speaking>> {
        None
    }
    /// What its responder is to probe, and has found.
    fn probes(&self) -> Option<&probes::Probes> {
        None
    }
    /// Whether a backup should wait for a checkpoint, which the node then asks for. With `always`, it asks in any case.
    fn checkpoint(&self, _always: bool) -> impl Future<Output = Result<bool, Refusal>> + Send {
        async { Ok(false) }
    }
    /// Ask all nodes for a round of a drill.
    fn drill(&self, _request: drill::DrillRequest) -> impl Future<Output = Result<drill::Consent, Refusal>> + Send {
        async { Err(Refusal("it is waiting for the database".into())) }
    }
    /// Offer something to the log: console input, a button, or an order. A trial order is only checked.
    fn offer(&self, payload: Payload) -> impl Future<Output = Result<(), Refusal>> + Send;
    /// Take this node out of service, for a while or until it is put back.
    fn drain(&self, back_after: Option<Duration>, force: bool) -> impl Future<Output = Result<(), Refusal>> + Send;
    /// Put it back into service.
    fn undrain(&self) -> impl Future<Output = Result<(), Refusal>> + Send;
    /// Offer to the log that `node` may come back, with an operator's order if there must be one, and wait until it is in.
    fn readmit(
        &self,
        node: String,
        order: Option<Box<Order>>,
    ) -> impl Future<Output = Result<Readmitted, Refusal>> + Send;
    /// Tell all nodes of the store to which the machine is about to move.
    fn announce_move(&self, _notice: MoveNotice) -> impl Future<Output = Result<MoveChecks, Refusal>> + Send {
        async { Err(Refusal("it is waiting for the database".into())) }
    }
    /// The guest's serial output.
    fn console(&self) -> &Feed;
    /// Packets as pcapng: a section header and interfaces first, then whole blocks.
    fn capture(&self) -> &Feed;
    /// The guest's seats, if it has a screen.
    fn seats(&self) -> Option<&Seats> {
        None
    }
}

/// The reason why the node refuses a request, for the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

/// What can go wrong between client and server.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// Another process serves this socket.
    #[error("{}: another node is already running with this state directory", .0.display())]
    AlreadyRunning(PathBuf),
    /// The path is taken by something else.
    #[error("{}: exists, but is not a socket", .0.display())]
    NotASocket(PathBuf),
    /// Nobody serves it.
    #[error("{}: {}", .0.display(), absence(.0))]
    NotRunning(PathBuf),
    /// The operating system refused.
    #[error("{}: {error}", path.display())]
    Io {
        /// The socket.
        path: PathBuf,
        /// Why.
        error: io::Error,
    },
    /// The node refused.
    #[error("the node refused: {0}")]
    Refused(String),
    /// The answer is no answer: another version.
    #[error("the node's answer cannot be read: {0}")]
    Malformed(String),
}

fn absence(socket: &std::path::Path) -> String {
    waits::waits_for(socket).map_or("no node is running here".to_owned(), |what| {
        format!("the node runs, but does not answer yet: {what}")
    })
}

/// Asks this host's recorder without blocking the caller's thread. `None`: it does not answer.
pub(crate) async fn ask_recorder<T: serde::de::DeserializeOwned + Send + 'static>(
    backend: &impl AdminBackend,
    request: quorate_history::request::Request,
) -> Option<T> {
    let recorder = backend.recorder()?.clone();
    tokio::task::spawn_blocking(move || recorder.ask(&request, Duration::from_secs(1)).ok())
        .await
        .ok()?
}
