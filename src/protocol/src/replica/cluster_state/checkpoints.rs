//! How a snapshot becomes a checkpoint: the log asks for it, its uploader claims it, and most nodes agree on its digest.

use serde::{Deserialize, Serialize};

use super::{ClusterEvent, ClusterState, Verdict};
use crate::log::{AgreedTime, Entry, Index, NodeId};

/// A snapshot that the log asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requested {
    /// At the end of this entry.
    pub index: Index,
    /// Agreed time there.
    pub at: AgreedTime,
    /// The node that stores it.
    pub uploader: NodeId,
    /// [`ClusterState::written`] there.
    written: u64,
}

impl ClusterState {
    /// `entry` asks for a snapshot, which `uploader` stores.
    pub(super) fn request(&mut self, entry: &Entry, uploader: NodeId, turns: &mut Vec<ClusterEvent>) {
        let (index, at) = (entry.index, entry.grant.until);
        self.requested = Some(Requested {
            index,
            at,
            uploader,
            written: self.written,
        });
        self.claimed = None; // whoever stores this one removes what was not agreed on
        turns.push(ClusterEvent::Snapshot(uploader));
    }

    /// `origin` says that it has stored the state at `index`.
    pub(super) fn claim(&mut self, origin: NodeId, index: Index, digest: [u8; 32], turns: &mut Vec<ClusterEvent>) {
        let newest = |requested: Requested| (requested.index, requested.uploader) == (index, origin);
        if self.requested.is_some_and(newest) {
            self.claimed = Some((index, digest));
        }
        let agreed = match self.verdict(index) {
            Verdict::Agreed { digest, .. } => Some(digest),
            Verdict::Open => self.sealed.filter(|(at, _)| *at == index).map(|(_, digest)| digest),
            Verdict::Unopposed(_) | Verdict::Split => None,
        };
        if let Some(digest) = agreed {
            self.confirm(index, digest, turns);
        }
    }

    /// Most agree on `digest` at `index`: if that is what was stored, it counts.
    pub(super) fn confirm(&mut self, index: Index, digest: [u8; 32], turns: &mut Vec<ClusterEvent>) {
        let Some(Requested { uploader, written, .. }) = self.requested else {
            return;
        };
        if self.claimed.take_if(|claimed| *claimed == (index, digest)).is_some() && self.stored < Some(index) {
            (self.stored, self.covered) = (Some(index), written);
            turns.push(ClusterEvent::Stored(index, uploader));
        }
    }

    /// The newest snapshot.
    #[must_use]
    pub fn requested(&self) -> Option<Requested> {
        self.requested
    }

    /// The newest snapshot that is stored completely.
    #[must_use]
    pub fn stored(&self) -> Option<Index> {
        self.stored
    }

    /// Whether the newest snapshot is in the database, with or without enough votes.
    #[must_use]
    pub fn is_uploaded(&self) -> bool {
        self.claimed.is_some() || self.stored.is_some() && self.stored == self.requested.map(|last| last.index)
    }

    /// The newest snapshot on which most nodes agree, and its digest.
    #[must_use]
    pub fn sealed(&self) -> Option<(Index, [u8; 32])> {
        self.sealed
    }

    /// Bytes of the log since the stored snapshot: they must be kept.
    #[must_use]
    pub fn uncovered_bytes(&self) -> u64 {
        self.written.saturating_sub(self.covered)
    }
}
