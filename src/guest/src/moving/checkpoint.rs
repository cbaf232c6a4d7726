//! Copies one checkpoint: all of it, or what has changed since the one before. Each block is checked against its hash.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::future::ready;

use machine::state::parts::{BLOCK_BYTES, ZERO_BLOCK};
use quorate_protocol::log::{Index, LogError};
use quorate_store::checkpoints::contents;
use quorate_store::{AGREED, AnyLog, ChangeKey, ChangedBlocks, Changes, Header, STORING, Store, StoredBlock, WHOLE};

use super::{MoveError, Mover};
use crate::checkpoint::Upload;

/// Blocks in one read: some 4 MiB.
const BLOCKS_READ: u32 = 1024;
const CHANGES_READ: u32 = 8192;
/// So many blocks are in memory, and are written in the order of their hashes.
const BLOCKS_SORTED: usize = 1 << 15;

/// The blocks that the checkpoint at `index` brings, page by page.
struct Pages<'a> {
    source: &'a AnyLog,
    base: Option<Index>,
    index: Index,
    after: ChangeKey,
}

impl Pages<'_> {
    async fn count(&self) -> Result<u64, LogError> {
        let (mut after, mut changed) = (self.after, ChangedBlocks::default());
        while let page @ [.., (index, last)] = &self.source.changes(after, self.index, CHANGES_READ).await?[..] {
            after = (*index, last.space, last.number);
            page.iter().for_each(|(_, place)| changed.add(place));
        }
        Ok(changed.count())
    }

    /// Empty at the end.
    async fn next(&mut self) -> Result<Vec<StoredBlock>, LogError> {
        if self.base.is_none() {
            let after = Some((self.after.1, self.after.2)).filter(|(space, _)| *space > i64::MIN);
            let blocks = self.source.blocks(self.index, after, BLOCKS_READ).await?;
            self.after = blocks
                .last()
                .map_or(self.after, |last| (Index(0), last.place.space, last.place.number));
            return Ok(blocks);
        }
        let changes = self.source.changes(self.after, self.index, BLOCKS_READ).await?;
        self.after = changes
            .last()
            .map_or(self.after, |(at, last)| (*at, last.space, last.number));
        let filled = changes
            .iter()
            .map(|(_, place)| *place)
            .filter(|place| place.hash != ZERO_BLOCK);
        let found = self.source.contents_at(self.index, filled.collect()).await?;
        let found: BTreeMap<_, _> = found.into_iter().map(|it| (it.hash, it.data)).collect();
        let blocks = changes.into_iter().map(|(_, place)| StoredBlock {
            place,
            data: found.get(&place.hash).cloned(),
        });
        Ok(blocks.collect())
    }
}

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
    let mut pages = Pages {
        source,
        base,
        index,
        after: ChangedBlocks::after(base),
    };
    let (header, blocks) = (
        header.ok_or(MoveError::Outrun)?,
        pages.count().await.map_err(MoveError::Source)?,
    );
    let header = Header {
        state: STORING,
        blocks,
        ..header
    };
    let done = |is_done: Result<bool, LogError>| match is_done.map_err(MoveError::Target)? {
        true => Ok(()),
        false => Err(MoveError::Contended),
    };
    done(target.begin(&header, base).await)?;
    let upload = Upload {
        store: target,
        index,
        digest: header.digest,
        rest: |_| ready(()),
    };
    loop {
        // Of two changes of a block, the later one counts.
        let mut window = BTreeMap::new();
        while window.len() < BLOCKS_SORTED {
            let page = pages.next().await.map_err(MoveError::Source)?;
            if page.is_empty() {
                break;
            }
            window.extend(page.into_iter().map(|it| ((it.place.space, it.place.number), it)));
        }
        if window.is_empty() {
            break;
        }
        let filled = window.values().filter(|block| block.place.hash != ZERO_BLOCK);
        let read = |block: &StoredBlock| match contents(block) {
            Ok(bytes) => Ok(Cow::Owned(bytes.unwrap_or([0; BLOCK_BYTES]).to_vec())),
            Err(what) => Err(LogError::Damaged {
                index,
                what: format!("block {} of its checkpoint: {what}", block.place.number),
            }),
        };
        let filled = filled.map(|block| (block.place.hash, block));
        match upload
            .contents(filled, read, |blocks| copied(blocks * BLOCK_BYTES as u64))
            .await
        {
            Err(error @ LogError::Damaged { .. }) => return Err(MoveError::Source(error)),
            written => done(written)?,
        }
        done(upload.places(window.values().map(|block| block.place)).await)?;
    }
    done(target.raise(index, WHOLE).await)?;
    done(target.raise(index, AGREED).await)
}
