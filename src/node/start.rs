//! Starts a node from a [`Config`]: opens everything, in the order in which a failure costs least; waits for the database
//! if it is unreachable; then runs until told to stop.

mod cards;
mod parts;
mod succession;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use machine::board::Board;
use netbridge::tap::Options;
use netbridge::{Tap, TapError};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{error, info, warn};

use super::statistics::Statistics;
use super::upgrade::{Inherited, Launch, Line, Predecessor, Upgrade};
use super::viewers::Viewers;
use super::watched::{self, Watched};
use super::{Node, NodeError, Shutdown, Stop, backend, build as program, check_hooks, drain, health, log_id};
use crate::checkpoint::{LoadError, Loaded, Trust, evidence, load};
use crate::clock;
use crate::config::{ClusterDigest, Config};
use crate::guest::Guest;
use crate::guest::images::{GuestFiles, networks};
use crate::log::{AgreedTime, Entry, Index, Keys, Log, LogError};
use crate::node::egress::Sent;
use crate::node::executor::{Command, Warm};
use crate::node::refused;
use crate::peers::Peers;
use crate::replica::{Readiness, ReloadCause, Replica, Start, Votes};
use crate::store::heartbeats::Heartbeats;
use crate::store::{self, AnyLog, Missing};
use cards::{hosts, open_edges};
use parts::{executor, gate, listen_for_metrics, uploader, way_out};
use succession::Handed;

/// How long a call to the store keeps trying by itself. The replica repeats what failed, so this only bounds how late it
/// learns of it.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);
/// An evicted node's state is some 100 MB; it must not hold up the end for longer.
const EVIDENCE_WITHIN: Duration = Duration::from_secs(60);
/// Time between two attempts to reach the database at start.
const DATABASE_RETRY: Duration = Duration::from_millis(500);
/// Time between two attempts to open the TAP, and how long one that another process holds is waited for: the guard of a node that
/// died needs some milliseconds to notice.
const TAP_RETRY: Duration = Duration::from_millis(100);
const TAP_HELD_MAX: Duration = Duration::from_secs(1);
/// systemd's watchdog waits this long for a node that loads its state again, or leaves it behind.
const LOADING_MAX: Duration = Duration::from_secs(600);

/// Run a node until `shutdown` says so. Must be called in a tokio runtime of one thread.
///
/// # Errors
/// The node cannot start, or an invariant is violated while it runs. An unreachable database is not an error: the node
/// waits for it.
pub async fn run(config: Config, launch: Launch, mut shutdown: mpsc::Receiver<Shutdown>) -> Result<(), NodeError> {
    let (mut line, predecessor) = Line::new(launch).map_err(io_error("reach the node's other processes".into()))?;
    let Some(successor) = serve(config, &mut line, predecessor, &mut shutdown).await? else {
        return Ok(());
    };
    let left = line.leave_to(successor, &mut shutdown).await;
    left.map_err(io_error("keep the node's process".into()))
}

/// Be the node. Returns the process that is it afterwards, if there is one.
async fn serve(
    config: Config,
    line: &mut Line,
    predecessor: Option<Predecessor>,
    shutdown: &mut mpsc::Receiver<Shutdown>,
) -> Result<Option<u32>, NodeError> {
    let files = GuestFiles::open_with(&config.cluster, &config.state_dir)?;
    let digest = config.cluster.digest(files.hashes());
    check_hooks(&config.hooks)?;
    config.cluster.web.as_ref().map(crate::web::acceptor).transpose()?;
    // Before anything else is touched: a wrong file is found at once.
    let first = Entry::genesis(digest.digest, AgreedTime::default());
    Guest::check(
        &files.definition(&config.cluster, &first),
        &networks(&config.cluster),
        files.saved(),
    )?;
    let (mut before, mut again, mut drain) = (None, false, drain::Drain::new());
    let mut next = match predecessor {
        Some(predecessor) => Some(succession::succeed(&config, &files, &digest, predecessor).await?),
        None => None,
    };
    loop {
        let prepared = match next.take() {
            Some(prepared) => prepared,
            None => tokio::select! {
                Some(_) = shutdown.recv() => return Ok(None),
                prepared = prepare(&config, &files, &digest, line, again) => prepared?,
            },
        };
        let (ended, drained) = run_once(&config, digest.digest, prepared, line, drain, shutdown).await?;
        let Some(drained) = drained else {
            return Ok(None);
        };
        drain = drained;
        match ended {
            Ended::Told => return Ok(None),
            Ended::Handed(Handed::To(successor)) => return Ok(Some(successor)),
            Ended::Handed(Handed::Back(prepared)) => next = Some(*prepared),
            Ended::Reload(cause) => {
                if matches!(cause, ReloadCause::Misfit { .. }) && before.as_ref() == Some(&cause) {
                    return Err(NodeError::Stopped(format!("the log is damaged: {cause}")));
                }
                error!("loading the last agreed state again: {cause}");
                before = Some(cause);
            }
            Ended::TapGone => error!("the TAP was removed: waiting for it"),
            Ended::OtherBuild(node) => error!("{node} runs another build: this node makes way"),
        }
        again = true;
        watched::wait_for("loading the last agreed state again");
    }
}

/// Opens the TAPs, and gets the guest from the database. `again`: this process has been the node before.
async fn prepare(
    config: &Config,
    files: &GuestFiles,
    digest: &ClusterDigest,
    line: &Line,
    again: bool,
) -> Result<Prepared, NodeError> {
    let board = Board::find(&config.cluster.guest.board);
    let large_segments = board.is_some_and(Board::takes_large_segments);
    let taps = open_taps(&config.taps, large_segments, again).await?;
    let begun = patiently(async || begin(config, digest.digest).await).await?;
    let built = patiently(async || build(config, files, (&begun, digest), line).await).await?;
    let inherited = None;
    Ok(Prepared {
        begun,
        built,
        taps,
        inherited,
    })
}

/// The TAP of a network card, and the one that announces the route.
struct Taps {
    guest: Tap,
    announcing: Option<Tap>,
}

/// Open the TAPs of all network cards. One that is not there is waited for if it was (`again`); otherwise whoever started the
/// node is told what to do.
async fn open_taps(settings: &[crate::config::Tap], large_segments: bool, again: bool) -> Result<Vec<Taps>, TapError> {
    let started = Instant::now();
    let options = Options {
        large_segments,
        ..Options::default()
    };
    let open = |name: &str| Tap::open(name, options);
    let open_both = |of_card: &crate::config::Tap| {
        let guest = open(&of_card.name)?;
        let announcing = of_card.announce.as_deref().map(open).transpose()?;
        Ok(Taps { guest, announcing })
    };
    loop {
        match settings.iter().map(open_both).collect() {
            Err(TapError::InUse { .. }) if started.elapsed() < TAP_HELD_MAX => {}
            Err(TapError::MayNotCreate { .. }) if again => watched::wait_for("waiting for its TAP"),
            result => return result,
        }
        tokio::time::sleep(TAP_RETRY).await;
    }
}

/// How a node's run ended that did not fail.
enum Ended {
    /// It was told to stop.
    Told,
    /// To compute its state again.
    Reload(ReloadCause),
    /// Somebody removed its TAP.
    TapGone,
    /// Another node runs another build: wait for it.
    OtherBuild(String),
    /// It has executed a switch of versions.
    Handed(Handed),
}

/// What a node needs before it opens its sockets.
struct Prepared {
    begun: Begun,
    built: (Warm, Start),
    taps: Vec<Taps>,
    /// From the process that was the node a moment ago.
    inherited: Option<Inherited>,
}

/// From opening everything to the end of the main loop. All that was opened is closed then. Without a drain, the process ends.
async fn run_once(
    config: &Config,
    digest: [u8; 32],
    prepared: Prepared,
    line: &mut Line,
    drain: drain::Drain,
    shutdown: &mut mpsc::Receiver<Shutdown>,
) -> Result<(Ended, Option<drain::Drain>), NodeError> {
    let Prepared {
        begun,
        built,
        taps,
        inherited,
    } = prepared;
    let (stop, stopped) = watch::channel(());
    let mut node = open(config, begun, built, taps, digest, stopped, Upgrade::new(line.clone())).await?;
    node.drain = inherited
        .as_ref()
        .map_or(drain, |inherited| drain::Drain::inherited(inherited.duties));
    info!(
        node = config.node,
        machine = config.cluster.machine,
        incarnation = node.incarnation,
        version = program::name(),
        "started"
    );
    watched::busy_no_more();
    let mut result = match inherited.map_or(Ok(()), |inherited| node.inherit(inherited)) {
        Ok(()) => node.run(shutdown).await,
        stopped => stopped,
    };
    watched::busy_for(LOADING_MAX);
    if !matches!(result, Err(Stop::Fatal(_) | Stop::Executor(_))) {
        node.upgrade.release_predecessor();
    }
    let leaving = matches!(result, Err(Stop::Switched)).then(|| node.leave());
    let drain = std::mem::replace(&mut node.drain, drain::Drain::new()).resumed();
    match leaving {
        Some(Ok(leaving)) if drain.is_some() => {
            let handed = succession::hand_over(config, (node, stop), leaving, line, digest).await?;
            return Ok((Ended::Handed(handed), drain));
        }
        Some(Err(stop)) => result = Err(stop),
        _ => {}
    }
    drop(stop);
    if let Err(Stop::Evicted(index)) = result {
        node.readiness(Readiness::Evicted); // silent, and no carrier, however it was found
        leave_evidence(config, &mut node, index).await;
    }
    match result {
        Ok(()) | Err(Stop::Switched) => Ok((Ended::Told, drain)),
        Err(Stop::Reload(cause)) => Ok((Ended::Reload(cause), drain)),
        Err(Stop::Tap) => Ok((Ended::TapGone, drain)),
        Err(Stop::OtherBuild(node)) => Ok((Ended::OtherBuild(node), drain)),
        Err(Stop::Fatal(why)) => Err(NodeError::Stopped(why)),
        Err(Stop::Evicted(index)) => Err(NodeError::Evicted(index)),
        Err(Stop::Trimmed(error)) => Err(NodeError::Log(error)),
        Err(Stop::Executor(gone)) => Err(NodeError::Stopped(gone.to_string())),
    }
}

/// An evicted node's state, for `quorate digest diff`. Whatever goes wrong here, the node ends as it would have.
async fn leave_evidence(config: &Config, node: &mut Node<AnyLog>, index: Index) {
    let (reply, answer) = oneshot::channel();
    if node.executor.command(Command::Evidence { reply }).is_err() {
        return;
    }
    let name = evidence::name(&config.cluster.machine, &config.node, index);
    let kept = async {
        let snapshot = answer.await.ok()?;
        Some(evidence::keep(&config.cluster.store.url(), &name, config.me, &snapshot).await)
    };
    match tokio::time::timeout(EVIDENCE_WITHIN, kept).await {
        Ok(Some(Ok(()))) => info!(name, "this node's state was saved in the database"),
        Ok(Some(Err(error))) => warn!(%error, "this node's state could not be saved"),
        Ok(None) | Err(_) => warn!("this node's state could not be saved in time"),
    }
}

/// What the database knows at the start.
struct Begun {
    log: AnyLog,
    genesis: Entry,
    keys: Keys,
    incarnation: u64,
}

/// What needs the database, however long that is away.
async fn patiently<T>(attempt: impl AsyncFn() -> Result<T, NodeError>) -> Result<T, NodeError> {
    let mut said = false;
    loop {
        match attempt().await {
            Err(
                NodeError::Log(LogError::Unavailable(why))
                | NodeError::Checkpoint(LoadError::Log(LogError::Unavailable(why))),
            ) => {
                // Before the node was ready, the first sign of life starts systemd's watchdog.
                watched::busy_for(LOADING_MAX);
                watched::wait_for("waiting for the database");
                if !said {
                    warn!(why, "waiting for the database");
                    said = true;
                }
                tokio::time::sleep(DATABASE_RETRY).await;
            }
            result => return result,
        }
    }
}

/// Reach the database, and count this start.
async fn begin(config: &Config, digest: [u8; 32]) -> Result<Begun, NodeError> {
    let (log, genesis, keys) = reach(config, digest).await?;
    check_order(config, &log).await?;
    wait_for_one_build(config, &log).await?;
    let incarnation = log.incarnate(config.me).await?;
    Ok(Begun {
        log,
        genesis,
        keys,
        incarnation,
    })
}

/// Reach the database, and read the first entry. Only a node that never followed a log may write it.
async fn reach(config: &Config, digest: [u8; 32]) -> Result<(AnyLog, Entry, Keys), NodeError> {
    let _ = program::name(); // reads the whole program: not in the main loop
    let machine = &config.cluster.machine;
    let file = log_id::file(&config.state_dir, machine);
    let known = log_id::read(&file).map_err(io_error(format!("read {}", file.display())))?;
    let other = |what: String| NodeError::OtherLog {
        what,
        file: file.clone(),
    };
    let missing = if known.is_some() {
        Missing::Refuse
    } else {
        Missing::Create
    };
    let log = match store::open(&config.cluster.store.url(), machine, PATIENCE, missing).await {
        Err(LogError::Machine(what)) if known.is_some() => return Err(other(what)),
        opened => opened?,
    };
    let first = match known {
        Some(_) => log.tail(Index(0), 1).await?.pop(),
        None => {
            let first = Entry::begin(digest, AgreedTime(clock::wall_ns()), random_id()?);
            Some(log.genesis(first.naming(program::version().clone()).to_row()).await?)
        }
    };
    let genesis = Entry::decode(&first.ok_or_else(|| other("the machine's log is empty".into()))?)?;
    match known {
        Some(id) if id == genesis.chain.0 => {}
        Some(_) => return Err(other("the machine's log has another first entry".into())),
        None => {
            if let Err(error) = log_id::write(&file, &genesis.chain.0) {
                warn!(%error, file = %file.display(), "cannot remember the log: a wrong `store` would go unnoticed");
            }
        }
    }
    let keys = config.keys(genesis.chain.0)?;
    Ok((log, genesis, keys))
}

/// A node's number is its place in the list of nodes. If two hosts have different lists, two nodes may run under the same
/// number, and each would end the links of the other. The heartbeat of that number must not be another node's, unless it
/// stands still: then the node was renamed.
async fn check_order(config: &Config, log: &AnyLog) -> Result<(), NodeError> {
    let of_another = async || {
        let rows = log.heartbeats().await?.into_iter();
        let mut mine = rows.filter(|seen| seen.heartbeat.node == config.me && seen.heartbeat.name != config.node);
        Ok::<_, NodeError>(mine.next())
    };
    let Some(before) = of_another().await? else {
        return Ok(());
    };
    tokio::time::sleep(3 * Duration::from_millis(config.cluster.detect.heartbeat_ms.get())).await;
    match of_another().await? {
        Some(seen) if seen.wrote_since(&[before]) => Err(NodeError::Order {
            other: seen.heartbeat.name,
            me: config.node.clone(),
        }),
        _ => Ok(()),
    }
}

/// Two builds may compute different states, and this node would be evicted. While others run another build, it waits: they are
/// being upgraded.
async fn wait_for_one_build(config: &Config, log: &AnyLog) -> Result<(), NodeError> {
    let mut said = false;
    let differing = async || {
        let mut rows = log.heartbeats().await?;
        rows.retain(|seen| {
            let node = seen.heartbeat.node;
            let is_another = node != config.me && usize::from(node.0) < config.cluster.nodes.len();
            is_another && program::differs(program::name(), &seen.heartbeat.version)
        });
        Ok::<_, NodeError>(rows)
    };
    loop {
        let before = differing().await?;
        if before.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(3 * Duration::from_millis(config.cluster.detect.heartbeat_ms.get())).await;
        let now = differing().await?;
        let Some(other) = now.iter().find(|seen| seen.wrote_since(&before)) else {
            return Ok(());
        };
        watched::busy_for(LOADING_MAX);
        watched::is_ready(); // or whoever restarts one node after the other would wait for this one
        watched::wait_for("waiting until all nodes run the same build");
        if !said {
            warn!(
                other = other.heartbeat.name,
                runs = other.heartbeat.version,
                here = program::name(),
                "another node runs another build: this one waits until all others are stopped or upgraded"
            );
            said = true;
        }
    }
}

fn trust<'a>(config: &Config, keys: &'a Keys) -> Trust<'a> {
    let inviter = config.invited_by.as_deref();
    let inviter = inviter.and_then(|name| config.cluster.node_id(name));
    Trust { keys, inviter }
}

/// Build the guest as it is at the newest checkpoint, or after `genesis`. If the log names another version there, this process
/// becomes that version's program instead.
async fn build(
    config: &Config,
    files: &GuestFiles,
    (Begun { log, genesis, keys, .. }, digest): (&Begun, &ClusterDigest),
    line: &Line,
) -> Result<(Warm, Start), NodeError> {
    let (cluster, trust) = (&config.cluster, trust(config, keys));
    if line.chooses() {
        line.run_as(load::version(log, trust).await?.as_ref())?;
    }
    digest.check(genesis.config.unwrap_or_default())?;
    let (definition, networks) = (files.definition(cluster, genesis), networks(cluster));
    if let Some(Loaded { guest, start }) = load::newest(log, &definition, &networks, None, Some(trust)).await? {
        line.run_as(start.roll.version())?;
        return Ok((Warm::new(guest), start));
    }
    if log.head().await?.index > genesis.index && log.tail(genesis.index.next(), 1).await?.is_empty() {
        let why = "the log's first entries were removed, and there is no checkpoint to start from: do not stop the nodes that \
                   run, they store one while they are most; if none runs, restore the database from a backup";
        return Err(LogError::Unavailable(why.into()).into());
    }
    let start = Start::at(genesis);
    line.run_as(start.roll.version())?;
    let guest = Guest::new(&definition, &networks, files.saved(), genesis)?;
    Ok((Warm::new(guest), start))
}

async fn open(
    config: &Config,
    begun: Begun,
    (warm, start): (Warm, Start),
    taps: Vec<Taps>,
    digest: [u8; 32],
    stopped: watch::Receiver<()>,
    upgrade: Upgrade,
) -> Result<Node<AnyLog>, NodeError> {
    let Begun {
        log, incarnation, keys, ..
    } = begun;
    let known = refused::watch(hosts(config)).map_err(io_error("start the thread that looks for addresses".into()))?;
    let (capture, edges) = open_edges(config, taps, &known, &warm.guest)?;
    let (gate, sent) = (gate(config), Arc::new(Sent::default()));
    let egress = way_out(config, &edges, &gate, &sent);
    let viewers = Viewers::start(config, warm.guest.roll()).await?;
    let (executor, reports) = executor(config, warm, egress, &viewers)?;
    let mut peers_config = config.peers(incarnation, digest, keys.clone(), machine::ENGINE_ID)?;
    peers_config.addresses = refused::told().collect();
    let listen = peers_config.listen;
    let until_stopped = {
        let mut stopped = stopped.clone();
        async move { drop(stopped.changed().await) } // an error: the sender is gone, which is the signal
    };
    let (peers, peer_events) = Peers::start(peers_config, until_stopped)
        .await
        .map_err(io_error(format!(
            "listen for peers on {listen} (another node may be running, or this host may not have the address)"
        )))?;
    let statistics = Statistics::default();
    let metrics = listen_for_metrics(config, &statistics).await?;
    let admin = backend::Admin::start(config, capture, viewers.seats(), metrics, stopped)?;
    let replica = Replica::new(config.replica(incarnation, random_seed()?, keys), &start);
    let (uploader, uploads) = uploader(config)?;
    let watched = Watched::new(edges.announcing());
    Ok(Node {
        me: config.me,
        incarnation,
        log: Arc::new(log),
        sessions: 1,
        answers: Default::default(),
        replica,
        executor,
        reports,
        peers,
        peer_events,
        edges,
        edge_fit: false, // as the replica assumes until the first look at the links
        gate,
        sent,
        admin,
        rooms: Default::default(),
        health: health::Health::new(
            Duration::from_millis(config.cluster.detect.heartbeat_ms.get()),
            Duration::from_millis(config.cluster.detect.heartbeat_max_ms.get()),
        ),
        statistics,
        uploader,
        uploads,
        votes: Votes::default(),
        drain: drain::Drain::new(),
        watched,
        actions: Vec::new(),
        doorbells: Vec::new(),
        known,
        viewers,
        upgrade,
    })
}

fn random_seed() -> Result<u64, NodeError> {
    getrandom::u64().map_err(no_random)
}

fn random_id() -> Result<u128, NodeError> {
    let mut id = [0; 16];
    getrandom::fill(&mut id).map_err(no_random)?;
    Ok(u128::from_le_bytes(id))
}

fn no_random(error: getrandom::Error) -> NodeError {
    io_error("read random bytes".into())(io::Error::other(error))
}

fn io_error(what: String) -> impl FnOnce(io::Error) -> NodeError {
    move |error| NodeError::Io { what, error }
}
