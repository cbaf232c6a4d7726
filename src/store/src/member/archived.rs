//! One machine in a member's archive, and the answers to requests about it.

use std::sync::Arc;
use std::time::Duration;

use quorate_history::Data;
use quorate_host::recorder::note_repair;
use quorate_protocol::log::{Entry, Index, Log, LogError, Row};
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;
use tracing::warn;

use super::payloads::Payloads;
use crate::checkpoints::{Named, contents};
use crate::etcd::keys::Marker;
use crate::etcd::service::{Ask, Holding, StoredRow};
use crate::etcd::{Etcd, archived};
use crate::gathering::mend;
use crate::payloads::Name;
use crate::rpc::Refusal;
use crate::rpc::serving::answer;
use crate::{AGREED, Changes, Header, Place, Sqlite, Store, StoredBlock, WHOLE};

/// How long a request waits for a checkpoint, or for the end of a fetch.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(1);
/// Most blocks, changes or rows in one answer.
const LIMIT_MAX: u32 = 16 * 1024;
pub(super) const END: Index = Index(u64::MAX);

pub(super) struct ArchivedMachine {
    pub store: Etcd,
    /// This member's position.
    pub me: usize,
    pub file: Arc<Sqlite>,
    pub payloads: Arc<Payloads>,
    pub marker: Marker,
    pub holding: watch::Sender<Holding>,
    /// Is held while a checkpoint is begun or fetched.
    pub writing: Mutex<()>,
}

/// Whether `data` is what `hash` stands for.
fn is_sound(hash: [u8; 32], data: Option<&Vec<u8>>) -> bool {
    let (space, number, data) = (0, 0, data.cloned());
    let place = Place { space, number, hash };
    contents(&StoredBlock { place, data }).is_ok()
}

impl ArchivedMachine {
    pub(super) async fn open(
        store: Etcd,
        me: usize,
        (file, payloads): (Arc<Sqlite>, Arc<Payloads>),
        marker: Marker,
        first: Index,
    ) -> Result<ArchivedMachine, LogError> {
        let head = match file.head().await {
            Err(error) if error.is_missing() => Index(0),
            head => head?.index,
        };
        let holding = Holding {
            first,
            last: head.max(Index(first.0.saturating_sub(1))),
            checkpoint: file.newest(WHOLE, END).await?,
            ..Holding::default()
        };
        Ok(ArchivedMachine {
            store,
            me,
            file,
            payloads,
            marker,
            holding: watch::Sender::new(holding),
            writing: Mutex::default(),
        })
    }

    pub(super) async fn answer(&self, ask: Ask) -> Result<Vec<u8>, Refusal> {
        let file = &*self.file;
        if let Ask::Header(of) | Ask::Readable { of, .. } | Ask::Blocks { of, .. } | Ask::Changes { of, .. } = &ask {
            self.check(*of).await?;
        }
        Ok(match ask {
            Ask::Holding { awaits } => {
                let mut changes = self.holding.subscribe();
                let has_it = changes.wait_for(|it| awaits.is_none() || it.checkpoint == awaits);
                drop(timeout(WAIT_MAX, has_it).await);
                answer(&*self.holding.borrow())
            }
            Ask::Rows { from, limit } => {
                let rows = self.rows(from, limit.min(LIMIT_MAX)).await?.into_iter();
                let rows: Vec<_> = rows.map(StoredRow::from).collect();
                answer(Some(rows).filter(|rows| !rows.is_empty()).ok_or(Refusal::Lacks)?)
            }
            Ask::Header((index, _)) => answer(file.header(index).await?.ok_or(Refusal::Lacks)?),
            Ask::Readable { of: (index, _), since } => {
                let before = file.newest(WHOLE, Index(index.0.saturating_sub(1))).await?;
                answer(file.readable(before.map_or(since, |it| it.0.max(since)), index).await?)
            }
            Ask::Blocks { of, after, limit } => {
                let blocks = file.blocks(of.0, after, limit.min(LIMIT_MAX)).await?;
                answer(self.mended(of.0, blocks).await?)
            }
            Ask::Changes { of, after, limit } => answer(file.changes(after, of.0, limit.min(LIMIT_MAX)).await?),
            Ask::Contents(mut hashes) => {
                hashes.truncate(LIMIT_MAX as usize);
                let mut found = file.contents(hashes).await?;
                found.retain(|content| is_sound(content.hash, Some(&content.data)));
                answer(found)
            }
            Ask::ContentsAt(index, mut places) => {
                places.truncate(LIMIT_MAX as usize);
                let mut found = file.contents_at(index, places).await?;
                found.retain(|content| is_sound(content.hash, Some(&content.data)));
                answer(found)
            }
            Ask::Keep(_) | Ask::Backlog => return Err(Refusal::Lacks),
            Ask::Mend(rows) => answer(self.mend_rows(rows).await?),
            Ask::Checkpoints => answer(file.sendable().await?),
            Ask::Keeps { of, waits } => answer(self.keeps(of, waits).await?),
            Ask::Begin { header, base, claim } => answer(self.begin(&header, base, claim).await?),
            Ask::PutContents(index, contents) => answer(file.put_contents(index, contents).await?),
            Ask::Reuse(index, hashes) => answer(file.reuse(index, hashes).await?),
            Ask::PutPlaces((index, digest), places) => answer(file.put_places(index, digest, places).await?),
            Ask::PutReadable(index, readable) => answer(file.put_readable(index, readable.into()).await?),
            Ask::Finish(index) => answer(self.finish(index).await?),
        })
    }

    /// The archive's rows. A payload that is damaged here is fetched from other members, and replaced.
    async fn rows(&self, from: Index, limit: u32) -> Result<Vec<Row>, LogError> {
        let mut rows = self.file.tail(from, limit).await?;
        let Some((at, name)) = (0..)
            .zip(&rows)
            .find_map(|(at, row)| Some((at, Name::in_stub(&row.entry)?)))
        else {
            return Ok(rows);
        };
        rows.truncate(at + 1);
        rows[at].entry = self.payloads.fetch(&self.store, name).await?.into();
        note_repair(Data::Archive);
        warn!(
            entry = name.index.0,
            "the archive had a damaged entry; check this host's disk"
        );
        Ok(rows)
    }

    /// Whether the archive has this entry, and its payload.
    pub(super) async fn has_sound(&self, index: Index) -> bool {
        self.file
            .tail(index, 1)
            .await
            .is_ok_and(|rows| rows.iter().any(|row| Entry::decode(row).is_ok()))
    }

    async fn mend_rows(&self, rows: Vec<StoredRow>) -> Result<(), LogError> {
        let Holding { first, last, .. } = *self.holding.borrow();
        for mut row in rows
            .into_iter()
            .map(Row::from)
            .filter(|row| (first..=last).contains(&row.index) && archived::is_sound(row))
        {
            if !self.has_sound(row.index).await {
                note_repair(Data::Archive);
                warn!(
                    entry = row.index.0,
                    "the archive had a damaged entry; check this host's disk"
                );
                self.payloads.keep(&self.store, self.marker, &mut row).await?;
                self.file.put_rows(vec![row]).await?;
            }
        }
        Ok(())
    }

    /// Refuses unless the archive has this checkpoint whole.
    async fn check(&self, named: Named) -> Result<(), Refusal> {
        if self.file.newest(WHOLE, named.0).await? == Some(named) {
            return Ok(());
        }
        let holding = self.holding.borrow();
        match holding.fetching {
            Some((index, has, of)) if holding.checkpoint.is_none() && index <= named.0 => {
                Err(Refusal::Fetching(has, of))
            }
            _ => Err(Refusal::Lacks),
        }
    }

    /// `blocks` of the checkpoint at `index`. Contents that are damaged here are fetched from other archives, and replaced.
    async fn mended(&self, index: Index, mut blocks: Vec<StoredBlock>) -> Result<Vec<StoredBlock>, LogError> {
        let damaged: Vec<_> = blocks.iter_mut().filter(|block| contents(block).is_err()).collect();
        if !damaged.is_empty() {
            let sound = self
                .store
                .contents_at(index, damaged.iter().map(|it| it.place).collect())
                .await?;
            let (blocks, mended) = (damaged.len(), sound.len());
            mend(damaged, &sound);
            note_repair(Data::Archive);
            warn!(blocks, mended, "the archive has damaged blocks; check this host's disk");
            // The node mends its copy itself.
            if !self.is_hollow(Some(index)).await? {
                self.file.mend(index, sound).await?;
            }
        }
        Ok(blocks)
    }

    async fn begin(&self, header: &Header, base: Option<Index>, claim: u64) -> Result<bool, Refusal> {
        let _writing = timeout(WAIT_MAX, self.writing.lock())
            .await
            .map_err(|_| Refusal::Lacks)?;
        let (_, state, _) = self.store.find(header.index).await?;
        if state.pending.is_none_or(|pending| pending.claim != claim) {
            return Ok(false);
        }
        if self.settle().await? != base || self.is_hollow(base).await? {
            return Err(Refusal::Lacks);
        }
        Ok(self.restart(header, base).await?)
    }

    /// Begins `header` in the place of whatever is not agreed. The caller holds `writing`.
    pub(super) async fn restart(&self, header: &Header, base: Option<Index>) -> Result<bool, LogError> {
        self.file.drop_pending().await?;
        self.note_newest().await?;
        self.file.begin(header, base).await
    }

    /// Returns whether the checkpoint at `index` is whole here.
    pub(super) async fn finish(&self, index: Index) -> Result<bool, LogError> {
        let is_whole = self.file.raise(index, WHOLE).await?;
        self.note_newest().await.map(|()| is_whole)
    }

    /// Shows those who wait for this archive that it gets on.
    pub(super) async fn note_step(&self) {
        self.holding.send_modify(|it| it.steps += 1);
    }

    pub(super) async fn note_newest(&self) -> Result<(), LogError> {
        let newest = self.file.newest(WHOLE, END).await?;
        self.holding.send_modify(|holding| holding.checkpoint = newest);
        Ok(())
    }

    /// Marks the newest checkpoint as agreed if etcd says so, and returns the newest agreed one. The caller holds `writing`.
    pub(super) async fn settle(&self) -> Result<Option<Index>, LogError> {
        let (whole, agreed) = (
            self.file.newest(WHOLE, END).await?,
            self.file.newest(AGREED, END).await?,
        );
        if let Some((index, digest)) = whole.filter(|_| whole != agreed)
            && let (marker, _, Some(header)) = self.store.find(index).await?
            && (marker, header.state, header.digest) == (self.marker, AGREED, digest)
            && self.file.raise(index, AGREED).await?
        {
            return Ok(Some(index));
        }
        Ok(agreed.map(|(index, _)| index))
    }
}
