//! Writes blocks from a store into a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use machine::state::parts::ZERO_BLOCK;
use quorate_protocol::log::Index;
use quorate_store::checkpoints::contents;
use quorate_store::copies::Listing;
use quorate_store::{Changes, Place, StoredBlock};
use tracing::info;

use super::LocalCopy;
use super::directory::Partial;
use super::index::{self, Record, Runs};
use crate::checkpoint::{LoadError, has_contents};

/// Blocks between two words about the progress, and in one run of the index. An interruption costs at most so many: 64 MiB.
const STAGE_BLOCKS: usize = 16 * 1024;

/// A checkpoint to be loaded.
pub(super) struct Wanted {
    pub index: Index,
    pub digest: [u8; 32],
    /// Its description, compressed.
    pub packed: Vec<u8>,
}

impl Wanted {
    pub fn damaged(&self, what: impl ToString) -> LoadError {
        let (index, what) = (self.index, what.to_string());
        LoadError::Damaged { index, what }
    }

    pub fn key(&self, place: &Place) -> Result<u64, LoadError> {
        match index::is_possible(place) {
            true => Ok(index::key(place)),
            false => Err(self.damaged(format!("there is no block {} of space {}", place.number, place.space))),
        }
    }
}

/// A copy whose index describes the wanted checkpoint, and whose slots have no owners yet.
pub(super) struct Fetched {
    pub copy: Arc<LocalCopy>,
    pub runs: Runs,
    /// Blocks that came from the database.
    pub count: u64,
    /// The slots of those that they replace.
    pub replaced: BTreeSet<u32>,
}

/// `places` of the checkpoint at `index`, with what the store has of their contents.
pub(super) async fn with_contents(
    store: &impl Changes,
    index: Index,
    places: &[Place],
) -> Result<Vec<StoredBlock>, LoadError> {
    let filled = places.iter().filter(|place| place.hash != ZERO_BLOCK);
    let found = store.contents_at(index, filled.copied().collect()).await?.into_iter();
    let found: BTreeMap<_, _> = found.map(|content| (content.hash, content.data)).collect();
    let block = |place: &Place| StoredBlock {
        place: *place,
        data: found.get(&place.hash).cloned(),
    };
    Ok(places.iter().map(block).collect())
}

pub(super) struct Fetching<'a> {
    pub wanted: &'a Wanted,
    so_far: Fetched,
    /// What its runs lack.
    records: Vec<Record>,
}

impl<'a> Fetching<'a> {
    pub fn new(copy: Arc<LocalCopy>, wanted: &'a Wanted, runs: Runs, replaced: BTreeSet<u32>) -> Fetching<'a> {
        let (count, records) = (0, Vec::new());
        let so_far = Fetched {
            copy,
            runs,
            count,
            replaced,
        };
        Fetching {
            wanted,
            so_far,
            records,
        }
    }

    /// Checks `blocks`, which follow those before.
    pub fn put(&mut self, blocks: &[StoredBlock]) -> Result<(), LoadError> {
        if self.is_due() {
            self.write_run().map_err(LoadError::Copy)?;
        }
        let (copy, mut filled) = (&self.so_far.copy, Vec::new());
        for block in blocks {
            let Place { space, number, .. } = block.place;
            self.wanted.key(&block.place)?;
            let damaged = |what| self.wanted.damaged(format!("block {number} of space {space}: {what}"));
            filled.extend(contents(block).map_err(damaged)?.filter(|_| has_contents(&block.place)));
        }
        let slots = copy.slots.reserve(filled.len());
        let filled: Vec<&[u8]> = filled.iter().map(|contents| contents.as_slice()).collect();
        copy.write(&slots, &filled).map_err(LoadError::Copy)?;
        let mut slots = slots.into_iter();
        for StoredBlock { place, .. } in blocks {
            let slot = has_contents(place).then(|| slots.next()).flatten();
            self.records
                .push(slot.map_or(Record::of_zeroes(*place), |slot| copy.record(*place, slot)));
        }
        self.so_far.count += blocks.len() as u64;
        if self.is_due() {
            info!(
                entry = self.wanted.index.0,
                blocks = self.so_far.count,
                "loading the checkpoint"
            );
        }
        Ok(())
    }

    /// Whether it is time to [`save`](Fetching::save).
    pub fn is_due(&self) -> bool {
        self.records.len() >= STAGE_BLOCKS
    }

    fn write_run(&mut self) -> io::Result<()> {
        let (Fetched { copy, runs, .. }, records) = (&mut self.so_far, std::mem::take(&mut self.records));
        if !records.is_empty() {
            *runs = runs.clone().with(records, || copy.directory.create_run(&copy.id))?;
        }
        Ok(())
    }

    /// Lets a later fetch go on after the block `last`.
    pub fn save(&mut self, last: (i64, i64)) -> io::Result<()> {
        self.write_run()?;
        let (Fetched { copy, runs, .. }, &Wanted { index, digest, .. }) = (&self.so_far, self.wanted);
        let (id, runs) = (copy.id.clone(), runs.names());
        let listing = Listing { id, runs, digest };
        copy.file.sync()?;
        copy.directory.write_partial(&Partial { listing, index, last })?;
        copy.directory.remove_unused(&copy.id, &[]);
        Ok(())
    }

    pub fn finish(mut self) -> Result<Fetched, LoadError> {
        self.write_run().map_err(LoadError::Copy).map(|()| self.so_far)
    }
}
