//! A member's files.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use quorate_host::durable;
use quorate_membership::{Discard, Order, Record, Stage};
use serde::{Deserialize, Serialize};

use super::{MemberError, Settings, io_error};
use crate::copies::Checkpoints;
use crate::etcd::keys::checksum;
use crate::etcd::url::Url;
use crate::payloads;
use crate::rpc::encode;
use crate::rpc::tls::Identity;

/// With less free space, etcd's failures say nothing about its data.
const ROOM_BYTES_MIN: u64 = 256 << 20;
/// The contents of the [`found_file`] of a recovery. Otherwise it is empty.
const RECOVER: &str = "recover\n";
const MEMBER: &str = "member";
const RECORD: &str = "member.json";
/// Names etcd's data in `aside` that a recovery replaces, until the member belongs to a store again.
const REPLACED: &str = "replaced";
/// The log comes first: without it, the file is an older archive, and still a whole one.
const ARCHIVE: [&str; 3] = ["archive.sqlite-wal", "archive.sqlite-shm", "archive.sqlite"];

fn directory(state_dir: &Path, machine: &str) -> PathBuf {
    state_dir.join(format!("{machine}.store"))
}

/// The archive of a node with this `state_dir`. It can be read as an SQLite store.
#[must_use]
pub fn archive_file(state_dir: &Path, machine: &str) -> PathBuf {
    directory(state_dir, machine).join("archive.sqlite")
}

/// The same as the URL of an SQLite store.
#[must_use]
pub fn archive_url(state_dir: &Path, machine: &str) -> String {
    format!("sqlite:{}", archive_file(state_dir, machine).display())
}

/// This file asks the member to begin the store, unless one of the members has done so before. Then it removes the file.
#[must_use]
pub fn found_file(state_dir: &Path, machine: &str) -> PathBuf {
    state_dir.join(format!("{machine}.found"))
}

/// Asks the member to begin a new store from its archive. The order holds while the caller has an exclusive lock of `state_dir`.
///
/// # Errors
/// The file cannot be written.
pub fn order_recovery(state_dir: &Path, machine: &str) -> io::Result<()> {
    // The command runs as root, and the member does not.
    let readable = |new: &File| new.set_permissions(PermissionsExt::from_mode(0o644));
    durable::replace(&found_file(state_dir, machine), RECOVER.as_bytes(), readable)
}

/// The directory of a member that has served another store than `present`, or any store if there is none now.
#[must_use]
pub fn left_over(state_dir: &Path, machine: &str, present: Option<&Url>) -> Option<PathBuf> {
    let path = directory(state_dir, machine);
    let is_of_another = |url: &Url| {
        let both = read(&path).zip(Identity::new(&url.key_file, None).ok());
        both.is_some_and(|((fingerprint, _), identity)| !identity.fingerprints.contains(&fingerprint))
    };
    (path.exists() && present.is_none_or(is_of_another)).then_some(path)
}

/// The directory with the stores that this host has given up, if it has any.
#[must_use]
pub fn set_aside(state_dir: &Path, machine: &str) -> Option<PathBuf> {
    let path = directory(state_dir, machine).join("aside");
    fs::read_dir(&path).ok()?.next().map(|_| path)
}

/// etcd's data of the last open store that the member in `directory` has belonged to.
pub(super) fn last_open_etcd(directory: &Path) -> Option<PathBuf> {
    let is_open = read(directory).is_some_and(|(_, generation)| generation > 0);
    replaced(directory).or_else(|| is_open.then(|| directory.join("etcd")))
}

fn replaced(directory: &Path) -> Option<PathBuf> {
    let named = fs::read_to_string(directory.join(REPLACED)).ok()?;
    Some(directory.join(named.trim())).filter(|path| path.exists())
}

/// The fingerprint of the store, and the generation.
fn read(directory: &Path) -> Option<(String, u64)> {
    let text = fs::read_to_string(directory.join(MEMBER)).ok()?;
    let (fingerprint, generation) = text.trim().split_once(' ')?;
    Some((fingerprint.to_owned(), generation.parse().ok()?))
}

/// `member.json`. Release 0.2.0 wrote only the file `member`, so the record counts only while that has one of these `generations`.
#[derive(PartialEq, Serialize, Deserialize)]
struct Kept {
    generations: [u64; 2],
    record: Record,
    /// A damaged rank would make all other members give their store up.
    checksum: String,
    /// It shows when the one in `member` is damaged. Release 0.3.0 wrote none.
    #[serde(default)]
    fingerprint: String,
}

impl Kept {
    fn new(generations: [u64; 2], record: Record, fingerprint: String) -> Kept {
        let checksum = hex::encode(checksum(&encode(&(generations, record)), 0));
        Kept {
            generations,
            record,
            checksum,
            fingerprint,
        }
    }
}

pub(super) struct Directory {
    path: PathBuf,
    found: PathBuf,
    fingerprint: String,
    record: Record,
    _lock: File,
}

impl Directory {
    /// Creates and locks it. It may have any of the `fingerprints`, and gets the first.
    pub(super) fn open(settings: &Settings, fingerprints: &[String]) -> Result<Directory, MemberError> {
        let path = directory(&settings.state_dir, &settings.machine);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&path);
        created.map_err(io_error("create", &path))?;
        let lock = File::open(&path).map_err(io_error("open", &path))?;
        let locked = lock
            .try_lock()
            .map_err(|_| io::Error::other("another member runs there"));
        locked.map_err(io_error("lock", &path))?;
        let mut directory = Directory {
            found: found_file(&settings.state_dir, &settings.machine),
            path,
            fingerprint: fingerprints[0].clone(),
            record: Record::default(),
            _lock: lock,
        };
        match read(&directory.path) {
            None => directory.write(directory.kept().map_or(Record::default(), |kept| kept.record))?,
            Some((fingerprint, generation)) if fingerprints.contains(&fingerprint) => {
                let kept = directory.kept().filter(|kept| kept.generations.contains(&generation));
                directory.record = kept.map_or(
                    Record {
                        generation,
                        ..Record::default()
                    },
                    |kept| kept.record,
                );
                if fingerprint != directory.fingerprint {
                    directory.write(directory.record)?;
                }
            }
            Some(_) if let Some(kept) = directory.kept().filter(|kept| fingerprints.contains(&kept.fingerprint)) => {
                directory.write(kept.record)?
            }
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

    pub(super) fn record(&self) -> Record {
        self.record
    }

    fn kept(&self) -> Option<Kept> {
        let kept: Kept = serde_json::from_slice(&fs::read(self.path.join(RECORD)).ok()?).ok()?;
        (kept == Kept::new(kept.generations, kept.record, kept.fingerprint.clone())).then_some(kept)
    }

    pub(super) fn write(&mut self, record: Record) -> Result<(), MemberError> {
        let is_open = matches!(record.stage, Stage::Member | Stage::GivenUp);
        let generations = [
            read(&self.path).map_or(0, |it| it.1),
            if is_open { record.generation } else { 0 },
        ];
        let kept = Kept::new(generations, record, self.fingerprint.clone());
        let json = serde_json::to_string(&kept).expect("it has only numbers and words");
        self.replace(RECORD, &json)?;
        self.replace(MEMBER, &format!("{} {}", self.fingerprint, generations[1]))?;
        self.record = record;
        if record.stage == Stage::Member {
            let file = self.path.join(REPLACED);
            absent(fs::remove_file(&file)).map_err(io_error("remove", &file))?;
        }
        Ok(())
    }

    fn replace(&self, name: &str, line: &str) -> Result<(), MemberError> {
        let file = self.path.join(name);
        durable::replace(&file, format!("{line}\n").as_bytes(), |_| Ok(())).map_err(io_error("write", &file))
    }

    /// Whether etcd has data that it can start from.
    pub(super) fn has_data(&self) -> bool {
        self.path.join("etcd/member/wal").is_dir()
    }

    /// Makes room for new data of etcd. Returns the directory of what it has set aside for good.
    pub(super) fn discard(&self, discard: Discard) -> Result<Option<PathBuf>, MemberError> {
        let (data, old) = (self.path.join("etcd"), self.path.join("etcd.old"));
        let mut aside = match discard {
            Discard::Etcd => vec!["etcd"],
            Discard::History => [&ARCHIVE[..], &[payloads::DIRECTORY, "etcd"]].concat(),
            Discard::Broken | Discard::Unused => Vec::new(),
        };
        aside.retain(|name| self.path.join(name).exists());
        let numbered = (1_u32..).map(|number| self.path.join(format!("aside/{number}")));
        let to = numbered.take_while(|_| !aside.is_empty()).find(|path| !path.exists());
        if let Some(to) = &to {
            if discard == Discard::Etcd && replaced(&self.path).is_none() {
                let number = to.file_name().unwrap_or_default().display();
                self.replace(REPLACED, &format!("aside/{number}/etcd"))?;
            }
            let moved = || {
                fs::create_dir_all(to)?;
                if discard == Discard::History {
                    Checkpoints(self.path.with_extension("copy")).set_aside(&to.join("copy"))?;
                }
                aside
                    .iter()
                    .try_for_each(|name| fs::rename(self.path.join(name), to.join(name)))?;
                to.ancestors()
                    .take(3)
                    .try_for_each(|directory| File::open(directory)?.sync_all())
            };
            moved().map_err(io_error("move the former store's data to", to))?;
        }
        if discard == Discard::Broken {
            absent(fs::remove_dir_all(&old)).map_err(io_error("remove", &old))?;
            fs::rename(&data, &old).map_err(io_error("rename", &data))?;
        }
        absent(fs::remove_dir_all(&data)).map_err(io_error("remove", &data))?;
        Ok(to)
    }

    /// Keeps the archive's files until the next one is damaged.
    pub(super) fn drop_archive(&self) -> Result<(), MemberError> {
        let old = self.path.join("archive.old");
        let moved = || {
            absent(fs::remove_dir_all(&old))?;
            fs::create_dir(&old)?;
            ARCHIVE
                .iter()
                .try_for_each(|name| absent(fs::rename(self.path.join(name), old.join(name))))
        };
        moved().map_err(io_error("move the damaged archive to", &old))
    }

    pub(super) fn order(&self) -> Option<Order> {
        let bytes = self.found.metadata().ok()?.len();
        Some(if bytes == 0 { Order::Begin } else { Order::Recover })
    }

    /// Whether a command has the lock of `state_dir`.
    pub(super) fn is_attended(&self) -> bool {
        let is_locked = |file: File| matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock));
        File::open(self.path.with_file_name(".")).is_ok_and(is_locked)
    }

    pub(super) fn drop_order(&self) -> Result<(), MemberError> {
        let synced = || File::open(self.path.with_file_name("."))?.sync_all();
        let removed = absent(fs::remove_file(&self.found)).and_then(|()| synced());
        removed.map_err(io_error("remove", &self.found))
    }

    /// etcd and SQLite would go on with files that somebody has removed.
    pub(super) fn check(&self) -> Result<(), MemberError> {
        let file = self.path.join(MEMBER);
        file.metadata().map(drop).map_err(io_error("find", &file))
    }

    pub(super) fn has_room(&self) -> bool {
        has_room(&self.path)
    }
}

pub(super) fn has_room(directory: &Path) -> bool {
    let disk = nix::sys::statvfs::statvfs(directory);
    disk.is_ok_and(|disk| disk.blocks_available() * disk.fragment_size() >= ROOM_BYTES_MIN)
}

fn absent(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_to_recover_is_readable_and_is_not_written_through_a_link() {
        let state_dir = tempfile::tempdir().unwrap();
        let (order, other) = (found_file(state_dir.path(), "door"), state_dir.path().join("other"));
        fs::write(&other, "kept").unwrap();
        std::os::unix::fs::symlink(&other, &order).unwrap();
        order_recovery(state_dir.path(), "door").unwrap();
        assert_eq!(
            [&order, &other].map(|it| fs::read_to_string(it).unwrap()),
            [RECOVER, "kept"]
        );
        assert_eq!(order.metadata().unwrap().permissions().mode() & 0o777, 0o644);
        assert_eq!(fs::read_dir(state_dir.path()).unwrap().count(), 2);
    }
}
