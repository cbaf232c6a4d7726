//! A store as a target. It gets the blocks in the order and the portions that cost a database least.

use std::collections::BTreeSet;
use std::future::{Future, ready};
use std::time::{Duration, Instant};

use quorate_protocol::log::{Index, LogError};

use super::{Block, Source, Stopped, Target, ZSTD_LEVEL, filled, transfer};
use crate::{AGREED, Content, Header, Place, Store, WHOLE};

/// Hashes for which a statement looks. It commits if it finds one, and a guest's page cache has many that the store knows.
const HASHES_AT_ONCE: usize = 2048;
/// Places in a statement.
const PLACES_AT_ONCE: usize = 4096;
/// Places also have indexes by number, which the order of hashes scatters. With this many, both kinds cost about the same.
const SORTED_PLACES: usize = 1 << 16;

/// The checkpoint at `index`, which is begun in `store`.
pub struct Upload<'a, S, F, D> {
    pub store: &'a S,
    pub index: Index,
    pub digest: [u8; 32],
    /// Is awaited after each statement, with the time that the statement took.
    pub rest: F,
    /// Is told how many more blocks the store has.
    pub done: D,
}

async fn paced<T, R: Future<Output = ()>>(
    statement: impl Future<Output = Result<T, LogError>>,
    rest: &impl Fn(Duration) -> R,
) -> Result<T, LogError> {
    let begun = Instant::now();
    let answer = statement.await?;
    rest(begun.elapsed()).await;
    Ok(answer)
}

impl<S: Store, F: Fn(Duration) -> R, R: Future<Output = ()>, D: FnMut(u64)> Target for Upload<'_, S, F, D> {
    type Error = LogError;
    /// They are stored in the order of their hashes. Otherwise each one changes a page of its own in each of the database's indexes,
    /// which is many times its own size.
    const WINDOW: usize = 1 << 18;
    /// 1 MiB before compression.
    const AT_ONCE: usize = 256;

    async fn lacks(&mut self, window: &[Place]) -> Result<Vec<usize>, LogError> {
        let (mut sorted, mut lacking) = (filled(window), Vec::new());
        sorted.sort_unstable_by_key(|at| window[*at].hash);
        sorted.dedup_by_key(|at| window[*at].hash);
        (self.done)((window.len() - sorted.len()) as u64);
        for asked in sorted.chunks(HASHES_AT_ONCE) {
            let hashes = Vec::from_iter(asked.iter().map(|at| window[*at].hash));
            let known = BTreeSet::from_iter(paced(self.store.reuse(self.index, hashes), &self.rest).await?);
            lacking.extend(asked.iter().filter(|at| !known.contains(&window[**at].hash)));
            (self.done)(known.len() as u64);
        }
        Ok(lacking)
    }

    async fn put(&mut self, blocks: Vec<Block>) -> Result<bool, LogError> {
        let count = blocks.len() as u64;
        let contents = pack(blocks).map_err(|error| LogError::Unavailable(format!("compression failed: {error}")))?;
        let is_stored = paced(self.store.put_contents(self.index, contents), &self.rest).await?;
        (self.done)(count);
        Ok(is_stored)
    }

    async fn place(&mut self, mut window: Vec<Place>) -> Result<bool, LogError> {
        for sorted in window.chunks_mut(SORTED_PLACES) {
            sorted.sort_unstable_by_key(|place| place.hash);
        }
        for some in window.chunks(PLACES_AT_ONCE) {
            let statement = self.store.put_places(self.index, self.digest, some.to_vec());
            if !paced(statement, &self.rest).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn pack(blocks: Vec<Block>) -> std::io::Result<Vec<Content>> {
    let mut compressor = zstd::bulk::Compressor::new(ZSTD_LEVEL)?;
    let pack = |Block { place, bytes, packed }| {
        let data = packed.map_or_else(|| compressor.compress(&bytes), Ok)?;
        Ok(Content { hash: place.hash, data })
    };
    blocks.into_iter().map(pack).collect()
}

/// Makes `header` with the blocks of `source` the newest agreed checkpoint of `store`, which is `base` until then. `done` is told how many
/// more blocks the store has.
pub async fn store_whole<S: Source>(
    store: &impl Store,
    (header, base): (&Header, Option<Index>),
    source: S,
    done: impl FnMut(u64),
) -> Result<(), Stopped<S::Error, LogError>> {
    let (index, digest, rest) = (header.index, header.digest, |_| ready(()));
    Stopped::unless(store.begin(header, base).await)?;
    let mut upload = Upload {
        store,
        index,
        digest,
        rest,
        done,
    };
    transfer(source, &mut upload).await?;
    Stopped::unless(store.raise(index, WHOLE).await)?;
    Stopped::unless(store.raise(index, AGREED).await)
}
