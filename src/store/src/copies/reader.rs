//! Reads the blocks of one checkpoint in a copy.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use machine::state::parts::{BLOCK_BYTES, REMOVED_BLOCK, REMOVED_CONTENTS, ZERO_BLOCK};
use quorate_protocol::log::Index;

use super::Checkpoints;
use super::index::{self, Record, Runs};
use crate::notes::Spot;
use crate::transfer::ZSTD_LEVEL;
use crate::{ChangeKey, Content, Place, StoredBlock};

pub(crate) struct Reader {
    pub(super) copy: Checkpoints,
    pub(super) index: Index,
    pub(super) runs: Runs,
    pub(super) file: File,
}

/// The key of the first block `after` this space and number.
fn key_after((space, number): (i64, i64)) -> u64 {
    let start = |space: i64| i128::from(space + 1) << index::NUMBER_BITS;
    let space = space.clamp(-2, 256);
    let key = (start(space) + i128::from(number.max(-1)) + 1).min(start(space + 1));
    u64::try_from(key).unwrap_or_default()
}

impl Reader {
    fn of_index<T>(&self, read: io::Result<T>) -> io::Result<T> {
        read.inspect_err(|_| self.copy.note(self.index, Spot::Index))
    }

    pub(crate) fn all(&self) -> io::Result<index::Records> {
        self.runs.from(0)
    }

    /// See [`Store::blocks`](crate::Store::blocks).
    pub(crate) fn blocks(&self, after: (i64, i64), limit: u32) -> io::Result<Vec<StoredBlock>> {
        let block = |record: Record| StoredBlock {
            place: record.place,
            data: self.content(&record).map(|content| content.data),
        };
        let records = self.runs.from(key_after(after));
        self.of_index(records.and_then(|all| all.take(limit as usize).map(|record| record.map(block)).collect()))
    }

    /// See [`Changes::changes`](crate::Changes::changes). A copy does not know which checkpoint has brought a change. It names the entry
    /// after the base, which the next page needs.
    pub(crate) fn changes(&self, after: ChangeKey, limit: u32) -> io::Result<Vec<(Index, Place)>> {
        let (at, from) = match after {
            (base, i64::MAX, _) => (base.next(), 0),
            (at, space, number) => (at, key_after((space, number))),
        };
        let since = at.0.checked_sub(1).and_then(|base| self.copy.open(Index(base), None));
        let limit = if at > self.index { 0 } else { limit as usize };
        let changes = self.of_index(self.changes_since(since.as_ref(), from, limit))?;
        Ok(changes.into_iter().map(|place| (at, place)).collect())
    }

    /// Compressed. `None`: it is zero, or damaged.
    pub(crate) fn content(&self, record: &Record) -> Option<Content> {
        let (hash, mut bytes) = (record.place.hash, REMOVED_CONTENTS);
        if hash != REMOVED_BLOCK {
            let at = record
                .is_filled()
                .then_some(u64::from(record.slot) * BLOCK_BYTES as u64)?;
            if self.file.read_exact_at(&mut bytes, at).is_err() || blake3::hash(&bytes) != hash {
                self.copy.note(self.index, Spot::of_block(record.key()));
                return None;
            }
        }
        let data = zstd::bulk::compress(&bytes, ZSTD_LEVEL).ok()?;
        Some(Content { hash, data })
    }

    /// The contents of those `places` that are the same in this checkpoint.
    pub(crate) fn contents_at(&self, places: &[Place]) -> io::Result<Vec<Content>> {
        let wanted: BTreeSet<&Place> = places.iter().filter(|place| index::is_possible(place)).collect();
        let keys = Vec::from_iter(wanted.iter().map(|place| index::key(place)));
        let found = self.of_index(self.runs.find(&keys))?;
        let same = found.iter().flatten().filter(|record| wanted.contains(&record.place));
        Ok(same.filter_map(|record| self.content(record)).collect())
    }

    /// Takes what it finds out of `hashes`. This reads the whole index.
    pub(crate) fn contents_of(&self, hashes: &mut BTreeSet<[u8; 32]>) -> io::Result<Vec<Content>> {
        let (mut records, mut found) = (self.all()?, Vec::new());
        while let Some(record) = records.next().filter(|_| !hashes.is_empty()).transpose()? {
            let content = hashes
                .contains(&record.place.hash)
                .then(|| self.content(&record))
                .flatten();
            found.extend(content.filter(|it| hashes.remove(&it.hash)));
        }
        Ok(found)
    }

    /// At most `limit` blocks from this key on that differ from those of `since`, or are zero only here. Without `since`, all count.
    fn changes_since(&self, since: Option<&Reader>, from: u64, limit: usize) -> io::Result<Vec<Place>> {
        let (new, old, shares_runs) = self
            .runs
            .apart_from(&since.map_or(Runs::default(), |it| it.runs.clone()));
        let (mut new, mut old, mut changes) = (new.from(from)?, old.from(from)?, Vec::new());
        let (mut now, mut before) = (new.next().transpose()?, old.next().transpose()?);
        while let Some(key) = [now, before]
            .iter()
            .flatten()
            .map(Record::key)
            .min()
            .filter(|_| changes.len() < limit)
        {
            let place = |record: Option<Record>| record.filter(|it| it.key() == key).map(|it| it.place);
            let (is, was) = (place(now), place(before));
            // A page of memory that has always been zero, as far as a node knows, has no record.
            let cleared = was
                .filter(|it| !shares_runs && it.space < 0)
                .map(|it| Place { hash: ZERO_BLOCK, ..it });
            changes.extend(is.or(cleared).filter(|place| Some(*place) != was));
            if is.is_some() {
                now = new.next().transpose()?;
            }
            if was.is_some() {
                before = old.next().transpose()?;
            }
        }
        Ok(changes)
    }
}
