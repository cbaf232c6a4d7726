//! Automatic reload: nodes load the last agreed checkpoint and replay the log from there.
//!
//! **After a split**, all nodes reload and then vote again. Nothing is lost: the log keeps all entries since that
//! checkpoint, and during a split no outputs are sent anyway. So all nodes reload at the same time, which takes half as
//! long as one after the other. A bit flip in memory is corrected by this, and most nodes agree again. Each node reloads
//! once per split: if replaying gives two different results, the cluster stands still until an operator intervenes.
//!
//! **After the store lost committed entries.** This happens when a database that does not wait for a standby fails over. A node
//! that has run these entries leaves the agreement, and writes them into the store again ([`crate::recovery`]). Meanwhile no other
//! node may put other entries in their place: it holds back its barrier, and stops serving while such a node waits.

use super::{Action, Mono, Readiness, ReloadCause, Replica};
use crate::log::Index;

/// A commit that readers do not see yet is seen soon. So many answers in a row lacked what was known before they were asked
/// for, over so many nanoseconds: it is gone.
const LACKING_ANSWERS: u32 = 10;
const LACKING_NS: u64 = 1_000_000_000;
/// A peer that knows entries which the store lacks needs about a second to be sure of that. It may lie, so a candidate waits for it
/// only so many nanoseconds.
const PEER_KNOWS_NS: u64 = 3_000_000_000;

/// Whether the store still has the entries that this node knows.
#[derive(Debug, Default)]
pub(super) struct Kept {
    /// The last one when the last question was asked.
    known: Index,
    /// When the first of the answers in a row that lack something was asked for, and how many those are.
    lacking: Option<(Mono, u32)>,
    /// The newest entry that a peer has said to know.
    known_to_peer: Index,
    /// Since when a barrier waits because of that.
    waits_since: Option<Mono>,
}

impl Kept {
    /// A peer says that it knows the log up to this entry.
    pub fn hear(&mut self, known: Index) {
        self.known_to_peer = self.known_to_peer.max(known);
    }

    /// Whether the store's last answer lacked something.
    pub fn is_lacking(&self) -> bool {
        self.lacking.is_some()
    }

    /// Whether a barrier may follow the store's last entry, `end`.
    pub fn allows_barrier(&mut self, end: Index, now: Mono) -> bool {
        if self.known_to_peer > end && now.since(*self.waits_since.get_or_insert(now)) < PEER_KNOWS_NS {
            return false;
        }
        (self.known_to_peer, self.waits_since) = (end, None);
        true
    }

    /// This node knows the log up to `end`.
    pub fn reaches(&mut self, end: Index) {
        self.waits_since.take_if(|_| end >= self.known_to_peer);
    }

    /// The store is asked for its end.
    pub fn asks(&mut self, known: Index) {
        self.known = known;
    }

    /// Its answer. Whether entries that were known are gone.
    pub fn answered(&mut self, head: Index, asked_at: Mono) -> bool {
        if head >= self.known {
            self.lacking = None;
            return false;
        }
        let (since, answers) = self.lacking.get_or_insert((asked_at, 0));
        *answers += 1;
        *answers >= LACKING_ANSWERS && asked_at.since(*since) >= LACKING_NS
    }
}

impl Replica {
    /// Whether a peer waits because it has run entries beyond the end of the log that is known here.
    pub(super) fn is_outrun(&self) -> bool {
        let said = self.peers.views(self.now.mono).filter(|peer| peer.fresh);
        let mut said = said.filter_map(|peer| peer.status);
        said.any(|said| said.readiness == Readiness::DatabaseBehind && said.known > self.follower.end().index)
    }

    /// Whether this node starts over. It must see the log's end for that: another one's vote may have decided.
    pub(super) fn reload(&mut self, actions: &mut Vec<Action>) -> bool {
        let (roll, me) = (self.follower.roll(), self.settings.me);
        let Some(index) = roll.split() else { return false };
        if !roll.is_doubted(me, self.settings.incarnation) || !self.is_confirmed() {
            return false;
        }
        self.start_over(ReloadCause::Split(index), actions);
        true
    }

    /// A row of the store does not fit what this node knows.
    pub(super) fn misfit(&mut self, what: impl std::fmt::Display, actions: &mut Vec<Action>) {
        let (end, what) = (self.follower.end().index, what.to_string());
        self.start_over(ReloadCause::Misfit { end, what }, actions);
    }

    pub(super) fn start_over(&mut self, cause: ReloadCause, actions: &mut Vec<Action>) {
        actions.push(Action::Reload(cause));
        self.halted = true;
        self.deadline = None;
    }
}
