//! A sequencer could leave out what one node offers. That node notices, and most nodes together vote the sequencer out of
//! office.
//!
//! ```text
//!   neglected node --- Overdue(offer) ---> all others --- the same offer ---> sequencer
//!                                          they see whether it gets into the log
//!   each status says whom its sender suspects; more than half of all nodes: the next one takes over
//! ```
//!
//! The others pass the offer on, so a broken link between two nodes causes no suspicion. Whoever was voted out is suspected at
//! once if it takes over again soon, and an evicted node always. Of two nodes none can vote the other one out.

use std::collections::BTreeMap;

use super::roles::RoleState;
use super::{Action, Mono, PeerMessage, Replica};
use crate::log::{APPENDS_MAX, Index, InputId, NodeId, Offer, Term};
use crate::replica::cluster_state::Place;

/// An input waits for so long at most, in nanoseconds, while the log gets so many entries. Both: the database may be slow.
/// Entries that were under way before it came do not count.
const OVERDUE_NS: u64 = 1_500_000_000;
const OVERDUE_ENTRIES: u64 = 16 + APPENDS_MAX as u64;
/// A neglected node repeats its offer this often, and the others look at it no more often than that: they check its signature.
const TELL_EVERY_NS: u64 = 500_000_000;
/// A node that was voted out is suspected for so long when it sequences.
const DISTRUSTED_NS: u64 = 600_000_000_000;

/// An input that a node has on offer.
#[derive(Debug, Clone, Copy)]
struct Wait {
    id: InputId,
    since: Mono,
    /// The log's end then.
    end: Index,
    told_at: Mono,
}

impl Wait {
    fn is_overdue(&self, end: Index, now_mono: Mono) -> bool {
        now_mono.since(self.since) >= OVERDUE_NS && end.0.saturating_sub(self.end.0) >= OVERDUE_ENTRIES
    }
}

/// What this node knows of inputs that the present sequencer leaves out.
#[derive(Debug, Default)]
pub struct Censorship {
    term: Term,
    /// The oldest input of this node, and of those that said that theirs is overdue.
    waits: BTreeMap<NodeId, Wait>,
    /// When each of the others said so last, of whichever input.
    heard_at: BTreeMap<NodeId, Mono>,
    /// Most nodes suspect the present sequencer since then.
    voted_out_at: Option<Mono>,
    /// Who was voted out, and when.
    distrusted: BTreeMap<NodeId, Mono>,
}

impl Censorship {
    /// Since when most nodes suspect the present sequencer.
    #[must_use]
    pub fn voted_out_at(&self) -> Option<Mono> {
        self.voted_out_at
    }

    /// Whether `node` was voted out lately.
    #[must_use]
    pub fn distrusts(&self, node: NodeId, now_mono: Mono) -> bool {
        let is_recent = |at: &Mono| now_mono.since(*at) < DISTRUSTED_NS;
        self.distrusted.get(&node).is_some_and(is_recent)
    }

    fn note(&mut self, node: NodeId, id: InputId, end: Index, now_mono: Mono) -> &mut Wait {
        let fresh = Wait {
            id,
            since: now_mono,
            end,
            told_at: Mono::default(),
        };
        let wait = self.waits.entry(node).or_insert(fresh);
        if wait.id != id {
            *wait = fresh;
        }
        wait
    }
}

impl Replica {
    /// Sees whether the sequencer appends what is offered to it.
    pub(super) fn watch_sequencer(&mut self, actions: &mut Vec<Action>) {
        let (now, me, end) = (self.now.mono, self.settings.me, self.follower.end().index);
        let (term, holder) = match self.holder.sequencer() {
            Some(known) if self.own_readiness.votes() && known.1 != me => known,
            _ => {
                self.censorship.waits.clear();
                self.censorship.voted_out_at = None;
                return;
            }
        };
        if self.censorship.term != term {
            (self.censorship.term, self.censorship.voted_out_at) = (term, None);
            self.censorship.waits.clear();
        }
        let marks = self.follower.cluster_state().marks();
        self.censorship
            .waits
            .retain(|_, wait| marks.place(wait.id) == Place::Next);
        match self.offers.oldest() {
            None => drop(self.censorship.waits.remove(&me)),
            Some(oldest) => {
                let wait = self.censorship.note(me, oldest, end, now);
                if !wait.is_overdue(end, now) {
                    let at = wait.since + OVERDUE_NS;
                    if now < at {
                        self.wake(at);
                    }
                } else if now.since(wait.told_at) >= TELL_EVERY_NS {
                    wait.told_at = now;
                    let offer = self.signed_offer(self.offers.oldest_offer());
                    self.send_all(&PeerMessage::Overdue(offer), actions);
                }
            }
        }
        let suspecting = self.peers.suspecting(term, now) + usize::from(self.suspects().is_some());
        if 2 * suspecting > usize::from(self.settings.nodes) && self.censorship.voted_out_at.is_none() {
            self.censorship.voted_out_at = Some(now);
            self.censorship.distrusted.insert(holder, now);
            self.watched_at = None; // the lease must be read before it is taken
        }
    }

    /// The term whose sequencer leaves something out, as far as this node can tell.
    pub(super) fn suspects(&self) -> Option<Term> {
        let (term, holder) = self.holder.sequencer()?;
        let (now, end) = (self.now.mono, self.follower.end().index);
        let was_voted_out = self.censorship.distrusts(holder, now);
        let is_overdue = self.censorship.waits.values().any(|wait| wait.is_overdue(end, now));
        let is_out = self.follower.cluster_state().is_evicted(holder);
        (self.censorship.term == term && (was_voted_out || is_overdue || is_out)).then_some(term)
    }

    /// As the sequencer: most nodes say that it leaves something out.
    pub(super) fn is_voted_out(&self) -> bool {
        let term = self.sequencing_term();
        term.is_some_and(|term| 2 * self.peers.suspecting(term, self.now.mono) > usize::from(self.settings.nodes))
    }

    /// `node` says that the sequencer does not append this. It is offered once more, from here.
    pub(super) fn overdue(&mut self, node: NodeId, offer: Offer, actions: &mut Vec<Action>) {
        let (now, end) = (self.now.mono, self.follower.end().index);
        let marks = self.follower.cluster_state().marks();
        let first = offer.inputs.first().map(|input| input.id);
        // What no sequencer could append says nothing against this one.
        let Some(first) = first.filter(|id| marks.place(*id) == Place::Next && offer.is_sound(node)) else {
            return;
        };
        if matches!(self.role_state, RoleState::Sequencer(_)) {
            return self.take_offer(offer);
        }
        let Some((_, sequencer)) = self
            .holder
            .sequencer()
            .filter(|_| !self.follower.cluster_state().is_evicted(node))
        else {
            return;
        };
        let heard_at = self.censorship.heard_at.get(&node);
        if heard_at.is_some_and(|at| now.since(*at) < TELL_EVERY_NS / 2) {
            return;
        }
        self.censorship.heard_at.insert(node, now);
        let keys = self.settings.keys.as_ref();
        if keys.is_none_or(|keys| keys.check_offer(node, &offer).is_ok()) {
            self.censorship.note(node, first, end, now);
            self.send(sequencer, PeerMessage::Offer(offer), actions);
        }
    }

    /// As the sequencer: append this, whoever passed it on.
    pub(super) fn take_offer(&mut self, offer: Offer) {
        let Some(origin) = offer.inputs.first().map(|input| input.id.origin) else {
            return;
        };
        if let RoleState::Sequencer(own) = &mut self.role_state
            && !self.follower.cluster_state().is_evicted(origin)
        {
            let keys = self.settings.keys.as_ref();
            let is_signed = |offer: &Offer| keys.is_none_or(|keys| keys.check_offer(origin, offer).is_ok());
            own.sequencer.enqueue(origin, offer, is_signed);
        }
    }
}
