//! Who holds the lease, as far as this node knows, and when it should be challenged.
//!
//! The log fences itself, so a challenge at the wrong moment only causes a pause. A challenge is due when, by this node's
//! own clock, the lease was not renewed for its duration and there was no other sign of life. It is due at once when the
//! link to the holder broke, when nobody ever held the lease, or when the holder is an earlier process of this very node.
//! Nodes wait for their turn by rank, so that they do not compete.

use std::collections::BTreeSet;

use super::silence::Silence;
use super::{Cause, Mono};
use crate::log::{Lease, NodeId, Term};

/// Between the turns of two nodes: Take and a new status reach the next one in this time.
const TURN_NS: u64 = 75_000_000;

/// More says nothing of the holder.
const SILENT_NS_MAX: u64 = 1_000_000_000;

/// The known state of the lease.
#[derive(Debug, Default)]
pub(super) struct Holder {
    seen: Option<Lease>,
    newest: Option<(Term, NodeId)>,
    /// The newest sign of life of the newest holder.
    alive_at: Mono,
    /// The link to the newest holder broke at this time.
    lost_at: Option<Mono>,
    /// When the newest holder said last, over its link, that it appends.
    heard_at: Option<Mono>,
    /// The holder before, if it was silent when its term ended, and since when.
    silent: Option<(NodeId, Mono)>,
    silence: Silence,
    /// The newest holder is known to append: it has passed its barrier.
    active: bool,
    /// When this node learned of the newest holder.
    learned_at: Mono,
    /// Nodes that said they hold a lease that the store did not know afterwards: only it is believed about them.
    refuted: BTreeSet<NodeId>,
}

impl Holder {
    /// The newest term known and who holds it.
    #[must_use]
    pub(super) fn newest(&self) -> Option<(Term, NodeId)> {
        self.newest
    }

    /// The newest term known; 0: none.
    #[must_use]
    pub(super) fn term(&self) -> Term {
        self.newest.map_or(Term(0), |(term, _)| term)
    }

    /// The sequencer, if it is known to append.
    #[must_use]
    pub(super) fn sequencer(&self) -> Option<(Term, NodeId)> {
        self.newest.filter(|_| self.active)
    }

    /// `node` holds `term` and appends: it reported this itself, or one of its commits arrived. So it does not count as
    /// lost any more. Returns whether this is new.
    pub(super) fn appends(&mut self, term: Term, node: NodeId, now_mono: Mono) -> bool {
        // Whoever speaks of another node's term must not keep that node in office.
        let is_another_s = self
            .newest
            .is_some_and(|(known, holder)| known == term && holder != node);
        if term < self.term() || term == Term(0) || is_another_s || self.refuted.contains(&node) {
            return false;
        }
        let news = self.adopt(term, node, now_mono) || !self.active;
        if let Some(heard_at) = self.heard_at.replace(now_mono) {
            let silent_ns = now_mono.since(heard_at);
            // Longer ones end by the lease, or were this node's own.
            self.silence.ended(silent_ns.min(SILENT_NS_MAX), now_mono);
        }
        self.active = true;
        self.lost_at = None;
        self.alive_at = self.alive_at.max(now_mono);
        news
    }

    /// This node took the lease.
    pub(super) fn taken(&mut self, term: Term, me: NodeId, now_mono: Mono) {
        self.refuted.remove(&me);
        self.adopt(term, me, now_mono);
    }

    /// The lease as the store showed it to a question of `asked_at`. Whether there is a new holder.
    ///
    /// Older information that contradicts this answer is discarded: a node was wrong, or the store lost a lease.
    pub(super) fn read(&mut self, lease: Lease, asked_at: Mono, now_mono: Mono) -> bool {
        self.refuted.remove(&lease.holder);
        if let Some((term, node)) = self.newest
            && (term, node) != (lease.term, lease.holder)
            && term >= lease.term
            && self.learned_at < asked_at
        {
            self.refuted.insert(node);
            (self.newest, self.heard_at, self.lost_at, self.active) = (None, None, None, false);
        }
        let news = lease.term > Term(0) && self.adopt(lease.term, lease.holder, now_mono);
        let before = self.seen.replace(lease);
        if before.is_none_or(|before| (before.term, before.renewal) != (lease.term, lease.renewal)) {
            self.alive_at = self.alive_at.max(now_mono);
        }
        news
    }

    /// The link to `node` broke, or the node reported that it gave up its term.
    pub(super) fn lost(&mut self, node: NodeId, now_mono: Mono) {
        if self.newest.is_some_and(|(_, holder)| holder == node) && self.lost_at.is_none() {
            self.lost_at = Some(now_mono);
        }
    }

    /// Something came from `node`. If it was replaced for its silence, and its lease had not run out yet, that was wrong.
    pub(super) fn heard(&mut self, node: NodeId, now_mono: Mono, lease_ns: u64) {
        if let Some((_, since)) = self.silent.take_if(|(silent, _)| *silent == node) {
            let silent_ns = now_mono.since(since);
            if silent_ns < lease_ns {
                self.silence.ended(silent_ns, now_mono);
            }
        }
    }

    /// This node did not run for `ns`, so that time says nothing of the holder.
    pub(super) fn discount(&mut self, ns: u64) {
        self.heard_at = self.heard_at.map(|at| at + ns);
    }

    /// The link to `node` is back.
    pub(super) fn found(&mut self, node: NodeId) {
        if self.newest.is_some_and(|(_, holder)| holder == node) {
            (self.lost_at, self.heard_at) = (None, None);
        }
    }

    /// The holder that is presumed lost, and since when. That time may be in the future: then the holder
    /// counts as lost if it stays silent until then.
    #[must_use]
    pub(crate) fn lost_holder(&self, now_mono: Mono, lease_ns: u64) -> Option<(NodeId, Mono)> {
        let (_, holder) = self.newest?;
        let time_limit_ns = self.silence.time_limit_ns(now_mono, lease_ns);
        let silent = self.heard_at.map(|at| at + time_limit_ns);
        self.lost_at.or(silent).map(|at| (holder, at))
    }

    /// Why the lease is challenged now.
    #[must_use]
    pub(super) fn doubt(&self, now_mono: Mono, lease_ns: u64) -> Cause {
        if self.alive_at + lease_ns <= now_mono {
            return Cause::LeaseEnded;
        }
        match (self.lost_at, self.heard_at) {
            (None, Some(at)) => Cause::SequencerSilent(now_mono.since(at) / 1_000_000),
            _ => Cause::SequencerLost,
        }
    }

    /// When a node of this rank may challenge. Only after the lease was read. `lost_at`: when the holder is
    /// thought to be gone for another reason than its lease.
    #[must_use]
    pub(crate) fn challenge_at(
        &self,
        me: NodeId,
        incarnation: u64,
        lease_ns: u64,
        rank: u64,
        lost_at: Option<Mono>,
    ) -> Option<Mono> {
        let seen = self.seen?;
        let turn_ns = rank * TURN_NS;
        if seen.term < self.term() {
            return Some(self.alive_at + lease_ns + turn_ns);
        }
        if seen.term > Term(0) && seen.holder == me && seen.incarnation < incarnation {
            return Some(Mono::default());
        }
        if seen.term == Term(0) {
            return Some(self.alive_at + turn_ns);
        }
        let ends_at = self.alive_at + lease_ns;
        Some(lost_at.map_or(ends_at, |at| at.min(ends_at)) + turn_ns)
    }

    /// The lease to name when this node takes over.
    #[must_use]
    pub(super) fn seen(&self) -> Option<Lease> {
        self.seen.filter(|seen| seen.term == self.term())
    }

    fn adopt(&mut self, term: Term, node: NodeId, now_mono: Mono) -> bool {
        if term <= self.term() {
            return false;
        }
        let before = self.newest.replace((term, node));
        self.silent = before.map(|(_, holder)| holder).zip(self.heard_at.take());
        (self.alive_at, self.learned_at) = (now_mono, now_mono);
        self.lost_at = None;
        self.active = false;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const ME: NodeId = NodeId(1);

    fn lease(term: u64, renewal: u64, holder: u16, incarnation: u64) -> Lease {
        Lease {
            term: Term(term),
            renewal,
            holder: NodeId(holder),
            incarnation,
        }
    }

    fn due(holder: &Holder, rank: u64) -> Option<u64> {
        holder
            .challenge_at(ME, 9, 1000 * MS, rank, holder.lost_at)
            .map(|at| at.0 / MS)
    }

    #[test]
    fn a_lease_that_is_renewed_is_not_challenged() {
        let mut holder = Holder::default();
        assert_eq!(due(&holder, 0), None);
        assert!(holder.read(lease(3, 7, 0, 1), Mono(100 * MS), Mono(100 * MS)));
        assert_eq!(due(&holder, 0), Some(1100));
        assert!(!holder.read(lease(3, 7, 0, 1), Mono(600 * MS), Mono(600 * MS)));
        assert_eq!(due(&holder, 2), Some(1250));
        holder.read(lease(3, 8, 0, 1), Mono(700 * MS), Mono(700 * MS));
        assert_eq!(due(&holder, 0), Some(1700));
        assert!(holder.appends(Term(3), NodeId(0), Mono(900 * MS)));
        assert_eq!(due(&holder, 0), Some(1900));
    }

    #[test]
    fn a_broken_link_makes_it_due_by_rank() {
        let mut holder = Holder::default();
        holder.read(lease(3, 7, 0, 1), Mono(100 * MS), Mono(100 * MS));
        holder.lost(NodeId(2), Mono(110 * MS));
        assert_eq!(due(&holder, 0), Some(1100));
        holder.lost(NodeId(0), Mono(120 * MS));
        assert_eq!((due(&holder, 0), due(&holder, 1)), (Some(120), Some(195)));
        holder.found(NodeId(0));
        assert_eq!(due(&holder, 0), Some(1100));
        holder.lost(NodeId(0), Mono(125 * MS));
        holder.appends(Term(3), NodeId(0), Mono(125 * MS));
        assert_eq!(due(&holder, 0), Some(1125));
        holder.lost(NodeId(0), Mono(130 * MS));
        assert!(holder.read(lease(4, 0, 2, 1), Mono(140 * MS), Mono(140 * MS)));
        assert_eq!(due(&holder, 0), Some(1140));
    }

    #[test]
    fn nobody_yet_or_my_own_past_is_due_at_once() {
        let mut holder = Holder::default();
        holder.read(lease(0, 0, 0, 0), Mono(100 * MS), Mono(100 * MS));
        assert_eq!((due(&holder, 0), due(&holder, 2)), (Some(100), Some(250)));
        holder.read(lease(5, 3, 1, 8), Mono(110 * MS), Mono(110 * MS));
        assert_eq!(due(&holder, 2), Some(0));
        holder.read(lease(6, 3, 1, 9), Mono(120 * MS), Mono(120 * MS));
        assert_eq!(due(&holder, 0), Some(1120));
    }

    #[test]
    fn the_lease_to_name_is_the_newest_terms() {
        let mut holder = Holder::default();
        holder.read(lease(3, 7, 0, 1), Mono(0), Mono(0));
        assert_eq!(holder.seen(), Some(lease(3, 7, 0, 1)));
        holder.appends(Term(4), NodeId(2), Mono(0));
        assert_eq!(holder.seen(), None);
        assert!(!holder.appends(Term(3), NodeId(0), Mono(5)));
        assert_eq!(holder.sequencer(), Some((Term(4), NodeId(2))));
    }

    /// Somebody says that it holds the last term there can be: nobody could take another one.
    #[test]
    fn the_store_knows_better_than_a_node() {
        let mut holder = Holder::default();
        holder.read(lease(3, 7, 0, 1), Mono(0), Mono(MS));
        assert!(holder.appends(Term(u64::MAX), NodeId(2), Mono(5 * MS)));
        // Asked before that was said: it may be so.
        assert!(!holder.read(lease(3, 8, 0, 1), Mono(4 * MS), Mono(6 * MS)));
        assert_eq!(holder.seen(), None);
        holder.read(lease(3, 8, 0, 1), Mono(7 * MS), Mono(8 * MS));
        assert_eq!(holder.newest(), Some((Term(3), NodeId(0))));
        assert_eq!(holder.seen(), Some(lease(3, 8, 0, 1)));
        assert!(!holder.appends(Term(u64::MAX), NodeId(2), Mono(9 * MS)));
        holder.read(lease(4, 0, 2, 1), Mono(10 * MS), Mono(11 * MS));
        assert!(holder.appends(Term(4), NodeId(2), Mono(12 * MS)));
    }

    #[test]
    fn a_pause_that_this_node_knows_of_is_no_silence() {
        let mut holder = Holder::default();
        let silent_at = |holder: &Holder, now| holder.lost_holder(Mono(now), 1000 * MS).unwrap().1.0 / MS;
        holder.appends(Term(1), NodeId(0), Mono(0));
        holder.discount(200 * MS);
        assert_eq!(silent_at(&holder, 230 * MS), 350);
        holder.appends(Term(1), NodeId(0), Mono(230 * MS));
        assert_eq!(silent_at(&holder, 230 * MS), 380);
    }

    /// This node's own host was suspended for an hour.
    #[test]
    fn an_own_pause_does_not_count_for_long() {
        const S: u64 = 1000 * MS;
        let mut holder = Holder::default();
        holder.appends(Term(1), NodeId(0), Mono(S));
        let mut at = 3_601 * S;
        while at < 5_400 * S {
            holder.appends(Term(1), NodeId(0), Mono(at));
            at += S / 30;
        }
        let (_, gone_at) = holder.lost_holder(Mono(at), S).expect("it was heard");
        assert!(gone_at < Mono(at + S));
    }
}
