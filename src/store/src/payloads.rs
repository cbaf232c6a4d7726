//! **Payloads**: long entries of the built-in store, each in a file of its own on each member. etcd and the archive have only its [`Name`].
//!
//! ```text
//!   MACHINE.store/payloads/CONTENTS/GROUP/INDEX-HASH      all in hexadecimal; the file is the entry, as it is
//! ```
//!
//! A file that a loss of power has torn does not match its hash, and counts as missing. Writing a file again never harms it.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_protocol::log::{ENTRY_BYTES_MAX, Index};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::rpc::encode;

/// Beside the archive.
pub(crate) const DIRECTORY: &str = "payloads";
/// A shorter entry costs less in etcd than in a file, and needs only one commit there.
pub(crate) const BYTES_MIN: usize = 16 << 10;
/// Begins a [`Name::stub`], and ends with its version. No entry begins like this.
const MAGIC: &[u8] = b"\xffQPAYLOAD\x01";
/// So many entries share a directory.
const GROUP_ENTRIES: u64 = 1024;
/// An append does not wait for the last member. Its node waits for so long, and looks this often.
const ARRIVES_WITHIN: Duration = Duration::from_millis(50);
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// Of one payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Name {
    /// Stands for the machine: see [`Marker`](crate::etcd::keys::Marker).
    pub contents: u64,
    pub index: Index,
    /// BLAKE3.
    pub hash: [u8; 32],
    pub bytes: usize,
}

impl Name {
    pub(crate) fn of(contents: u64, index: Index, entry: &[u8]) -> Name {
        Name {
            contents,
            index,
            hash: blake3::hash(entry).into(),
            bytes: entry.len(),
        }
    }

    pub(crate) fn matches(&self, entry: &[u8]) -> bool {
        blake3::hash(entry) == self.hash
    }

    /// What a row has in the place of its entry.
    pub(crate) fn stub(&self) -> Vec<u8> {
        [MAGIC, &encode(self)].concat()
    }

    pub(crate) fn in_stub(entry: &[u8]) -> Option<Name> {
        postcard::from_bytes(entry.strip_prefix(MAGIC)?).ok()
    }
}

/// One member's payloads. All methods block.
#[derive(Debug)]
pub(crate) struct Files {
    path: PathBuf,
    /// The directory that was written last, which is known to be on the disk.
    group: Mutex<PathBuf>,
}

impl Files {
    pub(crate) fn beside(archive: &Path) -> Files {
        Files {
            path: archive.with_file_name(DIRECTORY),
            group: Mutex::default(),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    fn of_machine(&self, contents: u64) -> PathBuf {
        self.path.join(format!("{contents:x}"))
    }

    fn place(&self, name: &Name) -> (PathBuf, PathBuf) {
        let (index, hash) = (name.index.0, hex::encode(name.hash));
        let group = self
            .of_machine(name.contents)
            .join(format!("{:x}", index / GROUP_ENTRIES));
        (group.join(format!("{index:x}-{hash}")), group)
    }

    /// `None`: it is missing or damaged.
    pub(crate) fn read(&self, name: &Name) -> Option<Vec<u8>> {
        self.read_unchecked(name).filter(|entry| name.matches(entry))
    }

    fn read_unchecked(&self, name: &Name) -> Option<Vec<u8>> {
        let file = File::open(self.place(name).0).ok()?;
        let mut entry = (name.bytes <= ENTRY_BYTES_MAX).then(|| vec![0; name.bytes])?;
        file.read_exact_at(&mut entry, 0).ok().map(|()| entry)
    }

    /// Returns when `entry` is on the disk.
    pub(crate) fn write(&self, name: &Name, entry: &[u8]) -> io::Result<()> {
        let ((path, group), known) = (self.place(name), || {
            self.group.lock().unwrap_or_else(PoisonError::into_inner)
        });
        if *known() != group || !group.exists() {
            fs::create_dir_all(&group)?;
            group.ancestors().skip(1).take(3).try_for_each(sync)?;
            known().clone_from(&group);
        }
        let mut options = File::options();
        let file = options
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)?;
        file.write_all_at(entry, 0)?;
        file.sync_data()?;
        sync(&group)
    }

    /// The [`Name::contents`] of all machines that it has payloads of.
    pub(crate) fn machines(&self) -> Vec<u64> {
        numbered(&self.path).map(|(contents, _)| contents).collect()
    }

    /// Removes the payloads of these `entries`.
    pub(crate) fn remove(&self, contents: u64, entries: &Range<u64>) -> io::Result<()> {
        let is_meant =
            |group: &u64| (entries.start / GROUP_ENTRIES..entries.end.div_ceil(GROUP_ENTRIES)).contains(group);
        for (number, group) in numbered(&self.of_machine(contents)).filter(|it| !entries.is_empty() && is_meant(&it.0))
        {
            for (_, file) in numbered(&group).filter(|(index, _)| entries.contains(index)) {
                fs::remove_file(file)?;
            }
            if number < entries.end / GROUP_ENTRIES {
                let _ = fs::remove_dir(group); // it may have earlier entries
            }
        }
        Ok(())
    }

    pub(crate) fn remove_machine(&self, contents: u64) -> io::Result<()> {
        fs::remove_dir_all(self.of_machine(contents))
    }
}

/// The payloads of this host's member, as its node reads them.
#[derive(Debug)]
pub struct OwnPayloads(Arc<Files>);

impl OwnPayloads {
    /// Those of the member with this `archive`.
    #[must_use]
    pub fn beside(archive: &Path) -> OwnPayloads {
        OwnPayloads(Arc::new(Files::beside(archive)))
    }

    /// Reads the entry that `stub` names, if it is a stub. The caller must check the entry.
    #[must_use]
    pub fn read(&self, stub: &[u8]) -> Option<impl Future<Output = Option<Vec<u8>>> + use<>> {
        let (name, files) = (Name::in_stub(stub)?, Arc::clone(&self.0));
        let arrived = async move {
            loop {
                let files = Arc::clone(&files);
                match spawn_blocking(move || files.read_unchecked(&name)).await.ok()? {
                    None => sleep(LOOK_EVERY).await,
                    entry => return entry,
                }
            }
        };
        Some(async { timeout(ARRIVES_WITHIN, arrived).await.ok()? })
    }
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// What `directory` has, by the numbers with which the names begin.
fn numbered(directory: &Path) -> impl Iterator<Item = (u64, PathBuf)> + use<> {
    let number = |file: &fs::DirEntry| u64::from_str_radix(file.file_name().to_str()?.split('-').next()?, 16).ok();
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    files.filter_map(move |file| Some((number(&file)?, file.path())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_reads_only_a_whole_payload_and_does_not_wait_for_ever() {
        let directory = tempfile::tempdir().unwrap();
        let own = OwnPayloads::beside(&directory.path().join("archive"));
        let name = Name::of(7, Index(1), b"entry");
        assert!(own.read(b"QLOG").is_none());
        own.0.write(&name, b"ent").unwrap();
        assert_eq!(own.read(&name.stub()).unwrap().await, None);
        own.0.write(&name, b"entry").unwrap();
        // A busy host may miss the time limit.
        let read = async { while own.read(&name.stub()).unwrap().await.as_deref() != Some(b"entry") {} };
        timeout(Duration::from_secs(60), read).await.unwrap();
    }

    #[test]
    fn a_torn_file_counts_as_missing_and_only_the_named_entries_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let (files, indexes) = (
            Files::beside(&directory.path().join("archive")),
            [1, 1023, 1024, 2050, 2051],
        );
        let name = |index| Name::of(7, Index(index), b"entry");
        for index in indexes {
            files.write(&name(index), b"entry").unwrap();
        }
        assert_eq!(Name::in_stub(&name(1).stub()), Some(name(1)));
        for torn in [&b"ent"[..], b"ent\0\0"] {
            fs::write(files.place(&name(1)).0, torn).unwrap();
            assert_eq!(files.read(&name(1)), None);
        }
        files.write(&name(1), b"entry").unwrap();
        files.remove(7, &(2..2051)).unwrap();
        assert_eq!(
            indexes.map(|it| files.read(&name(it)).is_some()),
            [true, false, false, false, true]
        );
        assert_eq!((files.machines(), numbered(&files.of_machine(7)).count()), (vec![7], 2));
        files.remove_machine(7).unwrap();
        files.write(&name(1), b"entry").unwrap();
    }
}
