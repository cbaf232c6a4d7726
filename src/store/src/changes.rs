//! Reads only a part of a checkpoint: for a node that has an older one on its own disk.

use std::collections::BTreeMap;
use std::future::Future;

use quorate_protocol::log::{Index, LogError};

use super::gathering::hashes;
use super::{Content, Place, Store};

/// A position among all changes of blocks: the checkpoint, the space, and the block's number.
pub(crate) type ChangeKey = (Index, i64, i64);

/// Counts the blocks among changes. A list of them could be gigabytes long, so each has one bit.
#[derive(Debug, Default)]
pub struct ChangedBlocks(BTreeMap<(i64, i64), u64>);

impl ChangedBlocks {
    /// The position after the changes of the checkpoint `base`, or before all changes.
    #[must_use]
    pub fn after(base: Option<Index>) -> ChangeKey {
        base.map_or((Index(0), i64::MIN, 0), |base| (base, i64::MAX, i64::MAX))
    }

    /// The block at `place` has changed.
    pub fn add(&mut self, place: &Place) {
        self.insert(place);
    }

    /// The same. Returns whether that is its first change.
    pub(crate) fn insert(&mut self, place: &Place) -> bool {
        let bits = self.0.entry((place.space, place.number >> 6)).or_default();
        std::mem::replace(bits, *bits | 1 << (place.number & 63)) != *bits
    }

    /// How many different ones have.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.values().map(|bits| u64::from(bits.count_ones())).sum()
    }
}

/// A store that tells what changed between its checkpoints.
pub trait Changes: Store {
    /// The changes that follow `after`, in order, up to those of the agreed checkpoint at `until`; at most `limit`. A change that a
    /// later one replaces may be missing.
    fn changes(
        &self,
        after: ChangeKey,
        until: Index,
        limit: u32,
    ) -> impl Future<Output = Result<Vec<(Index, Place)>, LogError>> + Send;
    /// Those of these contents that are there, in any order.
    fn contents(&self, hashes: Vec<[u8; 32]>) -> impl Future<Output = Result<Vec<Content>, LogError>> + Send;
    /// The same for blocks of the checkpoint at `index`. A node's copy finds these much faster.
    fn contents_at(
        &self,
        _index: Index,
        places: Vec<Place>,
    ) -> impl Future<Output = Result<Vec<Content>, LogError>> + Send {
        self.contents(Vec::from_iter(hashes(&places)))
    }
    /// The same, but a host that does not answer counts as one that has none of them.
    fn available_at(
        &self,
        index: Index,
        places: Vec<Place>,
    ) -> impl Future<Output = Result<Vec<Content>, LogError>> + Send {
        self.contents_at(index, places)
    }
}
