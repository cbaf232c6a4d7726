//! Backups: a node's [copy](crate::copy), its settings and the guest's files, in a directory that later backups share.
//!
//! ```text
//!   DIRECTORY/
//!     2027-01-12T09-14-03Z.backup   one backup: which chunks it is made of (`manifest`)
//!     order                         the names, oldest first, while a wrong clock has made them sort otherwise (`names`)
//!     chunks/AB/ABCD...             up to 64 neighbouring blocks, named by their hashes (`chunks`)
//!     incoming/                     chunks that may not be on the disk yet
//! ```
//!
//! Invariants, whenever the power fails:
//! 1. A chunk enters `chunks` only when it was read back from the medium, and never changes.
//! 2. A manifest appears by a rename, after all its chunks, and after its checkpoint has given the digest that the nodes voted for.
//! 3. A chunk is removed only when no manifest names it. One process at a time has the directory.

mod chunked;
mod chunks;
mod manifest;
mod medium;
mod mend;
mod names;
mod proof;
mod renew;
mod restore;
mod take;

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quorate_protocol::log::LogError;

use chunks::{CHUNK_BYTES, Chunks};
pub use manifest::{Item, Manifest};
pub use mend::Mended;
pub(crate) use renew::RenewError;
pub use take::{Origin, Taken};

/// Why a backup cannot be made or used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// A file of the backup or of the host.
    #[error("{}: {error}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// What the system said.
        error: io::Error,
    },
    /// A file of the backup is not what was written.
    #[error("{}: {what}", path.display())]
    Damaged {
        /// Which.
        path: PathBuf,
        /// What is wrong.
        what: String,
    },
    /// The node has nothing to back up.
    #[error("this node's copy of the machine cannot be used: {0}")]
    Copy(String),
    /// The directory belongs to this other machine.
    #[error("the directory has the backups of machine {0}")]
    OtherMachine(String),
    /// Another process has the directory.
    #[error("another command is using this directory of backups")]
    Busy,
    /// The store into which it is restored.
    #[error(transparent)]
    Log(#[from] LogError),
    /// That store is not empty.
    #[error("the store already has a machine of this name")]
    Occupied,
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> BackupError + use<> {
    let path = path.to_owned();
    move |error| BackupError::File { path, error }
}

fn damaged(path: &Path, what: impl ToString) -> BackupError {
    let (path, what) = (path.to_owned(), what.to_string());
    BackupError::Damaged { path, what }
}

fn create_private(path: &Path) -> Result<(), BackupError> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(at(path))
}

/// A directory of backups. No other process changes it meanwhile.
#[derive(Debug)]
pub struct Backups {
    path: PathBuf,
    chunks: Chunks,
    surveys: proof::Surveys,
    _lock: File,
}

impl Backups {
    /// Opens the directory for reading, which others may do, too.
    ///
    /// # Errors
    /// It is not there, or a backup is being made.
    pub fn open(path: &Path) -> Result<Backups, BackupError> {
        Backups::locked(path, File::try_lock_shared)
    }

    /// Opens the directory for writing, and creates it if it is not there.
    ///
    /// # Errors
    /// That is not possible, or another process has it.
    pub fn create(path: &Path) -> Result<Backups, BackupError> {
        create_private(path)?;
        Backups::locked(path, File::try_lock)
    }

    fn locked(path: &Path, lock: fn(&File) -> Result<(), fs::TryLockError>) -> Result<Backups, BackupError> {
        let directory = File::open(path).map_err(at(path))?;
        // NFS cannot lock a directory.
        if matches!(lock(&directory), Err(fs::TryLockError::WouldBlock)) {
            return Err(BackupError::Busy);
        }
        Ok(Backups {
            path: path.to_owned(),
            chunks: Chunks::below(path),
            surveys: Default::default(),
            _lock: directory,
        })
    }

    /// The backup called `name`.
    ///
    /// # Errors
    /// It is not there, or damaged.
    pub fn manifest(&self, name: &str) -> Result<Manifest, BackupError> {
        Manifest::read(&self.file(name))
    }

    /// Reads the chunks of the backups called `names`, each once. Returns the first fault of each one that has a fault. A damaged chunk
    /// is set aside, so that the next backup writes it again if the machine still has these blocks. `read` is told of further bytes.
    pub fn verify(&self, names: &[String], read: impl Fn(u64)) -> Vec<Option<BackupError>> {
        let mut sound = BTreeSet::new();
        let verify = |name: &String| {
            let manifest = self.manifest(name)?;
            let mut first = None;
            for id in manifest.chunks() {
                if !sound.contains(id) {
                    match self.chunks.check(id) {
                        Ok(()) => drop(sound.insert(*id)),
                        Err(error) => drop(first.get_or_insert(error)),
                    }
                    read(CHUNK_BYTES);
                }
            }
            first.map_or_else(|| self.check_log(&manifest), Err)
        };
        names.iter().map(verify).map(Result::err).collect()
    }

    /// Removes what an attempt that has failed has left in `incoming`.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub fn drop_incoming(&self) -> Result<(), BackupError> {
        self.chunks.begin()
    }

    /// Takes back the new backup called `name`, which has failed its proof.
    ///
    /// # Errors
    /// Its file cannot be removed.
    pub fn withdraw(&self, name: &str) -> Result<(), BackupError> {
        fs::remove_file(self.file(name)).map_err(at(&self.file(name)))
    }

    /// Removes all but the newest `count` backups, and the chunks that no other one needs. Returns the names of the removed ones.
    /// Those of an earlier machine of the same name, which had another log, stay and do not count.
    ///
    /// # Errors
    /// A file cannot be removed; or one of the remaining backups cannot be read, and so might need any chunk.
    pub fn keep(&self, count: usize) -> Result<Vec<String>, BackupError> {
        let log_of = |name: &String| Some(self.entries(&self.manifest(name).ok()?).next()?.chain);
        let mut old = self.names()?;
        let newest = old.iter().rev().find_map(log_of);
        let others: Vec<String> = old
            .extract_if(.., |name| log_of(name).is_some_and(|log| Some(log) != newest))
            .collect();
        let (kept, mut needed) = (old.split_off(old.len().saturating_sub(count)), BTreeSet::new());
        for name in kept.iter().chain(&others) {
            needed.extend(self.manifest(name)?.chunks().copied());
        }
        for file in old.iter().map(|name| self.file(name)) {
            fs::remove_file(&file).map_err(at(&file))?;
        }
        medium::sync_directory(&self.path)?;
        self.chunks.remove_all_but(&needed).map(|()| old)
    }
}
