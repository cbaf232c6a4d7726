//! Which block of the guest is where in the file of blocks.
//!
//! The index consists of **runs**: files that never change, each with records in ascending order. A later run overrides an earlier
//! one. A checkpoint adds a run with what it changed, merged with the last ones while those are not much longer. So a checkpoint
//! costs by what changed, and there are few runs.
//!
//! ```text
//!  0  2  space + 1, big endian (as all numbers here)
//!  2  6  number of the block there
//!  8  4  its slot in the file; 0 for zeroes, and for a block that was removed
//! 12  4  CRC-32 of the contents
//! 16 32  BLAKE3 of the contents; all zero for zeroes
//! ```
//! The file `RUN.sums` has a CRC-32 for each page of 128 records, which also covers the run's name, its length and the page's number.
//! Release 0.3.0 wrote none. A node writes such an index again when that has given the digest of its checkpoint.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use machine::state::parts::{REMOVED_BLOCK, ZERO_BLOCK};

use crate::{Place, space_of};

const RECORD_BYTES: usize = 48;
pub(super) const NUMBER_BITS: u32 = 48;
/// Records in one read.
const AT_ONCE: u64 = 1024;
/// Records that share a checksum.
const PAGE: u64 = 128;
const PAGE_BYTES: usize = PAGE as usize * RECORD_BYTES;
pub const SUMS: &str = ".sums";

/// One block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record {
    pub place: Place,
    pub slot: u32,
    pub sum: u32,
}

/// Whether a guest can have a block there. Only then does it have a [`key`].
pub fn is_possible(place: &Place) -> bool {
    space_of(place.space).is_some() && (0..1 << NUMBER_BITS).contains(&place.number)
}

/// Whether a block is neither zero nor removed.
pub fn has_contents(place: &Place) -> bool {
    place.hash != ZERO_BLOCK && place.hash != REMOVED_BLOCK
}

/// Orders places as the database does.
pub fn key(place: &Place) -> u64 {
    ((place.space + 1) << NUMBER_BITS | place.number).cast_unsigned()
}

impl Record {
    pub fn of_zeroes(place: Place) -> Record {
        Record { place, slot: 0, sum: 0 }
    }

    pub fn key(&self) -> u64 {
        key(&self.place)
    }

    /// Whether it has a slot.
    pub fn is_filled(&self) -> bool {
        has_contents(&self.place)
    }

    fn encode(&self) -> [u8; RECORD_BYTES] {
        let mut bytes = [0; RECORD_BYTES];
        bytes[..8].copy_from_slice(&self.key().to_be_bytes());
        bytes[8..12].copy_from_slice(&self.slot.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.sum.to_be_bytes());
        bytes[16..].copy_from_slice(&self.place.hash);
        bytes
    }

    fn decode(bytes: &[u8; RECORD_BYTES]) -> Record {
        let word = |at: usize| u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
        let place = Place {
            space: i64::from(word(0) >> 16) - 1,
            number: i64::from(word(0) & 0xffff) << 32 | i64::from(word(4)),
            hash: bytes[16..].try_into().expect("32 bytes"),
        };
        let (slot, sum) = (word(8), word(12));
        Record { place, slot, sum }
    }
}

#[derive(Debug)]
struct Run {
    name: String,
    file: File,
    sums: Option<File>,
    records: u64,
}

/// What a run of so many `records` has in its file of sums for the page of this `number`, whose bytes have this `crc`.
fn page_sum((name, records): (&str, u64), number: u64, crc: u32) -> [u8; 4] {
    let mut sum = crc32fast::Hasher::new_with_initial(crc);
    [name.as_bytes(), &records.to_be_bytes(), &number.to_be_bytes()]
        .iter()
        .for_each(|bytes| sum.update(bytes));
    sum.finalize().to_be_bytes()
}

fn damaged(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("its index {name} is damaged"))
}

impl Run {
    /// Reads at least `count` records, as far as there are any.
    fn read(&self, first: u64, count: u64, into: &mut VecDeque<Record>) -> io::Result<()> {
        let (start, end) = (
            first - first % PAGE,
            (first + count).next_multiple_of(PAGE).min(self.records),
        );
        let mut bytes = vec![0; (end - start) as usize * RECORD_BYTES];
        self.file
            .read_exact_at(&mut bytes, start * RECORD_BYTES as u64)
            .map_err(|_| damaged(&self.name))?;
        if let Some(file) = &self.sums {
            let sum = |(number, page)| page_sum((&self.name, self.records), number, crc32fast::hash(page));
            let found = Vec::from_iter((start / PAGE..).zip(bytes.chunks(PAGE_BYTES)).flat_map(sum));
            let mut stored = vec![0; found.len()];
            if file.read_exact_at(&mut stored, start / PAGE * 4).is_err() || stored != found {
                return Err(damaged(&self.name));
            }
        }
        into.extend(
            bytes.as_chunks().0[(first - start) as usize..]
                .iter()
                .map(Record::decode),
        );
        Ok(())
    }

    /// How many records come before `key`.
    fn before(&self, key: u64) -> io::Result<u64> {
        let (mut low, mut high) = (0, if key == 0 { 0 } else { self.records });
        while low < high {
            let (middle, mut bytes) = (low.midpoint(high), [0; 8]);
            self.file.read_exact_at(&mut bytes, middle * RECORD_BYTES as u64)?;
            match u64::from_be_bytes(bytes) < key {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        // A damaged key that has misled the search is next to its result.
        if key > 0 {
            self.read(low.saturating_sub(1), 2, &mut VecDeque::new())?;
        }
        Ok(low)
    }
}

/// Writes a run.
pub struct RunWriter {
    name: String,
    to: BufWriter<File>,
    sums: File,
    /// Of each page so far.
    crcs: Vec<crc32fast::Hasher>,
    records: u64,
}

impl RunWriter {
    /// `create` makes an empty file of each name.
    pub fn new(name: String, create: impl Fn(&str) -> io::Result<File>) -> io::Result<RunWriter> {
        Ok(RunWriter {
            to: BufWriter::with_capacity(AT_ONCE as usize * RECORD_BYTES, create(&name)?),
            sums: create(&format!("{name}{SUMS}"))?,
            crcs: Vec::new(),
            name,
            records: 0,
        })
    }

    /// Records come in ascending order.
    fn push(&mut self, record: &Record) -> io::Result<()> {
        let (bytes, page) = (record.encode(), (self.records / PAGE) as usize);
        self.crcs.resize_with(page + 1, Default::default);
        self.crcs[page].update(&bytes);
        self.records += 1;
        self.to.write_all(&bytes)
    }
}

/// An index: its runs, the oldest first.
#[derive(Debug, Clone, Default)]
pub struct Runs(Vec<Arc<Run>>);

impl Runs {
    /// `open` gives the file of each name.
    pub fn open(names: &[String], open: impl Fn(&str) -> io::Result<File>) -> io::Result<Runs> {
        let run = |name: &String| {
            let (name, file) = (name.clone(), open(name)?);
            let records = file.metadata()?.len() / RECORD_BYTES as u64;
            let sums = match open(&format!("{name}{SUMS}")) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                Ok(sums) if sums.metadata()?.len() != records.div_ceil(PAGE) * 4 => return Err(damaged(&name)),
                sums => Some(sums?),
            };
            Ok(Arc::new(Run {
                name,
                file,
                sums,
                records,
            }))
        };
        names.iter().map(run).collect::<io::Result<_>>().map(Runs)
    }

    pub fn names(&self) -> Vec<String> {
        self.0.iter().map(|run| run.name.clone()).collect()
    }

    /// These runs, and after them the one that was written, which is on the disk then.
    fn and(mut self, written: RunWriter) -> io::Result<Runs> {
        let RunWriter {
            name,
            to,
            mut sums,
            crcs,
            records,
        } = written;
        let (file, pages) = (to.into_inner()?, (0..).zip(crcs));
        sums.write_all(&Vec::from_iter(
            pages.flat_map(|(number, crc)| page_sum((&name, records), number, crc.finalize())),
        ))?;
        file.sync_data().and_then(|()| sums.sync_data())?;
        let sums = Some(sums);
        self.0.push(Arc::new(Run {
            name,
            file,
            sums,
            records,
        }));
        Ok(self)
    }

    /// This index with these ascending `changes`, in a run that `create` begins.
    pub fn with(mut self, changes: Vec<Record>, create: impl FnOnce() -> io::Result<RunWriter>) -> io::Result<Runs> {
        let (mut length, mut merged) = (changes.len() as u64, Vec::new());
        while let Some(last) = self.0.pop_if(|last| last.records <= 2 * length) {
            length += last.records;
            merged.insert(0, last);
        }
        let (mut records, mut to) = (Runs(merged).from(0)?, create()?);
        records.0.push(Cursor {
            run: None,
            next: 0,
            read: changes.into(),
        });
        for record in records {
            to.push(&record?)?;
        }
        self.and(to)
    }

    pub fn has_sums(&self) -> bool {
        self.0.iter().all(|run| run.sums.is_some())
    }

    /// The same index in one new run.
    pub fn rewritten(&self, mut to: RunWriter) -> io::Result<Runs> {
        self.from(0)?.try_for_each(|record| to.push(&record?))?;
        Runs::default().and(to)
    }

    /// Gives `take` all records of this index that `other` lacks, and some more. That costs by the runs in which they differ.
    pub fn beyond(&self, other: &Runs, mut take: impl FnMut(Record)) -> io::Result<()> {
        let (own, other, shares_runs) = self.apart_from(other);
        own.from(0)?.try_for_each(|record| record.map(&mut take))?;
        let mut changed = other.from(0)?.map(|record| record.map(|it| it.key()));
        while shares_runs
            && let keys @ [_, ..] = &changed
                .by_ref()
                .take(AT_ONCE as usize)
                .collect::<io::Result<Vec<u64>>>()?[..]
        {
            self.find(keys)?.into_iter().flatten().for_each(&mut take);
        }
        Ok(())
    }

    /// This index and `other` without the runs with which both begin, and whether there are any.
    pub(super) fn apart_from(&self, other: &Runs) -> (Runs, Runs, bool) {
        let shared = self
            .0
            .iter()
            .zip(&other.0)
            .take_while(|(one, other)| one.name == other.name)
            .count();
        (
            Runs(self.0[shared..].to_vec()),
            Runs(other.0[shared..].to_vec()),
            shared > 0,
        )
    }

    /// The records of these ascending `keys`.
    pub fn find(&self, keys: &[u64]) -> io::Result<Vec<Option<Record>>> {
        let mut found = vec![None; keys.len()];
        for run in self.0.iter().rev() {
            let mut near = VecDeque::<Record>::new();
            for (key, record) in keys.iter().zip(&mut found).filter(|(_, record)| record.is_none()) {
                if near.back().is_none_or(|last| last.key() < *key) {
                    near.clear();
                    run.read(run.before(*key)?, PAGE, &mut near)?;
                }
                if near.is_empty() {
                    break;
                }
                *record = near.binary_search_by_key(key, Record::key).ok().map(|at| near[at]);
            }
        }
        Ok(found)
    }

    /// The records from this key on, ascending.
    pub fn from(&self, key: u64) -> io::Result<Records> {
        let cursor = |run: &Arc<Run>| {
            Ok(Cursor {
                run: Some(Arc::clone(run)),
                next: run.before(key)?,
                read: VecDeque::new(),
            })
        };
        self.0.iter().map(cursor).collect::<io::Result<_>>().map(Records)
    }
}

/// A position in a run.
struct Cursor {
    /// `None`: all has been read.
    run: Option<Arc<Run>>,
    next: u64,
    read: VecDeque<Record>,
}

impl Cursor {
    fn peek(&mut self) -> io::Result<Option<&Record>> {
        if let Some(run) = self
            .run
            .as_ref()
            .filter(|run| self.read.is_empty() && self.next < run.records)
        {
            run.read(self.next, AT_ONCE, &mut self.read)?;
            self.next += self.read.len() as u64;
        }
        Ok(self.read.front())
    }
}

/// See [`Runs::from`].
pub struct Records(Vec<Cursor>);

impl Records {
    fn lowest(&mut self) -> io::Result<Option<Record>> {
        let mut lowest: Option<Record> = None;
        for cursor in &mut self.0 {
            if let Some(record) = cursor.peek()?
                && lowest.is_none_or(|lowest| record.key() <= lowest.key())
            {
                lowest = Some(*record);
            }
        }
        let key = lowest.map(|lowest| lowest.key());
        for cursor in &mut self.0 {
            cursor.read.pop_front_if(|record| Some(record.key()) == key);
            // Without checksums, a run of zeroes can still give the right digest.
            if cursor.peek()?.is_some_and(|next| Some(next.key()) <= key) {
                return Err(damaged(cursor.run.as_ref().map_or("", |run| &run.name)));
            }
        }
        Ok(lowest)
    }
}

impl Iterator for Records {
    type Item = io::Result<Record>;

    fn next(&mut self) -> Option<io::Result<Record>> {
        self.lowest().inspect_err(|_| self.0.clear()).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_of_zeroes_is_damaged_also_without_checksums() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("run"), [0; 2 * RECORD_BYTES]).unwrap();
        let runs = Runs::open(&["run".to_owned()], |name| File::open(directory.path().join(name))).unwrap();
        assert!(runs.from(0).unwrap().any(|record| record.is_err()));
    }
}
