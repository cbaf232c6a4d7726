//! Writes blocks from a store into a copy.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use quorate_protocol::log::{Index, LogError};
use quorate_store::Place;
use quorate_store::copies::Listing;
use quorate_store::transfer::{Page, Source};
use tracing::info;

use super::LocalCopy;
use super::directory::Partial;
use super::index::{self, Record, Runs};
use crate::checkpoint::load::take_all;
use crate::checkpoint::{LoadError, has_contents};

/// Blocks between two words about the progress, and in one run of the index. A crash costs at most so many: 64 MiB.
const STAGE_BLOCKS: usize = 16 * 1024;

/// A checkpoint to be loaded.
pub(super) struct Wanted {
    pub index: Index,
    pub digest: [u8; 32],
    /// Its description, compressed.
    pub packed: Vec<u8>,
}

impl Wanted {
    pub(super) fn damaged(&self, what: impl ToString) -> LoadError {
        let (index, what) = (self.index, what.to_string());
        LoadError::Damaged { index, what }
    }

    pub(super) fn key(&self, place: &Place) -> Result<u64, LoadError> {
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

pub(super) struct Fetching<'a> {
    pub wanted: &'a Wanted,
    so_far: Fetched,
    /// What its runs lack.
    records: Vec<Record>,
}

impl<'a> Fetching<'a> {
    pub(super) fn new(copy: Arc<LocalCopy>, wanted: &'a Wanted, runs: Runs, replaced: BTreeSet<u32>) -> Fetching<'a> {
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

    /// Takes all blocks of `source`. If it `is_resumable`, the directory names what it has so far.
    pub(super) async fn take(
        &mut self,
        source: impl Source<Error = LogError>,
        is_resumable: bool,
    ) -> Result<(), LoadError> {
        let mut unsaved = None;
        let taken = take_all(source, self.wanted.index, |page| {
            self.put(&page)?;
            match page.last() {
                Some((last, _)) if is_resumable => unsaved = Some((last.space, last.number)),
                _ => _ = self.so_far.copy.write_back_piece(),
            }
            match unsaved.take_if(|_| self.is_due()) {
                Some(last) => self.save(last),
                None if self.is_due() => self.write_run(),
                None => Ok(()),
            }
            .map_err(LoadError::Copy)
        })
        .await;
        // The source also ends when its checkpoint is removed. That can happen before each attempt has a whole stage.
        let saved = unsaved.map_or(Ok(()), |last| self.save(last));
        taken.and(saved.map_err(LoadError::Copy))
    }

    /// `blocks` follow those before.
    fn put(&mut self, blocks: &Page) -> Result<(), LoadError> {
        blocks
            .iter()
            .try_for_each(|(place, _)| self.wanted.key(place).map(drop))?;
        let (copy, filled) = (
            &self.so_far.copy,
            blocks.iter().filter(|(place, _)| has_contents(place)),
        );
        let filled = Vec::from_iter(filled.filter_map(|(_, bytes)| bytes.as_deref()));
        let slots = copy.slots.reserve(filled.len());
        copy.write(&slots, &filled).map_err(LoadError::Copy)?;
        let mut slots = slots.into_iter();
        for (place, _) in blocks {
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
    fn is_due(&self) -> bool {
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
    fn save(&mut self, last: (i64, i64)) -> io::Result<()> {
        self.write_run()?;
        let (Fetched { copy, runs, .. }, &Wanted { index, digest, .. }) = (&self.so_far, self.wanted);
        let (id, runs) = (copy.id.clone(), runs.names());
        let listing = Listing { id, runs, digest };
        copy.file.sync()?;
        copy.directory.write_partial(&Partial { listing, index, last })?;
        copy.directory.remove_unused(&copy.id, &[]);
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Fetched, LoadError> {
        self.write_run().map_err(LoadError::Copy).map(|()| self.so_far)
    }
}
