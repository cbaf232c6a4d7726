//! The entries that a node has run, in files. With the copy's checkpoint they give the node's state without the database.
//!
//! The executor writes each entry before it runs it, so a process that is killed loses none. Nobody waits for the disk: after a power
//! cut the last second may be missing, or more beside a bulk transfer. [`Reached`] then says how much.
//!
//! A file begins with "QJNL" and a version byte. Each row is its length (4 bytes), index (8), term (8) and id (16), little endian, and
//! the entry, which has a checksum of all that. A node that starts writes entries again that are there already.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, BufReader, IoSlice, Read, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_protocol::log::{AgreedTime, ENTRY_BYTES_MAX, Entry, Index, Row, Term};
use tracing::{info, warn};

use super::directory::sync_directory;
use super::{Directory, Reached, reached};

const NAME: &str = "journal.";
/// Entries that a recovery has taken from a store, and the node has not run. They go when the node runs again.
pub(crate) const SALVAGED: &str = "salvaged";
/// Begins each file.
pub const MAGIC: &[u8; 5] = b"QJNL\x01";
const HEAD_BYTES: usize = 36;
/// Entries that a checkpoint covers are kept for so many nanoseconds: a database that fails over may lose that checkpoint, too.
pub const COVERED_NS: u64 = 30_000_000_000;
/// But no more bytes of them than this.
const COVERED_BYTES_MAX: u64 = 64 << 20;
/// Without checkpoints, so many bytes are kept.
const UNCOVERED_BYTES_MAX: u64 = 1 << 30;
/// Another file is begun after so many bytes.
const FILE_BYTES: u64 = 32 << 20;
/// More is left to the kernel: most of it is removed before it reaches the disk, which the database may need.
const SYNCED_BYTES_MAX: u64 = 4 << 20;

/// The writer.
pub struct Journal {
    directory: Directory,
    reached: File,
    state: Mutex<State>,
}

struct State {
    reached: Reached,
    /// The last one is being written.
    parts: VecDeque<Part>,
    /// `None`: a write has failed.
    file: Option<Arc<File>>,
    has_failed: bool,
    /// Of that file.
    synced_bytes: u64,
    /// [`Journal::sync`] has written this last, into this place.
    synced: (Index, u64),
    /// The checkpoint when the last file was begun.
    begun_at: Option<Index>,
}

/// One file.
#[derive(Debug, Clone, Copy)]
struct Part {
    number: u64,
    bytes: u64,
    /// It has no later entry than this.
    last: (Index, AgreedTime),
}

impl Journal {
    /// Goes on in `directory`, for a node that starts after `start` as this `incarnation`.
    ///
    /// # Errors
    /// The files cannot be written.
    pub fn open(directory: &Directory, start: &Entry, incarnation: u64) -> io::Result<Journal> {
        let mut reached = Reached::read(directory).unwrap_or_default();
        if reached.index <= start.index {
            reached = reached.after(start);
        }
        reached.incarnation = incarnation;
        unless_gone(fs::remove_file(directory.path().join(SALVAGED)))?;
        let file = directory.open(reached::NAME)?;
        // All of a new file, so that a full disk has room for it.
        let places = if file.metadata()?.len() == 0 { 3 } else { 1 };
        (0..places).try_for_each(|place| reached.write(&file, place, true))?;
        file.sync_data()?;
        let part = |number| Part {
            number,
            bytes: fs::metadata(directory.path().join(name(number))).map_or(0, |file| file.len()),
            last: (reached.index, reached.time),
        };
        let state = State {
            reached,
            parts: numbers(directory).into_iter().map(part).collect(),
            file: None,
            has_failed: false,
            synced_bytes: 0,
            synced: (reached.index, 2),
            begun_at: None,
        };
        let journal = Journal {
            directory: directory.clone(),
            reached: file,
            state: Mutex::new(state),
        };
        journal.begin_file()?;
        Ok(journal)
    }

    /// The node is about to run `entry`. If the disk is full, it goes on without the journal.
    pub fn append(&self, entry: &Entry) {
        let (row, mut state) = (entry.to_row_again(), self.state());
        let mut written = match state.file.as_deref() {
            Some(file) => write(file, &row),
            None => Ok(()),
        };
        if let Some(part) = state.parts.back_mut() {
            part.bytes += (HEAD_BYTES + row.entry.len()) as u64;
            part.last = (entry.index, entry.grant.until);
        }
        if entry.index > state.reached.index {
            state.reached = state.reached.after(entry);
            written = written.and(state.reached.write(&self.reached, 0, true));
        }
        if let Err(error) = written {
            state.file = None;
            if !std::mem::replace(&mut state.has_failed, true) {
                warn!(%error, "the journal cannot be written: `quorate db recover` on this node would lack entries");
            }
        }
    }

    /// Whether its newest files lack entries.
    pub fn has_failed(&self) -> bool {
        self.state().has_failed
    }

    /// Puts what is new on the disk.
    ///
    /// # Errors
    /// The disk fails.
    pub fn sync(&self) -> io::Result<()> {
        let mut state = self.state();
        if state.synced.0 == state.reached.index {
            return Ok(());
        }
        let place = 3 - state.synced.1;
        state.synced = (state.reached.index, place);
        state.reached.write(&self.reached, place, true)?;
        let bytes = state.parts.back().map_or(0, |part| part.bytes);
        let file = state
            .file
            .clone()
            .filter(|_| bytes - state.synced_bytes <= SYNCED_BYTES_MAX);
        state.synced_bytes = if file.is_some() { bytes } else { state.synced_bytes };
        drop(state);
        file.map_or(Ok(()), |file| file.sync_data())?;
        self.reached.sync_data()
    }

    /// Removes what is not needed beside the `checkpoint`; `has_checkpoints`: there will be later ones.
    ///
    /// # Errors
    /// The disk fails or is full.
    pub fn trim(&self, checkpoint: Option<Index>, has_checkpoints: bool) -> io::Result<()> {
        let mut state = self.state();
        let (now, mut gone) = (state.reached.time, Vec::new());
        let is_covered = |part: &Part| !has_checkpoints || Some(part.last.0) < checkpoint;
        let covered = state.parts.iter().filter(|part| is_covered(part));
        let mut bytes: u64 = covered.map(|part| part.bytes).sum();
        while state.parts.len() > 1
            && let Some(part) = state.parts.pop_front_if(|part| match has_checkpoints {
                true => is_covered(part) && (bytes > COVERED_BYTES_MAX || part.last.1.0 + COVERED_NS < now.0),
                false => bytes > UNCOVERED_BYTES_MAX,
            })
        {
            bytes -= part.bytes;
            gone.push(part.number);
        }
        let is_full = state.file.is_none() || state.parts.back().is_some_and(|part| part.bytes > FILE_BYTES);
        let is_due = std::mem::replace(&mut state.begun_at, checkpoint) != checkpoint || is_full;
        drop(state);
        for number in gone {
            unless_gone(fs::remove_file(self.directory.path().join(name(number))))?;
        }
        if is_due { self.begin_file() } else { Ok(()) }
    }

    /// The node runs no more entries: puts all on the disk, and says so.
    ///
    /// # Errors
    /// The disk fails.
    pub fn close(&self) -> io::Result<()> {
        let mut state = self.state();
        for part in &state.parts {
            unless_gone(File::open(self.directory.path().join(name(part.number))).and_then(|file| file.sync_data()))?;
        }
        let place = 3 - state.synced.1;
        state.reached.write(&self.reached, place, false)?;
        self.reached.sync_data()
    }

    fn begin_file(&self) -> io::Result<()> {
        let number = self.state().parts.back().map_or(0, |part| part.number + 1);
        let mut file = self.directory.open(&name(number))?;
        file.write_all(MAGIC)?;
        sync_directory(self.directory.path())?;
        let mut state = self.state();
        let (last, bytes) = ((state.reached.index, state.reached.time), 0);
        state.parts.push_back(Part { number, bytes, last });
        let before = state.file.replace(Arc::new(file));
        let synced_bytes = std::mem::take(&mut state.synced_bytes);
        let unsynced = state
            .parts
            .iter()
            .nth_back(1)
            .map_or(0, |part| part.bytes - synced_bytes);
        if before.is_some() && std::mem::take(&mut state.has_failed) {
            info!("writing the journal works again");
        }
        drop(state);
        let before = before.filter(|_| unsynced <= SYNCED_BYTES_MAX);
        before.map_or(Ok(()), |file| file.sync_data())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Appends a row to a file of the journal.
///
/// # Errors
/// Those of `to`.
pub fn write(mut to: impl Write, row: &Row) -> io::Result<()> {
    let length = u32::try_from(row.entry.len()).map_err(io::Error::other)?.to_le_bytes();
    let (index, term) = (row.index.0.to_le_bytes(), row.term.0.to_le_bytes());
    let head = [&length[..], &index, &term, &row.id.to_le_bytes()].concat();
    let mut rest = &mut [IoSlice::new(&head), IoSlice::new(&row.entry)][..];
    while !rest.is_empty() {
        match to.write_vectored(rest)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut rest, written),
        }
    }
    Ok(())
}

/// The entries of one file of the journal, up to the first one that is not whole.
pub fn read(mut from: impl Read) -> impl Iterator<Item = Entry> {
    let mut magic = [0; MAGIC.len()];
    let is_journal = from.read_exact(&mut magic).is_ok() && magic == *MAGIC;
    let next = move || {
        let mut head = [0; HEAD_BYTES];
        from.read_exact(&mut head).ok().filter(|()| is_journal)?;
        let (length, rest) = head.split_first_chunk()?;
        let ((index, rest), length) = (rest.split_first_chunk()?, u32::from_le_bytes(*length) as usize);
        let (term, id) = rest.split_first_chunk()?;
        let mut entry = (length <= ENTRY_BYTES_MAX).then(|| vec![0; length])?;
        from.read_exact(&mut entry).ok()?;
        let (index, term) = (Index(u64::from_le_bytes(*index)), Term(u64::from_le_bytes(*term)));
        let id = u128::from_le_bytes(id.try_into().ok()?);
        Entry::decode(&Row { index, term, id, entry }).ok()
    };
    std::iter::from_fn(next).fuse()
}

/// All entries in `directory`, in the order in which they were written.
pub fn entries(directory: &Directory) -> impl Iterator<Item = Entry> + use<> {
    let (numbers, path) = (numbers(directory), directory.path().to_owned());
    let files = numbers
        .into_iter()
        .filter_map(move |number| File::open(path.join(name(number))).ok());
    files.flat_map(|file| read(BufReader::new(file)))
}

/// The same, and then those of [`SALVAGED`].
pub(crate) fn with_salvaged(directory: &Directory) -> impl Iterator<Item = Entry> + use<> {
    let salvaged = File::open(directory.path().join(SALVAGED)).into_iter();
    entries(directory).chain(salvaged.flat_map(|file| read(BufReader::new(file))))
}

/// Forgets all that the node has run: it belongs to a history that was given up. The incarnation stays.
///
/// # Errors
/// The files cannot be removed.
pub fn forget(directory: &Directory, genesis: &Entry) -> io::Result<()> {
    for number in numbers(directory) {
        fs::remove_file(directory.path().join(name(number)))?;
    }
    sync_directory(directory.path())?;
    let file = directory.open(reached::NAME)?;
    let mut reached = Reached::read(directory).unwrap_or_default().after(genesis);
    (0..3).try_for_each(|place| reached.write(&file, place, false))?;
    file.sync_data()
}

/// A file that is gone is no error: at a switch of versions, the old process may remove one that the new one has listed.
pub(super) fn unless_gone(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn name(number: u64) -> String {
    format!("{NAME}{number}")
}

/// Of the files that there are, ascending.
fn numbers(directory: &Directory) -> Vec<u64> {
    let number = |name: String| name.strip_prefix(NAME)?.parse().ok();
    let mut numbers: Vec<u64> = directory.names().into_iter().filter_map(number).collect();
    numbers.sort_unstable();
    numbers
}
