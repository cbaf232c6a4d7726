//! Automatic reload: nodes load the last agreed checkpoint and replay the log from there.
//!
//! **After a split**, all nodes reload and then vote again. Nothing is lost: the log keeps all entries since that
//! checkpoint, and during a split no outputs are sent anyway. So all nodes reload at the same time, which takes half as
//! long as one after the other. A bit flip in memory is corrected by this, and most nodes agree again. Each node reloads
//! once per split: if replaying gives two different results, the cluster stands still until an operator intervenes.
//!
//! **After the store lost committed entries.** This happens when a database that does not wait for a standby fails over. A node
//! that has run these entries leaves the agreement, and writes them into the store again (`recovery`). Meanwhile no other
//! node may put other entries in their place: it holds back its barrier, and stops serving while such a node waits.

use std::collections::BTreeMap;

use super::context::Context;
use super::{Mono, Readiness};
use crate::log::{Chain, Entry, Index, NodeId};

/// A commit that readers do not see yet is seen soon. So many answers in a row lacked what was known before they were asked
/// for, over so many nanoseconds: it is gone.
const LACKING_ANSWERS: u32 = 10;
const LACKING_NS: u64 = 1_000_000_000;
/// A peer that knows entries which the store lacks needs about a second to be sure of that, and is silent while it leaves the
/// agreement. A candidate allows so many nanoseconds for each of these.
const PEER_KNOWS_NS: u64 = 3_000_000_000;

/// Whether the store still has the entries that this node knows.
#[derive(Debug, Default)]
pub(super) struct Kept {
    /// The last one when the last question was asked.
    known: Index,
    /// When the first of the answers in a row that lack something was asked for, and how many those are.
    lacking: Option<(Mono, u32)>,
    /// The highest entry that an earlier process of this node has run.
    ran: Option<(Index, Chain)>,
    claims: BTreeMap<NodeId, Claim>,
    /// When a peer last waited with entries beyond the end of the log.
    outrun_at: Option<Mono>,
}

/// What a peer has said last of the log's end.
#[derive(Debug, Default)]
struct Claim {
    known: Index,
    at: Mono,
    /// The peer says that the store confirms its log.
    is_confirmed: bool,
    /// Since when a barrier waits although it says so, and for which entry.
    holds: Option<(Mono, Index)>,
    /// An honest peer would have found out by then. This one is not waited for again while it says so.
    is_refuted: bool,
}

impl Claim {
    /// Whether a barrier after `end` has to wait for this peer.
    fn holds_back(&mut self, end: Index, now: Mono) -> bool {
        if self.known <= end || now.since(self.at) >= PEER_KNOWS_NS {
            return false;
        }
        if !self.is_confirmed {
            return true;
        }
        let (since, _) = *self.holds.get_or_insert((now, self.known));
        self.is_refuted |= now.since(since) >= PEER_KNOWS_NS;
        !self.is_refuted
    }
}

impl Kept {
    /// An earlier process of this node has run the entry at `index`.
    pub(crate) fn note_ran(&mut self, index: Index, chain: Chain) {
        self.ran = Some((index, chain));
    }

    /// `node` says that it knows the log up to this entry.
    pub(super) fn hear(&mut self, node: NodeId, known: Index, readiness: Readiness, now: Mono) {
        let claim = self.claims.entry(node).or_default();
        (claim.known, claim.at) = (known, now);
        claim.is_confirmed = !matches!(readiness, Readiness::Unconfirmed | Readiness::DatabaseBehind);
    }

    /// The highest entry that this node knows or has run, if it knows the log up to `end`.
    pub(super) fn highest(&self, end: Index) -> Index {
        self.ran.map_or(end, |(ran, _)| ran.max(end))
    }

    /// Whether this node has run another entry in the place of `entry`.
    pub(crate) fn ran_another(&self, entry: &Entry) -> bool {
        self.ran
            .is_some_and(|(index, chain)| index == entry.index && chain != entry.chain)
    }

    /// Whether the log was confirmed since this node last was outrun. What a peer has written again meanwhile is of the past.
    pub(super) fn is_current(&mut self, is_outrun: bool, confirmed_at: Option<Mono>, now: Mono) -> bool {
        self.outrun_at = self.outrun_at.max(is_outrun.then_some(now));
        confirmed_at > self.outrun_at
    }

    /// Whether the store's last answer lacked something.
    pub(crate) fn is_lacking(&self) -> bool {
        self.lacking.is_some()
    }

    /// Whether a barrier may follow the store's last entry, `end`.
    pub(crate) fn allows_barrier(&mut self, end: Index, now: Mono) -> bool {
        let claims = self.claims.values_mut();
        let is_held = claims.fold(false, |is_held, claim| is_held | claim.holds_back(end, now));
        !is_held && self.highest(end) == end
    }

    /// This node knows the log up to `end`.
    pub(super) fn reaches(&mut self, end: Index) {
        for claim in self.claims.values_mut() {
            claim.holds.take_if(|(_, known)| end >= *known);
        }
    }

    /// The store is asked for its end.
    pub(super) fn asks(&mut self, known: Index) {
        self.known = self.highest(known);
    }

    /// Its answer. Whether entries that were known are gone.
    pub(super) fn answered(&mut self, head: Index, asked_at: Mono) -> bool {
        if head >= self.known {
            self.lacking = None;
            return false;
        }
        let (since, answers) = self.lacking.get_or_insert((asked_at, 0));
        *answers += 1;
        *answers >= LACKING_ANSWERS && asked_at.since(*since) >= LACKING_NS
    }
}

/// The split after which this process must reload, if there is one.
pub(super) fn doubted_split(context: Context<'_>) -> Option<Index> {
    let (cluster_state, settings) = (context.cluster_state(), context.settings);
    cluster_state
        .split()
        .filter(|_| cluster_state.is_doubted(settings.me, settings.incarnation))
}
