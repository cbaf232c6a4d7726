//! Establishes the links: listens, dials with backoff, knocks, and decides which connection becomes a peer's link.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use quorate_membership::rekey::Ring;
use quorate_protocol::log::NodeId;
use quorate_store::copies::Service;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::counters::{Complaints, Counters, Meter, Traffic, count};
use super::datagram::{self, DATAGRAM_BYTES_MAX};
use super::handshake::{self, Channel, HandshakeError, Hello, Purpose, Refusal};
use super::link::{Ended, Ends, Link};
use super::wire::Frame;
use super::{PeerEvent, PeersConfig};

/// A handshake takes two round trips; a connection that needs longer is a scan, or a network no cluster works in.
const HANDSHAKE_MAX: Duration = Duration::from_secs(2);
/// A lost SYN is sent again after 1 s: dialing anew is better.
const DIAL_MAX: Duration = Duration::from_millis(900);
/// Backoff between attempts to dial: first, and where doubling ends.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// A link that lived this long is dialed again without backoff; one that breaks sooner is likely to break again.
const STABLE_AFTER: Duration = Duration::from_secs(1);
/// Connections from the nodes' own addresses, and from anywhere else, that may be unauthenticated at the same time.
/// Two pools: strangers must not be able to keep the nodes out.
const PENDING_NODES_MAX: usize = 32;
const PENDING_UNKNOWN_SOURCES_MAX: usize = 16;
/// Data unacknowledged for this long, or keepalives unanswered for about as long, end the connection.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(2);
/// Pause after a failed `accept` (out of file descriptors).
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// After so many datagrams of strangers, none is read for so long: a flood then costs copies, and no time of the main loop.
const REFUSED_MAX: u32 = 16;
const REFUSED_PAUSE: Duration = Duration::from_millis(10);

/// What all tasks of this module share.
pub(super) struct Shared {
    pub(super) config: PeersConfig,
    pub(super) ring: Ring,
    /// The names of the nodes, by their number.
    names: Vec<String>,
    pub(super) counters: Counters,
    complaints: Complaints,
    /// It closes with the tasks, so that the port is free again.
    pub(super) udp: Weak<UdpSocket>,
    pub(super) watch: std::sync::OnceLock<quorate_store::watch::Watch>,
    pub(super) horizons: tokio::sync::watch::Sender<super::Announced>,
    peers: BTreeMap<NodeId, Peer>,
}

/// One other node.
struct Peer {
    address: SocketAddr,
    meter: Meter,
    slot: Mutex<Slot>,
    /// Held while a link is up, from before `Up` until after `Down`: the next link waits for it.
    turn: tokio::sync::Mutex<()>,
    /// The peer knocked: dial now.
    knocked: Notify,
}

#[derive(Default)]
struct Slot {
    link: Option<Arc<Link>>,
    /// Counts connections that became, or wait to become, the link: the newest one wins.
    newest: u64,
    /// Highest incarnation seen.
    incarnation: u64,
    /// Of its host.
    addresses: Vec<IpAddr>,
}

impl Shared {
    pub(super) fn new(config: PeersConfig, ring: Ring, names: Vec<String>, udp: Option<&Arc<UdpSocket>>) -> Shared {
        let others = config.nodes.iter().filter(|(node, _)| *node != config.me);
        let peers = others
            .map(|(node, address)| {
                let peer = Peer {
                    address: *address,
                    meter: Meter::default(),
                    slot: Mutex::default(),
                    turn: tokio::sync::Mutex::default(),
                    knocked: Notify::new(),
                };
                (*node, peer)
            })
            .collect();
        Shared {
            udp: udp.map(Arc::downgrade).unwrap_or_default(),
            watch: std::sync::OnceLock::new(),
            horizons: Default::default(),
            config,
            ring,
            names,
            counters: Counters::default(),
            complaints: Complaints::default(),
            peers,
        }
    }

    /// What messages call `node`.
    pub(super) fn name(&self, node: NodeId) -> String {
        let name = self.names.get(usize::from(node.0));
        name.cloned().unwrap_or_else(|| format!("#{}", node.0))
    }

    pub(super) fn send(&self, to: NodeId, frame: &Frame) {
        let Some(peer) = self.peers.get(&to) else { return };
        let Some(link) = peer.slot().link.clone() else { return };
        match link.send(frame) {
            Ok(()) => count(&self.counters.messages_out),
            Err(super::link::Overflow) => {
                count(&self.counters.links_overflowed);
                tracing::warn!(peer = %self.name(to), "the peer does not read its messages: link dropped");
            }
        }
    }

    pub(super) fn flush(&self) {
        let links = self.peers.values().filter_map(|peer| peer.slot().link.clone());
        links.for_each(|link| link.seal_all());
    }

    pub(super) fn newest(&self, node: NodeId) -> Option<super::link::Newest> {
        Some(self.peers.get(&node)?.slot().link.as_ref()?.newest().clone())
    }

    pub(super) fn traffic(&self, node: NodeId) -> Traffic {
        let peer = self.peers.get(&node);
        peer.map(|peer| *peer.meter.traffic()).unwrap_or_default()
    }

    /// Hands a datagram to the link of its sender. False: it is of none.
    fn take_datagram(&self, bytes: &[u8]) -> bool {
        let peer = datagram::sender(bytes).and_then(|node| self.peers.get(&node));
        let link = peer.and_then(|peer| peer.slot().link.clone());
        link.is_some_and(|link| link.take_datagram(bytes))
    }

    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        let slots = self.peers.values().map(|peer| peer.slot().addresses.clone());
        slots.flatten().collect()
    }

    pub(super) fn links(&self) -> BTreeMap<NodeId, bool> {
        self.peers
            .iter()
            .map(|(node, peer)| (*node, peer.slot().link.is_some()))
            .collect()
    }

    /// Whether whoever said this may come in. `expected`: the node we dialed; `None`: somebody dialed us.
    fn judge(&self, hello: &Hello, expected: Option<NodeId>) -> Result<(), Refusal> {
        let (me, node) = (self.config.me, hello.node);
        if let Some(expected) = expected.filter(|expected| *expected != node) {
            return Err(Refusal::WrongNode {
                expected: self.name(expected),
                got: self.name(node),
            });
        }
        let peer = self.peers.get(&node).ok_or(Refusal::Unknown(node.0))?;
        // Of two nodes the one listed first dials, and the other one knocks.
        if expected.is_none() && (node < me) != (hello.purpose == Purpose::Link) {
            return Err(Refusal::WrongSide(self.name(node)));
        }
        if hello.engine != self.config.engine {
            return Err(Refusal::Engine {
                ours: self.config.engine.clone(),
                theirs: hello.engine.clone(),
            });
        }
        if hello.digest != self.config.digest {
            let short = |digest: &[u8; 32]| hex::encode(&digest[..6]);
            return Err(Refusal::Settings {
                ours: short(&self.config.digest),
                theirs: short(&hello.digest),
            });
        }
        if hello.log != self.config.log {
            return Err(Refusal::Log(self.name(node)));
        }
        let mut slot = peer.slot();
        if hello.incarnation < slot.incarnation {
            return Err(Refusal::Stale {
                node: self.name(node),
                newest: slot.incarnation,
                got: hello.incarnation,
            });
        }
        slot.incarnation = hello.incarnation;
        slot.addresses.clone_from(&hello.addresses);
        Ok(())
    }

    /// Counts a failed handshake and logs it, once a minute and address.
    fn complain(&self, address: SocketAddr, error: &HandshakeError) {
        match error {
            HandshakeError::Refused(_) | HandshakeError::RefusedThere(_) => count(&self.counters.nodes_refused),
            HandshakeError::TimedOut => count(&self.counters.handshakes_timed_out),
            _ => count(&self.counters.handshakes_failed),
        }
        if !matches!(error, HandshakeError::Probe) && self.complaints.due(address.ip()) {
            tracing::warn!(%address, %error, "no peer link (logged at most once a minute for each address)");
        }
    }
}

impl Peer {
    fn slot(&self) -> std::sync::MutexGuard<'_, Slot> {
        self.slot.lock().expect("no panic while it is held")
    }
}

/// Runs listener, dialers and links until `shutdown` or until nobody reads the events.
pub(super) async fn run(
    shared: Arc<Shared>,
    (listener, udp, copy): (TcpListener, Option<Arc<UdpSocket>>, Option<Service>),
    events: mpsc::Sender<PeerEvent>,
    shutdown: impl Future<Output = ()>,
) {
    let mut tasks = JoinSet::new();
    if let Some(udp) = udp {
        tasks.spawn(receive_datagrams(Arc::clone(&shared), udp));
    }
    for node in shared.peers.keys().copied() {
        let (shared, events) = (Arc::clone(&shared), events.clone());
        if shared.config.me < node {
            tasks.spawn(async move { keep_link(&shared, node, &events).await });
        } else {
            tasks.spawn(async move { knock(&shared, node).await });
        }
    }
    tokio::select! {
        () = shutdown => {}
        () = events.closed() => {}
        () = listen(&shared, (&listener, Arc::new(copy)), &events) => {}
    }
    shared.flush();
    // The dialers first, or they would dial again what is closed next. Tasks of accepted links went with `listen`.
    tasks.shutdown().await;
    for peer in shared.peers.values() {
        if let Some(link) = peer.slot().link.take() {
            link.close();
        }
    }
}

/// The socket for datagrams. The links work without one.
pub(super) fn bind_udp(address: SocketAddr) -> Option<Arc<UdpSocket>> {
    let udp = UdpSocket::bind(address).and_then(|udp| udp.set_nonblocking(true).map(|()| udp));
    let warn = |error: &io::Error| {
        tracing::warn!(%error, %address, "UDP is unavailable for peer links: a lost packet will delay the entries behind it");
    };
    udp.inspect_err(warn).ok().map(Arc::new)
}

async fn receive_datagrams(shared: Arc<Shared>, udp: Arc<UdpSocket>) {
    let Ok(receiver) = udp.try_clone().and_then(tokio::net::UdpSocket::from_std) else {
        return; // out of file descriptors: no ping is answered, so no copies are sent
    };
    let (mut bytes, mut refused) = ([0; 4 * DATAGRAM_BYTES_MAX], 0);
    loop {
        let received = receiver.recv(&mut bytes).await;
        let take =
            |bytes: &[u8]| shared.watch.get().is_some_and(|watch| watch.receive(bytes)) || shared.take_datagram(bytes);
        if !received.is_ok_and(|length| take(&bytes[..length])) {
            count(&shared.counters.datagrams_refused);
            refused = (refused + 1) % REFUSED_MAX;
            if refused == 0 {
                sleep(REFUSED_PAUSE).await;
            }
        }
    }
}

async fn listen(
    shared: &Arc<Shared>,
    (listener, copy): (&TcpListener, Arc<Option<Service>>),
    events: &mpsc::Sender<PeerEvent>,
) {
    let nodes: Vec<IpAddr> = shared.peers.values().map(|peer| peer.address.ip()).collect();
    let pending_nodes = Arc::new(Semaphore::new(PENDING_NODES_MAX));
    let pending_unknown_sources = Arc::new(Semaphore::new(PENDING_UNKNOWN_SOURCES_MAX));
    let mut tasks = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while tasks.try_join_next().is_some() {}
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer's connection");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let pending = if nodes.contains(&address.ip()) {
            &pending_nodes
        } else {
            &pending_unknown_sources
        };
        let Ok(permit) = Arc::clone(pending).try_acquire_owned() else {
            count(&shared.counters.connections_refused);
            continue;
        };
        let (shared, copy, events) = (Arc::clone(shared), Arc::clone(&copy), events.clone());
        tasks.spawn(async move { admit((&shared, (*copy).as_ref()), stream, address, permit, &events).await });
    }
}

/// An accepted connection, from its first byte to its end.
async fn admit(
    (shared, copy): (&Shared, Option<&Service>),
    stream: TcpStream,
    address: SocketAddr,
    permit: OwnedSemaphorePermit,
    events: &mpsc::Sender<PeerEvent>,
) {
    let handshake = async {
        tune(&stream)?;
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 {
            return Err(HandshakeError::Probe);
        }
        if let Some(copy) = copy.filter(|_| first == [Service::FIRST_BYTE]) {
            copy.take(stream.into_std()?);
            return Ok(None);
        }
        handshake::respond(stream, (&shared.config, &shared.ring), |hello| {
            shared.judge(hello, None)
        })
        .await
        .map(Some)
    };
    let outcome = timeout(HANDSHAKE_MAX, handshake)
        .await
        .unwrap_or(Err(HandshakeError::TimedOut));
    drop(permit);
    match outcome {
        Ok(None) => {}
        Ok(Some((channel, hello))) if hello.purpose == Purpose::Link => {
            serve(shared, channel, &hello, events).await;
        }
        Ok(Some((_, hello))) => {
            let peer = shared.peers.get(&hello.node).expect("only known nodes are let in");
            let stale = peer
                .slot()
                .link
                .clone()
                .filter(|link| link.incarnation < hello.incarnation);
            if let Some(link) = stale {
                link.close();
            }
            peer.knocked.notify_one();
        }
        Err(error) => shared.complain(address, &error),
    }
}

/// Dials `node` for ever.
async fn keep_link(shared: &Shared, node: NodeId, events: &mpsc::Sender<PeerEvent>) {
    let peer = shared.peers.get(&node).expect("dialers are started for known nodes");
    let mut backoff = BACKOFF_MIN;
    loop {
        match dial(shared, node, Purpose::Link).await {
            Ok((channel, hello)) => {
                let up_at = Instant::now();
                serve(shared, channel, &hello, events).await;
                if up_at.elapsed() >= STABLE_AFTER {
                    backoff = BACKOFF_MIN;
                    continue;
                }
            }
            // Nobody there: the ordinary case while a node is down, and no reason for a complaint.
            Err(HandshakeError::Connect(error)) => tracing::debug!(peer = %shared.name(node), %error, "cannot connect"),
            Err(error) => shared.complain(peer.address, &error),
        }
        tokio::select! {
            () = sleep(jittered(backoff)) => backoff = (backoff * 2).min(BACKOFF_MAX),
            () = peer.knocked.notified() => backoff = BACKOFF_MIN,
        }
    }
}

/// Tells `node`, which is to dial us, that we have started.
async fn knock(shared: &Shared, node: NodeId) {
    if let Err(error) = dial(shared, node, Purpose::Knock).await {
        tracing::debug!(peer = %shared.name(node), %error, "cannot reach the peer; the peer will connect when it can");
    }
}

async fn dial(shared: &Shared, node: NodeId, purpose: Purpose) -> Result<(Channel, Hello), HandshakeError> {
    // The oldest key comes first: a host that still lacks the newest one would warn of it.
    let (newest, former) = shared.ring.split_first().expect("a node has a key");
    for key in former.iter().rev() {
        match dial_with(shared, key, node, purpose).await {
            Err(HandshakeError::Io(_)) => {}
            outcome => return outcome,
        }
    }
    dial_with(shared, newest, node, purpose).await
}

async fn dial_with(
    shared: &Shared,
    key: &[u8; 32],
    node: NodeId,
    purpose: Purpose,
) -> Result<(Channel, Hello), HandshakeError> {
    let address = shared.peers.get(&node).expect("only known nodes are dialed").address;
    let stream = timeout(DIAL_MAX, TcpStream::connect(address))
        .await
        .unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut)))
        .map_err(HandshakeError::Connect)?;
    tune(&stream)?;
    let handshake = handshake::initiate(stream, (&shared.config, key), purpose, |hello| {
        shared.judge(hello, Some(node))
    });
    timeout(HANDSHAKE_MAX, handshake)
        .await
        .unwrap_or(Err(HandshakeError::TimedOut))
}

/// Makes `channel` the link to its node and runs it to its end.
async fn serve(shared: &Shared, channel: Channel, hello: &Hello, events: &mpsc::Sender<PeerEvent>) {
    let node = hello.node;
    let peer = shared.peers.get(&node).expect("only known nodes are let in");
    let ends = Ends {
        me: shared.config.me,
        address: peer.address,
        udp: shared.udp.upgrade(),
        meter: peer.meter.clone(),
        horizons: shared.horizons.clone(),
    };
    let (link, inbox) = Link::new(channel, hello.incarnation, ends);
    let link = Arc::new(link);
    let mine = {
        let mut slot = peer.slot();
        if let Some(old) = &slot.link {
            old.close();
            count(&shared.counters.links_replaced);
        }
        slot.newest += 1;
        slot.newest
    };
    let _turn = peer.turn.lock().await;
    {
        let mut slot = peer.slot();
        if slot.newest != mine {
            return;
        }
        slot.link = Some(Arc::clone(&link));
    }
    count(&shared.counters.links_up);
    tracing::info!(peer = %shared.name(node), incarnation = hello.incarnation, version = %hello.version, "peer link up");
    let ours = &shared.config.processor;
    let (only_there, only_here) = (without(&hello.processor, ours), without(ours, &hello.processor));
    if !(only_there.is_empty() && only_here.is_empty()) {
        tracing::info!(
            peer = %shared.name(node),
            only_there = only_there.join(","),
            only_here = only_here.join(","),
            "the host CPUs differ: both nodes compute the same results, but perhaps at different speeds"
        );
    }
    if events.send(PeerEvent::Up(node)).await.is_err() {
        return;
    }
    let ended = link
        .run(node, inbox, events, shared.config.silence_max, || {
            count(&shared.counters.messages_in)
        })
        .await;
    peer.slot().link = None;
    match ended {
        Ended::Silent(_) => count(&shared.counters.links_silent),
        Ended::Garbled(_) => count(&shared.counters.links_garbled),
        Ended::Closed(_) | Ended::Shutdown => {}
    }
    tracing::warn!(peer = %shared.name(node), reason = %ended, "peer link down");
    // Fails only when the node shuts down.
    let _ = events.send(PeerEvent::Down(node)).await;
}

/// Those of `names` that `others` do not have.
fn without<'a>(names: &'a [String], others: &[String]) -> Vec<&'a str> {
    names
        .iter()
        .filter(|name| !others.contains(name))
        .map(String::as_str)
        .collect()
}

fn tune(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX))?;
    socket.set_tcp_keepalive(
        &TcpKeepalive::new()
            .with_time(Duration::from_secs(1))
            .with_interval(Duration::from_secs(1))
            .with_retries(2),
    )
}

/// Between half of `backoff` and all of it, so that nodes that lost each other together do not dial in step.
fn jittered(backoff: Duration) -> Duration {
    let random = getrandom::u32().unwrap_or(u32::MAX / 2);
    backoff / 2 + (backoff / 2).mul_f64(f64::from(random) / f64::from(u32::MAX))
}
