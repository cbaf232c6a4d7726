//! One backup: the magic "QBAK", a byte with the format's version, postcard, and the BLAKE3 of all that.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use quorate_protocol::log::signing::PublicKey;
use quorate_protocol::log::{AgreedTime, Index};
use serde::{Deserialize, Serialize};

use super::chunks::{Hash, NEW_MANIFEST};
use super::{BackupError, at, damaged, medium};

const MAGIC: &[u8] = b"QBAK";
const FORMAT: u8 = 1;
/// A manifest is read into memory. So many bytes name the chunks of 6 TB.
const BYTES_MAX: u64 = 1 << 30;

/// A file, or other bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// What the backup's maker has called it.
    pub name: String,
    /// Its length.
    pub bytes: u64,
    /// While this stays, the file is not read again: a part of its digest, or without one, its inode and the time of its last change.
    pub(super) identity: Option<(u64, i64)>,
    /// By their positions; those that are all zero are left out.
    pub(super) chunks: Vec<(u64, Hash)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    pub digest: [u8; 32],
    /// Compressed, as in a store.
    pub description: Item,
    pub blocks: u64,
    /// By their spaces and positions.
    pub chunks: Vec<(i64, i64, Hash)>,
}

/// What a backup has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The machine's name.
    pub machine: String,
    /// The node that it was taken from.
    pub node: String,
    /// The keys with which the nodes have signed its entries.
    pub keys: Vec<Vec<PublicKey>>,
    /// The machine is as it was after this entry.
    pub entry: Index,
    /// Agreed time there.
    pub time: AgreedTime,
    /// Settings, secrets and the guest's files.
    pub files: Vec<Item>,
    /// The log's first entry, that of the checkpoint, and all that follow. Each is the length of a row, in four bytes, and the row.
    pub(super) log: Item,
    pub(super) checkpoint: Option<Checkpoint>,
}

impl Manifest {
    /// The bytes that a restore writes, if no blocks are equal.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.chunks().count() as u64 * super::CHUNK_BYTES
    }

    pub(super) fn chunks(&self) -> impl Iterator<Item = &Hash> {
        let description = self.checkpoint.iter().map(|checkpoint| &checkpoint.description);
        let items = self.files.iter().chain([&self.log]).chain(description);
        let of_blocks = self.checkpoint.iter().flat_map(|it| &it.chunks).map(|(.., id)| id);
        items.flat_map(|item| &item.chunks).map(|(_, id)| id).chain(of_blocks)
    }

    pub(super) fn read(path: &Path) -> Result<Manifest, BackupError> {
        check_length(path, fs::metadata(path).map_err(at(path))?.len())?;
        let bytes = fs::read(path).map_err(at(path))?;
        let checked = bytes
            .split_last_chunk::<32>()
            .filter(|(body, hash)| blake3::hash(body) == **hash);
        match checked.and_then(|(body, _)| body.strip_prefix(MAGIC)?.split_first()) {
            Some((&FORMAT, rest)) => postcard::from_bytes(rest).map_err(|error| damaged(path, error)),
            Some((format, _)) => Err(damaged(
                path,
                format!("it has format {format}, which needs a later version of quorate"),
            )),
            None => Err(damaged(path, "this file is damaged")),
        }
    }

    pub(super) fn write(&self, path: &Path) -> Result<(), BackupError> {
        let bytes = postcard::to_extend(self, [MAGIC, &[FORMAT]].concat()).expect("a vector takes every byte");
        check_length(path, (bytes.len() + blake3::OUT_LEN) as u64)?;
        let new = path.with_file_name("incoming").join(NEW_MANIFEST);
        medium::confirm(
            &new,
            medium::write(&new, &[&bytes[..], blake3::hash(&bytes).as_bytes()].concat())?,
        )?;
        fs::rename(&new, path).map_err(at(path))?;
        medium::sync_directory(&path.with_file_name("."))
    }

    /// Whether the file at `path` begins like one.
    pub(super) fn is_at(path: &Path) -> bool {
        let mut start = [0; MAGIC.len()];
        path.is_file()
            && File::open(path)
                .and_then(|mut file| file.read_exact(&mut start))
                .is_ok()
            && start == MAGIC
    }
}

fn check_length(path: &Path, bytes: u64) -> Result<(), BackupError> {
    match bytes > BYTES_MAX {
        true => Err(damaged(path, "it exceeds 1 GiB, and a backup can have at most 6 TB")),
        false => Ok(()),
    }
}
