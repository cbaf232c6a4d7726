//! The pages that a [`View`](super::View) has yet to give. Whoever is about to write to one saves it first.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use super::leaf::{LEAF_PAGES, Leaf, Mark, ZERO_PAGE, bit, page_hash};
use crate::Digest;

/// A writer waits while so many pages are saved: 64 MiB.
pub(super) const SAVED_MAX: usize = 16 << 10;

/// A page as it was when its memory was frozen.
pub struct FrozenPage {
    /// Which one it is.
    pub number: u64,
    /// BLAKE3 of the contents, or zeroes.
    pub hash: Digest,
    /// `None`: it is zero.
    pub contents: Option<Box<[u8]>>,
    /// It has changed without a write, so digests have another hash of it.
    pub is_damaged: bool,
}

#[derive(Default)]
pub(super) struct Frozen {
    rest: Mutex<Option<Rest>>,
    has_room: Condvar,
}

struct Rest {
    since: Option<Mark>,
    /// Descending.
    leaves: Vec<Wanted>,
    saved: Vec<Saved>,
}

/// A leaf with pages that a view gives.
pub(super) struct Wanted {
    pub number: usize,
    pub hashes: Option<Arc<Leaf>>,
    /// The pages that were written after it got these hashes.
    pub unhashed: u64,
    pub saved: u64,
}

struct Saved {
    number: u64,
    /// That of the tree, if it has the present one.
    hash: Option<Digest>,
    contents: Option<Box<[u8]>>,
}

impl Saved {
    fn hashed(self) -> FrozenPage {
        let hash = self.contents.as_deref().map_or(ZERO_PAGE, page_hash);
        FrozenPage {
            number: self.number,
            hash,
            contents: self.contents.filter(|_| hash != ZERO_PAGE),
            is_damaged: self.hash.is_some_and(|it| it != hash),
        }
    }
}

impl Rest {
    /// `None`: the page of the leaf `at` is not wanted, or not any more.
    fn take(&mut self, at: usize, page: usize, copy: impl FnOnce() -> Box<[u8]>) -> Option<Saved> {
        let (leaf, number) = (&mut self.leaves[at], page as u64);
        (leaf.saved & bit(page) == 0).then(|| leaf.saved |= bit(page))?;
        let hash = match leaf.unhashed & bit(page) {
            0 => Some(
                *leaf
                    .hashes
                    .as_ref()
                    .filter(|it| it.has_changed(page, self.since))?
                    .hash(page),
            ),
            _ => None,
        };
        Some(Saved {
            number,
            hash,
            contents: (hash != Some(ZERO_PAGE)).then(copy),
        })
    }

    /// A few pages, the saved ones first.
    fn take_some(&mut self, copy: impl Fn(usize) -> Box<[u8]>) -> Option<Vec<Saved>> {
        if !self.saved.is_empty() {
            return Some(self.saved.split_off(self.saved.len().saturating_sub(LEAF_PAGES)));
        }
        let (first, at) = (self.leaves.last()?.number * LEAF_PAGES, self.leaves.len() - 1);
        let pages = (first..first + LEAF_PAGES)
            .filter_map(|page| self.take(at, page, || copy(page)))
            .collect();
        self.leaves.pop();
        Some(pages)
    }
}

impl Frozen {
    fn rest(&self) -> MutexGuard<'_, Option<Rest>> {
        self.rest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wants the pages of the ascending `leaves` that have changed `since`.
    pub(super) fn begin(&self, mut leaves: Vec<Wanted>, since: Option<Mark>) {
        leaves.reverse();
        let mut rest = self.rest();
        assert!(rest.is_none(), "a memory has one view at a time");
        *rest = Some(Rest {
            since,
            leaves,
            saved: Vec::new(),
        });
    }

    pub(super) fn save(&self, page: usize, copy: impl FnOnce() -> Box<[u8]>) {
        let is_full = |rest: &mut Option<Rest>| rest.as_ref().is_some_and(|it| it.saved.len() >= SAVED_MAX);
        let mut rest = self
            .has_room
            .wait_while(self.rest(), is_full)
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(rest) = rest.as_mut()
            && let Ok(at) = rest
                .leaves
                .binary_search_by(|leaf| (page / LEAF_PAGES).cmp(&leaf.number))
            && let Some(page) = rest.take(at, page, copy)
        {
            rest.saved.push(page);
        }
    }

    /// `None`: there are no more pages. No writer gets past [`Frozen::save`] during a `copy`.
    pub(super) fn next(&self, copy: impl Fn(usize) -> Box<[u8]>) -> Option<Vec<FrozenPage>> {
        let (pages, since) = self.rest().as_mut().map(|rest| (rest.take_some(copy), rest.since))?;
        self.has_room.notify_all();
        let pages = pages?.into_iter().map(Saved::hashed);
        Some(
            pages
                .filter(|page| since.is_some() || page.contents.is_some() || page.is_damaged)
                .collect(),
        )
    }

    pub(super) fn end(&self) {
        *self.rest() = None;
        self.has_room.notify_all();
    }
}
