//! Writes a snapshot to a store, in small statements with pauses, and removes data that no checkpoint needs any more.
//!
//! Contents stay in the store when an upload is given up, and no upload sends what the store has. So the next one goes on where
//! that one stopped, whichever node it comes from.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::{Duration, Instant};

use machine::state::parts::{Space, ZERO_BLOCK};
use quorate_protocol::log::{Index, LogError, NodeId};
use quorate_store::checkpoints::{Content, Header, Place, Store, WHOLE, space_of};
use quorate_store::{Removal, Retention};

use super::snapshot::Snapshot;

/// Blocks in a statement: 1 MiB before compression.
pub(crate) const BLOCKS_AT_ONCE: usize = 256;
/// Places in a statement.
pub(crate) const PLACES_AT_ONCE: usize = 4096;
/// So many contents are put into the order of their hashes before they are stored. Otherwise each one changes a page of its own in
/// each of the database's indexes, which is many times its own size.
pub(crate) const SORTED_CONTENTS: usize = 1 << 18;
/// Places also have indexes by number, which this order scatters. With this many, both kinds cost about the same.
pub(crate) const SORTED_PLACES: usize = 1 << 16;
/// Blocks read at once, with their contents.
const BLOCKS_READ: u32 = 512;
/// Level of compression: the fastest; blocks are mostly code and heaps.
pub(crate) const ZSTD_LEVEL: i32 = 1;

/// Stores `snapshot`, as `me`. Returns false if another node stores a different one, or if the base of this snapshot is not
/// the newest checkpoint (see [`is_base_lost`]). A snapshot that is already complete counts as stored: this node restarted
/// before it could report that.
///
/// A snapshot without a base contains everything, so it can follow any checkpoint.
///
/// # Errors
/// The database.
pub async fn store_snapshot(store: &impl Store, me: NodeId, snapshot: &Snapshot) -> Result<bool, LogError> {
    store_at_pace(store, me, snapshot, tokio::time::sleep).await
}

/// The same, with pauses: `rest` waits for the time it is given.
///
/// # Errors
/// The database.
pub async fn store_at_pace<R: Future<Output = ()>>(
    store: &impl Store,
    me: NodeId,
    snapshot: &Snapshot,
    rest: impl Fn(Duration) -> R,
) -> Result<bool, LogError> {
    let (base, cleared) = match snapshot.base {
        Some(base) => (Some(base), Vec::new()),
        None => newest_before(store, snapshot, &rest).await?,
    };
    let header = Header {
        index: snapshot.index,
        state: quorate_store::STORING,
        uploader: me,
        at_ns: snapshot.at_ns,
        digest: snapshot.digest,
        description: zstd::bulk::compress(&snapshot.description, ZSTD_LEVEL).map_err(uncompressed)?,
        blocks: (snapshot.places.len() + snapshot.lent.len() + cleared.len()) as u64,
        bytes: snapshot.bytes() + snapshot.log_bytes,
    };
    if !store.begin(&header, base).await? {
        let there = store.header(snapshot.index).await?;
        return Ok(there.is_some_and(|there| there.state >= WHOLE && there.digest == snapshot.digest));
    }
    let mut blocks = snapshot.blocks().map(|(place, filled)| (place.hash, filled));
    while let Some(sorted) = next_sorted(&mut blocks, SORTED_CONTENTS, |(hash, _)| *hash) {
        for some in sorted.chunks(BLOCKS_AT_ONCE) {
            let begun = Instant::now();
            if !store_contents(store, snapshot.index, some, |filled| Ok::<_, LogError>(filled.bytes())).await? {
                return Ok(false);
            }
            rest(begun.elapsed()).await;
        }
    }
    let mut places = snapshot.places().copied().chain(cleared);
    while let Some(sorted) = next_sorted(&mut places, SORTED_PLACES, |place| place.hash) {
        for some in sorted.chunks(PLACES_AT_ONCE) {
            let begun = Instant::now();
            if !store.put_places(snapshot.index, snapshot.digest, some.to_vec()).await? {
                return Ok(false);
            }
            rest(begun.elapsed()).await;
        }
    }
    store.put_readable(snapshot.index, snapshot.readable.clone()).await?;
    store.raise(snapshot.index, WHOLE).await
}

/// The next `count` of `items`, in the order of their hashes; `None`: there are no more.
pub(crate) fn next_sorted<T>(
    items: &mut impl Iterator<Item = T>,
    count: usize,
    hash: impl Fn(&T) -> [u8; 32],
) -> Option<Vec<T>> {
    let mut some: Vec<T> = items.take(count).collect();
    some.sort_unstable_by_key(hash);
    (!some.is_empty()).then_some(some)
}

/// Stores the contents of at most [`BLOCKS_AT_ONCE`] `blocks`, known by their hashes, for the checkpoint at `index`. Only those that the
/// store lacks are `read`. False: see [`Store::put_contents`].
pub(crate) async fn store_contents<'a, B: Copy, E: From<LogError>>(
    store: &impl Store,
    index: Index,
    blocks: &[([u8; 32], B)],
    read: impl Fn(B) -> Result<Cow<'a, [u8]>, E>,
) -> Result<bool, E> {
    let mut lacking: BTreeMap<[u8; 32], B> = blocks.iter().copied().collect();
    for hash in store.reuse(index, lacking.keys().copied().collect()).await? {
        lacking.remove(&hash);
    }
    if lacking.is_empty() {
        return Ok(true);
    }
    let mut compressor = zstd::bulk::Compressor::new(ZSTD_LEVEL).map_err(uncompressed)?;
    let mut contents = Vec::with_capacity(lacking.len());
    for (hash, block) in lacking {
        let data = compressor.compress(&read(block)?).map_err(uncompressed)?;
        contents.push(Content { hash, data });
    }
    Ok(store.put_contents(index, contents).await?)
}

fn uncompressed(error: std::io::Error) -> LogError {
    LogError::Unavailable(format!("compression failed: {error}"))
}

/// The newest agreed checkpoint before `snapshot`, which contains everything; and the places that hold something there but
/// nothing in `snapshot`, as zeroes.
async fn newest_before<R: Future<Output = ()>>(
    store: &impl Store,
    snapshot: &Snapshot,
    rest: &impl Fn(Duration) -> R,
) -> Result<(Option<Index>, Vec<Place>), LogError> {
    let agreed = store.agreed().await?;
    let before = agreed.iter().rev().find(|header| header.index < snapshot.index);
    let Some(base) = before.map(|header| header.index) else {
        return Ok((None, Vec::new()));
    };
    // A block that was written to a disk stays among the written ones.
    let in_memory = |place: &Place| space_of(place.space) == Some(Space::Memory);
    let brought = snapshot.places().filter(|place| in_memory(place));
    let brought: BTreeSet<_> = brought.map(|place| place.number).collect();
    let (mut after, mut cleared) = (None, Vec::new());
    loop {
        let begun = Instant::now();
        let blocks = store.blocks(base, after, BLOCKS_READ).await?;
        let Some(last) = blocks.iter().rfind(|block| in_memory(&block.place)) else {
            return Ok((Some(base), cleared));
        };
        after = Some((last.place.space, last.place.number));
        let filled = blocks
            .iter()
            .filter(|block| in_memory(&block.place) && block.place.hash != ZERO_BLOCK);
        let gone = filled.filter(|block| !brought.contains(&block.place.number));
        cleared.extend(gone.map(|block| Place {
            hash: ZERO_BLOCK,
            ..block.place
        }));
        rest(begun.elapsed()).await;
    }
}

/// Whether `snapshot` could not be stored because its base, which the log counts as stored, is not in the database: somebody
/// deleted it, or the database lost it. Then only a snapshot without a base can be stored.
///
/// # Errors
/// The database.
pub async fn is_base_lost(store: &impl Store, snapshot: &Snapshot) -> Result<bool, LogError> {
    is_lost(store, snapshot.base).await
}

/// The same of the newest checkpoint that the log counts as stored.
#[doc(hidden)]
pub async fn is_lost(store: &impl Store, base: Option<Index>) -> Result<bool, LogError> {
    let Some(base) = base else { return Ok(false) };
    let agreed = store.agreed().await?;
    if agreed.last().is_some_and(|newest| newest.index >= base) {
        return Ok(false); // others have stored later ones
    }
    Ok(store.header(base).await?.is_none_or(|header| header.state < WHOLE))
}

/// Removes data that no retained checkpoint needs, in at most `pages_max` pages; `evicted`: see [`Retention::oldest`];
/// `rest` waits for the time it is given. Returns true if nothing is left to remove.
///
/// # Errors
/// The database.
pub async fn retire<R: Future<Output = ()>>(
    store: &impl Store,
    retention: Retention,
    evicted: &[Index],
    removal: &mut Removal,
    pages_max: usize,
    rest: impl Fn(Duration) -> R,
) -> Result<bool, LogError> {
    let agreed = store.agreed().await?;
    match retention.oldest(&agreed, evicted) {
        Some(oldest) => removal.run(store, oldest, pages_max, rest).await,
        None => Ok(true),
    }
}
