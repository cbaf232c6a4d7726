//! Decides whether this node leaves the clients to the others.
//!
//! It does so if no probe reaches it, and another node is better off at every NIC. A node that is held up answers no probes either, but
//! finds them in its TAP afterwards. So only a node that has read its TAP empty, and has not found them, gives up at once.

use std::collections::BTreeMap;

use super::prober::QUIET_EVERY_NS;
use super::{Fault, Hop, Report, Reports, Stamp};
use crate::log::NodeId;
use crate::replica::Mono;

/// A node without probes waits for so long: another one would have come meanwhile.
const DEAF_NS: u64 = 40_000_000;
/// That holds only so soon after the probes have failed, and when the probers have been busy for so long: reports are new then.
const FRESH_NS: u64 = 500_000_000;
const BUSY_NS: u64 = 100_000_000;
/// Otherwise it waits until every prober has had its turn.
const DOUBT_NS: u64 = QUIET_EVERY_NS + 500_000_000;
/// A node serves again when its path has worked for so long.
const RETURN_NS: u64 = 1_000_000_000;
/// The time between two looks counts for no more than this, for a busy guest and for a quiet one. The rest the node was held up.
const BUSY_STEP_NS: u64 = 15_000_000;
const QUIET_STEP_NS: u64 = 60_000_000;

/// What a node knows at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Look<'a> {
    /// Which moment.
    pub now: Mono,
    /// Of all nodes.
    pub reports: Reports<'a>,
    /// The last probe that it has answered, by NIC and sender.
    pub answered: &'a BTreeMap<(u8, NodeId), Stamp>,
    /// The guest gets input.
    pub is_busy: bool,
    /// Frames wait in a TAP, and probes may be among them.
    pub has_unread: bool,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Judge {
    me: NodeId,
    fault: Option<Fault>,
    looked_at: Mono,
    quiet_at: Mono,
    /// When probes last had not failed at any NIC.
    reached_at: Mono,
    /// For how long the reports have spoken against the present verdict.
    doubted_ns: u64,
}

impl Judge {
    /// Node `me` serves until probes have failed.
    #[must_use]
    pub fn new(me: NodeId) -> Judge {
        Judge {
            me,
            fault: None,
            looked_at: Mono::default(),
            quiet_at: Mono::default(),
            reached_at: Mono::default(),
            doubted_ns: 0,
        }
    }

    /// Why this node leaves the clients to the others.
    #[must_use]
    pub fn fault(&self) -> Option<Fault> {
        self.fault
    }

    /// Decides again.
    pub fn look(&mut self, look: Look<'_>) {
        let Look { now, reports, .. } = look;
        let step_ns = now.since(std::mem::replace(&mut self.looked_at, now));
        let step_ns = step_ns.min(if look.is_busy { BUSY_STEP_NS } else { QUIET_STEP_NS });
        if !look.is_busy {
            self.quiet_at = now;
        }
        let own = reports.willing().find(|(node, _)| *node == self.me);
        let mut nics = own.iter().flat_map(|(_, own)| own.seen.keys());
        if nics.all(|nic| reports.reach(self.me, *nic) != Some(false)) {
            self.reached_at = now;
        }
        let mut others = reports.willing().filter(|(node, _)| *node != self.me);
        let has_successor = others.any(|(node, report)| reports.weak_nic(node, report).is_none());
        let weak = own.and_then(|(_, own)| reports.weak_nic(self.me, own));
        match (weak.filter(|_| has_successor), self.fault) {
            (None, None) => self.doubted_ns = 0,
            (Some(nic), Some(_)) => self.decide(Some(self.locate(nic, look))),
            (None, Some(_)) => {
                self.doubted_ns += step_ns;
                let is_served = |(node, report): (NodeId, &Report)| node != self.me && report.fault.is_none();
                if self.doubted_ns >= RETURN_NS || !reports.willing().any(is_served) {
                    self.decide(None);
                }
            }
            (Some(_), None) if look.has_unread => {}
            (Some(nic), None) => {
                self.doubted_ns += step_ns;
                if self.doubted_ns >= self.wait_ns(nic, look) {
                    self.decide(Some(self.locate(nic, look)));
                }
            }
        }
    }

    fn decide(&mut self, fault: Option<Fault>) {
        (self.fault, self.doubted_ns) = (fault, 0);
    }

    fn wait_ns(&self, nic: u8, look: Look<'_>) -> u64 {
        let is_deaf = !self.has_answered(nic, look);
        let is_fresh = look.now.since(self.reached_at) < FRESH_NS && self.reached_at.since(self.quiet_at) >= BUSY_NS;
        // A route that is withdrawn by mistake costs more than a move of the speaker.
        let is_routed = look
            .reports
            .seen(self.me, nic)
            .is_some_and(|own| own.returned.is_some());
        if is_deaf && is_fresh && !is_routed {
            DEAF_NS
        } else {
            DOUBT_NS
        }
    }

    fn locate(&self, nic: u8, look: Look<'_>) -> Fault {
        let hop = match look.reports.seen(self.me, nic).filter(|own| own.mac.is_some()) {
            None => Hop::Interface,
            Some(own) if own.answering.is_empty() && own.returned != Some(true) => Hop::Network,
            Some(_) if self.has_answered(nic, look) => Hop::NodeToHost,
            Some(_) => Hop::HostToNode,
        };
        Fault { nic, hop }
    }

    /// Whether this node has answered a probe whose answer is missed, or a later one.
    fn has_answered(&self, nic: u8, look: Look<'_>) -> bool {
        let has_answered = |(sender, report): &(NodeId, &Report)| {
            let missed = report.seen.get(&nic)?.silent.get(&self.me)?;
            Some(look.answered.get(&(nic, *sender))?.wrapping_sub(*missed).cast_signed() >= 0)
        };
        look.reports.0.iter().any(|it| has_answered(it) == Some(true))
    }
}
