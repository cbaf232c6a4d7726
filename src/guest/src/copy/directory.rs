//! The directory of a copy, and the small files in it that are replaced as a whole.
//!
//! Each of those is [sealed](quorate_store::copies::seal). One that is damaged counts as missing.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use machine::disk::BLOCK_BYTES;
use quorate_protocol::log::{Entry, Index, Row, Term};
use quorate_store::Place;
use quorate_store::copies::{BLOCKS, Checkpoints, FROZEN, Listing, seal, unseal};
use quorate_store::notes::{Notes, Spot};
use quorate_store::transfer::Local;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::index::{self, RunWriter, Runs, SUMS};
use crate::files::scratch::ScratchFile;

const GENESIS: &str = "genesis";
const HEAD: &str = "checkpoint";
const PARTIAL: &str = "fetching";
const RUN: &str = ".index";

/// Where a node keeps its copy of a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directory(PathBuf);

/// A row of the log in a file.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct SavedRow(Index, Term, u128, Vec<u8>);

impl SavedRow {
    fn entry(&self) -> Option<Entry> {
        let SavedRow(index, term, id, entry) = self.clone();
        Entry::decode(&Row { index, term, id, entry }).ok()
    }
}

impl From<Row> for SavedRow {
    fn from(row: Row) -> SavedRow {
        SavedRow(row.index, row.term, row.id, row.entry)
    }
}

/// A checkpoint without its blocks.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Head {
    pub id: String,
    pub runs: Vec<String>,
    pub digest: [u8; 32],
    /// Compressed with zstd.
    pub description: Vec<u8>,
    row: SavedRow,
}

impl Head {
    pub(super) fn new(id: &str, runs: &Runs, digest: [u8; 32], description: Vec<u8>, row: Row) -> Head {
        Head {
            id: id.to_owned(),
            runs: runs.names(),
            digest,
            description,
            row: row.into(),
        }
    }

    pub(super) fn listing(&self) -> Listing {
        Listing {
            id: self.id.clone(),
            runs: self.runs.clone(),
            digest: self.digest,
        }
    }

    pub(super) fn index(&self) -> Index {
        self.row.0
    }

    pub(super) fn entry(&self) -> Option<Entry> {
        self.row.entry()
    }
}

/// A checkpoint that was being fetched: the blocks up to this space and number.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Partial {
    pub listing: Listing,
    pub index: Index,
    pub last: (i64, i64),
}

/// The checkpoint of a copy, to be read. A node may have the same one open, as long as it keeps no newer one.
pub struct Kept {
    /// Its entry.
    pub entry: Entry,
    /// The digest that the nodes have confirmed.
    pub digest: [u8; 32],
    /// [`Guest::describe`](crate::state::Guest::describe), compressed with zstd.
    pub description: Vec<u8>,
    runs: Runs,
    file: ScratchFile,
    directory: Directory,
}

/// A block with its slot, and what reading it gives.
type Listed = io::Result<(Place, u32)>;
type Contents = Option<Vec<u8>>;

impl Kept {
    /// Its blocks in ascending order, each with the slot for [`Kept::read`].
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn blocks(&self) -> io::Result<impl Iterator<Item = io::Result<(Place, u32)>>> {
        let block = |record: index::Record| {
            if record.is_filled() {
                self.file.expect(record.slot, record.sum);
            }
            (record.place, record.slot)
        };
        let note = |_: &io::Error| self.directory.note(self.entry.index, Spot::Index);
        Ok(self
            .runs
            .from(0)?
            .map(move |record| record.map(block).inspect_err(note)))
    }

    /// The same with their contents.
    pub(crate) fn source(&self) -> io::Result<Local<impl Iterator<Item = Listed>, impl Fn(Place, u32) -> Contents>> {
        Ok(Local::new(self.blocks()?, |place, slot| {
            self.read(place, slot).map(Vec::from)
        }))
    }

    /// The contents of a block that is not zero; `None`: they are damaged.
    #[must_use]
    pub fn read(&self, place: Place, slot: u32) -> Option<[u8; BLOCK_BYTES]> {
        let contents = super::read(&self.file, &index::Record { place, slot, sum: 0 });
        if contents.is_none() {
            self.directory
                .note(self.entry.index, Spot::of_block(index::key(&place)));
        }
        contents
    }
}

impl Directory {
    /// That of `machine` in a node's `state_dir`.
    #[must_use]
    pub fn of(state_dir: &Path, machine: &str) -> Directory {
        Directory(state_dir.join(format!("{machine}.copy")))
    }

    /// Where it is.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The first entry of the log that it is of.
    #[must_use]
    pub fn genesis(&self) -> Option<Entry> {
        self.read::<SavedRow>(GENESIS)?.entry()
    }

    /// Makes it the directory for the log of `genesis`. The copy of another log may be the last one there is, so it gets the ending
    /// `.old`.
    ///
    /// # Errors
    /// That is not possible.
    pub fn begin(&self, genesis: &Entry) -> io::Result<()> {
        match self.genesis() {
            Some(known) if known.chain == genesis.chain => return Ok(()),
            Some(_) => {
                let old = self.0.with_added_extension("old");
                let _ = fs::remove_dir_all(&old); // if it stays, the next line says why
                fs::rename(&self.0, &old)?;
                warn!(directory = %old.display(), "the copy of an earlier machine of this name was moved aside");
            }
            None => {}
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
        self.write(GENESIS, &seal(&SavedRow::from(genesis.to_row_again())))?;
        self.0.parent().map_or(Ok(()), sync_directory)
    }

    /// Its checkpoint, if it has one that can be opened.
    #[must_use]
    pub fn kept(&self) -> Option<Kept> {
        let head = self.head()?;
        let file = File::open(self.0.join(format!("{}{BLOCKS}", head.id))).ok()?;
        Some(Kept {
            entry: head.entry()?,
            runs: self
                .checkpoints()
                .runs(&head.runs)
                .inspect_err(|_| self.note(head.index(), Spot::Index))
                .ok()?,
            file: ScratchFile::over(file, &self.0),
            directory: self.clone(),
            digest: head.digest,
            description: head.description,
        })
    }

    /// Its checkpoint is of no use: it is damaged, or of a history that was given up.
    ///
    /// # Errors
    /// It cannot be removed.
    pub fn forget_checkpoint(&self) -> io::Result<()> {
        super::journal::unless_gone(fs::remove_file(self.0.join(HEAD)))
    }

    /// Tells the node of damage in the checkpoint at `index`, unless it has a later one, and may have reused the space.
    fn note(&self, index: Index, spot: Spot) {
        if self.head().is_some_and(|head| head.index() == index) {
            self.notes().add(spot);
        }
    }

    pub(super) fn head(&self) -> Option<Head> {
        self.read(HEAD)
    }

    pub(super) fn write_head(&self, head: &Head) -> io::Result<()> {
        self.publish(HEAD, &seal(head))?;
        self.forget_partial()
    }

    pub(super) fn partial(&self) -> Option<Partial> {
        self.read(PARTIAL)
    }

    pub(super) fn write_partial(&self, partial: &Partial) -> io::Result<()> {
        self.publish(PARTIAL, &seal(partial))
    }

    pub(super) fn forget_partial(&self) -> io::Result<()> {
        super::journal::unless_gone(fs::remove_file(self.0.join(PARTIAL)))
    }

    /// Writes a file that names others.
    pub(super) fn publish(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let _lock = self.lock();
        sync_directory(&self.0)?; // their names
        self.write(name, bytes)
    }

    /// Those that it keeps for the built-in store.
    pub(super) fn checkpoints(&self) -> Checkpoints {
        Checkpoints(self.0.clone())
    }

    /// Where the blocks of each of those are.
    pub(super) fn listings(&self) -> Vec<(Index, Listing)> {
        let all = self.checkpoints();
        let listed = |index| Some((index, all.listing(index)?));
        all.indexes().into_iter().filter_map(listed).collect()
    }

    fn is_frozen(&self, id: &str) -> bool {
        self.0.join(format!("{id}{FROZEN}")).exists()
    }

    /// The file of blocks of its checkpoint. A node that starts waits until the lock beside it is dropped.
    ///
    /// # Errors
    /// `WouldBlock` if the node runs.
    pub fn lock_blocks(&self) -> io::Result<(File, Option<File>)> {
        let (lock, head) = (
            self.lock(),
            self.head()
                .ok_or_else(|| io::Error::other("it has no checkpoint that this user can read"))?,
        );
        let file = private().open(self.0.join(head.id + BLOCKS))?;
        file.try_lock()?;
        Ok((file, lock))
    }

    /// A new file of blocks, and its id.
    pub(super) fn create_blocks(&self) -> io::Result<(String, ScratchFile)> {
        let _lock = self.lock();
        let id = random_name()?;
        let file = self.create(&format!("{id}{BLOCKS}"))?;
        file.try_lock()?;
        Ok((id, ScratchFile::over(file, &self.0)))
    }

    /// The file of blocks with this id, and how many it has.
    pub(super) fn open_blocks(&self, id: &str) -> io::Result<(ScratchFile, u64)> {
        if self.is_frozen(id) {
            return Err(io::Error::other("a store that was set aside needs its blocks"));
        }
        let _lock = self.lock();
        let file = private().open(self.0.join(format!("{id}{BLOCKS}")))?;
        file.try_lock()?;
        let blocks = file.metadata()?.len() / BLOCK_BYTES as u64;
        Ok((ScratchFile::over(file, &self.0), blocks))
    }

    pub(super) fn create_run(&self, id: &str) -> io::Result<RunWriter> {
        let name = format!("{id}.{}{RUN}", random_name()?);
        RunWriter::new(name, |name| self.create(name))
    }

    pub(super) fn has_sound_index(&self, head: &Head) -> bool {
        let records = self.checkpoints().runs(&head.runs).and_then(|runs| runs.from(0));
        records.is_ok_and(|mut all| all.all(|record| record.is_ok()))
    }

    pub(super) fn runs_without_sums(&self, names: &[String]) -> io::Result<Runs> {
        Runs::open(names, |name| match name.ends_with(SUMS) {
            true => Err(io::ErrorKind::NotFound.into()),
            false => File::open(self.0.join(name)),
        })
    }

    /// What is known to be damaged on this host.
    #[must_use]
    pub fn notes(&self) -> Notes {
        Notes::beside(&self.0)
    }

    pub(super) fn create(&self, name: &str) -> io::Result<File> {
        private().create_new(true).open(self.0.join(name))
    }

    /// Opens a file that may exist already.
    pub(super) fn open(&self, name: &str) -> io::Result<File> {
        private().create(true).open(self.0.join(name))
    }

    /// The names of its files.
    pub(super) fn names(&self) -> Vec<String> {
        let files = fs::read_dir(&self.0).into_iter().flatten().flatten();
        files.filter_map(|file| file.file_name().into_string().ok()).collect()
    }

    /// Whether a file is gone or frozen that the process with this `id` does not write again.
    pub(super) fn lacks_files(&self, id: &str) -> bool {
        let names = [
            format!("{id}{BLOCKS}"),
            GENESIS.to_owned(),
            super::reached::NAME.to_owned(),
        ];
        let is_gone = |name: String| self.0.join(name).try_exists().is_ok_and(|exists| !exists);
        names.into_iter().any(is_gone) || self.is_frozen(id)
    }

    /// Writes the checkpoint's file of blocks again if that was removed. The process with this `id` may have the last one `open`.
    pub(super) fn put_back(&self, id: &str, open: &ScratchFile) -> io::Result<()> {
        let name = format!("{id}{BLOCKS}");
        if self.0.join(&name).exists() || self.head().is_none_or(|head| head.id != id) {
            return Ok(());
        }
        warn!("the file of blocks was removed from the node's copy, and is written again");
        open.copy_to(self.create(&name)?)?;
        sync_directory(&self.0)
    }

    /// Removes files of blocks and runs that neither a checkpoint nor a process needs. This process has `own_id`, with `own_runs`.
    pub(super) fn remove_unused(&self, own_id: &str, own_runs: &[String]) {
        let _lock = self.lock();
        let others = self
            .head()
            .map(|head| head.listing())
            .into_iter()
            .chain(self.partial().map(|it| it.listing));
        let listings = self.listings().into_iter().map(|(_, listing)| listing).chain(others);
        let mut needed = BTreeSet::from_iter(own_runs.iter().cloned().chain([own_id.to_owned()]));
        needed.extend(listings.flat_map(|it| it.runs.into_iter().chain([it.id])));
        for file in self.names() {
            let name = file.trim_end_matches(SUMS);
            let id = name.split('.').next().unwrap_or_default();
            let is_locked = || {
                let file = File::open(self.0.join(format!("{id}{BLOCKS}")));
                file.is_ok_and(|file| matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock)))
            };
            let stays = ![BLOCKS, RUN, FROZEN].iter().any(|ending| name.ends_with(ending))
                || needed.contains(if name.ends_with(RUN) { name } else { id })
                || id != own_id && is_locked();
            if !stays && let Err(error) = fs::remove_file(self.0.join(&file)) {
                warn!(%error, name, "an obsolete file of the node's copy cannot be removed");
            }
        }
    }

    /// Keeps a node and its successor apart until it is dropped. `None`: the file system cannot lock a directory, or that is gone.
    fn lock(&self) -> Option<File> {
        File::open(&self.0).ok().filter(|directory| directory.lock().is_ok())
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        unseal(&fs::read(self.0.join(name)).ok()?)
    }

    /// After a power cut the file holds the old or the new `bytes`.
    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let new = self.0.join(format!("{}.new", name.split('.').next().unwrap_or(name)));
        let mut file = private().create(true).truncate(true).open(&new)?;
        file.write_all(bytes)?;
        file.sync_data()?;
        fs::rename(new, self.0.join(name))?;
        sync_directory(&self.0)
    }
}

/// The files hold the guest's secrets.
fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(0o600);
    options
}

pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(if path == Path::new("") { Path::new(".") } else { path })?.sync_all()
}

fn random_name() -> io::Result<String> {
    Ok(format!("{:016x}", getrandom::u64().map_err(io::Error::other)?))
}
