//! Keeps the hashes of the memory current, in slices between entries. No guest can tell when that happens.

use crate::Machine;
use crate::cpu::{HIGH_PLUGGABLE_BASE, PLUGGABLE_BASE};
use crate::ram::{Ram, Tree};

/// Fewer written pages are left to the next digest.
const BACKLOG_MIN: usize = 256;

impl Machine {
    /// Lets `hash` work on each tree. It returns the pages that it has hashed.
    fn hash_memory(&mut self, mut hash: impl FnMut(&mut Tree, &Ram) -> Vec<u32>) {
        let mut hashed = Vec::new();
        for (number, tree, (block, ram)) in self.cpu.engine_mut().trees_mut() {
            let pages = hash(tree, ram);
            // Other memory never shrinks, and the guest soon fills a page that it has cleared.
            if matches!(block.base, PLUGGABLE_BASE | HIGH_PLUGGABLE_BASE) {
                let zeroes = Vec::from_iter(
                    pages
                        .iter()
                        .map(|page| *page as usize)
                        .filter(|page| tree.page_hash(*page).is_none()),
                );
                zeroes
                    .chunk_by(|page, next| page + 1 == *next)
                    .for_each(|run| ram.give_back(run[0]..run[0] + run.len()));
            }
            hashed.push((number, pages));
        }
        self.cpu.flush(|engine| {
            hashed
                .iter()
                .for_each(|(block, pages)| engine.await_writes(*block, pages))
        });
    }

    pub(crate) fn update_trees(&mut self) {
        self.hash_memory(Tree::update);
    }

    /// Hashes at most so many written `pages`, so that [`Machine::current_digest`] need not.
    #[doc(hidden)]
    pub fn hash_ahead(&mut self, mut pages: usize) {
        self.hash_memory(|tree, ram| {
            let is_due = tree.backlog(ram).nth(BACKLOG_MIN).is_some();
            let hashed = tree.hash_ahead(ram, if is_due { pages } else { 0 });
            pages -= hashed.len();
            hashed
        });
    }

    /// Reads about so many `pages` again, each in its turn. If a bit has flipped in one, the next [`Machine::current_digest`] shows that.
    #[doc(hidden)]
    pub fn scrub_memory(&mut self, pages: u64) {
        let used = self.ram_used_bytes().max(1);
        for (_, tree, (_, ram)) in self.cpu.engine_mut().trees_mut() {
            tree.scrub(ram, (pages * tree.used_bytes()).div_ceil(used) as usize);
        }
    }
}
