//! `quorate db recover`: writes this node's copy of the machine into a database, or makes the nodes go back to what a database has.

mod anew;
pub mod damage;
mod losses;
mod moves;

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::path::PathBuf;
use std::time::Duration;

use machine::state::parts::BLOCK_BYTES;
use quorate_guest::copy::{Directory, Reached, holders, journal};
use quorate_guest::explain::rfc3339;
use quorate_guest::recovery::restore::{Plan, RestoreError, Writer};
use quorate_guest::recovery::salvage::salvage;
use quorate_guest::recovery::{self, Found, Standing};
use quorate_guest::settings::Config;
use quorate_node::admin::{self, PeerStatus, unword};
use quorate_protocol::log::{Entry, Index, Log, LogError, Payload, Row};
use quorate_protocol::replica::Readiness;
use quorate_store::heartbeats::Heartbeats;
use quorate_store::{self as store, AnyLog, AtHand, Missing, Store};
use serde::Serialize;

use super::{Exit, Failure};
use crate::install::{self, files, files::GuestFile};
use crate::report::{note, progress};
use crate::waiting::runtime;

/// What to do about a database that lacks entries.
pub const ADVICE: &str = "`quorate db recover` writes them into the database; docs/how-to/recovery.md explains it";
/// What to do if no node sends the blocks of the newest checkpoint.
pub(crate) const NO_BLOCKS: &str = "start the other nodes; if they are lost, stop all nodes, and run `quorate db recover --replace` on a host that has a copy";
/// A node whose heartbeat is younger still runs.
pub(super) const RUNS_MS: u64 = 10_000;
/// How long the database of the settings is tried when another one is named: it is probably gone.
const FORMER_TIMEOUT: Duration = Duration::from_secs(2);

/// A member takes the lock of `state_dir` for a moment, to see whether a command has it.
const LOCK_ATTEMPTS: u32 = 10;

/// The options of `quorate db recover`.
#[derive(Default)]
pub struct Recovery {
    pub store: Option<String>,
    pub accept_data_loss: bool,
    pub from_database: bool,
    pub replace: bool,
    pub skip_damaged: bool,
    pub time_limit: Duration,
}

/// What was done.
#[derive(Debug, Default, Serialize)]
pub struct Recovered {
    /// The entry after which the nodes go on.
    pub entry: u64,
    /// Agreed time there.
    pub time: String,
    /// The blocks of the checkpoint that was written.
    pub blocks: u64,
    /// So much of the guest's life is known to be lost.
    pub lost_ms: u64,
    /// What is lost or may be, in words.
    pub losses: Vec<String>,
    /// The votes for the checkpoint are lost, so a node without a copy does not believe it.
    pub is_unverifiable: bool,
    /// The machine is in another store than the settings name.
    #[serde(skip)]
    pub has_moved: bool,
    /// It was put together from a damaged copy, and only this node has voted for it.
    #[serde(skip)]
    pub is_rescued: bool,
}

/// The node on this host.
#[derive(Clone)]
struct Own<'a> {
    file: &'a Path,
    config: &'a Config,
    arguments: &'a Recovery,
    url: String,
    directory: Directory,
    genesis: Entry,
    reached: Reached,
    /// What it hears of the others; nothing if it does not run.
    peers: Vec<PeerStatus>,
    /// It runs, and serves.
    serves: bool,
    remains: Option<&'a damage::Remains>,
    /// The hosts of the built-in store that do not answer, if they could have formed a quorum.
    unknown_quorum: Option<Vec<String>>,
}

/// `tell` gets the result before the guest's files are copied, which may take long. `None`: nothing had to be done.
pub fn recover(
    arguments: &Recovery,
    (file, config): (&Path, &Config),
    tell: impl FnOnce(Option<Recovered>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let directory = Directory::of(&config.state_dir, &config.cluster.machine);
    let Some((genesis, reached)) = directory.genesis().zip(Reached::read(&directory)) else {
        let what = format!("{}: this node has no copy of the machine", directory.path().display());
        let fix = "run the command as root, on a host whose node has run the machine";
        return Err(Failure::new(Exit::Data, what, fix));
    };
    let status = admin::client::status(&config.admin.socket).ok();
    let own = Own {
        url: arguments.store.clone().unwrap_or_else(|| config.cluster.store.url()),
        serves: status.as_ref().is_some_and(|status| status.readiness.votes()),
        peers: status.map_or(Vec::new(), |status| status.peers),
        file,
        config,
        arguments,
        directory,
        genesis,
        reached,
        remains: None,
        unknown_quorum: None,
    };
    if !own.serves && arguments.store.is_none() {
        crate::fate::refuse_if_gone(config, FORMER_TIMEOUT.min(arguments.time_limit))?;
    }
    let remains = own.remains()?;
    let own = Own {
        remains: remains.as_ref(),
        ..own
    };
    let recovered = runtime()?.block_on(own.recover())?;
    let notes = own.directory.notes();
    if let Some(damage) = notes.summary().filter(|_| remains.is_none()) {
        note(format!("on this host, {damage}: see docs/how-to/damage.md"));
    }
    tell(recovered.map(|it| Recovered {
        has_moved: own.moves(),
        is_rescued: remains.is_some(),
        ..it
    }))?;
    runtime()?.block_on(send_files(config, &own.url, arguments.time_limit))
}

impl Own<'_> {
    /// `None`: nothing had to be done.
    async fn recover(&self) -> Result<Option<Recovered>, Failure> {
        let (machine, arguments) = (&self.config.cluster.machine, self.arguments);
        let at = (self.url.as_str(), machine.as_str(), arguments.time_limit);
        let found = match recovery::look(at, &self.directory, (&self.genesis, &self.reached)).await {
            Ok(Found::Log(log, standing)) => Some((Box::new(log.with_holders(holders(self.config))), standing)),
            Ok(Found::Nothing(_)) => None,
            Ok(Found::OtherLog) => {
                let what = format!("the database has a different machine named {machine}");
                let fix = format!("name another database, or delete that machine with `quorate db remove {machine}`");
                return Err(Failure::new(Exit::Config, what, fix));
            }
            Err(LogError::Damaged { .. }) if arguments.replace => None,
            Err(error @ LogError::Unavailable(_)) => {
                return self
                    .anew(self.if_store_stays_lost().await?.ok_or(error)?)
                    .await
                    .map(Some);
            }
            Err(error) => return Err(error.into()),
        };
        let log = found.as_ref().map(|(log, _)| &**log);
        let has_gap = matches!(log, Some(log) if log.at_hand().await == Ok(AtHand::Gap));
        if let Some(command) = self.if_store_is_lost(true, has_gap).await? {
            if let Some(log) = log {
                self.salvage(log).await?;
            }
            return self.anew(command).await.map(Some);
        }
        match &found {
            Some((log, Standing::Whole | Standing::GivenUp)) if !arguments.replace && self.remains.is_none() => {
                if let Some(why) = recovery::blocks_are_missing(log, Some(&self.directory)).await? {
                    return Err(Failure::unchanged(Exit::Data, why, NO_BLOCKS));
                }
                let mut waiting = self
                    .peers
                    .iter()
                    .filter(|peer| peer.readiness == Some(Readiness::DatabaseBehind));
                let further = waiting.find(|peer| peer.known > Some(self.reached.index.0));
                further.map_or(Ok(None), |peer| Err(elsewhere(peer)))
            }
            Some((log, standing @ (Standing::Older(_) | Standing::Other(..)))) if arguments.from_database => {
                self.go_back(log, standing).await.map(Some)
            }
            _ if arguments.from_database => Err(Failure::new(
                Exit::Data,
                "the database has no state of the machine to roll back to",
                "restore a backup into it first, or omit --from-database",
            )),
            _ => self
                .write(found.as_ref().map(|(log, standing)| (&**log, standing)))
                .await
                .map(Some),
        }
    }

    async fn go_back(&self, log: &AnyLog, standing: &Standing) -> Result<Recovered, Failure> {
        if let Some(why) = recovery::blocks_are_missing(log, None).await? {
            let fix = "only a dump whose checkpoint the nodes still keep can be used; omit --from-database to keep the nodes' state";
            return Err(Failure::unchanged(Exit::Data, why, fix));
        }
        let lost_ns = standing.lost_ns(&self.reached);
        let lost = format!(
            "rolling back to the database loses {} of the guest's work",
            recovery::seconds(lost_ns)
        );
        self.accept(std::slice::from_ref(&lost))?;
        let last = last_entry(log).await?;
        recovery::remove_expired_checkpoints(log).await?;
        recovery::accept_loss(log, &self.reached).await?;
        Ok(Recovered::at(&last, 0, lost_ns, vec![lost]))
    }

    /// What to write over what was `found`, its blocks, and what is lost: how much is known to be, and in words. Fails unless that is
    /// accepted.
    async fn judge(&self, found: Option<(&AnyLog, &Standing)>) -> Result<(Plan, u64, u64, Vec<String>), Failure> {
        if self.remains.is_some() {
            self.check_others_are_stopped()?;
        }
        let mut plan = self.plan(found).await?;
        if let Some((log, _)) = found.filter(|_| plan.replaces) {
            self.salvage(log).await?;
            plan = self.plan(found).await?;
        }
        if let Some(peer) = self.peers.iter().max_by_key(|peer| peer.applied)
            && peer.applied > Some(plan.last.index.0)
        {
            return Err(elsewhere(peer));
        }
        let (mut lost_ns, mut losses) = self.losses(&plan);
        if let Some((log, standing)) = found.filter(|_| plan.replaces)
            && let Ok(last) = last_entry(log).await
            && let Some(since) = match standing {
                Standing::Other(_, since) => Some(*since),
                _ => (last.index > plan.last.index).then_some(plan.last.grant.until),
            }
        {
            let ns = last.grant.until.0.saturating_sub(since.0);
            lost_ns = lost_ns.max(ns);
            losses.push(format!(
                "the database has {} that this node lacks",
                recovery::seconds(ns)
            ));
        }
        self.accept(&losses)?;
        let blocks = self.remains.map_or_else(|| plan.check(), |_| Ok(0))?;
        Ok((plan, blocks, lost_ns, losses))
    }

    async fn salvage(&self, log: &AnyLog) -> Result<(), Failure> {
        let salvaged = salvage(
            log,
            &self.directory,
            (&self.genesis, &self.config.cluster.public_keys()?),
        )
        .await;
        Ok(salvaged.map_err(install::at(self.directory.path()))?)
    }

    /// Appends to what was `found` if a node without a copy could start from that. Otherwise it replaces it, unless that loses entries.
    async fn plan(&self, found: Option<(&AnyLog, &Standing)>) -> Result<Plan, LogError> {
        if let Some(remains) = self.remains {
            let mut plan = Plan::best(&self.directory, &self.genesis, None);
            plan.last = remains.last.clone();
            return Ok(plan);
        }
        let end = match found {
            _ if self.arguments.replace => None,
            Some((_, Standing::Older(last))) => Some((**last).clone()),
            Some((log, Standing::Recovering)) => self.end_if_whole(log).await,
            _ => None,
        };
        let plan = Plan::best(&self.directory, &self.genesis, end.as_ref());
        if let Some((log, _)) = found.filter(|_| !plan.replaces)
            && recovery::blocks_are_missing(log, None).await?.is_some()
            && let own = Plan::best(&self.directory, &self.genesis, None)
            && own.last.index >= plan.last.index
        {
            return Ok(own);
        }
        Ok(plan)
    }

    /// The last entry of a closed `log` that has a state to begin with, and all that this node has run. A move leaves such a one.
    async fn end_if_whole(&self, log: &AnyLog) -> Option<Entry> {
        let first = log.agreed().await.ok()?.pop().map_or(Index(1), |newest| newest.index);
        let at = async |index| Entry::decode(log.tail(index, 1).await.ok()?.first()?).ok();
        let is_whole = at(first).await.is_some() && at(self.reached.index).await?.chain == self.reached.chain;
        last_entry(log).await.ok().filter(|_| is_whole)
    }

    async fn write(&self, found: Option<(&AnyLog, &Standing)>) -> Result<Recovered, Failure> {
        let former = self.former().await;
        if let Some(former) = &former {
            self.check_move_is_known(former).await?;
            self.check_nobody_serves(former).await?;
        }
        let (plan, blocks, lost_ns, losses) = self.judge(found).await?;
        let progress = progress("writing the checkpoint", blocks * BLOCK_BYTES as u64);
        let writer = Writer {
            directory: &self.directory,
            me: self.config.me,
            nodes: u16::try_from(self.config.cluster.nodes.len()).unwrap_or(u16::MAX),
            reached: self.reached,
            accepts_loss: !losses.is_empty(),
            replaces_contents: self.arguments.replace,
        };
        let wrote = |blocks| progress(blocks * BLOCK_BYTES as u64);
        let store = self.create().await?;
        if let Some(former) = former.filter(|_| self.moves())
            && !self.is_foreign(&former).await
        {
            writer.close(&former).await?;
        }
        let claim = writer.begin(&store, &plan).await?;
        self.check_move_is_known(&store).await?;
        self.end_moves(claim).await?;
        if let Some((log, _)) = found.filter(|_| !plan.replaces) {
            recovery::remove_expired_checkpoints(log).await?;
        }
        let written = match self.remains.and_then(|it| it.guest.take()) {
            Some(guest) => {
                writer
                    .resume(
                        (&store, claim),
                        (guest, plan.last.clone()),
                        &self.config.keys(self.genesis.chain.0)?,
                    )
                    .await
            }
            None => writer
                .fill((&store, claim), (&plan, blocks), wrote)
                .await
                .map(|()| blocks),
        };
        drop(progress);
        let mut recovered = Recovered::at(&plan.last, written?, lost_ns, losses);
        recovered.is_unverifiable = blocks > 0 && !self.has_votes(&plan);
        Ok(recovered)
    }

    /// Whether the journal has the votes with which a node without a copy can verify the checkpoint of `plan`.
    fn has_votes(&self, plan: &Plan) -> bool {
        let (index, nodes) = (plan.first.index, self.config.cluster.current_nodes().count());
        let votes = recovery::following(&plan.first, journal::entries(&self.directory)).flat_map(|entry| entry.inputs);
        let votes = votes.filter(|input| matches!(input.payload, Payload::Digest { index: at, .. } if at == index));
        nodes == 1 || 2 * votes.map(|input| input.id.origin).collect::<BTreeSet<_>>().len() >= nodes
    }

    fn moves(&self) -> bool {
        self.arguments
            .store
            .as_ref()
            .is_some_and(|url| *url != self.config.cluster.store.url())
    }

    /// The machine in the database of the settings, if that has it and answers.
    async fn former(&self) -> Option<AnyLog> {
        let cluster = &self.config.cluster;
        let log = store::open(&cluster.store.url(), &cluster.machine, FORMER_TIMEOUT, Missing::Refuse).await;
        log.ok()
    }

    /// Whether `log` is known to be that of another machine with the same name.
    async fn is_foreign(&self, log: &AnyLog) -> bool {
        let rows = log.tail(Index(0), 1).await.unwrap_or_default();
        rows.iter()
            .any(|row| row.index == Index(0) && row.id != self.genesis.id)
    }

    /// Nodes that serve from the database of the settings would become a second machine with the same addresses, or lose their log.
    async fn check_nobody_serves(&self, log: &AnyLog) -> Result<(), Failure> {
        let cluster = &self.config.cluster;
        let serving = async || {
            let mut seen = log.heartbeats().await.unwrap_or_default();
            seen.retain(|seen| {
                seen.age_ms < RUNS_MS && unword(&seen.heartbeat.readiness).is_some_and(Readiness::votes)
            });
            seen
        };
        let before = serving().await;
        if before.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(2 * Duration::from_millis(cluster.detect.heartbeat_ms.get())).await;
        let now = serving().await;
        let names = now.iter().filter(|seen| seen.wrote_since(&before));
        match &names.map(|seen| seen.heartbeat.name.as_str()).collect::<Vec<_>>()[..] {
            [] => Ok(()),
            names => Err(Failure::unchanged(
                Exit::Temporary,
                format!("these nodes run the machine from its database: {}", names.join(", ")),
                "stop them first; or, to make this node follow them, use --from-database",
            )),
        }
    }

    /// The machine in the database, with its tables and first entry.
    async fn create(&self) -> Result<AnyLog, Failure> {
        let log = create(&self.url, &self.config.cluster.machine, self.arguments.time_limit).await?;
        match log.genesis(self.genesis.to_row()).await?.id == self.genesis.id {
            true => Ok(log),
            false => Err(RestoreError::Contended.into()),
        }
    }
}

impl Recovered {
    fn at(last: &Entry, blocks: u64, lost_ns: u64, losses: Vec<String>) -> Recovered {
        Recovered {
            entry: last.index.0,
            time: rfc3339(last.grant.until),
            blocks,
            lost_ms: lost_ns.div_ceil(1_000_000),
            losses,
            ..Recovered::default()
        }
    }
}

/// Excludes other recoveries and moves on this host. `None`: one of them runs.
pub fn lock(config: &Config) -> Result<Option<File>, Failure> {
    let unreadable = |error| Failure::of_file(&error, format!("{}: {error}", config.state_dir.display()));
    let directory = File::open(&config.state_dir).map_err(unreadable)?;
    let is_taken = |_| {
        directory
            .try_lock()
            .inspect_err(|_| std::thread::sleep(Duration::from_millis(10)))
            .is_ok()
    };
    Ok((0..LOCK_ATTEMPTS).any(is_taken).then_some(directory))
}

/// Opens `machine` in the database at `url`, which gets the tables and the machine's name if it lacks them.
pub async fn create(url: &str, machine: &str, time_limit: Duration) -> Result<AnyLog, LogError> {
    let open = || store::open(url, machine, time_limit, Missing::Create);
    match open().await {
        Err(error) if error.is_missing() => {
            store::migrate(url, time_limit).await?;
            open().await
        }
        opened => opened,
    }
}

/// Puts the files that `quorate init` has stored for hosts that join into the database at `url`, unless they are there.
pub(super) async fn send_files(config: &Config, url: &str, time_limit: Duration) -> Result<(), Failure> {
    let (machine, mut guest) = (&config.cluster.machine, config.cluster.guest.clone());
    let folder = install::guest_folder(machine);
    let paths = guest.files_mut().filter(|path| path.parent() == Some(&folder));
    let paths: BTreeSet<PathBuf> = paths.map(|path| path.clone()).collect();
    // With the built-in store, they fetch them from the other hosts.
    if paths.is_empty() || url.starts_with(store::etcd::url::SCHEME) {
        return Ok(());
    }
    let store = store::open(url, &files::name(machine), time_limit, Missing::Create).await?;
    if !store.agreed().await?.is_empty() {
        return Ok(());
    }
    let read = |path: &PathBuf| {
        GuestFile::read(path).map_err(|error| Failure::io(&error, format!("{}: {error}", path.display()), ""))
    };
    let all = paths.iter().map(read).collect::<Result<Vec<_>, _>>()?;
    let bytes: u64 = all.iter().map(|file| file.bytes).sum();
    let progress = progress("copying the guest's files for hosts that join", bytes);
    let sent = files::send(&store, &all, &progress).await;
    drop(progress);
    Ok(sent?)
}

async fn last_entry(log: &AnyLog) -> Result<Entry, LogError> {
    let row = last_row(log).await?;
    Entry::decode(&row).map_err(|error| error.at(row.index))
}

fn elsewhere(peer: &PeerStatus) -> Failure {
    let what = format!("node {} has a newer state than this one", peer.node);
    let fix = "run the command on its host; if its copy is damaged, stop that node and run the command here again";
    Failure::unchanged(Exit::Temporary, what, fix)
}

/// The row with which `log` ends.
pub async fn last_row(log: &impl Log) -> Result<Row, LogError> {
    let index = log.head().await?.index;
    let what = "it is missing".to_owned();
    log.tail(index, 1).await?.pop().ok_or(LogError::Damaged { index, what })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_needs_a_copy_and_excludes_a_second_one() {
        let (_directory, file) = crate::sample::host();
        let config = Config::in_force(&file).unwrap();
        assert_eq!(
            recover(&Recovery::default(), (&file, &config), |_| Ok(()))
                .unwrap_err()
                .exit,
            Exit::Data
        );
        let first = lock(&config).unwrap();
        assert!(first.is_some() && lock(&config).unwrap().is_none());
        drop(first);
        assert!(lock(&config).unwrap().is_some());
    }
}
