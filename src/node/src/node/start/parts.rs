//! Starts the parts of a node that need nothing but its settings and each other.

use std::sync::Arc;
use std::time::Duration;

use quorate_guest::copy::{Copier, Source, holders, nodes};
use quorate_guest::settings::{Config, Store};
use quorate_protocol::log::{Entry, Keys};
use quorate_store::copies::Service;
use quorate_store::watch::Watch;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use super::io_error;
use super::nics::policy;
use crate::metrics::Durations;
use crate::node::edges::Edges;
use crate::node::egress::{Egress, Gate, Sent};
use crate::node::executor::{Executor, GuestProcess, Report};
use crate::node::scheduling::yield_to_others;
use crate::node::statistics::Statistics;
use crate::node::uploader::{Target, Uploaded, Uploader};
use crate::node::viewers::Viewers;
use crate::node::{NodeError, refused};
use crate::peers::{PeerEvent, Peers, PeersHandle};

/// What stores this node's checkpoints, if the settings want any.
pub(super) fn uploader(
    config: &Config,
    warm: &GuestProcess,
) -> Result<(Option<Uploader>, mpsc::UnboundedReceiver<Uploaded>), NodeError> {
    let (to, uploads) = mpsc::unbounded_channel(); // one message a second
    let checkpoint = &config.cluster.checkpoint;
    if checkpoint.every().is_none() {
        return Ok((None, uploads));
    }
    let target = Target {
        url: config.cluster.store.url(),
        machine: config.cluster.machine.clone(),
        me: config.me,
        retention: config.cluster.checkpoint.retention(),
    };
    let report = move |uploaded| {
        let _ = to.send(uploaded); // the node is ending: nobody waits for it
    };
    let uploader = Uploader::start_as(
        (target, holders(config)),
        config.cluster.keeps_blocks_on_nodes(),
        report,
    );
    let uploader = uploader.map_err(io_error("start the checkpoints' thread".into()))?;
    if let Some(draft) = warm.unfinished() {
        uploader.store(draft);
    }
    Ok((Some(uploader), uploads))
}

/// What keeps this node's copy of the machine, which `warm` gets to know. The node starts after `start`, as this `incarnation`.
pub(super) fn copier(
    config: &Config,
    warm: &mut GuestProcess,
    start: &Entry,
    incarnation: u64,
) -> Result<Copier, NodeError> {
    let source = Source {
        url: config.cluster.store.url(),
        machine: config.cluster.machine.clone(),
        has_checkpoints: config.cluster.checkpoint.every().is_some(),
    };
    let copier = Copier::start(
        Arc::clone(warm.copy()),
        (start, incarnation),
        (source, holders(config), config.cluster.keeps_blocks_on_nodes()),
        yield_to_others,
    );
    let copier = copier.map_err(io_error(format!("write in {}", config.state_dir.display())))?;
    warm.keep_by(copier.keeping())
        .map_err(io_error("read the executor's drafts".into()))?;
    Ok(copier)
}

pub(super) fn executor(
    config: &Config,
    mut warm: GuestProcess,
    egress: Egress,
    viewers: &Viewers,
) -> Result<(Executor, mpsc::UnboundedReceiver<Report>), NodeError> {
    let crashes = config.state_dir.join(format!("{}.crashes", config.cluster.machine));
    let crashed_in = warm.note_crashes_in(&crashes);
    warm.is_always_portable = !config.direct_blocks;
    let (to, reports) = mpsc::unbounded_channel(); // bounded by the replica: at most 64 entries are handed out ahead
    let (release, report) = (config.cluster.release(), move |report| drop(to.send(report)));
    let executor = Executor::run((config.me, release), warm, egress, viewers.for_executor(), report);
    let mut executor = executor.map_err(io_error("start the relay's thread".into()))?;
    executor.crashed_in = crashed_in;
    Ok((executor, reports))
}

/// The links to the other nodes, until `stopped` changes or its sender is gone.
pub(super) async fn peers(
    config: &Config,
    incarnation: u64,
    genesis: &Entry,
    keys: &Keys,
    mut stopped: watch::Receiver<()>,
) -> Result<(PeersHandle, mpsc::Receiver<PeerEvent>), NodeError> {
    let digest = genesis.config.unwrap_or_default();
    let mut settings = config.peers(incarnation, digest, keys.clone(), machine::ENGINE_ID)?;
    settings.addresses = refused::told().collect();
    let listen = settings.listen;
    let names = config.cluster.nodes.iter().map(|node| node.name.clone()).collect();
    let recorder = quorate_host::recorder::Directory::of(&config.state_dir, &config.cluster.machine);
    let service = Service::start(&nodes(config), (recorder, config.shared.to_string()), yield_to_others);
    let service = service.map_err(io_error(
        "serve this node's copy and settings to the other hosts".into(),
    ))?;
    let started = Peers::start_named(
        settings,
        config.cluster.key_ring()?,
        (names, Some(service)),
        async move { drop(stopped.changed().await) },
    )
    .await;
    started.map_err(io_error(format!(
        "listen for peers on {listen} (another node may be running, or this host may not have the address)"
    )))
}

pub(super) fn gate(config: &Config) -> Arc<Gate> {
    let confirm_max = Duration::from_millis(config.cluster.timing.confirm_max_ms.get());
    Arc::new(Gate::new(confirm_max))
}

/// The executor's.
pub(super) fn way_out(config: &Config, edges: &Edges, gate: &Arc<Gate>, sent: &Arc<Sent>) -> Egress {
    let stale_max = Duration::from_millis(config.cluster.timing.stale_max_ms.get());
    let policies = config.cluster.networks.iter().map(|network| policy(network.egress));
    let ways = policies.zip(edges.wires());
    Egress::new(config.me, ways, Arc::clone(gate), Arc::clone(sent), stale_max)
}

/// Where monitoring systems ask, if the settings say so, and what they are told of durations.
pub(super) async fn listen_for_metrics(
    config: &Config,
    statistics: &Statistics,
) -> Result<Option<(TcpListener, Durations)>, NodeError> {
    let Some(address) = config.metrics.listen else {
        return Ok(None);
    };
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(io_error(format!("listen on {address} for metrics.listen")))?;
    Ok(Some((listener, statistics.durations.clone())))
}

/// The monitor of this host's health, unless its member of the built-in store has that.
pub(super) fn watch(config: &Config, peers: &PeersHandle) -> Result<Option<Watch>, NodeError> {
    let file = config.state_dir.join(format!("{}.probe", config.cluster.machine));
    let watch = (!matches!(config.cluster.store, Store::Etcd(_))).then(|| peers.start_watch(file));
    watch.transpose().map_err(io_error("watch this host's health".into()))
}
