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

use super::Mono;
use super::context::Context;
use super::follower::Follower;
use super::schedule::Schedule;
use crate::log::{APPENDS_MAX, InputId, NodeId, Offer, Term};
use crate::replica::cluster_state::Place;

/// An input waits for so long at most, in nanoseconds, while the log gets so many entries. Both: the database may be slow.
/// Entries that were under way before it came do not count. A repeat of an open grant counts like an entry.
const OVERDUE_NS: u64 = 1_500_000_000;
const OVERDUE_ENTRIES: u64 = 16 + APPENDS_MAX as u64;
/// Fewer are enough while entries have no frames, behind which it could have to wait. An idle guest gets few entries.
const QUIET_OVERDUE_ENTRIES: u64 = 4 + APPENDS_MAX as u64;
/// A neglected node repeats its offer this often, and the others look at it no more often than that: they check its signature.
const TELL_EVERY_NS: u64 = 500_000_000;
/// A node that was voted out is suspected for so long when it sequences.
const DISTRUSTED_NS: u64 = 600_000_000_000;

/// An input that a node has on offer.
#[derive(Debug, Clone, Copy)]
struct Wait {
    id: InputId,
    since: Mono,
    /// [`Follower::grants`] then.
    grants: u64,
    told_at: Mono,
}

impl Wait {
    fn is_overdue(&self, log: &Follower, now_mono: Mono) -> bool {
        let is_quiet = || !log.end().inputs.iter().any(|input| input.payload.is_for_guest());
        let entries = log.grants() - self.grants;
        now_mono.since(self.since) >= OVERDUE_NS
            && entries
                >= if is_quiet() {
                    QUIET_OVERDUE_ENTRIES
                } else {
                    OVERDUE_ENTRIES
                }
    }
}

/// What [`Censorship::watch`] found.
#[derive(Debug, Default)]
pub(super) struct Alarms {
    /// The peers must be told that this node's oldest offer is overdue.
    pub is_overdue: bool,
    /// Most nodes have just begun to suspect the sequencer.
    pub is_voted_out: bool,
}

/// What this node knows of inputs that the present sequencer leaves out.
#[derive(Debug, Default)]
pub(super) struct Censorship {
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
    pub(crate) fn voted_out_at(&self) -> Option<Mono> {
        self.voted_out_at
    }

    /// Whether `node` was voted out lately.
    #[must_use]
    pub(crate) fn distrusts(&self, node: NodeId, now_mono: Mono) -> bool {
        let is_recent = |at: &Mono| now_mono.since(*at) < DISTRUSTED_NS;
        self.distrusted.get(&node).is_some_and(is_recent)
    }

    fn note(&mut self, node: NodeId, id: InputId, log: &Follower, now_mono: Mono) -> &mut Wait {
        let fresh = Wait {
            id,
            since: now_mono,
            grants: log.grants(),
            told_at: Mono::default(),
        };
        let wait = self.waits.entry(node).or_insert(fresh);
        if wait.id != id {
            *wait = fresh;
        }
        wait
    }

    /// Sees whether the sequencer appends what is offered to it. `oldest`: the oldest input that this node has on offer.
    pub(super) fn watch(&mut self, context: Context<'_>, oldest: Option<InputId>, schedule: &mut Schedule) -> Alarms {
        let mut alarms = Alarms::default();
        let (now, me, log) = (context.now, context.settings.me, context.follower);
        let (term, holder) = match context.holder.sequencer() {
            Some(known) if context.readiness.votes() && known.1 != me => known,
            _ => {
                self.waits.clear();
                self.voted_out_at = None;
                return alarms;
            }
        };
        if self.term != term {
            (self.term, self.voted_out_at) = (term, None);
            self.waits.clear();
        }
        let marks = context.cluster_state().marks();
        self.waits.retain(|_, wait| marks.place(wait.id) == Place::Next);
        match oldest {
            None => drop(self.waits.remove(&me)),
            Some(oldest) => {
                let wait = self.note(me, oldest, log, now);
                if !wait.is_overdue(log, now) {
                    let at = wait.since + OVERDUE_NS;
                    if now < at {
                        schedule.wake(at);
                    }
                } else if now.since(wait.told_at) >= TELL_EVERY_NS {
                    wait.told_at = now;
                    alarms.is_overdue = true;
                }
            }
        }
        let suspecting = context.peers.suspecting(term, now) + usize::from(self.suspects(context).is_some());
        if 2 * suspecting > usize::from(context.nodes()) && self.voted_out_at.is_none() {
            self.voted_out_at = Some(now);
            self.distrusted.insert(holder, now);
            alarms.is_voted_out = true;
        }
        alarms
    }

    /// The term whose sequencer leaves something out, as far as this node can tell.
    pub(super) fn suspects(&self, context: Context<'_>) -> Option<Term> {
        let (term, holder) = context.holder.sequencer()?;
        let now = context.now;
        let was_voted_out = self.distrusts(holder, now);
        let is_overdue = self.waits.values().any(|wait| wait.is_overdue(context.follower, now));
        let is_out = context.cluster_state().is_evicted(holder);
        (self.term == term && (was_voted_out || is_overdue || is_out)).then_some(term)
    }

    /// `node` says that `offer`, which begins with the input `first`, is overdue.
    /// Returns the sequencer, if this node should pass the offer on.
    pub(super) fn hear(&mut self, context: Context<'_>, node: NodeId, first: InputId, offer: &Offer) -> Option<NodeId> {
        let (_, sequencer) = context.holder.sequencer()?;
        let is_recent = |at: &Mono| context.now.since(*at) < TELL_EVERY_NS / 2;
        if context.cluster_state().is_evicted(node) || self.heard_at.get(&node).is_some_and(is_recent) {
            return None;
        }
        self.heard_at.insert(node, context.now);
        let keys = context.settings.keys.as_ref();
        if keys.is_some_and(|keys| keys.check_offer(node, offer).is_err()) {
            return None;
        }
        self.note(node, first, context.follower, context.now);
        Some(sequencer)
    }
}

/// As the sequencer of `term`: most nodes say that it leaves something out.
pub(super) fn is_voted_out(context: Context<'_>, term: Term) -> bool {
    2 * context.peers.suspecting(term, context.now) > usize::from(context.nodes())
}
