//! The hashes of some neighbouring pages, and when each has changed. A view shares them with the tree until that changes one.

use crate::Digest;

pub(super) const LEAF_PAGES: usize = u64::BITS as usize;
/// Stands for the hash of a page of zeroes.
pub(super) const ZERO_PAGE: Digest = [0; 32];

/// That of `page` in the word of its leaf.
pub(super) fn bit(page: usize) -> u64 {
    1 << (page % LEAF_PAGES)
}

/// [`ZERO_PAGE`] if it is all zero.
pub(super) fn page_hash(page: &[u8]) -> Digest {
    if super::is_zero(page) {
        ZERO_PAGE
    } else {
        blake3::hash(page).into()
    }
}

/// A point in a memory's history: see [`Tree::mark`](super::Tree::mark).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark(pub(super) u32);

impl Mark {
    /// No mark is earlier.
    pub const FIRST: Mark = Mark(1);
}

/// Its methods take a page's number in the whole memory.
#[derive(Clone)]
pub(super) struct Leaf {
    pub hashes: [Digest; LEAF_PAGES],
    changed: [Mark; LEAF_PAGES],
}

impl Leaf {
    pub(super) const EMPTY: Leaf = Leaf {
        hashes: [ZERO_PAGE; LEAF_PAGES],
        changed: [Mark(0); LEAF_PAGES],
    };

    pub(super) fn hash(&self, page: usize) -> &Digest {
        &self.hashes[page % LEAF_PAGES]
    }

    pub(super) fn set(&mut self, page: usize, hash: Digest, now: Mark) {
        (self.hashes[page % LEAF_PAGES], self.changed[page % LEAF_PAGES]) = (hash, now);
    }

    /// Without a mark: whether the page is not zero.
    pub(super) fn has_changed(&self, page: usize, since: Option<Mark>) -> bool {
        since.map_or_else(
            || *self.hash(page) != ZERO_PAGE,
            |mark| self.changed[page % LEAF_PAGES] >= mark,
        )
    }
}
