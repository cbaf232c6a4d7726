//! A member's archive: one SQLite file that follows all machines in etcd, each as an [`ArchivedMachine`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_membership::report::{MemberReport, Trouble};
use quorate_protocol::log::{Index, LogError};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::warn;

use super::archived::ArchivedMachine;
use super::payloads::Payloads;
use super::{Board, LOOK_EVERY, confirm, follow};
use crate::etcd::client::Client;
use crate::etcd::keys::{ARCHIVES, GENERATION, MACHINES, Marker};
use crate::etcd::proto::{Outcome, Txn};
use crate::etcd::{Etcd, machines};
use crate::rpc::{Refusal, encode};
use crate::{Missing, Restore, Sqlite};

/// How long a call to etcd, to another archive or to the file is tried.
const TIMEOUT: Duration = Duration::from_secs(20);
const APPLIED_WITHIN: Duration = Duration::from_millis(100);

pub(super) struct Archive {
    pub client: Client,
    pub me: usize,
    pub path: PathBuf,
    pub board: Board,
    payloads: Arc<Payloads>,
    machines: Mutex<BTreeMap<String, Arc<ArchivedMachine>>>,
    /// The tasks that fill each shelf. Whoever replaces a shelf holds this lock.
    followers: tokio::sync::Mutex<BTreeMap<String, JoinSet<()>>>,
    /// Why the file cannot be used.
    fault: Mutex<Option<String>>,
    /// What the scrub could not mend.
    damage: Mutex<Option<String>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Archive {
    pub(super) fn new(client: Client, me: usize, path: PathBuf, board: Board, payloads: Arc<Payloads>) -> Arc<Archive> {
        Arc::new(Archive {
            client,
            me,
            path,
            board,
            payloads,
            machines: Mutex::default(),
            followers: tokio::sync::Mutex::default(),
            fault: Mutex::default(),
            damage: Mutex::default(),
        })
    }

    /// Creates the file unless it exists, and returns the machines in it.
    async fn prepare(&self) -> Vec<String> {
        loop {
            match Sqlite::prepare_archive(&self.path, TIMEOUT) {
                Ok(names) => return names,
                Err(error) => self.note(Some(error)),
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Keeps a shelf for each machine in etcd, and no other.
    pub(super) async fn follow(self: Arc<Archive>) {
        let (mut known, mut has_failed) = (BTreeSet::new(), true);
        loop {
            // The file may have been removed before a shelf has opened it.
            if has_failed && lock(&self.machines).is_empty() {
                known.extend(self.prepare().await);
                has_failed = false;
            }
            let changed = self.client.watch(MACHINES).await;
            let key = format!("{ARCHIVES}{}", self.client.name(self.me));
            let listed = async {
                let own = Txn::default().if_equal(
                    GENERATION,
                    &confirm::own_generation(&self.client, &self.board).await?.to_be_bytes(),
                );
                self.client
                    .txn(&own.if_revision(&key, 0).put(&key, []), TIMEOUT)
                    .await?;
                machines(&self.client, TIMEOUT).await
            };
            let Ok(names) = listed.await else {
                sleep(LOOK_EVERY).await;
                continue; // the member reports a store without a quorum
            };
            known.extend(names.iter().cloned());
            let mut failure = None;
            for name in &known {
                failure = self.adopt(name).await.err().or(failure);
            }
            has_failed = failure.is_some();
            self.note(failure);
            if has_failed {
                sleep(LOOK_EVERY).await;
            } else {
                known = BTreeSet::from_iter(names);
                changed.await;
            }
        }
    }

    /// Fails unless most voters have this `marker` of the machine in `store`.
    async fn confirm(&self, store: &Etcd, marker: Option<Marker>) -> Result<(), LogError> {
        let wanted = marker.as_ref().map(encode);
        let is_wanted = |mut found: Outcome| found.one().map(|pair| pair.value.to_vec()) == wanted;
        confirm::most_find(
            &self.client,
            &self.board,
            |txn| txn.get(&store.keys().marker),
            is_wanted,
        )
        .await
    }

    /// The entries of `machine` that it has, or none if its file cannot be used. `None`: it cannot say yet.
    pub(super) async fn span(&self, machine: &str, marker: Marker) -> Option<Range<u64>> {
        match self.current(machine).filter(|archived| archived.marker == marker) {
            Some(archived) => archived.file.span().await.ok(),
            None => lock(&self.fault).as_ref().map(|_| 0..0),
        }
    }

    fn note(&self, failure: Option<LogError>) {
        let fault = failure.map(|error| format!("{}: {error}", self.path.display()));
        if let Some(fault) = fault.as_ref().filter(|_| *lock(&self.fault) != fault) {
            warn!("{fault}");
        }
        *lock(&self.fault) = fault;
    }

    /// The shelf of `machine`, for a client that has read this `marker`.
    pub(super) async fn archived(&self, machine: &str, marker: Marker) -> Result<Arc<ArchivedMachine>, Refusal> {
        let current = || {
            lock(&self.machines)
                .get(machine)
                .filter(|it| it.marker == marker)
                .cloned()
        };
        if current().is_none() {
            self.adopt(machine).await?;
        }
        current().ok_or(Refusal::Lacks)
    }

    /// Makes the shelf of `machine` fit the marker that etcd has now.
    async fn adopt(&self, machine: &str) -> Result<(), LogError> {
        let (mut followers, store) = (
            self.followers.lock().await,
            Etcd::new(self.client.clone(), machine, TIMEOUT),
        );
        let marker = match store.read(|txn| txn).await {
            Ok((marker, _)) => Some(marker),
            Err(LogError::Machine(_)) => None,
            Err(error) => return Err(error),
        };
        let before = self.current(machine);
        if before.as_ref().is_some_and(|archived| Some(archived.marker) == marker) {
            return Ok(());
        }
        // The followers may not have applied the leader's last write yet.
        if self.confirm(&store, marker).await.is_err() {
            sleep(APPLIED_WITHIN).await;
            self.confirm(&store, marker).await?;
        }
        lock(&self.machines).remove(machine);
        followers.remove(machine).unwrap_or_default().shutdown().await;
        // The same handle, because it runs what was asked of it before in order.
        let (file, _writing) = match &before {
            Some(archived) => (Arc::clone(&archived.file), Some(archived.writing.lock().await)),
            None => (
                Arc::new(Sqlite::open(&self.path, machine, TIMEOUT, Missing::Create).await?),
                None,
            ),
        };
        let origin = file.origin().await?;
        if origin.map(|(own, _)| own) != marker {
            file.clear().await?;
            if origin.map(|(own, _)| own.contents) != marker.map(|marker| marker.contents) {
                file.clear_contents().await?;
                file.forget().await?;
            }
        }
        let Some(marker) = marker else { return Ok(()) };
        let first = origin
            .filter(|(own, _)| *own == marker)
            .map_or(Index(1), |(_, first)| first);
        file.set_origin(marker, first).await?;
        let archived =
            Arc::new(ArchivedMachine::open(store, self.me, (file, Arc::clone(&self.payloads)), marker, first).await?);
        let tasks = followers.entry(machine.to_owned()).or_default();
        tasks.spawn(follow::log(Arc::clone(&archived)));
        tasks.spawn(follow::checkpoints(Arc::clone(&archived)));
        lock(&self.machines).insert(machine.to_owned(), archived);
        Ok(())
    }

    /// Adds to `report` what the archive has of `machine`.
    pub(super) fn describe(&self, machine: &str, report: &mut MemberReport) {
        let holding = lock(&self.machines)
            .get(machine)
            .map(|archived| archived.holding.borrow().clone());
        let holding = holding.unwrap_or_default();
        (report.archived, report.checkpoint) = (holding.last.0, holding.checkpoint.map(|(index, _)| index.0));
        let fetching = holding.fetching.filter(|_| holding.checkpoint.is_none());
        report.fetching = fetching.map(|(_, has, of)| (has, of));
        if !report.state.is_up() {
            return;
        }
        let fault = self
            .failure(machine)
            .map(|why| format!("{}: {why}", Trouble::ArchiveFails));
        report.trouble = fault.as_ref().map(|_| Trouble::ArchiveFails).or(report.trouble);
        let damage = lock(&self.damage)
            .as_ref()
            .map(|what| format!("its archive is damaged: {what}"));
        report.fault = fault.or(report.fault.take()).or(damage);
    }

    pub(super) fn current(&self, machine: &str) -> Option<Arc<ArchivedMachine>> {
        lock(&self.machines).get(machine).cloned()
    }

    fn failure(&self, machine: &str) -> Option<String> {
        let faults = self
            .current(machine)
            .into_iter()
            .flat_map(|it| it.holding.borrow().faults.clone());
        faults.flatten().next().or_else(|| lock(&self.fault).clone())
    }

    pub(super) fn is_well(&self, machine: &str) -> bool {
        self.failure(machine).is_none() && !self.is_damaged()
    }

    pub(super) fn is_damaged(&self) -> bool {
        lock(&self.damage).is_some()
    }

    pub(super) fn note_damage(&self, damage: Option<String>) {
        if std::mem::replace(&mut *lock(&self.damage), damage.clone()) != damage
            && let Some(what) = damage
        {
            warn!("the archive is damaged: {what}; check this host's disk");
        }
    }
}
