//! A member's files.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::{MemberError, Settings, io_error};
use crate::etcd::tls::Identity;
use crate::etcd::url::Url;

/// With less free space, etcd's failures say nothing about its data.
const ROOM_BYTES_MIN: u64 = 256 << 20;

fn directory(state_dir: &Path, machine: &str) -> PathBuf {
    state_dir.join(format!("{machine}.store"))
}

/// The archive of a node with this `state_dir`. It can be read as an SQLite store.
#[must_use]
pub fn archive_file(state_dir: &Path, machine: &str) -> PathBuf {
    directory(state_dir, machine).join("archive.sqlite")
}

/// While this file exists, the member begins a new etcd cluster from its archive. Then it removes the file.
#[must_use]
pub fn found_file(state_dir: &Path, machine: &str) -> PathBuf {
    state_dir.join(format!("{machine}.found"))
}

/// The directory of a member that has served another store than `present`, or any store if there is none now.
#[must_use]
pub fn left_over(state_dir: &Path, machine: &str, present: Option<&Url>) -> Option<PathBuf> {
    let path = directory(state_dir, machine);
    let is_of_another = |url: &Url| {
        let both = read(&path).zip(Identity::new(&url.key_file, None).ok());
        both.is_some_and(|((fingerprint, _), identity)| fingerprint != identity.fingerprint())
    };
    (path.exists() && present.is_none_or(is_of_another)).then_some(path)
}

/// The fingerprint of the store, and the generation.
fn read(directory: &Path) -> Option<(String, u64)> {
    let text = fs::read_to_string(directory.join("member")).ok()?;
    let (fingerprint, generation) = text.trim().split_once(' ')?;
    Some((fingerprint.to_owned(), generation.parse().ok()?))
}

pub(super) struct Directory {
    path: PathBuf,
    found: PathBuf,
    fingerprint: String,
    _lock: File,
}

impl Directory {
    /// Creates and locks it.
    pub(super) fn open(settings: &Settings, fingerprint: String) -> Result<Directory, MemberError> {
        let path = directory(&settings.state_dir, &settings.machine);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&path);
        created.map_err(io_error("create", &path))?;
        let lock = File::open(&path).map_err(io_error("open", &path))?;
        let locked = lock
            .try_lock()
            .map_err(|_| io::Error::other("another member runs there"));
        locked.map_err(io_error("lock", &path))?;
        let directory = Directory {
            found: found_file(&settings.state_dir, &settings.machine),
            path,
            fingerprint,
            _lock: lock,
        };
        match read(&directory.path) {
            None => directory.set_generation(0)?,
            Some((fingerprint, _)) if fingerprint == directory.fingerprint => {}
            Some(_) => {
                let (path, key) = (directory.path.display(), settings.url.key_file.display());
                return Err(MemberError::Settings(format!(
                    "{path} belongs to a store with another key than {key}: restore the key, or remove the directory"
                )));
            }
        }
        Ok(directory)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Of etcd's data; `None`: there is none that etcd can start from.
    pub(super) fn generation(&self) -> Option<u64> {
        let generation = read(&self.path).map(|(_, generation)| generation);
        generation.filter(|generation| *generation > 0 && self.path.join("etcd/member/wal").is_dir())
    }

    pub(super) fn set_generation(&self, generation: u64) -> Result<(), MemberError> {
        let (new, file) = (self.path.join("member.new"), self.path.join("member"));
        let write = || {
            let mut to = File::create(&new)?;
            writeln!(to, "{} {generation}", self.fingerprint)?;
            to.sync_all()?;
            fs::rename(&new, &file)?;
            File::open(&self.path)?.sync_all()
        };
        write().map_err(io_error("write", &file))
    }

    /// Makes room for new data of etcd. What it could start from replaces `etcd.old`.
    pub(super) fn set_aside(&self) -> Result<(), MemberError> {
        let (data, old) = (self.path.join("etcd"), self.path.join("etcd.old"));
        if self.generation().is_some() {
            absent(fs::remove_dir_all(&old)).map_err(io_error("remove", &old))?;
            fs::rename(&data, &old).map_err(io_error("rename", &data))?;
            self.set_generation(0)?;
        }
        absent(fs::remove_dir_all(&data)).map_err(io_error("remove", &data))
    }

    pub(super) fn is_to_found(&self) -> bool {
        self.found.exists()
    }

    /// The new cluster has all that it begins with.
    pub(super) fn founded(&self, generation: u64) -> Result<(), MemberError> {
        self.set_generation(generation)?;
        let synced = || File::open(self.found.parent().unwrap_or(&self.path))?.sync_all();
        let removed = absent(fs::remove_file(&self.found)).and_then(|()| synced());
        removed.map_err(io_error("remove", &self.found))
    }

    /// etcd and SQLite would go on with files that somebody has removed.
    pub(super) fn check(&self) -> Result<(), MemberError> {
        let file = self.path.join("member");
        file.metadata().map(drop).map_err(io_error("find", &file))
    }

    pub(super) fn has_room(&self) -> bool {
        let disk = nix::sys::statvfs::statvfs(&self.path);
        disk.is_ok_and(|disk| disk.blocks_available() * disk.fragment_size() >= ROOM_BYTES_MIN)
    }
}

fn absent(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
