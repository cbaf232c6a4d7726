//! A database in this process' memory, for tests and simulation: a [`MemoryLog`] with checkpoints and heartbeats.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use quorate_protocol::log::{Appended, Head, Index, Lease, Log, LogError, MemoryLog, NewRow, NodeId, Row, Term};

use crate::heartbeats::{Heartbeat, Heartbeats, Seen};
use crate::{AGREED, Content, Header, Page, Place, ReadableState, STORING, Store, StoredBlock, WHOLE};
use crate::{ChangeKey, Changes, Restore};

/// The log. Cheap to clone; all clones are the same log.
#[derive(Debug, Clone, Default)]
pub struct Memory {
    log: MemoryLog,
    shared: Arc<Mutex<Tables>>,
}

#[derive(Debug, Default)]
struct Tables {
    checkpoints: BTreeMap<Index, Header>,
    /// By place: from which index on it has which contents.
    blocks: BTreeMap<(i64, i64), BTreeMap<Index, [u8; 32]>>,
    contents: BTreeMap<[u8; 32], (Index, Vec<u8>)>,
    /// With their counters, and when they were written.
    heartbeats: BTreeMap<NodeId, (Heartbeat, u64, Instant)>,
}

impl Memory {
    /// An empty log.
    #[must_use]
    pub fn new() -> Memory {
        Memory::default()
    }

    /// From now on readers do not see the row at `index`, whether it exists already or not.
    pub fn conceal(&self, index: Index) {
        self.log.conceal(index);
    }

    /// Undo [`Memory::conceal`].
    pub fn reveal(&self, index: Index) {
        self.log.reveal(index);
    }

    /// Rows from `from` on, at most `limit`, as they are, holes included: for looking for damage.
    #[must_use]
    pub fn range(&self, from: Index, limit: u32) -> Vec<Row> {
        self.log.range(from, limit)
    }

    /// Put a row into the log unchecked, over any that is there: to damage a log in a test.
    pub fn overwrite(&self, row: Row) {
        self.log.overwrite(row);
    }

    /// Simulates a failover of the database to a server that lacks the newest rows: entries from `from` on are gone, and so
    /// are their checkpoints. The lease becomes `lease`.
    pub fn take_back(&self, from: Index, lease: Lease) {
        self.log.take_back(from, lease);
        let mut tables = self.tables();
        tables.checkpoints.split_off(&from);
        for versions in tables.blocks.values_mut() {
            versions.split_off(&from);
        }
        tables.blocks.retain(|_, versions| !versions.is_empty());
    }

    /// The row at `index`, if it is in the log, whether readers see it or not.
    #[must_use]
    pub fn committed(&self, index: Index) -> Option<Row> {
        self.log.committed(index)
    }

    /// Loses the newest `count` checkpoints, as if somebody had deleted their rows; those of their blocks remain.
    pub fn lose_checkpoints(&self, count: usize) {
        let checkpoints = &mut self.tables().checkpoints;
        let kept = checkpoints.len().saturating_sub(count);
        if let Some(first) = checkpoints.keys().nth(kept).copied() {
            checkpoints.split_off(&first);
        }
    }

    /// The number of rows in each table: a test checks that they do not grow forever.
    #[must_use]
    pub fn rows(&self) -> [(&'static str, usize); 4] {
        let tables = self.tables();
        [
            ("log", self.log.rows()),
            ("checkpoint", tables.checkpoints.len()),
            ("block", tables.blocks.values().map(BTreeMap::len).sum()),
            ("content", tables.contents.len()),
        ]
    }

    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.shared.lock().expect("no method panics while it holds the tables")
    }
}

impl Tables {
    fn is_storing(&self, index: Index) -> bool {
        let header = self.checkpoints.get(&index);
        header.is_some_and(|header| header.state == STORING)
    }

    fn remove_changed(&mut self, after: (Index, i64, i64), oldest: Index, rows: usize) -> Option<Page> {
        let changes = self.blocks.iter().flat_map(|(&(space, number), versions)| {
            let indexes = versions.range(..=oldest).map(|(index, _)| *index);
            indexes.map(move |index| (index, space, number))
        });
        let mut page: Vec<_> = changes.filter(|change| *change > after).collect();
        page.sort_unstable();
        page.truncate(rows);
        for &(index, space, number) in &page {
            let versions = self.blocks.get_mut(&(space, number)).expect("it has this change");
            let kept = versions.split_off(&index);
            for (_, hash) in std::mem::replace(versions, kept) {
                self.remove_content(&hash, oldest);
            }
        }
        let after = *page.last()?;
        Some(Page::Changes { after })
    }

    fn remove_unused(&mut self, after: (Index, [u8; 32]), oldest: Index, rows: usize) -> Option<Page> {
        let contents = self.contents.iter().map(|(hash, (index, _))| (*index, *hash));
        let mut page: Vec<_> = contents.filter(|it| *it > after && it.0 < oldest).collect();
        page.sort_unstable();
        page.truncate(rows);
        for (_, hash) in &page {
            self.remove_content(hash, oldest);
        }
        let after = *page.last()?;
        Some(Page::Contents { after })
    }

    /// Unless a block has it, or a checkpoint from `oldest` on brought it.
    fn remove_content(&mut self, hash: &[u8; 32], oldest: Index) {
        let is_needed = self
            .blocks
            .values()
            .any(|versions| versions.values().any(|there| there == hash));
        let is_old = self.contents.get(hash).is_some_and(|(index, _)| *index < oldest);
        if is_old && !is_needed {
            self.contents.remove(hash);
        }
    }
}

/// As the databases do, one table after the other.
impl Store for Memory {
    async fn begin(&self, header: &Header, base: Option<Index>) -> Result<bool, LogError> {
        let mut tables = self.tables();
        let tables = &mut *tables;
        if let Some(base) = base.and_then(|base| tables.checkpoints.get_mut(&base)) {
            base.state = if base.state == WHOLE { AGREED } else { base.state };
        }
        let agreed = tables.checkpoints.values().filter(|header| header.state == AGREED);
        let later = tables.checkpoints.range(header.index.next()..).next().is_some();
        let whole = tables
            .checkpoints
            .get(&header.index)
            .is_some_and(|there| there.state >= WHOLE);
        if agreed.map(|header| header.index).max() != base || Some(header.index) <= base || later || whole {
            return Ok(false);
        }
        tables.checkpoints.retain(|_, header| header.state == AGREED);
        for versions in tables.blocks.values_mut() {
            versions.retain(|index, _| Some(*index) <= base);
        }
        let new = Header {
            state: STORING,
            ..header.clone()
        };
        tables.checkpoints.insert(header.index, new);
        Ok(true)
    }

    async fn put_contents(&self, index: Index, contents: Vec<Content>) -> Result<bool, LogError> {
        let mut tables = self.tables();
        let storing = tables.is_storing(index);
        if storing {
            let contents = contents.into_iter();
            tables
                .contents
                .extend(contents.map(|content| (content.hash, (index, content.data))));
        }
        Ok(storing)
    }

    async fn reuse(&self, index: Index, mut hashes: Vec<[u8; 32]>) -> Result<Vec<[u8; 32]>, LogError> {
        let contents = &mut self.tables().contents;
        hashes.retain(|hash| {
            contents
                .get_mut(hash)
                .map(|(used, _)| *used = index.max(*used))
                .is_some()
        });
        Ok(hashes)
    }

    async fn put_places(&self, index: Index, digest: [u8; 32], places: Vec<Place>) -> Result<bool, LogError> {
        let mut tables = self.tables();
        let same = tables
            .checkpoints
            .get(&index)
            .is_some_and(|there| there.digest == digest);
        let storing = same && tables.is_storing(index);
        if storing {
            for place in places {
                let versions = tables.blocks.entry((place.space, place.number)).or_default();
                versions.insert(index, place.hash);
            }
        }
        Ok(storing)
    }

    async fn put_readable(&self, _: Index, _: ReadableState) -> Result<(), LogError> {
        Ok(()) // nobody reads a database that is in memory
    }

    async fn raise(&self, index: Index, state: i64) -> Result<bool, LogError> {
        let mut tables = self.tables();
        let tables = &mut *tables;
        let Some(header) = tables.checkpoints.get_mut(&index) else {
            return Ok(false);
        };
        let blocks = tables.blocks.values().filter(|versions| versions.contains_key(&index));
        let complete = header.state > STORING || blocks.count() as u64 == header.blocks;
        if complete {
            header.state = header.state.max(state);
        }
        Ok(complete)
    }

    async fn agreed(&self) -> Result<Vec<Header>, LogError> {
        let tables = self.tables();
        let agreed = tables.checkpoints.values().filter(|header| header.state == AGREED);
        let without_description = |header: &Header| Header {
            description: Vec::new(),
            ..header.clone()
        };
        Ok(agreed.map(without_description).collect())
    }

    async fn header(&self, index: Index) -> Result<Option<Header>, LogError> {
        Ok(self.tables().checkpoints.get(&index).cloned())
    }

    async fn blocks(&self, index: Index, after: Option<(i64, i64)>, limit: u32) -> Result<Vec<StoredBlock>, LogError> {
        let tables = self.tables();
        let places = tables.blocks.iter().filter(|(place, _)| Some(**place) > after);
        let stored = places.filter_map(|(&(space, number), versions)| {
            let (_, &hash) = versions.range(..=index).next_back()?;
            Some(StoredBlock {
                place: Place { space, number, hash },
                data: tables.contents.get(&hash).map(|(_, data)| data.clone()),
            })
        });
        Ok(stored.take(limit as usize).collect())
    }

    async fn remove(&self, page: Page, oldest: Index, rows: u32) -> Result<Option<Page>, LogError> {
        let mut tables = self.tables();
        Ok(match page {
            Page::Checkpoints => {
                tables
                    .checkpoints
                    .retain(|index, header| header.state != AGREED || *index >= oldest);
                None
            }
            Page::Entries { from } => {
                let last = self.log.remove(from.max(Index(1)), oldest, rows as usize);
                last.map(|last| Page::Entries { from: last.next() })
            }
            Page::Changes { after } => tables.remove_changed(after, oldest, rows as usize),
            Page::Contents { after } => tables.remove_unused(after, oldest, rows as usize),
        })
    }
}

impl Changes for Memory {
    async fn changes(&self, after: ChangeKey, until: Index, limit: u32) -> Result<Vec<(Index, Place)>, LogError> {
        let mut changes = Vec::new();
        for (&(space, number), versions) in &self.tables().blocks {
            let wanted = versions
                .range(..=until)
                .filter(|(index, _)| (**index, space, number) > after);
            changes.extend(wanted.map(|(&index, &hash)| (index, Place { space, number, hash })));
        }
        changes.sort_unstable();
        changes.truncate(limit as usize);
        Ok(changes)
    }

    async fn contents(&self, hashes: Vec<[u8; 32]>) -> Result<Vec<Content>, LogError> {
        let tables = self.tables();
        let content = |hash| {
            let data = tables.contents.get(&hash)?.1.clone();
            Some(Content { hash, data })
        };
        Ok(hashes.into_iter().filter_map(content).collect())
    }
}

impl Restore for Memory {
    async fn raise_term(&self, term: Term) -> Result<(), LogError> {
        self.log.raise_term(term);
        Ok(())
    }

    async fn raise_incarnation(&self, node: NodeId, incarnation: u64) -> Result<(), LogError> {
        self.log.raise_incarnation(node, incarnation);
        Ok(())
    }

    async fn clear(&self) -> Result<(), LogError> {
        self.take_back(Index(1), self.log.lease());
        Ok(())
    }

    async fn clear_contents(&self) -> Result<(), LogError> {
        self.tables().contents.clear();
        Ok(())
    }

    async fn put_row(&self, row: Row) -> Result<(), LogError> {
        self.log.put_row(row);
        Ok(())
    }
}

impl Heartbeats for Memory {
    async fn beat(&self, heartbeat: &Heartbeat) -> Result<(), LogError> {
        let mut tables = self.tables();
        let before = tables.heartbeats.get(&heartbeat.node);
        let later = before.is_some_and(|(before, _, _)| before.incarnation > heartbeat.incarnation);
        let counter = before.map_or(1, |(_, counter, _)| counter + 1);
        if !later {
            let row = (heartbeat.clone(), counter, Instant::now());
            tables.heartbeats.insert(heartbeat.node, row);
        }
        Ok(())
    }

    async fn heartbeats(&self) -> Result<Vec<Seen>, LogError> {
        let tables = self.tables();
        let seen = |(heartbeat, counter, written): &(Heartbeat, u64, Instant)| Seen {
            heartbeat: heartbeat.clone(),
            counter: *counter,
            age_ms: u64::try_from(written.elapsed().as_millis()).unwrap_or(u64::MAX),
        };
        Ok(tables.heartbeats.values().map(seen).collect())
    }
}

impl Log for Memory {
    async fn genesis(&self, row: NewRow) -> Result<Row, LogError> {
        self.log.genesis(row).await
    }

    async fn tail(&self, from: Index, limit: u32) -> Result<Vec<Row>, LogError> {
        self.log.tail(from, limit).await
    }

    async fn head(&self) -> Result<Head, LogError> {
        self.log.head().await
    }

    async fn watch(&self) -> Result<(Lease, Head), LogError> {
        self.log.watch().await
    }

    async fn take(
        &self,
        seen: Lease,
        holder: NodeId,
        incarnation: u64,
        limit: Duration,
    ) -> Result<Option<Term>, LogError> {
        self.log.take(seen, holder, incarnation, limit).await
    }

    async fn renew(&self, term: Term, holder: NodeId, limit: Duration) -> Result<Option<u64>, LogError> {
        self.log.renew(term, holder, limit).await
    }

    async fn barrier(&self, row: NewRow) -> Result<Appended, LogError> {
        self.log.barrier(row).await
    }

    async fn append(&self, row: NewRow) -> Result<Appended, LogError> {
        self.log.append(row).await
    }

    async fn append_ahead(&self, row: NewRow, ahead: u8) -> Result<Appended, LogError> {
        self.log.append_ahead(row, ahead).await
    }

    fn keep_sessions(&self, wanted: u8) -> u8 {
        self.log.keep_sessions(wanted)
    }

    async fn incarnate(&self, node: NodeId) -> Result<u64, LogError> {
        self.log.incarnate(node).await
    }
}
