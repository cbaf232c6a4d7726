//! A copy-on-write view of the memory's changes, which another thread reads while the guest runs.

use std::collections::VecDeque;

use super::{BLOCK_BYTES, Mark};
use crate::Machine;
use crate::ram::{FrozenPage, View};

/// Gives each page once, a few at a time, in an order that depends on the host. Their numbers are those of [`Block`](super::Block).
pub struct FrozenMemory {
    /// Each with the number of its first page. They take turns, because the guest may wait for any.
    views: VecDeque<(u64, View)>,
}

impl Machine {
    /// The pages of [`Machine::changed_since`] as they are now. The guest may wait for their reader, so that cannot be its own thread.
    ///
    /// # Panics
    /// An earlier view still exists.
    #[doc(hidden)]
    pub fn freeze_memory(&mut self, mark: Option<&Mark>) -> FrozenMemory {
        self.update_trees();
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
