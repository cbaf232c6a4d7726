//! Copies one checkpoint: all of it, or what has changed since the one before.

use machine::state::parts::BLOCK_BYTES;
use quorate_protocol::log::{Index, LogError};
use quorate_store::transfer::{At, Changed, Stopped, store_whole};
use quorate_store::{Header, STORING, Store};

use super::{MoveError, Mover};

/// Makes the agreed checkpoint at `index` the target's newest, which is `base` until then.
pub(super) async fn copy(
    mover: &Mover<'_>,
    base: Option<Index>,
    index: Index,
    copied: &impl Fn(u64),
) -> Result<(), MoveError> {
    let written = write(mover, base, index, copied).await;
    let is_kept = mover.source.header(index).await.map_err(MoveError::Source)?.is_some();
    if is_kept { written } else { Err(MoveError::Outrun) }
}

async fn write(mover: &Mover<'_>, base: Option<Index>, index: Index, copied: &impl Fn(u64)) -> Result<(), MoveError> {
    let Mover { source, target, .. } = *mover;
    let header = source.header(index).await.map_err(MoveError::Source)?;
    let changed = Changed::since(At(source, index), base)
        .await
        .map_err(MoveError::Source)?;
    let header = Header {
        state: STORING,
        blocks: changed.count,
        ..header.ok_or(MoveError::Outrun)?
    };
    let stored = store_whole(target, (&header, base), changed, |blocks| {
        copied(blocks * BLOCK_BYTES as u64)
    });
    stored.await.map_err(|why| match why {
        Stopped::Source(error) => MoveError::Source(error),
        Stopped::Damaged(what) => MoveError::Source(LogError::Damaged {
            index,
            what: format!("its checkpoint: {what}"),
        }),
        Stopped::Target(error) => MoveError::Target(error),
        Stopped::Contended => MoveError::Contended,
    })
}
