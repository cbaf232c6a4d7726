//! Starts a node from a [`Config`]: opens everything, in the order in which a failure costs least; waits for the database
//! if it is unreachable; then runs until told to stop.

mod beginning;
mod behind;
mod evidence;
mod hearsay;
mod loading;
mod nics;
mod others;
mod parts;
mod settings;
mod succession;
mod taps;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_guest::checkpoint::evidence::Locker;
use quorate_guest::checkpoint::{Built, LoadError};
use quorate_guest::copy::{Copier, Reached};
use quorate_guest::settings::Config;
use quorate_guest::state::{DeviceConfig, GuestError};
use quorate_membership::report::Shortage;
use quorate_protocol::log::{Entry, Keys, Log, LogError};
use quorate_protocol::replica::{Readiness, ReloadCause, Replica, Start, Votes};
use quorate_store::{AnyLog, Restore};
use tokio::sync::{mpsc, watch};
use tracing::{error, info, warn};

use super::checkpoints::Checkpoints;
use super::settings_change::SettingsChange;
use super::setup::NodeSetup;
use super::statistics::Statistics;
use super::upgrade::{Inherited, Leaving, Line, Predecessor, Upgrade};
use super::viewers::Viewers;
use super::waiting::ForStore;
use super::watched::{self, Watched};
use super::{Node, NodeError, Shutdown, Stop, backend, build as program, check_hooks, drain, health};
use crate::lan::Beside;
use crate::node::egress::Sent;
use crate::node::executor::GuestProcess;
use crate::node::refused;
use behind::Waited;
use hearsay::{Halt, asking};
use nics::{hosts, open_edges};
use others::{check_order, wait_for_one_build};
use parts::{copier, executor, gate, listen_for_metrics, peers, uploader, way_out};
use succession::Handed;
use taps::{Taps, open_taps};

/// How long a call to the store keeps trying by itself. The replica repeats what failed, so this only bounds how late it
/// learns of it.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two attempts to reach the database at start.
const DATABASE_RETRY: Duration = Duration::from_millis(500);
/// A node that is told to stop during a handover leaves that to its successor, unless it takes longer: the database may be away.
const HANDOVER_MAX: Duration = Duration::from_secs(2);
/// systemd's watchdog waits this long for a node that loads its state again, or leaves it behind.
const LOADING_MAX: Duration = Duration::from_secs(600);

/// Be the node. Returns the process that is it afterwards, if there is one.
pub(super) async fn serve(
    config: Config,
    line: &mut Line,
    predecessor: Option<Predecessor>,
    shutdown: &mut mpsc::Receiver<Shutdown>,
) -> Result<Option<u32>, NodeError> {
    let _sign = crate::admin::waits::Sign::put_up(&config.admin.socket);
    if predecessor.is_none() {
        tokio::select! {
            Some(_) = shutdown.recv() => return Ok(None),
            () = super::waiting::for_mounts(&config) => {}
        }
    }
    check_host(&config, predecessor.is_some())?;
    let mut setup = tokio::select! {
        Some(_) = shutdown.recv() => return Ok(None),
        setup = NodeSetup::first(config, line) => setup?,
    };
    tokio::spawn(Locker::of(&setup.config).expire());
    let (mut before, mut again, mut drain, mut left) = (None, false, drain::Drain::new(), None);
    let mut next = match predecessor {
        Some(predecessor) => Some(succession::succeed(&setup, predecessor).await?),
        None => None,
    };
    loop {
        let prepared = match next.take() {
            Some(prepared) => prepared,
            None => tokio::select! {
                Some(_) = shutdown.recv() => return Ok(None),
                prepared = prepare(&mut setup, line, again, left.take()) => match prepared? {
                    Some(prepared) => prepared,
                    None => return Ok(None),
                },
            },
        };
        setup.record_start();
        let (ended, drained) = run_once(&mut setup, prepared, line, drain, shutdown).await?;
        let Some(drained) = drained else {
            return Ok(None);
        };
        drain = drained;
        match ended {
            Ended::Told => return Ok(None),
            Ended::Handed(Handed::To(successor)) => return Ok(Some(successor)),
            Ended::Handed(Handed::Back(prepared)) => next = Some(*prepared),
            Ended::Reload(cause, warm) => {
                if matches!(cause, ReloadCause::Misfit { .. }) && before.as_ref() == Some(&cause) {
                    return Err(NodeError::Stopped(format!("the log is damaged: {cause}")));
                }
                left = Left::after(&cause, warm);
                before = Some(cause);
            }
            Ended::Missing(why, warm) => {
                error!("the database has lost the machine: {why}");
                left = warm.map(|warm| Left::of_missing(*warm));
            }
            Ended::Short(shortage) => tokio::select! {
                Some(_) = shutdown.recv() => return Ok(None),
                () = super::waiting::for_room(&setup.config, shortage) => {}
            },
            Ended::TapGone => error!("the TAP was removed: waiting for it"),
            Ended::CopyRemoved => error!("files of this node's copy were removed: loading the machine again"),
            Ended::OtherBuild(node) => {
                error!("{node} runs a different build: this node leaves the cluster until the builds match")
            }
        }
        again = true;
        watched::wait_for("loading the last agreed state again");
    }
}

/// What needs no database. `is_successor`: another process is the node so far.
fn check_host(config: &Config, is_successor: bool) -> Result<(), NodeError> {
    quorate_guest::copy::make_room(config);
    settings::record_launch(config, is_successor);
    check_hooks(&config.hooks)?;
    let named = config.cluster.web.as_ref().filter(|web| web.certificate.is_some());
    named.map(crate::web::acceptor).transpose()?;
    Ok(())
}

/// Opens the TAPs, and gets the guest. `again`: this process has been the node before, and has perhaps `left` one. `None`: the node
/// was removed.
async fn prepare(
    setup: &mut NodeSetup,
    line: &Line,
    again: bool,
    left: Option<Left>,
) -> Result<Option<Prepared>, NodeError> {
    if setup.is_removed() {
        return Ok(None);
    }
    let mut taps = open_taps(setup.own(), &setup.own().taps, again).await?;
    let waited = behind::until_whole(setup, left.as_ref().is_some_and(|left| left.may_mend)).await?;
    let mut warm = left.filter(|left| match waited {
        Waited::Yes => true,
        Waited::No | Waited::Moved(_) => !left.is_doubted,
        Waited::InVain => false,
    });
    if let Waited::Moved(store) = waited {
        setup.config.cluster.use_store(store);
    }
    let (mut begun, mut built) = loop {
        match begin_with_guest(setup, line, &mut warm).await {
            Ok(begun) => break begun,
            Err(Halt::Failed(error)) => return Err(error),
            Err(Halt::Heard(hearsay)) => *setup = NodeSetup::by_hearsay(hearsay, setup.own().clone(), &[setup]).await?,
        }
    };
    if setup.apply_settings((&mut built.0, &begun.genesis), line, None).await? {
        if setup.is_removed() {
            return Ok(None);
        }
        begun = patiently(async || begin(setup).await).await?;
    }
    if taps.len() != setup.config.taps.len() {
        let open = taps.into_iter().flat_map(|taps| [Some(taps.guest), taps.announcing]);
        taps = succession::retake_taps(&setup.config, open.flatten().collect()).await?;
    }
    patiently(async || setup.follow(&begun.log, &begun.genesis, &built.0).await).await?;
    super::waiting::for_addresses(&setup.config).await;
    let inherited = None;
    Ok(Some(Prepared {
        begun,
        built,
        taps,
        inherited,
    }))
}

/// Reaches the database, and gets the guest: the one that was `left`, or that of a checkpoint.
async fn begin_with_guest(
    setup: &mut NodeSetup,
    line: &Line,
    left: &mut Option<Left>,
) -> Result<(Begun, (GuestProcess, Start)), Halt> {
    let begun = asking(&setup.config, line, async || begin(setup).await).await?;
    let built = match loading::resume((&setup.config, left.take().map(|left| left.warm)), &begun, line).await? {
        Some(built) => built,
        None => {
            super::wishes::before_loading(&setup.config, &begun.log, begun.incarnation).await;
            setup.load(&begun, line).await?
        }
    };
    Ok((begun, built))
}

/// The guest of a main loop that has ended because of the database.
struct Left {
    warm: GuestProcess,
    /// See [`behind::until_whole`].
    may_mend: bool,
    /// If the database lacks nothing, this state may be what is wrong.
    is_doubted: bool,
}

impl Left {
    fn after(cause: &ReloadCause, warm: Option<Box<GuestProcess>>) -> Option<Left> {
        let is_doubted = matches!(cause, ReloadCause::Split(_) | ReloadCause::Misfit { .. });
        match is_doubted {
            true => error!("loading the last agreed state again: {cause}"),
            false => error!("{cause}"),
        }
        Some(Left {
            warm: *warm.filter(|_| !matches!(cause, ReloadCause::Split(_)))?,
            may_mend: *cause != ReloadCause::Recovering,
            is_doubted,
        })
    }

    fn of_missing(warm: GuestProcess) -> Left {
        Left {
            warm,
            may_mend: false,
            is_doubted: false,
        }
    }
}

/// How a node's run ended that did not fail.
enum Ended {
    /// It was told to stop.
    Told,
    /// To compare its state with the database, or compute it again.
    Reload(ReloadCause, Option<Box<GuestProcess>>),
    /// The database does not have the machine any more.
    Missing(LogError, Option<Box<GuestProcess>>),
    /// Its host has run out of something, and the other nodes go on.
    Short(Shortage),
    /// Somebody removed its TAP.
    TapGone,
    /// Or files of its copy.
    CopyRemoved,
    /// Another node runs another build: wait for it.
    OtherBuild(String),
    /// It has executed a switch of versions.
    Handed(Handed),
}

/// What a node needs before it opens its sockets.
struct Prepared {
    begun: Begun,
    built: (GuestProcess, Start),
    taps: Vec<Taps>,
    /// From the process that was the node a moment ago.
    inherited: Option<Inherited>,
}

/// From opening everything to the end of the main loop. All that was opened is closed then. Without a drain, the process ends.
async fn run_once(
    setup: &mut NodeSetup,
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
    let config = &agreed_settings(&setup.config, &built.0)?;
    setup.files.confirm(&setup.checks, config, built.0.device_config());
    let (stop, stopped) = watch::channel(());
    let genesis = begun.genesis.clone();
    let mut node = open((config, setup), begun, built, taps, stopped, line).await?;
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
    let leaving = matches!(result, Err(Stop::Cutover)).then(|| node.leave());
    let drain = std::mem::replace(&mut node.drain, drain::Drain::new()).resumed();
    match leaving {
        Some(Ok(leaving)) if drain.is_some() => {
            let ended = tokio::select! {
                ended = cut_over(setup, (node, stop), (leaving, &genesis), line) => ended?,
                Some(_) = async { tokio::time::sleep(HANDOVER_MAX).await; shutdown.recv().await } => Ended::Told,
            };
            return Ok((ended, drain));
        }
        Some(Err(stop)) => result = Err(stop),
        _ => {}
    }
    node.finish_parting().await;
    drop(stop);
    if let Err(Stop::Evicted(index)) = result {
        node.readiness(Readiness::Evicted); // silent, and no carrier, however it was found
        evidence::leave(config, &mut node, index).await;
    }
    node.gate.set_ready(false);
    node.set_carrier(false);
    let warm = node.executor.stop().map(Box::new);
    if let Err(Stop::CopyRemoved) = result {
        watched::busy_for(LOADING_MAX); // the copier may write all blocks again
    }
    node.checkpoints.copier.take().into_iter().for_each(Copier::close);
    Ok((ended(result, warm)?, drain))
}

/// What follows from the `result` of a main loop, whose guest is `warm`.
fn ended(result: Result<(), Stop>, warm: Option<Box<GuestProcess>>) -> Result<Ended, NodeError> {
    match result {
        Ok(()) | Err(Stop::Cutover) => Ok(Ended::Told),
        Err(Stop::Reload(cause)) => Ok(Ended::Reload(cause, warm)),
        Err(Stop::Missing(why)) => Ok(Ended::Missing(why, warm)),
        Err(Stop::Short(shortage)) => Ok(Ended::Short(shortage)),
        Err(Stop::Tap) => Ok(Ended::TapGone),
        Err(Stop::CopyRemoved) => Ok(Ended::CopyRemoved),
        Err(Stop::OtherBuild(node)) => Ok(Ended::OtherBuild(node)),
        Err(Stop::Fatal(why)) => Err(NodeError::Stopped(why)),
        Err(Stop::Evicted(index)) => Err(NodeError::Evicted(index)),
        Err(Stop::Trimmed(error)) => Err(NodeError::Log(error)),
        Err(Stop::Executor(gone)) => Err(NodeError::Stopped(gone.to_string())),
    }
}

/// Goes on after the cutover that `node` has executed: to other settings, or to another process.
async fn cut_over(
    setup: &mut NodeSetup,
    node: (Node<AnyLog>, watch::Sender<()>),
    (leaving, genesis): (Leaving, &Entry),
    line: &mut Line,
) -> Result<Ended, NodeError> {
    let logged = leaving.warm.cluster_state().settings_entry();
    if logged.is_none_or(|logged| logged.entry != leaving.end.index) {
        return succession::hand_over(setup, node, leaving, line)
            .await
            .map(Ended::Handed);
    }
    let prepared = settings::cut_over(setup, node, (leaving, genesis), line).await?;
    Ok(prepared.map_or(Ended::Told, |prepared| Ended::Handed(Handed::Back(Box::new(prepared)))))
}

/// `config` with the networks that the log names: what the operator has edited counts only after `quorate guest apply`.
fn agreed_settings(config: &Config, guest: &GuestProcess) -> Result<Config, GuestError> {
    guest.check_supply()?;
    let mut config = config.clone();
    if let (Some(device_config), Some(own)) = (guest.device_config(), guest.other_settings()) {
        match own.continues(device_config) {
            true => warn!(
                "the machine uses an older NAT version, which drops IP fragments: `quorate guest apply` updates it"
            ),
            false => warn!(
                "cluster.toml differs from the running guest in disks or networks; using the configuration in the \
                 log. `quorate guest apply --dry-run` compares them"
            ),
        }
        config.cluster.follow_networks(device_config);
    }
    Ok(config)
}

/// What the database knows at the start.
struct Begun {
    log: AnyLog,
    genesis: Entry,
    keys: Keys,
    incarnation: u64,
    /// What earlier processes of the node have run.
    reached: Option<Reached>,
}

/// What needs the database, however long that is away.
async fn patiently<T>(attempt: impl AsyncFn() -> Result<T, NodeError>) -> Result<T, NodeError> {
    let mut wait = ForStore::default();
    loop {
        match attempt().await {
            Err(error) => wait_if_unavailable(&mut wait, error).await?,
            done => return done,
        }
    }
}

/// Returns when it is time for the next attempt, or with an `error` that waiting does not mend.
async fn wait_if_unavailable(wait: &mut ForStore, error: NodeError) -> Result<(), NodeError> {
    let (NodeError::Log(LogError::Unavailable(why))
    | NodeError::Checkpoint(LoadError::Log(LogError::Unavailable(why)))) = error
    else {
        return Err(error);
    };
    // Before the node was ready, the first sign of life starts systemd's watchdog.
    watched::busy_for(LOADING_MAX);
    watched::wait_for(&wait.goes_on(&why));
    tokio::time::sleep(DATABASE_RETRY).await;
    Ok(())
}

/// Reach the database, and count this start.
async fn begin(setup: &NodeSetup) -> Result<Begun, NodeError> {
    let (config, (log, genesis, keys)) = (&setup.config, setup.reach().await?);
    super::members::check_place(&log, config).await?;
    check_order(config, &log).await?;
    wait_for_one_build(config, &log).await?;
    // A database that was restored may have counted fewer starts.
    let reached = Reached::read(&setup.directory);
    if let Some(reached) = reached {
        log.raise_incarnation(config.me, reached.incarnation).await?;
    }
    let incarnation = log.incarnate(config.me).await?;
    Ok(Begun {
        log,
        genesis,
        keys,
        incarnation,
        reached,
    })
}

async fn open(
    (config, setup): (&Config, &NodeSetup),
    begun: Begun,
    (mut warm, start): (GuestProcess, Start),
    taps: Vec<Taps>,
    stopped: watch::Receiver<()>,
    line: &Line,
) -> Result<Node<AnyLog>, NodeError> {
    let (genesis, incarnation, gate, sent) = (&begun.genesis, begun.incarnation, gate(config), Arc::<Sent>::default());
    let known = refused::watch(hosts(config)).map_err(io_error("start the thread that looks for addresses".into()))?;
    let (capture, edges) = open_edges(config, taps, &known, &warm)?;
    let statistics = Statistics::after(&start.end, warm.time());
    let viewers = Viewers::start(config, warm.cluster_state()).await?;
    let device_config = warm.device_config().map(DeviceConfig::encode);
    let settings_change = SettingsChange::new(setup, line.settings_file(), genesis, &warm);
    let copier = copier(config, &mut warm, &start.end, incarnation)?;
    let uploader = uploader(config, &warm)?;
    let checkpoints = Checkpoints::new(&mut warm, copier, uploader);
    let (executor, reports) = executor(config, warm, way_out(config, &edges, &gate, &sent), &viewers)?;
    let (peers, peer_events) = peers(config, incarnation, genesis, &begun.keys, stopped.clone()).await?;
    let metrics = listen_for_metrics(config, &statistics).await?;
    let admin = backend::Admin::start(config, capture, viewers.seats(), device_config, metrics, stopped)?;
    let replica = replica(config, (incarnation, begun.keys), &start, begun.reached)?;
    let (log, logged) = (Arc::new(begun.log), replica.cluster_state().settings_entry());
    Ok(Node {
        me: config.me,
        incarnation,
        started_after: start.end.index,
        moving: super::moving::Moving::new(config, genesis),
        hosts: super::hosts::Hosts::new(&log, parts::watch(config, &peers)?, config),
        members: super::members::Members::start(&log, config, logged.map(|it| it.entry)),
        log,
        sessions: 1,
        answers: Default::default(),
        replica,
        executor,
        reports,
        peers,
        peer_events,
        watched: Watched::new(edges.announcing()),
        edges,
        edge_fit: false, // as the replica assumes until the first look at the links
        reach: super::reach::Reach::new(config),
        gate,
        sent,
        admin,
        reporting: super::report::Reporting::new(config),
        health: health(config),
        statistics,
        checkpoints,
        votes: Votes::default(),
        drain: drain::Drain::new(),
        drill: super::drill::Drill::new(config.me),
        actions: Vec::new(),
        commit_notices: super::commit_notices::CommitNotices::new(config),
        known,
        _responder: Beside::start(config.clone()).map_err(io_error("start the responder's thread".into()))?,
        viewers,
        upgrade: Upgrade::new(line.clone()),
        settings_change,
        history: Default::default(),
        events: Default::default(),
        replaying: Default::default(),
        room: super::room::Room::new(config),
        guest_input_at: std::time::Instant::now(),
        look_due: Default::default(),
    })
}

fn replica(
    config: &Config,
    (incarnation, keys): (u64, Keys),
    start: &Start,
    reached: Option<Reached>,
) -> Result<Replica, NodeError> {
    let mut replica = Replica::new(config.replica(incarnation, random_seed()?, keys), start)
        .with_budget(config.cluster.checkpoint.budget())
        .with_horizons();
    replica.note_clocks(&[], Default::default());
    if config.cluster.guest.supervision.catch_up == quorate_guest::settings::CatchUp::Fast {
        replica.catch_up_fast();
    }
    Ok(match reached {
        Some(reached) => replica.having_run(reached.index, reached.chain),
        None => replica,
    })
}

fn health(config: &Config) -> health::Health {
    let detect = config.cluster.detect;
    let [every, silence_max] = [detect.heartbeat_ms.get(), detect.heartbeat_max_ms.get()].map(Duration::from_millis);
    health::Health::new(every, silence_max)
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

pub(super) fn io_error(what: String) -> impl FnOnce(io::Error) -> NodeError {
    move |error| NodeError::Io { what, error }
}
