//! Proves that a node would load a backup: its files have the identities that the log names, and its blocks give the voted digest.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use diskimage::Contents;
use machine::state::parts::{BLOCK_BYTES, Hashed};
use quorate_protocol::log::signing::PublicKeys;
use quorate_protocol::log::{Entry, Index, Input, Payload};
use quorate_store::checkpoints::unpack;
use quorate_store::{Place, space_of};

use super::chunks::{CHUNK_BYTES, Chunks};
use super::{BackupError, Backups, Item, Manifest, damaged};
use crate::files::images::{GuestFiles, networks};
use crate::files::opener::{Opener, Survey, read_by_pieces};
use crate::files::unpacked::temporary_directory;
use crate::settings::Cluster;
use crate::state::GuestAssembly;

/// Of the disks in a directory, which its backups share.
pub(super) type Surveys = Arc<Mutex<BTreeMap<[u8; 32], Survey>>>;

/// Checks the blocks at these `places`, and the compressed `description`, against the checkpoint that they should be.
pub(super) fn check_digest(
    (cluster, files, genesis): (&Cluster, &GuestFiles, &Entry),
    (index, digest, description): (Index, [u8; 32], &[u8]),
    places: impl Iterator<Item = Result<Place, String>>,
) -> Result<(), String> {
    let misfit = |error: &dyn ToString| format!("its checkpoint makes no guest with its files: {}", error.to_string());
    let assembly = GuestAssembly::new(
        &files.definition(cluster, genesis),
        &networks(cluster),
        &unpack(description).map_err(|error| error.to_string())?,
    );
    let (mut assembly, mut hashed) = (assembly.map_err(|error| misfit(&error))?, Hashed::default());
    for place in places {
        let Place { space, number, hash } = place?;
        let space = space_of(space).ok_or("its checkpoint names an unknown disk")?;
        hashed
            .put(assembly.machine(), (space, number.cast_unsigned()), hash)
            .map_err(|error| misfit(&error))?;
    }
    let found = assembly.digest(hashed).map_err(|error| misfit(&error))?;
    let differs = || "its checkpoint is not the state that the nodes have voted for".to_owned();
    ((found.index, found.digest) == (index, digest))
        .then_some(())
        .ok_or_else(differs)
}

impl Backups {
    /// Checks that a node has signed the checkpoint's digest in the backup's log, and that this log is whole.
    pub(super) fn check_votes(&self, manifest: &Manifest) -> Result<[Entry; 2], BackupError> {
        let ([genesis, first, _], keys) = (self.ends(manifest)?, PublicKeys(manifest.keys.clone()));
        let wanted = manifest
            .checkpoint
            .as_ref()
            .map(|checkpoint| (first.index, checkpoint.digest));
        let is_vote = |input: &Input| matches!(input.payload, Payload::Digest { index, digest, .. } if Some((index, digest)) == wanted);
        let has_vote = |entry: Entry| keys.signed_inputs(&genesis.chain.0, &entry).into_iter().any(is_vote);
        match wanted.is_none() || self.entries(manifest).any(has_vote) {
            true => Ok([genesis, first]),
            false => Err(damaged(&self.path, "the backup's log has no vote for its checkpoint")),
        }
    }

    /// Proves a backup whose chunks [`Backups::verify`] has found sound. Its settings are `cluster`, whose files are the items that
    /// begin with `prefix`.
    ///
    /// # Errors
    /// No node could load it.
    pub fn prove(&self, manifest: &Manifest, cluster: &Cluster, prefix: &str) -> Result<(), BackupError> {
        let ([genesis, first], wrong) = (self.check_votes(manifest)?, |what: String| damaged(&self.path, what));
        let named = |item: &Item| Some((PathBuf::from(item.name.strip_prefix(prefix)?), item.clone()));
        let opener: Arc<dyn Opener> = Arc::new(InBackup {
            directory: self.path.clone(),
            items: manifest.files.iter().filter_map(named).collect(),
            surveys: Arc::clone(&self.surveys),
        });
        let files = GuestFiles::open_by(&opener, cluster, &temporary_directory());
        let files = files.and_then(|files| files.check(cluster, &genesis).map(|()| files));
        let files = files.map_err(|error| wrong(format!("the guest's files in the backup: {error}")))?;
        let Some(checkpoint) = &manifest.checkpoint else {
            return Ok(());
        };
        let places = checkpoint
            .chunks
            .iter()
            .flat_map(|(space, position, id)| match self.chunks.list(id) {
                Ok(chunk) => Vec::from_iter(chunk.placed(*space, *position).map(|(place, _)| Ok(place))),
                Err(error) => vec![Err(error.to_string())],
            });
        let wanted = (first.index, checkpoint.digest, &self.read(&checkpoint.description)?[..]);
        check_digest((cluster, &files, &genesis), wanted, places).map_err(wrong)
    }
}

struct InBackup {
    directory: PathBuf,
    /// By the names of their files.
    items: BTreeMap<PathBuf, Item>,
    surveys: Surveys,
}

impl InBackup {
    fn item(&self, path: &Path) -> Option<&Item> {
        self.items.get(Path::new(path.file_name()?))
    }
}

impl Opener for InBackup {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn Contents>> {
        let (directory, item) = (
            self.directory.clone(),
            self.item(path).ok_or(io::ErrorKind::NotFound)?.clone(),
        );
        Ok(Arc::new(ItemReader {
            directory,
            item,
            recent: Mutex::default(),
        }))
    }

    fn digest(&self, path: &Path) -> Option<[u8; 32]> {
        let Item { bytes, chunks, .. } = self.item(path)?;
        Some(blake3::hash(&postcard::to_stdvec(&(bytes, chunks)).ok()?).into())
    }

    fn recall(&self, key: [u8; 32]) -> Option<Survey> {
        self.surveys
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&key)
            .copied()
    }

    fn remember(&self, key: [u8; 32], survey: Survey) {
        self.surveys
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(key, survey);
    }

    fn unpacks(&self) -> bool {
        false
    }
}

/// An image's tables are read in turns with its data.
const RECENT_MAX: usize = 8;

struct ItemReader {
    directory: PathBuf,
    item: Item,
    /// Chunks by their positions, the one that was used last at the end.
    recent: Mutex<Vec<(u64, Vec<u8>)>>,
}

impl Item {
    /// The bytes of its chunk at `position`. Zeroes follow its end.
    pub(super) fn piece(&self, chunks: &Chunks, position: u64) -> Result<Vec<u8>, BackupError> {
        let mut bytes = vec![0; CHUNK_BYTES as usize];
        if let Ok(at) = self.chunks.binary_search_by_key(&position, |chunk| chunk.0) {
            for (at, _, contents) in chunks.get(&self.chunks[at].1)?.filled() {
                let block = bytes.chunks_mut(BLOCK_BYTES).nth(at.into());
                block.into_iter().for_each(|block| block.copy_from_slice(contents));
            }
        }
        Ok(bytes)
    }
}

impl Contents for ItemReader {
    fn bytes(&self) -> u64 {
        self.item.bytes
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        read_by_pieces((self, CHUNK_BYTES), (offset, buffer), |offset, buffer| {
            let (position, mut recent) = (
                offset / CHUNK_BYTES,
                self.recent.lock().unwrap_or_else(PoisonError::into_inner),
            );
            let piece = match recent.iter().position(|it| it.0 == position) {
                Some(at) => recent.remove(at).1,
                None => self
                    .item
                    .piece(&Chunks::below(&self.directory), position)
                    .map_err(io::Error::other)?,
            };
            buffer.copy_from_slice(&piece[(offset % CHUNK_BYTES) as usize..][..buffer.len()]);
            if recent.len() == RECENT_MAX {
                recent.remove(0);
            }
            recent.push((position, piece));
            Ok(())
        })
    }

    fn zeroes(&self, offset: u64) -> io::Result<u64> {
        let chunks = &self.item.chunks;
        let next = chunks.get(chunks.partition_point(|chunk| chunk.0 < offset / CHUNK_BYTES));
        Ok(next
            .map_or(self.bytes(), |chunk| chunk.0.saturating_mul(CHUNK_BYTES))
            .saturating_sub(offset))
    }
}
