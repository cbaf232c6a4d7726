//! The pages that a [`View`](super::View) has yet to give. Whoever is about to write to one saves it first.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use super::leaf::{LEAF_PAGES, Leaf, Mark, ZERO_PAGE};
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
}

#[derive(Default)]
pub(super) struct Frozen {
    rest: Mutex<Option<Rest>>,
    has_room: Condvar,
}

struct Rest {
    since: Option<Mark>,
    /// By their numbers, descending, with a bit for each page that was saved.
    leaves: Vec<(usize, Arc<Leaf>, u64)>,
    saved: Vec<FrozenPage>,
}

impl Rest {
    /// `None`: the page of the leaf `at` is not wanted, or not any more.
    fn take(&mut self, at: usize, page: usize, copy: impl FnOnce() -> Box<[u8]>) -> Option<FrozenPage> {
        let ((_, leaf, taken), bit) = (&mut self.leaves[at], 1 << (page % LEAF_PAGES));
        let (is_wanted, hash) = (
            *taken & bit == 0 && leaf.has_changed(page, self.since),
            *leaf.hash(page),
        );
        *taken |= bit;
        is_wanted.then(|| FrozenPage {
            number: page as u64,
            hash,
            contents: (hash != ZERO_PAGE).then(copy),
        })
    }
}

impl Frozen {
    fn rest(&self) -> MutexGuard<'_, Option<Rest>> {
        self.rest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wants the pages of the ascending `leaves` that have changed `since`.
    pub(super) fn begin(&self, leaves: impl Iterator<Item = (usize, Arc<Leaf>)>, since: Option<Mark>) {
        let mut leaves = Vec::from_iter(leaves.map(|(number, leaf)| (number, leaf, 0)));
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
            && let Ok(at) = rest.leaves.binary_search_by(|leaf| (page / LEAF_PAGES).cmp(&leaf.0))
            && let Some(page) = rest.take(at, page, copy)
        {
            rest.saved.push(page);
        }
    }

    /// A few pages, the saved ones first. `None`: there are no more. No writer gets past [`Frozen::save`] during a `copy`.
    pub(super) fn next(&self, copy: impl Fn(usize) -> Box<[u8]>) -> Option<Vec<FrozenPage>> {
        let mut rest = self.rest();
        let rest = rest.as_mut()?;
        if !rest.saved.is_empty() {
            self.has_room.notify_all();
            return Some(rest.saved.split_off(rest.saved.len().saturating_sub(LEAF_PAGES)));
        }
        let (first, at) = (rest.leaves.last()?.0 * LEAF_PAGES, rest.leaves.len() - 1);
        let pages = (first..first + LEAF_PAGES)
            .filter_map(|page| rest.take(at, page, || copy(page)))
            .collect();
        rest.leaves.pop();
        Some(pages)
    }

    pub(super) fn end(&self) {
        *self.rest() = None;
        self.has_room.notify_all();
    }
}
