//! A member's [payloads](crate::payloads): it stores them for clients and for its archive, and removes those that nobody needs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_membership::payloads::needless;
use quorate_protocol::log::{LogError, Row};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::debug;

use super::archive::Archive;
use super::backlog::Backlog;
use super::directory::has_room;
use super::{Board, TIMEOUT, confirm};
use crate::etcd::keys::{MACHINES, Marker, decode};
use crate::etcd::proto::{Outcome, Txn};
use crate::etcd::{Etcd, machines};
use crate::payloads::{BYTES_MIN, Files, Name};
use crate::rpc::Refusal;

const SWEEP_EVERY: Duration = Duration::from_secs(2);
/// While the archives lack so much, further entries go into etcd, which pauses the guest when it is full.
const UNTRIMMED_BYTES_MAX: usize = 512 << 20;

pub(super) struct Payloads {
    files: Files,
    untrimmed: Mutex<Untrimmed>,
}

/// What this process has stored for clients, and etcd may still name.
#[derive(Default)]
struct Untrimmed {
    names: BTreeSet<Name>,
    bytes: usize,
}

impl Payloads {
    pub(super) fn beside(archive: &Path) -> Arc<Payloads> {
        Arc::new(Payloads {
            files: Files::beside(archive),
            untrimmed: Mutex::default(),
        })
    }

    fn untrimmed(&self) -> MutexGuard<'_, Untrimmed> {
        self.untrimmed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether etcd may name a payload of this machine.
    pub(super) fn has_untrimmed(&self, marker: Marker) -> bool {
        self.untrimmed()
            .names
            .iter()
            .any(|name| name.contents == marker.contents)
    }

    async fn on_disk<T: Send + 'static>(
        self: &Arc<Payloads>,
        work: impl FnOnce(&Files) -> io::Result<T> + Send + 'static,
    ) -> Result<T, LogError> {
        let this = Arc::clone(self);
        let done = spawn_blocking(move || work(&this.files)).await;
        done.unwrap_or_else(|error| Err(error.into()))
            .map_err(|error| LogError::Unavailable(format!("{}: {error}", self.files.path().display())))
    }

    pub(super) async fn put(self: &Arc<Payloads>, name: Name, entry: Bytes) -> Result<(), Refusal> {
        if self.untrimmed().bytes > UNTRIMMED_BYTES_MAX || entry.len() != name.bytes {
            return Err(Refusal::Failed("it has no room for this payload".to_owned()));
        }
        self.on_disk(move |files| match files.path().parent().is_some_and(has_room) {
            true => files.write(&name, &entry),
            false => Err(io::ErrorKind::StorageFull.into()),
        })
        .await?;
        let mut untrimmed = self.untrimmed();
        if untrimmed.names.insert(name) {
            untrimmed.bytes += name.bytes;
        }
        Ok(())
    }

    pub(super) async fn get(self: &Arc<Payloads>, name: Name) -> Result<Vec<u8>, Refusal> {
        self.on_disk(move |files| Ok(files.read(&name)))
            .await?
            .ok_or(Refusal::Lacks)
    }

    /// Fetches a payload from the members of `store`, and keeps it.
    pub(super) async fn fetch(self: &Arc<Payloads>, store: &Etcd, name: Name) -> Result<Bytes, LogError> {
        let entry = store.fetch(name).await?;
        self.on_disk(move |files| files.write(&name, &entry).map(|()| entry))
            .await
    }

    /// Makes `row` one for the archive: a long entry is on the disk as a payload, and the row has its stub.
    pub(super) async fn keep(
        self: &Arc<Payloads>,
        store: &Etcd,
        marker: Marker,
        row: &mut Row,
    ) -> Result<(), LogError> {
        match Name::in_stub(&row.entry) {
            Some(name) if self.untrimmed().names.contains(&name) => Ok(()),
            Some(name) => self.fetch(store, name).await.map(drop),
            None if row.entry.len() >= BYTES_MIN => {
                let name = Name::of(marker.contents, row.index, &row.entry);
                let entry = std::mem::replace(&mut row.entry, name.stub());
                self.on_disk(move |files| files.write(&name, &entry)).await
            }
            None => Ok(()),
        }
    }

    /// Forgets the payloads that are `gone` from etcd.
    fn forget(&self, gone: impl Fn(&Name) -> bool) {
        let mut untrimmed = self.untrimmed();
        untrimmed.names.retain(|name| !gone(name));
        untrimmed.bytes = untrimmed.names.iter().map(|name| name.bytes).sum();
    }
}

/// Removes payloads, and a witness's backlog.
pub(super) struct Sweeper {
    pub payloads: Arc<Payloads>,
    /// Of the member's machine.
    pub store: Etcd,
    pub backlog: Backlog,
    pub board: Board,
    /// `None`: the member is a witness.
    pub archive: Option<Arc<Archive>>,
}

impl Sweeper {
    pub(super) async fn run(self) {
        let mut swept = BTreeMap::new();
        loop {
            sleep(SWEEP_EVERY).await;
            if let Err(error) = self.backlog.release(&self.store).await {
                debug!(%error, "the backlog cannot be removed now");
            }
            if let Err(error) = self.sweep(&mut swept).await {
                debug!(%error, "payloads cannot be removed now");
            }
        }
    }

    /// `swept`: what it has removed last of each machine.
    async fn sweep(&self, swept: &mut BTreeMap<u64, [Range<u64>; 2]>) -> Result<(), LogError> {
        // The files first: a machine exists in etcd before it has any.
        let mut unknown = self.payloads.on_disk(|files| Ok(files.machines())).await?;
        if unknown.is_empty() {
            return Ok(());
        }
        confirm::own_generation(self.store.client(), &self.board).await?;
        for name in machines(self.store.client(), TIMEOUT).await? {
            let extent = Etcd::new(self.store.client().clone(), &name, TIMEOUT).extent().await?;
            let contents = extent.marker.contents;
            unknown.retain(|it| *it != contents);
            self.payloads
                .forget(|it| it.contents == contents && it.index < extent.floor);
            let archived = match &self.archive {
                Some(archive) => match archive.span(&name, extent.marker).await {
                    None => continue,
                    rows => rows,
                },
                None => None,
            };
            let floor = self
                .backlog
                .span(extent.marker)
                .next()
                .unwrap_or(u64::MAX)
                .min(extent.floor.0);
            let entries = needless(floor, extent.oldest.0, archived).map(|it| it.start.min(it.end)..it.end);
            if swept.get(&contents) != Some(&entries) {
                let ranges = entries.clone();
                let remove = move |files: &Files| ranges.iter().try_for_each(|it| files.remove(contents, it));
                self.payloads.on_disk(remove).await?;
                swept.insert(contents, entries);
            }
        }
        for contents in unknown {
            let is_gone = |mut found: Outcome| {
                found
                    .all()
                    .iter()
                    .all(|pair| decode::<Marker>(pair).is_ok_and(|it| it.contents != contents))
            };
            confirm::most_find(
                self.store.client(),
                &self.board,
                |txn: Txn| txn.get_all(MACHINES, 0),
                is_gone,
            )
            .await?;
            self.payloads.forget(|it| it.contents == contents);
            self.payloads
                .on_disk(move |files| files.remove_machine(contents))
                .await?;
            swept.remove(&contents);
        }
        Ok(())
    }
}
