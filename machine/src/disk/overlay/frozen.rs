//! A copy-on-write view of an overlay's changes.

use std::sync::Arc;

use super::{Block, Contents, GROUP_BLOCKS, Held, Mark, Overlay};
use crate::Digest;

/// What [`Overlay::written_since`] gave at one moment.
pub(crate) struct FrozenBlocks {
    groups: Vec<(u32, Arc<Vec<Block>>)>,
    since: Mark,
}

impl Overlay {
    pub(crate) fn freeze(&self, since: Mark) -> FrozenBlocks {
        let changed = self.groups.iter().filter(|(_, group)| group.written >= since);
        FrozenBlocks {
            groups: changed
                .map(|(high, group)| (*high, Arc::clone(&group.blocks)))
                .collect(),
            since,
        }
    }
}

impl FrozenBlocks {
    /// With their numbers and hashes.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = (u32, Digest, Option<Contents<'_>>)> {
        self.groups.iter().flat_map(|(high, blocks)| {
            let changed = blocks.iter().filter(|block| block.written >= self.since);
            changed.map(move |block| {
                (
                    high * GROUP_BLOCKS + u32::from(block.number),
                    *block.hash(),
                    block.contents(),
                )
            })
        })
    }
}

impl Clone for Held {
    fn clone(&self) -> Held {
        match self {
            Held::Memory(bytes) => Held::Memory(bytes.clone()),
            Held::Scratch(slot) => Held::Scratch(slot.share()),
        }
    }
}
