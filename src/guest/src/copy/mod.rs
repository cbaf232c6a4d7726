//! A node's own copy of the machine: its newest confirmed checkpoint, the entries that it has run since, and perhaps earlier checkpoints.
//!
//! ```text
//!   STATE_DIR/MACHINE.copy/
//!     genesis           the log's first entry
//!     checkpoint        names the files below, and has the description and the digest (`directory`)
//!     checkpoint.N      each checkpoint that the store lists, if its blocks stay on the nodes (`history`)
//!     fetching          names the part of a checkpoint that was fetched so far (`load`)
//!     ID.blocks         contents of 4 KiB, of memory and disks. The running guest's disks use the same file
//!     ID.*.index        which block of the guest is where in that file, with its hash ([`quorate_store::copies`])
//!     ID.*.index.sums   its checksums
//!     journal.N         entries (`journal`)
//!     reached           the highest entry that this node has run (`reached`)
//! ```
//!
//! Invariants, whenever the power fails:
//! 1. `checkpoint` is replaced by a rename, after all that it names is on the disk.
//! 2. No block that a checkpoint needs is written again or discarded while the directory names that checkpoint ([`Hold`]).
//! 3. Nothing is believed: the index must give the digest that the nodes voted for, and contents must have their checksum.
//! 4. A process has its file of blocks locked. Files of others are removed only if nobody has that lock.
//! 5. Only who has the directory locked opens a file of blocks, replaces `checkpoint`, or removes unused files.

mod ahead;
pub mod builder;
mod copier;
mod directory;
pub mod drafter;
mod fetching;
mod history;
mod holders;
pub mod journal;
pub mod lending;
pub mod load;
mod reached;
mod room;
mod scrub;
#[cfg(test)]
mod test;
mod write_back;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use machine::Definition;
use machine::disk::{BLOCK_BYTES, Hold, Slot, Slots};
use machine::state::parts::{REMOVED_BLOCK, REMOVED_CONTENTS, ZERO_BLOCK};
use quorate_history::Data;
use quorate_host::recorder::note_repair;
use quorate_protocol::log::{Index, Row};
use quorate_store::copies::index::{self, Record, Runs};
use quorate_store::notes::Spot;
use quorate_store::{Header, Place};
use tracing::warn;

use crate::checkpoint::{Draft, Filled, ZSTD_LEVEL, has_contents};
use crate::files::scratch::{ScratchFile, Shared};
use history::History;

pub(crate) use ahead::Ahead;
pub use copier::{Condition, Copier, Keeping, Source};
pub use directory::{Directory, Kept};
pub use holders::{holders, nodes, open_store};
pub use reached::Reached;
pub use room::make_room;

/// Blocks of each disk that a node has in memory: 8 MiB. They are written at every draft, while the guest stands still.
const IN_MEMORY_MAX: usize = 2048;
/// So many free slots keep their space, because the next checkpoint needs them: 64 MiB. Of the others, 1 GiB is discarded at a time.
const SPARE_SLOTS: usize = 16 << 10;
const DISCARDED_AT_ONCE: usize = 256 << 10;
/// Stands for no checkpoint.
const NONE: u64 = u64::MAX;

/// The blocks of a guest in a file, and which of them make up a checkpoint.
pub struct LocalCopy {
    directory: Directory,
    /// Begins the names of its files.
    id: String,
    file: Arc<ScratchFile>,
    slots: Arc<Slots>,
    /// The checkpoint that `state` describes. Apart from it, because the executor must not wait for the disk.
    index: AtomicU64,
    /// The store lists its checkpoints, and has no blocks itself.
    is_listed: AtomicBool,
    /// Its index is damaged, so the next checkpoint takes all from the running guest.
    needs_all: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    runs: Runs,
    /// Owners of the blocks that belong to no disk of the guest: those of its memory and its flash.
    own: BTreeMap<u64, Arc<Slot>>,
    /// Keeps the blocks of the disks.
    hold: Option<Arc<Hold>>,
    /// A later checkpoint whose blocks are on the disk.
    prepared: Option<Prepared>,
    history: History,
    /// A lack of space has shortened it.
    has_given_way: bool,
    /// The checkpoint was just fetched, and the directory does not name it yet.
    fetched: Option<directory::Head>,
}

struct Prepared {
    head: directory::Head,
    runs: Runs,
    own: BTreeMap<u64, Arc<Slot>>,
}

/// A snapshot with all that a copy needs, in case the nodes confirm it.
#[derive(Clone)]
pub struct Taken {
    /// The changes.
    pub snapshot: Arc<Draft>,
    /// Its entry.
    row: Row,
    /// Owners of the pages of memory that it has borrowed.
    pages: Arc<PagesInFile>,
    /// Why it must not be kept.
    flaw: Option<Flaw>,
    hold: Arc<Hold>,
}

/// Why a draft does not have its digest.
#[derive(Debug, Clone, Copy, thiserror::Error)]
enum Flaw {
    #[error(
        "a page of the guest has changed by itself, so this node leaves a checkpoint out; check this host's memory"
    )]
    Damaged,
    #[error(
        "the guest's changed memory does not fit on this host's disk, so this node leaves a checkpoint out; free some space"
    )]
    Unwritten,
}

/// Pages of memory by their numbers, with their hashes.
type PagesInFile = BTreeMap<i64, ([u8; 32], Arc<Slot>)>;

impl LocalCopy {
    /// New files in `directory`, without a checkpoint. What is there stays until this one has a checkpoint.
    ///
    /// # Errors
    /// They cannot be made.
    pub fn empty(directory: &Directory) -> io::Result<Arc<LocalCopy>> {
        let (id, file) = directory.create_blocks()?;
        Ok(LocalCopy::over(directory, id, file, &[]))
    }

    fn over(directory: &Directory, id: String, file: ScratchFile, used: &[bool]) -> Arc<LocalCopy> {
        let file = Arc::new(file);
        Arc::new(LocalCopy {
            directory: directory.clone(),
            id,
            slots: Slots::with_used(Box::new(Shared(Arc::clone(&file))), IN_MEMORY_MAX, used),
            file,
            index: AtomicU64::new(NONE),
            is_listed: AtomicBool::new(false),
            needs_all: AtomicBool::new(false),
            state: Mutex::default(),
        })
    }

    /// `definition` with disks that write into this copy's file.
    #[must_use]
    pub(crate) fn fitted(&self, definition: &Definition) -> Definition {
        let mut definition = definition.clone();
        for disk in definition.media_mut() {
            disk.slots = Arc::clone(&self.slots);
        }
        definition
    }

    /// The checkpoint that it has.
    #[must_use]
    pub fn checkpoint(&self) -> Option<Index> {
        Some(Index(self.index.load(Ordering::Acquire))).filter(|index| index.0 != NONE)
    }

    /// The checkpoint on which its next one can build.
    #[must_use]
    pub fn base(&self) -> Option<Index> {
        self.checkpoint().filter(|_| !self.needs_all.load(Ordering::Relaxed))
    }

    /// What the host's disk has yet to take of its blocks.
    #[must_use]
    pub fn unsynced_bytes(&self) -> u64 {
        self.file.unsynced_bytes()
    }

    fn give_up_index(&self, error: &io::Error) {
        self.directory.notes().add(Spot::Index);
        if !self.needs_all.swap(true, Ordering::Relaxed) {
            note_repair(Data::Copy);
            warn!(%error, "the node's copy is damaged, and the next checkpoint mends it; check this host's disk");
        }
    }

    fn is_listed(&self) -> bool {
        self.is_listed.load(Ordering::Relaxed)
    }

    /// Makes a confirmed snapshot the checkpoint. It must have all changes since [`LocalCopy::checkpoint`].
    ///
    /// # Errors
    /// The disk fails or is full. The checkpoint before stays then.
    pub fn keep(&self, taken: Taken) -> io::Result<()> {
        self.prepare(&taken)?;
        let (draft, mut state) = (&*taken.snapshot, self.state());
        let Prepared { head, runs, own } = state.prepared.as_ref().expect("it was just prepared");
        self.directory.write_head(head)?;
        self.directory.remove_unused(&self.id, &head.runs);
        let (runs, own) = (runs.clone(), own.clone());
        for place in draft.places() {
            state.own.remove(&index::key(place));
        }
        if draft.base.is_none() {
            state.own.clear();
            self.needs_all.store(false, Ordering::Relaxed);
        }
        state.own.extend(own);
        state.history.confirm(draft.index);
        (state.runs, state.hold, state.fetched, state.prepared) = (runs, Some(taken.hold), None, None);
        self.index.store(draft.index.0, Ordering::Release);
        Ok(())
    }

    /// Puts the blocks of a snapshot on the disk, unless they are there. If this copy is listed, other hosts find them from now on.
    fn prepare(&self, taken: &Taken) -> io::Result<()> {
        if let Some(flaw @ Flaw::Unwritten) = taken.flaw {
            return Err(io::Error::new(io::ErrorKind::StorageFull, flaw));
        }
        let (draft, mut state) = (&*taken.snapshot, self.state());
        if state
            .prepared
            .as_ref()
            .is_none_or(|it| (it.head.index(), it.head.digest) != (draft.index, draft.digest))
        {
            state.prepared = None;
            self.give_way(&mut state, draft.contents.len() as u64)?;
            state.prepared = Some(self.write_blocks(taken, &state.runs)?);
        } else if state.history.has(draft.index) {
            return Ok(());
        }
        let State { prepared, history, .. } = &mut *state;
        let Some(prepared) = prepared.as_ref().filter(|_| self.is_listed()) else {
            return Ok(());
        };
        // The second hold keeps the pages that were just written.
        let holds = vec![Arc::clone(&taken.hold), Arc::new(self.slots.hold())];
        history.add(&self.directory, (&prepared.head, draft.readable.clone()), holds)
    }

    /// `runs`: those of an earlier checkpoint.
    fn write_blocks(&self, taken: &Taken, runs: &Runs) -> io::Result<Prepared> {
        let draft = &*taken.snapshot;
        let zeroes = draft.places.iter().filter(|place| !has_contents(place));
        let mut records: Vec<Record> = zeroes.map(|place| Record::of_zeroes(*place)).collect();
        let (mut copied, mut own) = (Vec::new(), BTreeMap::new());
        for (place, filled) in draft.blocks().filter(|(place, _)| has_contents(place)) {
            match filled {
                Filled::Lent(lent) if let Some(slot) = lent.number_in(&self.slots) => {
                    records.push(self.record(*place, slot));
                    let page = taken
                        .pages
                        .get(&place.number)
                        .map(|it| &it.1)
                        .filter(|page| page.number() == slot);
                    own.extend(page.map(|page| (index::key(place), Arc::clone(page))));
                }
                _ => copied.push((*place, filled.bytes())),
            }
        }
        let blocks: Vec<&[u8]> = copied.iter().map(|(_, bytes)| &**bytes).collect();
        let slots = self.store(&blocks)?;
        let pages = copied.iter().zip(&slots).filter(|((place, _), _)| place.space < 0);
        self.offer(pages.map(|((place, _), slot)| (place.hash, slot)));
        for ((place, _), slot) in copied.iter().zip(slots) {
            records.push(self.record(*place, slot.number()));
            own.insert(index::key(place), Arc::new(slot));
        }
        records.sort_unstable_by_key(Record::key);
        let before = match draft.base {
            Some(_) => runs.clone(),
            None => {
                // A host with an earlier checkpoint has to learn which pages have become zero.
                let pages = runs.from(0)?.map_while(Result::ok).take_while(|it| it.place.space < 0);
                let gone = pages.filter(|page| records.binary_search_by_key(&page.key(), Record::key).is_err());
                let gone = Vec::from_iter(gone.map(|it| {
                    Record::of_zeroes(Place {
                        hash: ZERO_BLOCK,
                        ..it.place
                    })
                }));
                records.extend(gone);
                records.sort_unstable_by_key(Record::key);
                Runs::default()
            }
        };
        let runs = before
            .with(records, || self.directory.create_run(&self.id))
            .inspect_err(|error| {
                if error.kind() == io::ErrorKind::InvalidData {
                    self.give_up_index(error);
                }
            })?;
        let description = zstd::bulk::compress(&draft.description, ZSTD_LEVEL)?;
        let head = directory::Head::new(&self.id, &runs, draft.digest, description, taken.row.clone());
        self.file.sync().map(|()| Prepared { head, runs, own })
    }

    /// Makes the checkpoint that was fetched for it the directory's.
    ///
    /// # Errors
    /// As for [`LocalCopy::keep`].
    pub fn settle(&self) -> io::Result<()> {
        let state = &mut *self.state();
        if let Some(head) = &state.fetched {
            self.file.sync()?;
            state
                .history
                .begin_with(&self.directory, head, self.is_listed(), state.hold.clone())?;
            self.directory.write_head(head)?;
        }
        let prepared = state.prepared.iter().flat_map(|it| it.runs.names());
        self.directory
            .remove_unused(&self.id, &Vec::from_iter(prepared.chain(state.runs.names())));
        state.fetched = None;
        state.history.release(&self.slots);
        Ok(())
    }

    /// See [`History::retire`].
    fn retire(&self, agreed: Option<&[Header]>) -> io::Result<()> {
        let mut state = self.state();
        state.history.retire(&self.directory, agreed)?;
        if state.fetched.is_none() {
            state.history.release(&self.slots);
        }
        Ok(())
    }

    /// Gives the host the space of some free slots back.
    fn shrink(&self) {
        self.slots
            .shrink(SPARE_SLOTS, DISCARDED_AT_ONCE, |numbers| self.file.discard(numbers));
    }

    /// Writes each block into a free slot.
    fn store(&self, blocks: &[&[u8]]) -> io::Result<Vec<Slot>> {
        let numbers = self.slots.reserve(blocks.len());
        let slots = numbers.iter().map(|number| self.slots.adopt(*number)).collect();
        self.write(&numbers, blocks).map(|()| slots)
    }

    /// These `pages` of memory were just stored. The guest's page cache has what a disk gets soon.
    fn offer<'a>(&self, pages: impl Iterator<Item = ([u8; 32], &'a Slot)>) {
        if self.is_listed() {
            self.slots.offer(pages);
        }
    }

    /// Together where the slots follow each other.
    fn write(&self, numbers: &[u32], mut blocks: &[&[u8]]) -> io::Result<()> {
        const AT_ONCE: usize = 64;
        self.check_space(blocks.len(), 0)?;
        let runs = numbers.chunk_by(|number, next| number + 1 == *next);
        for run in runs.flat_map(|run| run.chunks(AT_ONCE)) {
            let (now, later) = blocks.split_at(run.len());
            self.file.store(run[0], &now.concat())?;
            blocks = later;
        }
        Ok(())
    }

    fn record(&self, place: Place, slot: u32) -> Record {
        let sum = self.file.expected(slot);
        Record { place, slot, sum }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The contents of a record that is not of zeroes, if `file` has them.
fn read(file: &ScratchFile, record: &Record) -> Option<[u8; BLOCK_BYTES]> {
    if record.place.hash == REMOVED_BLOCK {
        return Some(REMOVED_CONTENTS);
    }
    let mut contents = [0; BLOCK_BYTES];
    file.load(record.slot, &mut contents).ok()?;
    (*blake3::hash(&contents).as_bytes() == record.place.hash).then_some(contents)
}
