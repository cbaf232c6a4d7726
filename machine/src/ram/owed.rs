//! The pages whose hashes a digest still lacks. Whoever is about to write to one hashes it first.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::leaf::{LEAF_PAGES, bit};
use crate::Digest;

pub(super) struct Owed {
    /// A word for each leaf.
    bits: Box<[AtomicU64]>,
    paid: Mutex<Paid>,
}

/// By page and age: several digests may have waited for one page.
#[derive(Default)]
struct Paid {
    hashes: BTreeMap<(usize, u64), Digest>,
    count: u64,
}

impl Owed {
    pub(super) fn new(leaves: usize) -> Owed {
        Owed {
            bits: (0..leaves).map(|_| AtomicU64::new(0)).collect(),
            paid: Mutex::default(),
        }
    }

    fn paid(&self) -> MutexGuard<'_, Paid> {
        self.paid.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn in_leaf(&self, leaf: usize) -> u64 {
        self.bits[leaf].load(Ordering::Acquire)
    }

    pub(super) fn add(&self, leaf: usize, pages: u64) {
        self.bits[leaf].fetch_or(pages, Ordering::Release);
    }

    fn remove(&self, page: usize) {
        self.bits[page / LEAF_PAGES].fetch_and(!bit(page), Ordering::Release);
    }

    /// The `page` is about to change. No other writer gets past this during `hash`.
    pub(super) fn pay(&self, page: usize, hash: impl FnOnce() -> Digest) {
        let is_owed = || self.in_leaf(page / LEAF_PAGES) & bit(page) != 0;
        if let Some(mut paid) = is_owed().then(|| self.paid()).filter(|_| is_owed()) {
            let age = paid.count;
            paid.count += 1;
            paid.hashes.insert((page, age), hash());
            self.remove(page);
        }
    }

    /// The hash for the oldest digest that waits for `page`. The guest is at rest.
    pub(super) fn take(&self, page: usize, hash: impl FnOnce() -> Digest) -> Digest {
        let oldest = self
            .paid()
            .hashes
            .extract_if((page, 0)..(page + 1, 0), |_, _| true)
            .next();
        oldest.map_or_else(
            || {
                self.remove(page);
                hash()
            },
            |(_, hash)| hash,
        )
    }
}
