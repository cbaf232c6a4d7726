//! A directory of backups as the target of a transfer.

use std::collections::BTreeMap;

use machine::state::parts::{BLOCK_BYTES, ZERO_BLOCK};
use quorate_store::Place;
use quorate_store::transfer::{Block, Target};

use super::BackupError;
use super::chunks::{CHUNK_BLOCKS, Chunk, Chunks};
use super::manifest::Checkpoint;

pub(super) struct Chunked<'a, F> {
    chunks: &'a Chunks,
    checkpoint: Checkpoint,
    /// Is told of further bytes.
    read: F,
    /// Those of the present window.
    contents: BTreeMap<Place, Vec<u8>>,
    is_whole: bool,
}

/// The space of a block, and the position of its chunk there.
fn chunk_of(place: &Place) -> (i64, i64) {
    (place.space, place.number / i64::from(CHUNK_BLOCKS))
}

/// The chunks of `window` without their contents, each with its blocks.
fn chunks_in(window: &[Place]) -> impl Iterator<Item = (Chunk, &[Place])> {
    window
        .chunk_by(|it, next| chunk_of(it) == chunk_of(next))
        .map(|places| {
            let listed = |place: &Place| ((place.number % i64::from(CHUNK_BLOCKS)) as u8, place.hash);
            let (blocks, contents) = (places.iter().map(listed).collect(), Vec::new());
            (Chunk { blocks, contents }, places)
        })
}

impl<'a, F> Chunked<'a, F> {
    /// `checkpoint` has no blocks yet.
    pub(super) fn new(chunks: &'a Chunks, checkpoint: Checkpoint, read: F) -> Self {
        Chunked {
            chunks,
            checkpoint,
            read,
            contents: BTreeMap::new(),
            is_whole: true,
        }
    }

    /// `None`: the source has lacked some blocks.
    pub(super) fn finish(self) -> Option<Checkpoint> {
        self.is_whole.then_some(self.checkpoint)
    }
}

impl<F: Fn(u64)> Target for Chunked<'_, F> {
    type Error = BackupError;
    const WINDOW: usize = 1;
    const AT_ONCE: usize = CHUNK_BLOCKS as usize;

    async fn lacks(&mut self, window: &[Place]) -> Result<Vec<usize>, BackupError> {
        let (mut lacking, mut first) = (Vec::new(), 0);
        for (chunk, places) in chunks_in(window) {
            if !self.chunks.has(&chunk.id()) {
                lacking.extend((first..first + places.len()).filter(|at| window[*at].hash != ZERO_BLOCK));
            }
            first += places.len();
        }
        Ok(lacking)
    }

    async fn put(&mut self, blocks: Vec<Block>) -> Result<bool, BackupError> {
        self.contents.extend(blocks.into_iter().map(|it| (it.place, it.bytes)));
        Ok(true)
    }

    async fn place(&mut self, window: Vec<Place>) -> Result<bool, BackupError> {
        let contents = std::mem::take(&mut self.contents);
        for (mut chunk, places) in chunks_in(&window) {
            let (id, (space, position)) = (chunk.id(), chunk_of(&places[0]));
            let filled = places.iter().filter(|place| place.hash != ZERO_BLOCK);
            let filled: Option<Vec<&[u8]>> = filled.map(|place| contents.get(place).map(Vec::as_slice)).collect();
            match filled {
                _ if self.chunks.has(&id) => {}
                Some(filled) => {
                    chunk.contents = filled.concat();
                    self.chunks.put(&chunk)?;
                }
                None => self.is_whole = false,
            }
            self.checkpoint.chunks.push((space, position, id));
        }
        self.checkpoint.blocks += window.len() as u64;
        (self.read)((window.len() * BLOCK_BYTES) as u64);
        Ok(true)
    }

    /// The node has reused the block's slot. The next pass then needs only the chunks that this one has not written.
    fn does_without(&mut self) -> bool {
        true
    }
}
