//! The horizon: how many repeats of an [open grant](super::cluster_state::OpenGrant) the nodes may run before the next entry comes.
//!
//! A repeat within the horizon follows from the committed log, whatever happens next:
//! - The sequencer announces a horizon only for a committed entry.
//! - Only this process appends in its term, and it builds no entry that cuts a repeat within the horizon.
//! - The first entry of any later term cuts no repeat at all.
//!
//! So a horizon needs no lease and no quorum, and a node that misses one only runs the repeats later, with the next entry.

use serde::{Deserialize, Serialize};

use super::Replica;
use super::roles::RoleState;
use crate::log::{Index, NodeId, Term};

/// No entry will cut the first `repeats` of the open grant at `index`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Horizon {
    /// Of the entry.
    pub term: Term,
    /// The entry.
    pub index: Index,
    /// Counted from that entry.
    pub repeats: u8,
}

/// The shell carries these out after the [`Action`](super::Action)s of the same event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HorizonAction {
    /// Send this to all peers. It may be lost.
    Announce(Horizon),
    /// Run the repeats up to this, and answer with an [`Event::Applied`](super::Event::Applied) that has its index.
    Run(Horizon),
}

impl Replica {
    /// The shell takes the [`HorizonAction`]s. Without this, a sequencer appends an entry for each grant.
    #[must_use]
    pub fn with_horizons(mut self) -> Replica {
        self.horizon_actions = Some(Vec::new());
        self
    }

    /// What the last event has brought.
    pub fn take_horizon_actions(&mut self) -> Vec<HorizonAction> {
        self.horizon_actions.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// `node` has announced `horizon`. It takes effect at the next event.
    pub fn hear_horizon(&mut self, node: NodeId, horizon: Horizon) {
        self.follower.note_horizon(node, horizon);
    }

    /// Hands the executor the repeats that have become certain.
    pub(super) fn run_repeats(&mut self) {
        if let Some(actions) = &mut self.horizon_actions {
            actions.extend(self.follower.next_repeats().map(HorizonAction::Run));
        }
    }

    /// As a sequencer: so many repeats of the newest entry are certain now.
    pub(super) fn advance_horizon(&mut self, repeats: u8) {
        if let RoleState::Sequencer(own) = &mut self.role_state
            && own.sequencer.advance_horizon(repeats)
        {
            self.announce_horizon(repeats);
            self.run_repeats();
        }
    }

    /// As a sequencer: so many repeats of the newest committed entry are certain.
    pub(super) fn announce_horizon(&mut self, repeats: u8) {
        let (term, index) = (self.follower.end().term, self.follower.end().index);
        let horizon = Horizon { term, index, repeats };
        self.follower.note_horizon(self.settings.me, horizon);
        if let Some(actions) = &mut self.horizon_actions {
            actions.push(HorizonAction::Announce(horizon));
        }
    }
}
