//! Writes a snapshot to a store, in small statements with pauses, and removes data that no checkpoint needs any more.
//!
//! Contents stay in the store when an upload is given up, and no upload sends what the store has. So the next one goes on where
//! that one stopped, whichever node it comes from.

use std::collections::BTreeSet;
use std::future::Future;
use std::time::{Duration, Instant};

use machine::state::parts::{Space, ZERO_BLOCK};
use quorate_protocol::log::{Index, LogError, NodeId};
use quorate_store::checkpoints::{Header, Place, Store, WHOLE, space_of};
use quorate_store::transfer::{Stopped, Upload, ZSTD_LEVEL, transfer};
use quorate_store::{AnyLog, Removal, Retention};

use super::draft::Draft;
use super::source::Blocks;

/// Blocks read at once, with their contents.
const BLOCKS_READ: u32 = 512;

/// Stores `draft`, as `me`. Returns false if another node stores a different one, or if the base of this draft is not
/// the newest checkpoint (see [`is_base_lost`]). A draft that is already complete counts as stored: this node restarted
/// before it could report that.
///
/// A draft without a base contains everything, so it can follow any checkpoint.
///
/// # Errors
/// The database.
pub async fn store_draft(store: &impl Store, me: NodeId, draft: &Draft) -> Result<bool, LogError> {
    store_at_pace(store, me, draft, tokio::time::sleep).await
}

/// The same, with pauses: `rest` waits for the time it is given.
///
/// # Errors
/// The database.
pub async fn store_at_pace<R: Future<Output = ()>>(
    store: &impl Store,
    me: NodeId,
    draft: &Draft,
    rest: impl Fn(Duration) -> R,
) -> Result<bool, LogError> {
    let (base, cleared) = match draft.base {
        Some(base) if store.lacks_blocks(base).await? => return Ok(false),
        Some(base) => (Some(base), Vec::new()),
        None => newest_before(store, draft, &rest).await?,
    };
    let header = header(me, draft, cleared.len())?;
    if !store.begin(&header, base).await? {
        let there = store.header(draft.index).await?;
        return Ok(there.is_some_and(|there| there.state >= WHOLE && there.digest == draft.digest));
    }
    let mut upload = Upload {
        store,
        index: draft.index,
        digest: draft.digest,
        rest,
        done: drop::<u64>,
    };
    match transfer(Blocks::of(draft, cleared), &mut upload).await {
        Err(Stopped::Target(error)) => return Err(error),
        Err(_) => return Ok(false),
        Ok(()) => {}
    }
    store.put_readable(draft.index, draft.readable.clone()).await?;
    store.raise(draft.index, WHOLE).await
}

/// The draft brings so many `further` blocks.
fn header(uploader: NodeId, draft: &Draft, further: usize) -> Result<Header, LogError> {
    let description = zstd::bulk::compress(&draft.description, ZSTD_LEVEL);
    Ok(Header {
        index: draft.index,
        state: quorate_store::STORING,
        uploader,
        at_ns: draft.at_ns,
        digest: draft.digest,
        description: description.map_err(|error| LogError::Unavailable(format!("compression failed: {error}")))?,
        blocks: (draft.places.len() + draft.lent.len() + further) as u64,
        bytes: draft.bytes() + draft.log_bytes,
    })
}

/// Like [`store_draft`] where each node keeps the blocks in its own copy.
///
/// # Errors
/// Too few hosts have it.
pub async fn confirm_copies(store: &AnyLog, me: NodeId, draft: &Draft) -> Result<bool, LogError> {
    let header = header(me, draft, 0)?;
    store.confirm_copies((&header, &draft.readable), draft.base).await
}

/// The newest agreed checkpoint before `draft`, which contains everything; and the places that hold something there but
/// nothing in `draft`, as zeroes.
async fn newest_before<R: Future<Output = ()>>(
    store: &impl Store,
    draft: &Draft,
    rest: &impl Fn(Duration) -> R,
) -> Result<(Option<Index>, Vec<Place>), LogError> {
    let agreed = store.agreed().await?;
    let before = agreed.iter().rev().find(|header| header.index < draft.index);
    let Some(base) = before.map(|header| header.index) else {
        return Ok((None, Vec::new()));
    };
    if store.lacks_blocks(base).await? {
        return Ok((Some(base), Vec::new()));
    }
    // A block that was written to a disk stays among the written ones.
    let in_memory = |place: &Place| space_of(place.space) == Some(Space::Memory);
    let brought = draft.places().filter(|place| in_memory(place));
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

/// Whether `draft` could not be stored because its base, which the log counts as stored, is not in the database: somebody
/// deleted it, or the database lost it. Then only a draft without a base can be stored.
///
/// # Errors
/// The database.
pub async fn is_base_lost(store: &impl Store, draft: &Draft) -> Result<bool, LogError> {
    cannot_follow(store, draft.base, false).await
}

/// Whether the next checkpoint cannot build on `base`. It needs the blocks of that in the store, unless its own stay `on_nodes`.
pub async fn cannot_follow(store: &impl Store, base: Option<Index>, on_nodes: bool) -> Result<bool, LogError> {
    match base {
        Some(base) if !on_nodes && store.lacks_blocks(base).await? => Ok(true),
        _ => is_lost(store, base).await,
    }
}

/// The same of the newest checkpoint that the log counts as stored.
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
