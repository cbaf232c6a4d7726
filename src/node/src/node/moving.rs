//! A node's part in `quorate db move`: it keeps the notice, tries the new store, and goes there when that has the machine.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_guest::copy::{Directory, Reached};
use quorate_guest::recovery::{self, Found, Standing};
use quorate_guest::settings::{Config, Files, Moves, Store};
use quorate_protocol::log::moving::MoveNotice;
use quorate_protocol::log::{Entry, Log, NodeId};
use quorate_protocol::replica::PeerMessage;
use quorate_store::{self as store, Missing, Restore};
use tokio::task::{JoinSet, spawn_blocking};
use tracing::{error, info, warn};

use super::Node;
use crate::admin::{MoveChecks, Refusal};

/// How long the new store is tried.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A node without a store looks at the announced one this often, at first and later.
const LOOK_SOON: Duration = Duration::from_millis(10);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A move opens the new store within this time after it has closed the former one.
pub(super) const OPENS_WITHIN: Duration = Duration::from_secs(1);
const FAULT_CHARS_MAX: usize = 1000;

/// The notice's id, and why a node cannot use its store.
type Checked = ([u8; 32], Option<String>);

/// What the main loop knows of moves.
pub(super) struct Moving {
    /// The chain hash of the log's first entry.
    log: [u8; 32],
    /// What has brought this node to its store: for nodes that were away.
    followed: Option<MoveNotice>,
    /// This node's check, with the node that has asked for it. There is at most one.
    checking: JoinSet<(NodeId, Checked)>,
    /// What each node has answered last.
    checked: BTreeMap<NodeId, Checked>,
}

impl Moving {
    pub(super) fn new(config: &Config, genesis: &Entry) -> Moving {
        Moving {
            log: genesis.chain.0,
            followed: Moves::of(config).that_led_to(&config.cluster.store),
            checking: JoinSet::new(),
            checked: BTreeMap::new(),
        }
    }

    /// What a node is told whose link has come up.
    pub(super) fn greeting(&self) -> Option<PeerMessage> {
        self.followed.clone().map(Box::new).map(PeerMessage::Moved)
    }

    /// `node` answers a notice of this one.
    pub(super) fn hear(&mut self, node: NodeId, notice: [u8; 32], fault: Option<&str>) {
        let shown = |fault: &str| {
            fault
                .chars()
                .filter(|c| !c.is_control())
                .take(FAULT_CHARS_MAX)
                .collect()
        };
        self.checked.insert(node, (notice, fault.map(shown)));
    }
}

impl<L: Log> Node<L> {
    /// Has this node and those that are `linked` check `notice`. Returns what they have answered so far.
    pub(super) fn announce_move(&mut self, notice: &MoveNotice, linked: &[NodeId]) -> Result<MoveChecks, Refusal> {
        let allowed = notice.check(&self.moving.log, &self.admin.config().cluster.operators);
        allowed.map_err(|why| Refusal(why.to_owned()))?;
        let (id, mut checks) = (notice.id(), MoveChecks::new());
        for node in linked.iter().copied().chain([self.me]) {
            let fault = match self.moving.checked.get(&node) {
                Some((of, fault)) if *of == id => fault.clone(),
                _ => Some("it does not answer".to_owned()),
            };
            match fault {
                None => {}
                Some(_) if node == self.me => self.check_move(node, notice.clone()),
                Some(_) => self.peers.send(node, &PeerMessage::Move(Box::new(notice.clone()))),
            }
            checks.insert(self.admin.node_name(node).into_owned(), fault);
        }
        // The next announcement asks again, and so puts the notice before those of other commands.
        if checks.values().all(Option::is_none) {
            self.moving.checked.clear();
        }
        Ok(checks)
    }

    /// Keeps the notice of node `from`, and tries its store, unless this node is busy with one.
    pub(super) fn check_move(&mut self, from: NodeId, notice: MoveNotice) {
        if self.moving.checking.is_empty() {
            let (config, log) = (self.admin.config().clone(), self.moving.log);
            let file = self.settings_change.file().to_owned();
            let checked = async move { (from, (notice.id(), check(&file, config, log, notice).await.err())) };
            self.moving.checking.spawn(checked);
        }
    }

    /// Answers the node that has asked, when the check has ended.
    pub(super) fn look_at_move(&mut self) {
        match self.moving.checking.try_join_next() {
            Some(Ok((from, (notice, fault)))) if from == self.me => self.moving.hear(from, notice, fault.as_deref()),
            Some(Ok((from, (notice, fault)))) => self.peers.send(from, &PeerMessage::MoveChecked { notice, fault }),
            _ => {}
        }
    }
}

async fn keep(config: &Config, log: &[u8; 32], notice: MoveNotice) -> Result<Store, String> {
    notice.check(log, &config.cluster.operators)?;
    let moves = Moves::of(config);
    let store = moves.store(&notice).map_err(|error| error.to_string())?;
    let written = spawn_blocking(move || moves.announce(&notice)).await;
    let written = written.unwrap_or_else(|error| Err(error.into()));
    written.map_err(|error| format!("cannot write in {}: {error}", config.state_dir.display()))?;
    Ok(store)
}

async fn check(file: &Path, config: Config, log: [u8; 32], notice: MoveNotice) -> Result<(), String> {
    let is_believed = Files::read(file).and_then(|it| it.believes_move(&notice));
    if !is_believed.map_err(|error| error.to_string())? {
        return Err(
            "the move has no approval that fits its host's root.pub; all hosts need the same root.key and root.pub"
                .to_owned(),
        );
    }
    let url = keep(&config, &log, notice).await?.url();
    let written = async {
        let store = store::open(&url, &config.cluster.machine, TIMEOUT, Missing::Refuse).await?;
        store.raise_incarnation(config.me, 1).await
    };
    written.await.map_err(|error| error.to_string())
}

/// A node that waits for its store learns where another one has gone.
pub(super) async fn hear_of_move(config: &Config, log: &[u8; 32], notice: MoveNotice) {
    let (moves, own) = (Moves::of(config), &config.cluster.store);
    // A later notice of another store may be that of a command which has lost against this one.
    let same = moves
        .announced()
        .into_iter()
        .filter(|it| (&it.url, &it.files) == (&notice.url, &notice.files));
    let known = same.chain(moves.that_led_to(own)).map(|it| it.after).max();
    let is_elsewhere = moves.store(&notice).is_ok_and(|store| store.id() != own.id());
    if is_elsewhere
        && Some(notice.after) > known
        && let Err(why) = keep(config, log, notice).await
    {
        warn!(why, "another node names a new store, which this node cannot keep");
    }
}

/// Returns the announced store when it is open, and has all that the node has `reached`. It is this node's store from then on.
pub(super) async fn arrival(config: &Config, directory: &Directory, (genesis, reached): (&Entry, &Reached)) -> Store {
    let (moves, begun) = (Moves::of(config), Instant::now());
    let open_store = async |notice: &MoveNotice| {
        let store = moves.store(notice).ok()?;
        let at = (&*store.url(), &*config.cluster.machine, TIMEOUT);
        let Ok(Found::Log(log, Standing::Whole)) = recovery::look(at, directory, (genesis, reached)).await else {
            return None;
        };
        (log.head().await.ok()?.term > notice.term).then_some(store)
    };
    let pause = || {
        tokio::time::sleep(if begun.elapsed() < OPENS_WITHIN {
            LOOK_SOON
        } else {
            LOOK_EVERY
        })
    };
    let opened = async |notice: MoveNotice| loop {
        match open_store(&notice).await {
            Some(store) => return (notice, store),
            None => pause().await,
        }
    };
    let (notice, store) = loop {
        // The store of an attempt that was given up does not answer, and must not hold up the others.
        let announced = moves.announced();
        let mut stores = FuturesUnordered::from_iter(announced.iter().cloned().map(&opened));
        tokio::select! {
            Some(found) = stores.next() => break found,
            () = async { while moves.announced() == announced { pause().await } } => {}
        }
    };
    info!(%store, "the machine has moved to another store");
    if let Err(error) = moves.follow(&config.cluster.store, &notice) {
        error!(%error, "the node cannot record its new store: set `store` in cluster.toml");
    }
    store
}
