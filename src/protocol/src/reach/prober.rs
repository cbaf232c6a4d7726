//! Decides when a host probes the other nodes on one network, and what it has seen of them.
//!
//! It counts probes, not time: a prober that was held up has missed no answer. The caller reads all answers before it asks what is due.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::{Seen, Stamp};
use crate::log::NodeId;
use crate::replica::Mono;

/// Between two probes while the guest gets input, and while it gets none.
const BUSY_EVERY_NS: u64 = 50_000_000;
pub(super) const QUIET_EVERY_NS: u64 = 1_000_000_000;
/// A probe is repeated after this time.
const TIMEOUT_NS: u64 = 25_000_000;
/// After so many timeouts in a row a node is silent, and after so many it is probed less often.
const SILENT_AFTER: u32 = 3;
const SLOWER_AFTER: u32 = 40;
const SLOWER_EVERY_NS: u64 = 250_000_000;
/// A neighbour counts if it has answered one of so many questions.
const QUESTIONS: u32 = 3;

/// What to send now.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Due {
    /// A probe to each of these nodes.
    pub probes: Vec<(NodeId, Stamp)>,
    /// A question to each neighbour.
    pub asks_neighbours: bool,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Prober {
    targets: BTreeMap<NodeId, Target>,
    is_busy: bool,
    asking: Option<Asking>,
}

#[derive(Debug, Default)]
struct Target {
    has_answered: bool,
    /// Since its last answer. The timeouts of all but the last one have passed.
    probes: u32,
    stamp: Stamp,
    due: Mono,
    /// Of the probes with that stamp. A node that was held up answers all of them.
    unanswered: u32,
    /// Of those before.
    lost: u32,
}

impl Target {
    fn timeouts(&self) -> u32 {
        self.probes.saturating_sub(1)
    }
}

#[derive(Debug, Default)]
struct Asking {
    questions: u32,
    due: Mono,
    /// The last question that each neighbour has answered.
    answered: BTreeMap<IpAddr, u32>,
}

impl Prober {
    /// From now on it probes these `nodes`; often, if the guest `is_busy`.
    pub fn aim(&mut self, nodes: &[NodeId], is_busy: bool) {
        self.targets.retain(|node, _| nodes.contains(node));
        let was_busy = std::mem::replace(&mut self.is_busy, is_busy);
        for node in nodes {
            let target = self.targets.entry(*node).or_default();
            if is_busy && !was_busy && target.probes == 0 {
                target.due = Mono::default();
            }
        }
    }

    /// An answer of `node` has arrived, however late.
    pub fn answered(&mut self, node: NodeId, now: Mono) {
        if let Some(target) = self.targets.get_mut(&node) {
            let every_ns = if self.is_busy { BUSY_EVERY_NS } else { QUIET_EVERY_NS };
            // All targets share one wake-up.
            let due = Mono(now.0 - now.0 % every_ns) + every_ns;
            (target.has_answered, target.probes, target.due) = (true, 0, due);
            target.unanswered = target.unanswered.saturating_sub(1);
            self.asking = None;
        }
    }

    /// A neighbour that was asked has answered.
    pub fn neighbour_answered(&mut self, address: impl Into<IpAddr>) {
        if let Some(asking) = &mut self.asking {
            asking.answered.insert(address.into(), asking.questions);
        }
    }

    /// What is due at `now`. It counts as sent.
    pub fn take_due(&mut self, now: Mono) -> Due {
        let mut due = Due::default();
        for (node, target) in self.targets.iter_mut().filter(|(_, target)| target.due <= now) {
            if target.probes == 0 {
                target.stamp = (now.0 / 1_000_000) as Stamp;
                target.lost = target
                    .lost
                    .wrapping_add(std::mem::take(&mut target.unanswered).min(SILENT_AFTER));
            }
            target.unanswered = target.unanswered.saturating_add(1);
            target.probes = target.probes.saturating_add(1);
            let is_given_up = target.probes > SLOWER_AFTER;
            target.due = now + if is_given_up { SLOWER_EVERY_NS } else { TIMEOUT_NS };
            due.probes.push((*node, target.stamp));
        }
        if self.targets.is_empty() || self.targets.values().any(|target| target.timeouts() == 0) {
            self.asking = None;
            return due;
        }
        let asking = self.asking.get_or_insert_default();
        if asking.due <= now {
            // Questions are broadcasts, so the pause doubles.
            let pause_ns = TIMEOUT_NS << asking.questions.saturating_sub(1).min(8);
            asking.due = now + pause_ns.min(QUIET_EVERY_NS);
            asking.questions = asking.questions.saturating_add(1);
            let oldest = asking.questions.saturating_sub(QUESTIONS);
            asking.answered.retain(|_, question| *question >= oldest);
            due.asks_neighbours = true;
        }
        due
    }

    /// Whether the last probe to `node` is no repetition. Only such a probe has full size, so a path that drops these is lossy, not silent.
    #[must_use]
    pub fn is_first(&self, node: NodeId) -> bool {
        self.targets.get(&node).is_some_and(|target| target.probes == 1)
    }

    /// How many probes to each node have been lost so far. An outage counts as a few.
    pub fn lost(&self) -> impl Iterator<Item = (NodeId, u32)> {
        self.targets.iter().map(|(node, target)| (*node, target.lost))
    }

    /// When something is due next.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        let probes = self.targets.values().map(|target| target.due);
        probes.chain(self.asking.as_ref().map(|asking| asking.due)).min()
    }

    /// Whether no node answers any more, so that only the neighbours can tell which host is cut off.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.asking.as_ref().is_some_and(|asking| asking.questions >= QUESTIONS)
    }

    /// What it has found, on a host whose node is probed at `mac`.
    #[must_use]
    pub fn seen(&self, mac: [u8; 6]) -> Seen {
        let those = |fits: fn(&Target) -> bool| self.targets.iter().filter(move |(_, target)| fits(target));
        let answering = those(|target| target.has_answered && target.timeouts() == 0);
        let silent = those(|target| target.timeouts() >= SILENT_AFTER);
        let asked = self.asking.as_ref().filter(|_| self.is_alone());
        Seen {
            mac: Some(mac),
            answering: answering.map(|(node, _)| *node).collect(),
            silent: silent.map(|(node, target)| (*node, target.stamp)).collect(),
            neighbours: asked.map(|asking| u8::try_from(asking.answered.len()).unwrap_or(u8::MAX)),
            returned: None,
        }
    }

    /// The same where it probes its own node through a router, which has last returned a probe at `returned_at`. Some routers never do.
    #[must_use]
    pub fn seen_through_router(&self, mac: [u8; 6], returned_at: Option<Mono>, now: Mono) -> Seen {
        let seen = returned_at.map(|_| self.seen(mac)).unwrap_or_default();
        Seen {
            mac: Some(mac),
            neighbours: None,
            returned: Some(returned_at.is_some_and(|at| now.since(at) < QUIET_EVERY_NS + SLOWER_EVERY_NS)),
            ..seen
        }
    }
}
