//! The recent entries that an order may name to prove its age. See `log/order.rs`.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::log::{AgreedTime, Anchor, Entry, Index};

/// An order counts for this long after its anchor, in nanoseconds of agreed time: enough for a slow line and a takeover.
const COUNTS_NS: u64 = 120_000_000_000;
/// There is a new anchor this often.
const EVERY_NS: u64 = 10_000_000_000;

/// Ascending.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Anchors(pub(super) VecDeque<(AgreedTime, Anchor)>);

impl Anchors {
    pub(super) fn newest(&self) -> Option<Anchor> {
        self.0.back().map(|(_, anchor)| *anchor)
    }

    pub(super) fn contains(&self, wanted: Anchor) -> bool {
        self.0.iter().any(|(_, anchor)| *anchor == wanted)
    }

    /// Whether the anchor at `index` is forgotten, so that no order with it can count again.
    pub(super) fn has_expired(&self, index: Index) -> bool {
        self.0.front().is_some_and(|(_, oldest)| index < oldest.index)
    }

    /// After `entry`: it may be an anchor, and old ones are forgotten.
    pub(super) fn end(&mut self, entry: &Entry) {
        let now = entry.grant.until;
        let age_ns = |at: AgreedTime| now.0.saturating_sub(at.0);
        if self.0.back().is_none_or(|(at, _)| age_ns(*at) >= EVERY_NS) {
            let (index, chain) = (entry.index, entry.chain);
            self.0.push_back((now, Anchor { index, chain }));
        }
        while self.0.pop_front_if(|(at, _)| age_ns(*at) > COUNTS_NS).is_some() {}
    }
}
