//! `quorate db move`: takes the running machine to another store.

mod finish;
mod target;

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_guest::copy::open_store;
use quorate_guest::moving::{MoveError, Mover, Stage};
use quorate_guest::settings::{Config, Files, Moves, Store};
use quorate_node::admin::{self, Client, NodeState};
use quorate_protocol::log::moving::MoveNotice;
use quorate_protocol::log::{Entry, Index, Log, LogError};
use quorate_store::{AnyLog, Missing};
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::operator::OperatorKey;
use super::{Exit, Failure};
use crate::change::nodes::add_witness;
use crate::change::{Change, ChangeOptions};
use crate::report::progress;
use crate::waiting::{poll, runtime};
use target::Target;

pub(crate) use finish::if_interrupted;
pub use finish::{Finished, finish, on_witness, store_of};

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A node follows another command's move within this time.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(1);

/// The options of `quorate db move`.
pub struct Move {
    /// A URL, or `built-in`.
    pub store: String,
    pub witness: Option<(String, SocketAddr)>,
    pub operator: OperatorKey,
    pub time_limit: Duration,
}

/// What was done.
#[derive(Debug, Serialize)]
pub struct Moved {
    /// Where the machine is, without a password.
    pub store: String,
    /// The last entry of the former store; `None`: the machine had moved before.
    pub entry: Option<u64>,
    /// The nodes that do not serve from there yet.
    pub absent: Vec<String>,
}

/// The machine in its present store.
struct Present<'a> {
    config: &'a Config,
    arguments: &'a Move,
    log: AnyLog,
    genesis: Entry,
}

pub fn run(arguments: &Move, file: &Path, config: &Config) -> Result<Moved, Failure> {
    let _lock = super::recover::lock(config)?.ok_or(MoveError::Contended)?;
    let target = Target::named(&arguments.store, arguments.witness.as_ref(), file, config)?;
    let config = &with_witness(arguments, file, config, &target.store)?;
    let moved = runtime()?.block_on(async {
        let (store, entry, nodes) = match target.is(&config.cluster.store) {
            true => (config.cluster.store.clone(), None, Vec::new()),
            false => Present::open(config, arguments).await?.move_to(file, target).await?,
        };
        let absent = absent(config, &store, &nodes, arguments.time_limit).await;
        let (store, entry) = (store.to_string(), entry.map(|index| index.0));
        Ok(Moved { store, entry, absent })
    });
    moved.map_err(|failure| overtaken(file, config).unwrap_or(failure))
}

/// What to say in place of any failure if the machine leaves the store of `config` all the same.
fn overtaken(file: &Path, config: &Config) -> Option<Failure> {
    let elsewhere =
        || Some(Config::in_force(file).ok()?.cluster.store).filter(|it| it.id() != config.cluster.store.id());
    let what = format!(
        "the machine has moved to {} meanwhile",
        poll(FOLLOWS_WITHIN, elsewhere)?
    );
    Some(Failure::new(
        Exit::Temporary,
        what,
        "run `quorate db move --finish` on each node's host",
    ))
}

/// Gives the settings the witness that the `arguments` name for the `target`, unless its URL is enough.
fn with_witness(arguments: &Move, file: &Path, config: &Config, target: &Store) -> Result<Config, Failure> {
    let quiet = ChangeOptions {
        quiet: true,
        ..ChangeOptions::by(&arguments.operator)
    };
    let begin = || Change::begin(&quiet, || Ok(file.to_owned()));
    match (&config.cluster.store, target, &arguments.witness) {
        (Store::Etcd(_), _, Some(new)) if config.cluster.witnesses().iter().all(|it| it.host() != *new) => {
            add_witness(&mut begin()?, new)?
        }
        (Store::Etcd(_), ..) => {}
        (_, Store::Etcd(_), new)
            if config
                .cluster
                .listed_witnesses
                .clone()
                .is_some_and(|old| old.into_iter().ne(new.clone())) =>
        {
            let mut change = begin()?;
            change.make(change.present.clone().with_witnesses(new.clone()), Path::new(""))?;
        }
        _ => {}
    }
    Ok(Config::in_force(file)?)
}

impl<'a> Present<'a> {
    async fn open(config: &'a Config, arguments: &'a Move) -> Result<Present<'a>, Failure> {
        let opened = async {
            let log = open_store(config, arguments.time_limit, Missing::Refuse).await?;
            let first = log.tail(Index(0), 1).await?.pop();
            let first = first.ok_or_else(|| LogError::Machine("the machine's log is empty".to_owned()))?;
            Ok((Entry::decode(&first).map_err(|error| error.at(Index(0)))?, log))
        };
        let (genesis, log) = opened.await.map_err(|error: LogError| {
            let fix = "a move needs both stores; if this one is lost, use `quorate db recover --store URL`";
            Failure::new(
                Failure::from(error.clone()).exit,
                MoveError::Source(error).to_string(),
                fix,
            )
        })?;
        Ok(Present {
            config,
            arguments,
            log,
            genesis,
        })
    }

    /// Returns the new store, the last entry of the present one, and the nodes that have said that they follow.
    async fn move_to(&self, file: &Path, target: Target) -> Result<(Store, Option<Index>, Vec<String>), Failure> {
        let (config, machine) = (self.config, &self.config.cluster.machine);
        let notice = self.notice(file, &target).await?;
        let store = match target.store {
            Store::Etcd(_) => self.start_member(file, &notice).await?,
            Store::Sqlite(path) => target::create_file(&path, config).map(|()| Store::Sqlite(path))?,
            store => store,
        };
        let log = super::recover::create(&store.url(), machine, self.arguments.time_limit).await;
        let log = log.map_err(MoveError::Target)?;
        let mover = Mover {
            source: &self.log,
            target: &log,
            target_id: store.id(),
            genesis: &self.genesis,
            keys: &config.keys(self.genesis.chain.0)?,
            nodes: u16::try_from(config.cluster.nodes.len()).unwrap_or(u16::MAX),
        };
        let (stage, moves) = (mover.stage().await?, Moves::of(config));
        let is_announced = |notice: &MoveNotice| moves.store(notice).is_ok_and(|it| it.id() == store.id());
        match stage {
            Stage::Running => {
                self.announce(&notice).await?;
                super::recover::send_files(config, &store.url(), self.arguments.time_limit).await?;
            }
            _ if !moves.announced().iter().any(is_announced) => return Err(MoveError::Closed.into()),
            Stage::Interrupted => {}
            Stage::Done => return Ok((store, None, vec![config.node.clone()])),
        }
        let progress = progress("copying the machine", 0);
        let copied = mover.copy(&progress).await;
        drop(progress);
        let (copied, nodes) = match stage {
            // Again, for nodes that have started meanwhile.
            Stage::Running => (copied?, self.announce(&notice).await?),
            _ => (copied?, vec![config.node.clone()]),
        };
        if mover.stage().await? != stage {
            return Err(MoveError::Contended.into()); // taking the source from that command would only make the pause longer
        }
        // From here on, the guest would stay paused if this process ended.
        let _ignored = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()].map(signal);
        Ok((store, Some(mover.switch(copied).await?.index), nodes))
    }

    async fn notice(&self, file: &Path, target: &Target) -> Result<MoveNotice, Failure> {
        let head = self.log.head().await.map_err(MoveError::Source)?;
        let (mut notice, operators) = (target.notice(head), &self.config.cluster.operators);
        Files::read(file)?.approve_move(&mut notice)?;
        if !operators.is_empty() {
            notice.sign(&self.genesis.chain.0, &self.arguments.operator.one_of(operators)?.1);
        }
        let checked = notice.check(&self.genesis.chain.0, operators);
        checked.map_err(|why| Failure::new(Exit::Usage, why, "name only the certificates that the store needs"))?;
        Ok(notice)
    }

    /// Waits until each node that runs has kept `notice`, and has written to its store. Returns their names.
    async fn announce(&self, notice: &MoveNotice) -> Result<Vec<String>, Failure> {
        let begun = Instant::now();
        loop {
            let checks = Client::connect(&self.config.admin.socket)?.announce_move(notice)?;
            let fault = |(node, fault): (&String, &Option<String>)| Some(format!("node {node}: {}", fault.as_ref()?));
            let faults: Vec<String> = checks.iter().filter_map(fault).collect();
            if faults.is_empty() {
                return Ok(checks.into_keys().collect());
            }
            if begun.elapsed() > self.arguments.time_limit {
                let what = format!("not every node can use the new store: {}", faults.join("; "));
                let fix = match notice.url.starts_with("sqlite:") {
                    true => {
                        "the machine stays where it is; SQLite needs all nodes on one host, and a file in state_dir"
                    }
                    false => "the machine stays where it is; mend that on these hosts, and run the command again",
                };
                return Err(Failure::new(Exit::Temporary, what, fix));
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Begins the built-in store on this host, with the key that the node keeps for `notice`.
    async fn start_member(&self, file: &Path, notice: &MoveNotice) -> Result<Store, Failure> {
        let (moves, begun) = (Moves::of(self.config), Instant::now());
        let is_kept = || {
            moves
                .next()
                .is_some_and(|next| (&next.url, &next.files) == (&notice.url, &notice.files))
        };
        while !is_kept() {
            let checks = Client::connect(&self.config.admin.socket)?.announce_move(notice)?;
            if begun.elapsed() > self.arguments.time_limit {
                let fault = checks.get(&self.config.node).cloned().flatten().unwrap_or_default();
                let what = format!("this node cannot keep the key of the new store: {fault}");
                return Err(Failure::new(Exit::Temporary, what, "check its state_dir"));
            }
            sleep(LOOK_EVERY).await;
        }
        let store = moves.believed(notice, &Files::read(file)?)?;
        target::found(file, self.config, &store, self.arguments.time_limit).await?;
        Ok(store)
    }
}

/// Waits until the `expected` nodes serve from `store`. Returns the names of all that do not.
async fn absent(config: &Config, store: &Store, expected: &[String], time_limit: Duration) -> Vec<String> {
    let begun = Instant::now();
    loop {
        let status = admin::client::status(&config.admin.socket).ok();
        let nodes = status
            .filter(|it| it.store == store.to_string())
            .map_or(Vec::new(), |it| it.nodes);
        let serves = |name: &String| nodes.iter().any(|it| it.node == *name && it.state == NodeState::Ready);
        if expected.iter().all(serves) || begun.elapsed() > time_limit {
            let all = config.cluster.current_nodes().map(|(_, node)| node.name.clone());
            return all.filter(|name| !serves(name)).collect();
        }
        sleep(LOOK_EVERY).await;
    }
}
