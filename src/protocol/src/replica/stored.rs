//! Which entries this node has seen in the store, and not only heard of.
//!
//! A sequencer that lies could tell a node of another entry than the one that it appends. The node would compute another
//! state, and most nodes would put it out for that. So a node votes on its state only after the store has shown the same
//! entries. If they differ, it starts over from the last agreed checkpoint.

use std::collections::VecDeque;

use super::follower::Follower;
use super::offers::Offers;
use crate::log::{Head, Index, Payload};

/// Votes that wait: as many as a node remembers.
const VOTES_MAX: usize = 64;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Stored {
    /// The newest entry that the store has as this node has it.
    up_to: Index,
    /// The store has removed the entries before this one.
    oldest: Index,
    /// The store's last entry, not compared yet.
    shown: Option<Head>,
    votes: VecDeque<(Index, Payload)>,
}

impl Stored {
    /// The store showed its last entry.
    pub(super) fn shows(&mut self, head: Head) {
        self.shown = Some(head);
    }

    /// The store has the entry at `index`, and those before it, as this node has them.
    pub(super) fn has(&mut self, index: Index) {
        self.up_to = self.up_to.max(index);
    }

    /// The store has removed the entries before `oldest`, whose chain hash proves them just as well.
    pub(super) fn begins_at(&mut self, oldest: Index) {
        self.oldest = oldest;
    }

    /// The entry that the store must show for all votes that wait.
    #[must_use]
    pub(super) fn unproved(&self) -> Option<Index> {
        self.votes.back().map(|(index, _)| self.oldest.max(*index))
    }

    /// Returns an input that may be offered now. A vote on entries that the store has not shown yet is kept until it has.
    pub(super) fn pass(&mut self, payload: Payload) -> Option<Payload> {
        match payload {
            Payload::Digest { index, .. } if index > self.up_to => {
                if self.votes.len() == VOTES_MAX {
                    self.votes.pop_front();
                }
                self.votes.push_back((index, payload));
                None
            }
            _ => Some(payload),
        }
    }

    /// Compares the store's last entry with this node's, and offers the votes that waited for it.
    ///
    /// # Errors
    /// The two differ at this index.
    pub(super) fn compare(&mut self, follower: &Follower, offers: &mut Offers) -> Result<(), Index> {
        if let Some(head) = self.shown.take_if(|head| head.index <= follower.end().index)
            && follower.is_known(&head) == Some(false)
        {
            return Err(head.index);
        }
        while let Some((_, vote)) = self.votes.pop_front_if(|(index, _)| *index <= self.up_to) {
            // If the queue is full, the next vote says more.
            let _ = offers.push(vote);
        }
        Ok(())
    }
}
