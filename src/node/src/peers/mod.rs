//! Links between nodes: authenticated, encrypted, ordered; one for each pair of nodes.
//!
//! This module contains the sockets, the handshake, framing, reconnecting, and the detection of lost peers. The meaning of
//! the messages is defined in `replica`. Messages are sent through [`PeersHandle`] without waiting, and received as
//! [`PeerEvent`]s on one bounded queue. When a link breaks, messages in transit may or may not have arrived. After `Down`,
//! none of them arrives any more. Between an `Up` and its `Down`, messages arrive in order.
//!
//! Of two nodes, the one that is listed first dials. A node that starts *knocks* at the nodes listed before it, so that
//! they dial at once instead of waiting for their backoff to end. If such a node is not running yet, it will dial when it
//! starts.
//!
//! Invariants: a node acts on nothing before authentication; each peer has at most one open link; the events of each peer
//! are `Up, Message*, Down, Up, ...`; once a newer process of a node has connected, its older process is not accepted
//! again.

mod cipher;
mod connect;
mod counters;
mod datagram;
mod handshake;
mod link;
mod wire;

#[cfg(test)]
mod test;

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use quorate_membership::health::{Monitor, NODES_EVERY};
use quorate_membership::rekey::Ring;
use quorate_membership::report::NodeReport;
use quorate_protocol::drill::Stance;
use quorate_protocol::log::NodeId;
use quorate_protocol::reach::Report;
use quorate_protocol::replica::{Horizon, PeerMessage};
use quorate_store::copies::Service;
use quorate_store::watch::{LARGE_BYTES_MAX, Port, Watch, now};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use connect::Shared;
use wire::Frame;

pub use counters::PeerCounters;
pub(crate) use counters::Traffic;
pub(crate) use quorate_guest::settings::{ClusterKey, PeersConfig};

/// Events that may wait for the node's loop; the links stop reading while it is full, so a slow node slows its peers'
/// queues and not its own memory.
const EVENTS_MAX: usize = 1024;

/// The newest horizon that any peer has announced.
pub(crate) type Announced = Option<(NodeId, Horizon)>;

/// What happens on the links.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerEvent {
    /// An authenticated link to this node is up.
    Up(NodeId),
    /// It is no longer: closed, reset, silent, or its queue was full.
    Down(NodeId),
    /// A message came in.
    Message(NodeId, PeerMessage),
}

/// The links of a node.
#[derive(Debug)]
pub struct Peers;

impl Peers {
    /// Starts listening and dialing, until `shutdown` is ready or the receiver is dropped. Must be called in a tokio
    /// runtime.
    ///
    /// # Errors
    /// If the listen address cannot be bound.
    pub async fn start(
        config: PeersConfig,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<(PeersHandle, mpsc::Receiver<PeerEvent>)> {
        let ring = vec![config.key.0];
        Peers::start_named(config, ring, (Vec::new(), None), shutdown).await
    }

    /// Like [`Peers::start`]. Messages call the nodes by `names`, which are in the order of the nodes' numbers. The service of the
    /// node's `copy` shares the port. A peer needs any key of the `ring`.
    pub(crate) async fn start_named(
        config: PeersConfig,
        ring: Ring,
        (names, copy): (Vec<String>, Option<Service>),
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<(PeersHandle, mpsc::Receiver<PeerEvent>)> {
        let listener = TcpListener::bind(config.listen).await?;
        let (events, receiver) = mpsc::channel(EVENTS_MAX);
        let udp = connect::bind_udp(config.listen);
        let shared = Arc::new(Shared::new(config, ring, names, udp.as_ref()));
        tokio::spawn(connect::run(
            Arc::clone(&shared),
            (listener, udp, copy),
            events,
            shutdown,
        ));
        Ok((PeersHandle { shared }, receiver))
    }
}

/// Sends to peers; cheap to clone.
#[derive(Clone)]
pub struct PeersHandle {
    shared: Arc<Shared>,
}

impl PeersHandle {
    /// Sends to one peer. Without a link, the message is silently lost. Never waits: a link whose queue is full is dropped
    /// and counted.
    pub fn send(&self, to: NodeId, message: &PeerMessage) {
        if let Some(frame) = self.encode(message) {
            self.shared.send(to, &frame);
        }
    }

    /// Sends to every peer with a link, like [`PeersHandle::send`]; the message is encoded once.
    pub fn broadcast(&self, message: &PeerMessage) {
        self.encode(message).iter().for_each(|frame| self.send_to_all(frame));
    }

    /// The same for this node's `report`. A link keeps only the newest one.
    pub(crate) fn broadcast_report(&self, report: &Report) {
        self.send_to_all(&Frame::of_report(report).expect("a report is short, plain data"));
    }

    /// What `node` has reported last on its present link.
    pub(crate) fn report(&self, node: NodeId) -> Option<Arc<Report>> {
        self.shared.newest(node)?.report
    }

    /// Like [`PeersHandle::broadcast_report`].
    pub(crate) fn broadcast_stance(&self, stance: Stance) {
        self.send_to_all(&Frame::of_stance(stance).expect("a stance is short, plain data"));
    }

    /// Like [`PeersHandle::report`].
    pub(crate) fn stance(&self, node: NodeId) -> Stance {
        self.shared.newest(node).unwrap_or_default().stance
    }

    /// Like [`PeersHandle::broadcast_report`].
    pub(crate) fn broadcast_horizon(&self, horizon: Horizon) {
        self.send_to_all(&Frame::of_horizon(horizon).expect("a horizon is short, plain data"));
    }

    /// Shows each horizon that comes in.
    pub(crate) fn horizons(&self) -> tokio::sync::watch::Receiver<Announced> {
        self.shared.horizons.subscribe()
    }

    /// Like [`PeersHandle::broadcast_report`]. For a node that it `is_padded` for, the report fills a packet of full size.
    pub(crate) fn broadcast_node_report(&self, report: &NodeReport, is_padded: impl Fn(NodeId) -> bool) {
        for (node, _) in &self.shared.config.nodes {
            if self.shared.newest(*node).is_some() {
                let bytes = if is_padded(*node) { LARGE_BYTES_MAX } else { 0 };
                self.shared.send(*node, &Frame::of_node_report(report, bytes));
            }
        }
    }

    /// Like [`PeersHandle::report`], with the time at which it came.
    pub(crate) fn node_report(&self, node: NodeId) -> Option<(std::time::Instant, Arc<NodeReport>)> {
        self.shared.newest(node)?.node_report
    }

    /// Starts a monitor whose datagrams share the links' UDP port. It measures the disk with `file`.
    pub(crate) fn start_watch(&self, file: std::path::PathBuf) -> io::Result<Watch> {
        let Shared { config, udp, watch, .. } = &*self.shared;
        let hosts = Vec::from_iter(
            config
                .nodes
                .iter()
                .map(|(node, address)| (self.shared.name(*node), *address)),
        );
        let process = getrandom::u32().map_err(|error| io::Error::other(error.to_string()))?;
        let monitor = Monitor::new(&self.shared.name(config.me), false, NODES_EVERY, process, now());
        let started = Watch::start(
            monitor,
            &hosts,
            (
                Port::Shared(udp.clone()),
                quorate_store::keys::derived(&self.shared.ring, "quorate 1 health datagrams"),
            ),
            file,
        )?;
        Ok(watch.get_or_init(|| started).clone())
    }

    fn send_to_all(&self, frame: &Frame) {
        for (node, _) in &self.shared.config.nodes {
            self.shared.send(*node, frame);
        }
    }

    /// Hands all that was sent to the kernel, as far as it takes it: for a caller that will not let the links' tasks run soon.
    pub fn flush(&self) {
        self.shared.flush();
    }

    /// Which peers have a link; this node itself is not among them.
    #[must_use]
    pub fn links(&self) -> BTreeMap<NodeId, bool> {
        self.shared.links()
    }

    /// The addresses of the other nodes' hosts, as far as they have had a link.
    #[must_use]
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.shared.addresses()
    }

    /// What passes between this node and `node`.
    #[must_use]
    pub fn traffic(&self, node: NodeId) -> Traffic {
        self.shared.traffic(node)
    }

    /// What was counted so far.
    #[must_use]
    pub fn counters(&self) -> PeerCounters {
        self.shared.counters.read()
    }

    fn encode(&self, message: &PeerMessage) -> Option<Frame> {
        Frame::new(message)
            .inspect_err(|error| {
                counters::count(&self.shared.counters.messages_too_long);
                tracing::error!(%error, "a message for the peers was not sent");
            })
            .ok()
    }
}
