//! Sends the blocks of a checkpoint that is begun, in the order and the portions that cost a database least.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::future::Future;
use std::time::{Duration, Instant};

use quorate_protocol::log::{Index, LogError};
use quorate_store::checkpoints::{Content, Place, Store};

/// Contents in a statement: 1 MiB before compression.
const CONTENTS_AT_ONCE: usize = 256;
/// Hashes for which a statement looks. It commits if it finds one, and a guest's page cache has many that the store knows.
const HASHES_AT_ONCE: usize = 2048;
/// Places in a statement.
const PLACES_AT_ONCE: usize = 4096;
/// So many blocks are put into the order of their hashes before they are stored. Otherwise each one changes a page of its own in
/// each of the database's indexes, which is many times its own size.
pub(crate) const SORTED_CONTENTS: usize = 1 << 18;
/// Places also have indexes by number, which this order scatters. With this many, both kinds cost about the same.
const SORTED_PLACES: usize = 1 << 16;
/// Level of compression: the fastest; blocks are mostly code and heaps.
pub(crate) const ZSTD_LEVEL: i32 = 1;

/// The checkpoint at `index` on its way into `store`. Its methods return false if another node has given it up.
pub(crate) struct Upload<'a, S, F> {
    pub store: &'a S,
    pub index: Index,
    pub digest: [u8; 32],
    /// Is awaited after each statement, with the time that the statement took.
    pub rest: F,
}

impl<S: Store, F: Fn(Duration) -> R, R: Future<Output = ()>> Upload<'_, S, F> {
    /// Stores the contents of `blocks`, which are known by their hashes. Only those that the store lacks are `read`. `done` is told how
    /// many more of them the store has.
    pub async fn contents<'b, B: Copy, E: From<LogError>>(
        &self,
        mut blocks: impl Iterator<Item = ([u8; 32], B)>,
        read: impl Fn(B) -> Result<Cow<'b, [u8]>, E>,
        done: impl Fn(u64),
    ) -> Result<bool, E> {
        let mut compressor = zstd::bulk::Compressor::new(ZSTD_LEVEL).map_err(uncompressed)?;
        while let Some(sorted) = next_sorted(&mut blocks, SORTED_CONTENTS, |(hash, _)| *hash) {
            for asked in sorted.chunks(HASHES_AT_ONCE) {
                for some in self.lacking(asked).await?.chunks(CONTENTS_AT_ONCE) {
                    let mut contents = Vec::with_capacity(some.len());
                    for &(hash, block) in some {
                        let data = compressor.compress(&read(block)?).map_err(uncompressed)?;
                        contents.push(Content { hash, data });
                    }
                    if !self.paced(self.store.put_contents(self.index, contents)).await? {
                        return Ok(false);
                    }
                }
                done(asked.len() as u64);
            }
        }
        Ok(true)
    }

    /// Stores which block has which contents.
    pub async fn places(&self, mut places: impl Iterator<Item = Place>) -> Result<bool, LogError> {
        while let Some(sorted) = next_sorted(&mut places, SORTED_PLACES, |place| place.hash) {
            for some in sorted.chunks(PLACES_AT_ONCE) {
                let statement = self.store.put_places(self.index, self.digest, some.to_vec());
                if !self.paced(statement).await? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// One of the `sorted` blocks for each hash that the store does not know.
    async fn lacking<B: Copy>(&self, sorted: &[([u8; 32], B)]) -> Result<Vec<([u8; 32], B)>, LogError> {
        let mut blocks = sorted.to_vec();
        blocks.dedup_by_key(|(hash, _)| *hash);
        let hashes = blocks.iter().map(|(hash, _)| *hash).collect();
        let known = BTreeSet::from_iter(self.paced(self.store.reuse(self.index, hashes)).await?);
        blocks.retain(|(hash, _)| !known.contains(hash));
        Ok(blocks)
    }

    async fn paced<T>(&self, statement: impl Future<Output = Result<T, LogError>>) -> Result<T, LogError> {
        let begun = Instant::now();
        let answer = statement.await?;
        (self.rest)(begun.elapsed()).await;
        Ok(answer)
    }
}

/// The next `count` of `items`, in the order of their hashes; `None`: there are no more.
fn next_sorted<T>(items: &mut impl Iterator<Item = T>, count: usize, hash: impl Fn(&T) -> [u8; 32]) -> Option<Vec<T>> {
    let mut some: Vec<T> = items.take(count).collect();
    some.sort_unstable_by_key(hash);
    (!some.is_empty()).then_some(some)
}

pub(super) fn uncompressed(error: std::io::Error) -> LogError {
    LogError::Unavailable(format!("compression failed: {error}"))
}
