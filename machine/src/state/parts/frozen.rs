//! Copy-on-write views of a machine's changes, which another thread reads while the guest runs.

use std::collections::VecDeque;

use super::{BLOCK_BYTES, Block, Mark, REMOVED_BLOCK, Space};
use crate::disk::FrozenBlocks;
use crate::ram::{FrozenPage, Part, View};
use crate::{Digest, Machine};

/// Gives each page once, a few at a time, in an order that depends on the host. Their numbers are those of [`Block`].
pub struct FrozenMemory {
    /// Each with the number of its first page. They take turns, because the guest may wait for any.
    views: VecDeque<(u64, View)>,
}

/// All other blocks of [`Machine::changed_since`].
pub struct FrozenDisks {
    /// Each with its space and the number of its first block.
    written: Vec<((u8, u64), FrozenBlocks)>,
    gone: Vec<(Space, u64, Digest)>,
}

impl FrozenDisks {
    /// In no order.
    pub fn blocks(&self) -> impl Iterator<Item = Block<'_>> {
        let written = self.written.iter().flat_map(|((space, first), frozen)| {
            frozen.blocks().map(move |(number, hash, contents)| Block {
                space: Space::Disk(*space),
                number: first + u64::from(number),
                hash,
                contents,
            })
        });
        written.chain(self.gone.iter().map(|&(space, number, hash)| Block {
            space,
            number,
            hash,
            contents: None,
        }))
    }
}

impl Machine {
    /// Call this before [`Machine::freeze_memory`].
    pub fn freeze_disks(&mut self, mark: Option<&Mark>) -> FrozenDisks {
        let rebuilds = mark.map_or(0, |mark| mark.rebuilds);
        if rebuilds != self.rebuilds.count {
            self.current_digest(); // only the hashes say which pages of the former memory are gone
        }
        let lost = self.lost_since(rebuilds, self.present_since(mark));
        let (mut gone, mut written) = (
            Vec::from_iter(lost.iter().map(|it| (it.space, it.number, it.hash))),
            Vec::new(),
        );
        for (overlay, (space, first), since) in self.overlays_since(mark) {
            gone.extend(
                overlay
                    .removed_since(since)
                    .map(|number| (Space::Disk(space), first + u64::from(number), REMOVED_BLOCK)),
            );
            written.push(((space, first), overlay.freeze(since)));
        }
        FrozenDisks { written, gone }
    }

    /// The pages of [`Machine::changed_since`] as they are now, and perhaps more that were written.
    /// The guest may wait for their reader, so that cannot be its own thread.
    ///
    /// # Panics
    /// An earlier view still exists.
    pub fn freeze_memory(&mut self, mark: Option<&Mark>) -> FrozenMemory {
        self.begin_updates(Part::ALL);
        let mark = mark.filter(|mark| mark.rebuilds == self.rebuilds.count);
        let views = self
            .cpu
            .engine_mut()
            .trees_mut()
            .enumerate()
            .map(|(at, (_, tree, (block, ram)))| {
                (
                    block.base / BLOCK_BYTES as u64,
                    tree.freeze(ram, mark.map(|mark| mark.memory[at])),
                )
            });
        FrozenMemory { views: views.collect() }
    }
}

impl Iterator for FrozenMemory {
    type Item = Vec<FrozenPage>;

    fn next(&mut self) -> Option<Vec<FrozenPage>> {
        loop {
            let (first, mut view) = self.views.pop_front()?;
            if let Some(mut pages) = view.next() {
                pages.iter_mut().for_each(|page| page.number += first);
                self.views.push_back((first, view));
                return Some(pages);
            }
        }
    }
}
