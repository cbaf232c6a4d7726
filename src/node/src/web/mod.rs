//! The browser console: every node serves one page over HTTPS, and the page keeps a WebSocket to every node.
//!
//! A connection passes `server` (TLS, HTTP, limits for strangers) and `login` (the [`token`]). Then it has one purpose: `console`
//! (the cluster's state, serial output, and the visitor's orders), `screen`, or [`past`]. The other end is in `src/node/page`.
//!
//! All this runs on a thread of its own, so that no handshake delays the main loop. It knows the node only as a [`Host`].

mod allowance;
pub mod certificate;
mod console;
mod login;
pub mod page;
pub mod past;
mod places;
mod recorded;
mod screen;
mod server;
mod socket;
mod tls;
pub mod token;
mod transcript;

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;
use quorate_guest::settings::{Config, ConfigError, Web};
use quorate_protocol::log::{AgreedTime, Anchor, Chain, Index, Operator, Payload};
pub use tls::acceptor;
pub(crate) use tls::acceptor_of;
use tokio::sync::oneshot;
use tokio_rustls::TlsAcceptor;

use crate::admin::{AdminBackend, Refusal};
use transcript::Transcript;

/// The node, as the browser console needs it.
pub trait Host: AdminBackend {
    /// What the log says of the pass with this id.
    fn standing(&self, id: String) -> impl Future<Output = Result<Standing, Refusal>> + Send;
    /// Latency and traffic in each second after this one.
    fn history(&self, _after_s: u64) -> impl Future<Output = Result<Vec<Sample>, Refusal>> + Send {
        async { Ok(Vec::new()) }
    }
    /// Offers a visitor's order to the log. False: not now, because it could take the room of a vote.
    fn try_offer(&self, order: Payload) -> impl Future<Output = Result<bool, Refusal>> + Send;
}

/// One second, as a node has seen it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub struct Sample {
    /// Since the UNIX epoch.
    pub at_s: u64,
    /// The mean time of its appends; `None`: it was not the sequencer.
    pub commit_us: Option<u64>,
    /// Of the frames for the guest, through all nodes.
    pub bytes_in: u64,
    /// Of the guest's frames, through this node.
    pub bytes_out: u64,
}

/// What the log says of a pass.
#[derive(Debug, Clone, Default)]
pub struct Standing {
    /// What it must name as its machine.
    pub log: Option<Chain>,
    /// When the machine began.
    pub began: AgreedTime,
    /// Who may have issued it.
    pub operators: Vec<Operator>,
    /// What to sign an order with now.
    pub anchor: Option<Anchor>,
    /// Its sessions: their numbers, and how many of their orders have counted.
    pub sessions: Vec<(u64, u64)>,
}

/// Why the browser console cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum WebError {
    /// A certificate or a key.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The socket or the thread.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// What all connections share.
struct Site<H> {
    host: Arc<H>,
    settings: Web,
    tls: TlsAcceptor,
    /// `None`: the program was built without it.
    page: Option<Bytes>,
    door: login::Door,
    allowances: allowance::Allowances,
    rebuilder: past::Rebuilder,
    transcript: Arc<Transcript>,
}

/// The running server. Dropping it closes its socket and all connections.
pub struct Server {
    transcript: Arc<Transcript>,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Server {
    /// Listens as `settings` say for the node of `config`.
    ///
    /// # Errors
    /// The certificate or a key cannot be used, or the address is not free.
    pub fn start<H: Host>(config: &Config, settings: &Web, host: Arc<H>) -> Result<Server, WebError> {
        let transcript = Arc::new(Transcript::default());
        let site = Arc::new(Site {
            host,
            settings: settings.clone(),
            tls: acceptor_of(config, settings)?,
            page: page::for_nodes(&settings.urls()).map(Bytes::from),
            door: login::Door::new(config, settings)?,
            allowances: allowance::Allowances::default(),
            rebuilder: past::Rebuilder::new(settings.node_file.clone()),
            transcript: Arc::clone(&transcript),
        });
        if site.page.is_none() {
            tracing::warn!("{}; {}", page::MISSING, page::HOW_TO_BUILD);
        }
        let listener = std::net::TcpListener::bind(settings.nodes[&config.node].listen)?;
        listener.set_nonblocking(true)?;
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::Builder::new().name("web".into()).spawn(move || {
            if let Err(error) = server::run(listener, &site, stopped) {
                tracing::error!(%error, "this node does not serve the browser console");
            }
        })?;
        let running = Some((stop, thread));
        Ok(Server { transcript, running })
    }

    /// The entry at `index` is applied. It ended at `time`, and the guest wrote `serial` to its console.
    pub fn applied(&self, index: Index, time: AgreedTime, serial: &[u8]) {
        self.transcript.add(index, time, serial);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Waits, because a node that loads its state again needs the address at once.
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            let _ = thread.join(); // a panic was reported where it happened
        }
    }
}
