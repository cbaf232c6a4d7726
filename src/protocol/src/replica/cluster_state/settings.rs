//! Which settings the cluster has, once an operator has put some into the log, and which nodes it has removed.
//!
//! Settings go through a trial and a switch, like a version. So a node that lies cannot give the others settings which they have not
//! checked. The number of nodes changes by one at most: then each majority before the switch shares a node with each one after it.

use serde::{Deserialize, Serialize};

use super::{ClusterEvent, ClusterState, Obstacle};
use crate::log::settings::PLACES_MAX;
use crate::log::{Index, NodeId, Proposal};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LoggedSettings {
    settings_entry: Option<SettingsEntry>,
    /// The settings on trial.
    pub proposed: Option<Proposal>,
    /// Ascending.
    removed: Vec<NodeId>,
}

/// Settings that the log has put into force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsEntry {
    /// They hold after this entry.
    pub entry: Index,
    /// As in the [`Proposal`].
    pub text: String,
}

impl ClusterState {
    /// The settings in force; `None`: they are only in the hosts' files.
    #[must_use]
    pub fn settings_entry(&self) -> Option<&SettingsEntry> {
        self.versions.settings.settings_entry.as_ref()
    }

    /// The settings on trial.
    #[must_use]
    pub fn proposal(&self) -> Option<&Proposal> {
        self.versions.settings.proposed.as_ref()
    }

    /// The nodes that were removed, ascending.
    #[must_use]
    pub fn removed(&self) -> &[NodeId] {
        &self.versions.settings.removed
    }

    /// How many of the first `places` nodes were not removed.
    #[must_use]
    pub(crate) fn nodes_among(&self, places: u16) -> u16 {
        places - self.removed().iter().filter(|node| node.0 < places).count() as u16
    }

    /// How many nodes have an input in the log, and were not removed.
    pub(super) fn nodes_seen(&self) -> usize {
        let gone = self.removed().iter().filter(|node| self.marks.incarnation(**node) > 0);
        self.marks.nodes() - gone.count()
    }

    /// Whether `proposal` can follow the settings in force. Returns the node that it removes.
    ///
    /// # Errors
    /// It cannot.
    pub fn check_proposal(&self, proposal: &Proposal) -> Result<Option<NodeId>, Obstacle> {
        if proposal.after
            != self
                .settings_entry()
                .map_or(Index(0), |settings_entry| settings_entry.entry)
        {
            return Err(Obstacle::Outdated);
        }
        let (before, after) = (self.removed(), &proposal.removed);
        let places = usize::from(self.nodes) + before.len();
        let leaving = after.iter().copied().find(|node| !before.contains(node));
        let is_sound = proposal.places <= PLACES_MAX
            && after.is_sorted_by(|one, next| one < next)
            && after.last().is_none_or(|last| last.0 < proposal.places)
            && after.len() < proposal.places.into()
            && before.iter().all(|node| after.contains(node));
        match usize::from(proposal.places).checked_sub(places) {
            Some(added) if is_sound && added + after.len() - before.len() <= 1 => Ok(leaving),
            _ => Err(Obstacle::Nodes),
        }
    }

    /// Whether the settings whose trial began at `since` could be put into force now.
    ///
    /// # Errors
    /// They could not.
    pub fn may_adopt(&self, since: Index) -> Result<(), Obstacle> {
        let proposal = self
            .proposal()
            .filter(|_| self.active_proposal().is_some_and(|active| active.since == since));
        let leaving = self.check_proposal(proposal.ok_or(Obstacle::Outdated)?)?;
        self.is_backed(false, leaving)
    }

    /// The entry at `index` asks for that. No checkpoint may be there: it would need the hardware of two revisions.
    pub(super) fn adopt(&mut self, since: Index, index: Index, turns: &mut Vec<ClusterEvent>) {
        if self.may_adopt(since).is_err() || self.requested.is_some_and(|requested| requested.index == index) {
            return;
        }
        let Some(Proposal {
            text,
            outline,
            places,
            removed,
            ..
        }) = self.versions.settings.proposed.take()
        else {
            return;
        };
        for node in &removed {
            self.ballot.strike(*node);
            self.evicted.remove(node);
            self.operators.forget(*node);
        }
        self.ready.retain(|node| !removed.contains(node));
        self.silent_nodes.retain(|node| !removed.contains(node));
        self.nodes = places - removed.len() as u16;
        // What the nodes have said of their number is outdated.
        self.counted.clear();
        self.settled = self.settled.max(Some(index));
        self.versions.active = None;
        self.configure_grants(outline.as_ref(), self.now);
        self.versions.settings.removed = removed;
        self.versions.settings.settings_entry = Some(SettingsEntry { entry: index, text });
        turns.extend([self.membership(), ClusterEvent::Adopted, ClusterEvent::Switched]);
    }
}

#[cfg(test)]
mod test;
