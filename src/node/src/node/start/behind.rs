//! Waits until the database has all that this node has run, and says so meanwhile: to commands, monitoring systems and the other nodes.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_guest::copy::{Directory, Reached, journal};
use quorate_guest::recovery::restore::Plan;
use quorate_guest::recovery::{self, Found, Standing};
use quorate_guest::settings::{Config, Moves, Store};
use quorate_protocol::log::{Entry, Index, LogError, NodeId, Order, Payload};
use quorate_protocol::replica::{PeerMessage, Readiness};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tracing::{error, info, warn};

use super::parts::{listen_for_metrics, peers};
use super::{DATABASE_RETRY, LOADING_MAX, TIMEOUT, io_error, patiently};
use crate::admin::{
    AdminBackend, AdminServer, Authority, DigestAt, DigestVerdict, Feed, NodeState, NodeStatus, PeerStatus, Readmitted,
    Refusal, Status,
};
use crate::metrics;
use crate::node::setup::NodeSetup;
use crate::node::statistics::Statistics;
use crate::node::waiting::ForStore;
use crate::node::{NodeError, build, log_id, moving, waiting, watched};
use crate::peers::{PeerEvent, PeersHandle};

/// The other nodes are told this often.
const TELL_EVERY: Duration = Duration::from_millis(100);
/// Nodes of the same database would have noticed by then that it is empty.
const ASTRAY_AFTER: Duration = Duration::from_secs(3);

/// How the wait has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Waited {
    /// The database lacked nothing.
    No,
    /// It has all again.
    Yes,
    /// The node has to forget some of what it has run.
    InVain,
    /// This other store has all of it.
    Moved(Store),
}

/// Returns when the node may follow the database. `may_mend`: the node was running, and the database never lacked the machine. Then a few
/// missing entries mean that it has failed over; otherwise somebody has restored it, and has to say what shall happen.
pub(super) async fn until_whole(setup: &NodeSetup, mut may_mend: bool) -> Result<Waited, NodeError> {
    let (config, directory) = (&setup.config, &setup.directory);
    let Some(reached) = Reached::read(directory) else {
        return Ok(Waited::No);
    };
    let genesis = match directory.genesis() {
        Some(genesis) => genesis,
        None => patiently(async || setup.reach().await).await?.1,
    };
    let (url, machine) = (config.cluster.store.url(), &config.cluster.machine);
    let file = log_id::file(&config.state_dir, machine);
    let is_bound = matches!(log_id::read(&file), Ok(Some(id)) if log_id::is_same(&id, &genesis.chain.0));
    let (mut room, mut waited) = (None::<Room>, Waited::No);
    let mut arrival = pin!(moving::arrival(config, directory, (&genesis, &reached)));
    let waited = loop {
        let found = tokio::select! {
            found = recovery::look((&url, machine, TIMEOUT), directory, (&genesis, &reached)) => found,
            store = &mut arrival => break Waited::Moved(store),
        };
        // The sockets of a node that waits would only lengthen the guest's pause.
        if matches!((&found, &room), (Ok(Found::Log(_, Standing::Recovering)), None))
            && Moves::of(config).next().is_some()
            && let Ok(store) = timeout(moving::OPENS_WITHIN, &mut arrival).await
        {
            break Waited::Moved(store);
        }
        let lacks = match &found {
            Ok(Found::Log(_, Standing::GivenUp)) => break Waited::InVain,
            Ok(Found::Log(_, Standing::Whole) | Found::OtherLog) => break waited,
            Ok(Found::Nothing(_)) if !is_bound => break waited,
            Ok(Found::Log(_, standing)) => Ok(standing.describe(&reached).unwrap_or_default()),
            Ok(Found::Nothing(why)) => Ok(recovery::describe_nothing(why, &reached)),
            Err(error) if room.is_some() || matches!(error, LogError::Unavailable(_)) => Err(error),
            Err(error) => return Err(error.clone().into()),
        };
        waited = if lacks.is_ok() { Waited::Yes } else { waited };
        may_mend &= !matches!(found, Ok(Found::Nothing(_) | Found::Log(_, Standing::Recovering)));
        let room = match &mut room {
            Some(room) => room,
            none => none.insert(Room::open(setup, &genesis, &reached).await?),
        };
        room.say(lacks);
        if room.is_astray(matches!(found, Ok(Found::Nothing(_)))) && Moves::of(config).next().is_none() {
            let what = "the other nodes run the machine from another database".into();
            return Err(NodeError::OtherLog { what, file });
        }
        if let Ok(Found::Log(log, standing @ Standing::Older(last))) = &found
            && may_mend
            && standing.lost_ns(&reached) <= journal::COVERED_NS
            && let Ok(end) = recovery::mend(&**log, last, &reached, journal::entries(directory)).await
            && end > last.index
        {
            let (from, to) = (last.index.next().0, end.0);
            warn!(from, to, "this node has rewritten entries that the database had lost");
            continue;
        }
        if let Ok(store) = timeout(DATABASE_RETRY, &mut arrival).await {
            break Waited::Moved(store);
        }
    };
    if let Some(room) = room {
        room.close().await;
        info!("the node follows the database again");
    }
    if waited == Waited::InVain {
        give_up(&setup.directory, &genesis, &reached)?;
    }
    Ok(waited)
}

fn give_up(directory: &Directory, genesis: &Entry, reached: &Reached) -> Result<(), NodeError> {
    let entry = reached.index.0;
    error!(
        entry,
        "the log lacks the last entries that this node has executed: the node discards them"
    );
    journal::forget(directory, genesis).map_err(io_error(format!("write in {}", directory.path().display())))
}

/// The sockets of a node that waits.
struct Room {
    status: watch::Sender<Status>,
    stop: watch::Sender<()>,
    wait: ForStore,
    /// Since when other nodes serve, although this node's database does not have the machine.
    astray_since: Option<Instant>,
}

impl Room {
    async fn open(setup: &NodeSetup, genesis: &Entry, reached: &Reached) -> Result<Room, NodeError> {
        let (config, (stop, stopped)) = (&setup.config, watch::channel(()));
        super::succession::turn().await; // the tasks of a main loop that has just ended close their sockets
        waiting::for_addresses(config).await;
        let status = watch::Sender::new(Status {
            machine: config.cluster.machine.clone(),
            node: config.node.clone(),
            version: build::name().into(),
            term: reached.term.0,
            committed: reached.index.0,
            applied: reached.index.0,
            agreed_time_ns: reached.time.0,
            activity: "off".into(),
            store: config.cluster.store.to_string(),
            ..Status::default()
        });
        let until = || {
            let mut stopped = stopped.clone();
            async move { drop(stopped.changed().await) }
        };
        let backend = Arc::new(Backend {
            status: status.subscribe(),
            since: Instant::now(),
            feed: Feed::console(),
        });
        tokio::spawn(AdminServer::bind(&config.admin.socket)?.serve(Arc::clone(&backend), until()));
        let statistics = Statistics::default();
        if let Some(listener) = listen_for_metrics(config, &statistics).await? {
            tokio::spawn(metrics::serve(listener.0, backend, listener.1, until()));
        }
        let keys = config.keys(genesis.chain.0)?;
        let (peers, events) = peers(config, reached.incarnation, genesis, &keys, stopped.clone()).await?;
        let talk = Talk {
            config: config.clone(),
            log: genesis.chain.0,
            kept: Plan::best(&setup.directory, genesis, None).last.index,
            status: status.clone(),
            peers,
            heard: BTreeMap::new(),
        };
        tokio::spawn(talk.run(events, until()));
        Ok(Room {
            status,
            stop,
            wait: ForStore::default(),
            astray_since: None,
        })
    }

    /// What the database lacks, or why it cannot be asked. What it lacked before then stays true.
    fn say(&mut self, lacks: Result<String, &LogError>) {
        let before = self.status.borrow().behind.clone();
        let awaited = match &lacks {
            Ok(what) => {
                if before.as_ref() != Some(what) {
                    error!("{what}: this node keeps its state and serves nothing; see `quorate db recover --help`");
                    watched::is_ready(); // or `systemctl start` would wait for the operator who waits for it
                }
                self.wait = ForStore::default();
                what.clone()
            }
            Err(why) => self.wait.goes_on(&why.to_string()),
        };
        let behind = lacks.as_ref().ok().cloned().or(before);
        // Before the node was ready, the first sign of life starts systemd's watchdog.
        watched::busy_for(LOADING_MAX);
        watched::wait_for(behind.as_deref().unwrap_or(&awaited));
        self.status.send_modify(|status| {
            status.readiness = behind
                .as_ref()
                .map_or(Readiness::Unconfirmed, |_| Readiness::DatabaseBehind);
            (status.behind, status.store_available) = (behind, lacks.is_ok());
        });
    }

    /// Whether the settings name the wrong database. `is_empty`: this one does not have the machine.
    fn is_astray(&mut self, is_empty: bool) -> bool {
        let serves = |peer: &PeerStatus| peer.readiness == Some(Readiness::Ready);
        let is_astray = is_empty && self.status.borrow().peers.iter().any(serves);
        self.astray_since = is_astray.then(|| self.astray_since.unwrap_or_else(Instant::now));
        self.astray_since.is_some_and(|since| since.elapsed() >= ASTRAY_AFTER)
    }

    /// Returns when the node can open the same sockets.
    async fn close(self) {
        self.stop.send_replace(());
        self.stop.closed().await;
        super::succession::turn().await;
    }
}

/// Tells the other nodes how far this one is, and puts into the status what they say.
struct Talk {
    config: Config,
    /// The chain hash of the log's first entry.
    log: [u8; 32],
    /// The last entry that the copy can put into a database.
    kept: Index,
    status: watch::Sender<Status>,
    peers: PeersHandle,
    /// Readiness, applied and known.
    heard: BTreeMap<NodeId, (Readiness, Index, Index)>,
}

impl Talk {
    async fn run(mut self, mut events: mpsc::Receiver<PeerEvent>, until: impl Future<Output = ()>) {
        let (mut until, mut ticks) = (pin!(until), tokio::time::interval(TELL_EVERY));
        loop {
            tokio::select! {
                () = &mut until => return,
                _ = ticks.tick() => self.tell(),
                Some(event) = events.recv() => match event {
                    PeerEvent::Message(node, PeerMessage::Status { readiness, applied, known, .. }) => {
                        self.heard.insert(node, (readiness, applied, known));
                    }
                    PeerEvent::Message(_, PeerMessage::Moved(notice)) => {
                        moving::hear_of_move(&self.config, &self.log, *notice).await;
                    }
                    PeerEvent::Down(node) => drop(self.heard.remove(&node)),
                    PeerEvent::Up(_) | PeerEvent::Message(..) => {}
                },
            }
        }
    }

    fn tell(&self) {
        let (readiness, reached) = {
            let status = self.status.borrow();
            (status.readiness, Index(status.applied))
        };
        self.peers
            .broadcast(&PeerMessage::waiting(readiness, self.kept, reached));
        let (mut peers, mut nodes) = (Vec::new(), Vec::new());
        for (id, node) in self.config.cluster.current_nodes() {
            let is_me = id == self.config.me;
            let heard = self
                .heard
                .get(&id)
                .copied()
                .or(is_me.then_some((readiness, self.kept, reached)));
            peers.extend((!is_me).then(|| PeerStatus {
                node: node.name.clone(),
                link_up: heard.is_some(),
                readiness: heard.map(|heard| heard.0),
                applied: heard.map(|heard| heard.1.0),
                known: heard.map(|heard| heard.2.0),
                write_us: None,
                traffic: self.peers.traffic(id),
            }));
            nodes.push(NodeStatus {
                node: node.name.clone(),
                state: heard.map_or(NodeState::LostLink, |heard| heard.0.into()),
                role: None,
                applied: heard.map(|heard| heard.2.0),
                lag_entries: None,
                lag_ms: None,
                digest: DigestVerdict::None,
                carrier: None,
                heartbeat_age_ms: None,
                heard_age_ms: None,
                version: None,
            });
        }
        self.status
            .send_modify(|status| (status.peers, status.nodes) = (peers, nodes));
    }
}

/// Answers `quorate status`, and refuses all else.
struct Backend {
    status: watch::Receiver<Status>,
    since: Instant,
    /// Nothing is published.
    feed: Feed,
}

impl Backend {
    fn refusal<T>(&self) -> Result<T, Refusal> {
        let why = self.status.borrow().behind.clone();
        Err(Refusal(why.unwrap_or_else(|| "it is waiting for the database".into())))
    }
}

impl AdminBackend for Backend {
    async fn status(&self) -> Result<Status, Refusal> {
        let status = Status {
            waits: crate::admin::waits::said(),
            uptime_ms: u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX),
            ..self.status.borrow().clone()
        };
        Ok(status.with_own_report())
    }

    async fn digest(&self, _: Option<Index>) -> Result<DigestAt, Refusal> {
        self.refusal()
    }

    async fn operators(&self) -> Result<Authority, Refusal> {
        self.refusal()
    }

    async fn offer(&self, _: Payload) -> Result<(), Refusal> {
        self.refusal()
    }

    async fn drain(&self, _: Option<Duration>, _: bool) -> Result<(), Refusal> {
        self.refusal()
    }

    async fn undrain(&self) -> Result<(), Refusal> {
        self.refusal()
    }

    async fn readmit(&self, _: String, _: Option<Box<Order>>) -> Result<Readmitted, Refusal> {
        self.refusal()
    }

    fn console(&self) -> &Feed {
        &self.feed
    }

    fn capture(&self) -> &Feed {
        &self.feed
    }
}
