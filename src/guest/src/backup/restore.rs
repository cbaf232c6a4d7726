//! Reads a backup: its files, and its machine into a store.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use machine::state::parts::BLOCK_BYTES;
use quorate_protocol::log::signing::PublicKeys;
use quorate_protocol::log::{Entry, Index, Lease, Log, NodeId, Row};
use quorate_store::checkpoints::unpack;
use quorate_store::heartbeats::Heartbeats;
use quorate_store::transfer::{Local, store_whole};
use quorate_store::{AnyLog, Header, Restore, STORING};

use super::chunks::CHUNK_BYTES;
use super::manifest::Checkpoint;
use super::{BackupError, Backups, Item, Manifest, at, damaged};
use crate::copy::Reached;
use crate::recovery::{accept_loss, mend, take_in, take_lease};
use crate::state::Guest;

impl Backups {
    /// The pieces of `item`, in order, also those that are zero.
    fn pieces<'a>(&'a self, item: &'a Item) -> impl Iterator<Item = Result<Vec<u8>, BackupError>> + 'a {
        (0..item.bytes.div_ceil(CHUNK_BYTES)).map(move |position| {
            let mut bytes = item.piece(&self.chunks, position)?;
            bytes.truncate((item.bytes - position * CHUNK_BYTES).min(CHUNK_BYTES) as usize);
            Ok(bytes)
        })
    }

    /// All of a short `item`.
    ///
    /// # Errors
    /// A chunk is damaged.
    pub fn read(&self, item: &Item) -> Result<Vec<u8>, BackupError> {
        Ok(self.pieces(item).collect::<Result<Vec<_>, _>>()?.concat())
    }

    /// Writes `item` to the file at `path`, with holes. `wrote` is told of further bytes.
    ///
    /// # Errors
    /// A chunk is damaged, or the file cannot be written.
    pub fn extract(&self, item: &Item, path: &Path, wrote: impl Fn(u64)) -> Result<(), BackupError> {
        let file = File::create(path).map_err(at(path))?;
        for (position, id) in &item.chunks {
            for (block, _, contents) in self.chunks.get(id)?.filled() {
                let start = position.saturating_mul(CHUNK_BYTES) + u64::from(block) * BLOCK_BYTES as u64;
                file.write_all_at(contents, start).map_err(at(path))?;
            }
            wrote(CHUNK_BYTES);
        }
        file.set_len(item.bytes)
            .and_then(|()| file.sync_all())
            .map_err(at(path))
    }

    /// The log of `manifest`. It ends early if a chunk is damaged.
    pub(super) fn entries<'a>(&'a self, manifest: &'a Manifest) -> impl Iterator<Item = Entry> + 'a {
        let mut bytes = self.pieces(&manifest.log).map_while(Result::ok).flatten();
        std::iter::from_fn(move || {
            let length = u32::from_le_bytes([bytes.next()?, bytes.next()?, bytes.next()?, bytes.next()?]);
            let row: Vec<u8> = bytes.by_ref().take(length as usize).collect();
            let (index, term, id, entry) = postcard::from_bytes(&row).ok()?;
            Entry::decode(&Row { index, term, id, entry }).ok()
        })
    }

    /// The first entry, the entry from which the log goes on without a gap, and the last one.
    pub(super) fn ends(&self, manifest: &Manifest) -> Result<[Entry; 3], BackupError> {
        let incomplete = |what: String| damaged(&self.path, format!("the log of the backup {what}"));
        let (mut entries, keys) = (self.entries(manifest), PublicKeys(manifest.keys.clone()));
        let genesis = entries.next().ok_or_else(|| incomplete("is missing".into()))?;
        let first = match manifest.checkpoint {
            Some(_) => entries
                .next()
                .ok_or_else(|| incomplete("lacks the checkpoint's entry".into()))?,
            None => genesis.clone(),
        };
        let mut last = first.clone();
        for entry in entries {
            let wrong = |error: &dyn ToString| {
                incomplete(format!("has a wrong entry {}: {}", entry.index.0, error.to_string()))
            };
            entry.follows(&last).map_err(|error| wrong(&error))?;
            keys.check_entry(&genesis.chain.0, &entry)
                .map_err(|error| wrong(&error))?;
            last = entry;
        }
        match last.index == manifest.entry {
            true => Ok([genesis, first, last]),
            false => Err(incomplete(format!("is damaged after entry {}", last.index.0))),
        }
    }

    pub(super) fn check_log(&self, manifest: &Manifest) -> Result<(), BackupError> {
        self.ends(manifest).map(drop)
    }

    /// Writes the machine of `manifest` into `store`, in which no node has run. After an interruption it is written again. `wrote` is
    /// told of further bytes.
    ///
    /// # Errors
    /// See [`BackupError`].
    pub async fn restore(&self, manifest: &Manifest, store: &AnyLog, wrote: impl Fn(u64)) -> Result<(), BackupError> {
        let [genesis, first, last] = self.ends(manifest)?;
        if store.genesis(genesis.to_row_again()).await?.id != genesis.id || !store.heartbeats().await?.is_empty() {
            return Err(BackupError::Occupied);
        }
        let done = |is_done: bool| is_done.then_some(()).ok_or(BackupError::Occupied);
        // A host that still has a newer copy of the machine gives it up.
        let reached = Reached::default().after(&last);
        accept_loss(store, &reached).await?;
        let claim = take_lease(store, NodeId(0), Lease::RECOVERING).await?;
        let claim = claim.ok_or(BackupError::Occupied)?;
        store.clear_in(claim).await?;
        if let Some(checkpoint) = &manifest.checkpoint {
            self.restore_checkpoint(manifest, (checkpoint, &first), store, wrote)
                .await?;
            store.put_row(first.to_row_again()).await?;
        }
        done(mend(store, &first, &reached, self.entries(manifest)).await? == last.index)?;
        done(take_in(store, claim, NodeId(0), 0).await?.is_some())
    }

    async fn restore_checkpoint(
        &self,
        manifest: &Manifest,
        (checkpoint, entry): (&Checkpoint, &Entry),
        store: &AnyLog,
        wrote: impl Fn(u64),
    ) -> Result<(), BackupError> {
        let (index, digest): (Index, _) = (entry.index, checkpoint.digest);
        let header = Header {
            index,
            state: STORING,
            uploader: NodeId(0),
            at_ns: entry.grant.until.0,
            digest,
            description: self.read(&checkpoint.description)?,
            blocks: checkpoint.blocks,
            bytes: checkpoint.blocks * BLOCK_BYTES as u64,
        };
        let description = unpack(&header.description).map_err(|what| damaged(&self.path, what))?;
        let cluster_state = Guest::cluster_state_in(&description).map_err(|error| damaged(&self.path, error))?;
        for (node, _) in (0..).map(NodeId).zip(&manifest.keys) {
            store
                .raise_incarnation(node, cluster_state.marks().incarnation(node))
                .await?;
        }
        let blocks = checkpoint
            .chunks
            .iter()
            .flat_map(|&(space, position, id)| match self.chunks.get(&id) {
                Ok(chunk) => Vec::from_iter(chunk.placed(space, position).map(Ok)),
                Err(error) => vec![Err(error)],
            });
        let wrote = |blocks| wrote(blocks * BLOCK_BYTES as u64);
        let stored = store_whole(store, (&header, None), Local::with_contents(blocks), wrote).await;
        stored.map_err(|why| why.into_error(|what| damaged(&self.path, what), BackupError::Occupied))
    }
}
