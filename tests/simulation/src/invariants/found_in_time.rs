//! A bit that turned over is found within two seconds of agreed time: the node is evicted, or everything stands still;
//! unless the process ends before, or the node is alone, so that nobody can tell.
//!
//! The time is that of the newest entry that all running nodes have applied. After an outage agreed time makes up for seconds
//! within milliseconds, and who has not computed an entry cannot have voted on it. Who catches up computes seconds at once, and
//! its votes need a moment.

use std::collections::BTreeMap;

use quorate_protocol::log::{AgreedTime, Index, NodeId};
use quorate_protocol::replica::cluster_state::ClusterEvent;

use super::Invariant;
use crate::facts::Fact;

const WITHIN_NS: u64 = 2_000_000_000;
/// In true time.
const VOTES_NEED_NS: u64 = 500_000_000;

#[derive(Default)]
pub struct FoundInTime {
    /// Who has a wrong state, and since when.
    open: BTreeMap<NodeId, AgreedTime>,
    /// Agreed times at the ends of entries that are not applied everywhere.
    ends: BTreeMap<Index, AgreedTime>,
    /// How far each running node's executor is.
    applied: BTreeMap<NodeId, Index>,
    /// Agreed time at the end of the newest entry that is.
    now: AgreedTime,
    /// No more than one node is ready.
    alone: bool,
    /// True time of the first entry at which somebody was found too late.
    late_since: Option<u64>,
}

impl FoundInTime {
    fn advance(&mut self) {
        let Some(everywhere) = self.applied.values().min() else {
            return;
        };
        let later = self.ends.split_off(&everywhere.next());
        if let Some((_, now)) = std::mem::replace(&mut self.ends, later).pop_last() {
            self.now = now;
        }
    }
}

impl Invariant for FoundInTime {
    fn name(&self) -> &'static str {
        "found in time"
    }

    fn observe(&mut self, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Flipped { node, at } => {
                self.open.insert(*node, *at);
            }
            Fact::Started { node, index } => {
                self.applied.insert(*node, *index);
            }
            Fact::Applied { node, index, .. } => {
                self.applied.insert(*node, *index);
            }
            Fact::Ended { node } => {
                self.open.remove(node);
                self.applied.remove(node);
            }
            Fact::Turned {
                turn: ClusterEvent::Evicted(node, _),
                ..
            } => {
                self.open.remove(node);
            }
            Fact::Turned {
                turn: ClusterEvent::Split(_),
                ..
            } => self.open.clear(),
            Fact::Turned {
                turn: ClusterEvent::Membership { ready, .. },
                ..
            } => self.alone = ready.len() < 2,
            Fact::Committed { entry, at } => {
                self.ends.insert(entry.index, entry.grant.until);
                self.advance();
                if self.alone {
                    self.open.values_mut().for_each(|at| *at = self.now);
                }
                let late = |at: &AgreedTime| self.now.0.saturating_sub(at.0) > WITHIN_NS;
                let late = self.open.iter().find(|(_, at)| late(at));
                let since = late.map(|_| self.late_since.unwrap_or(*at));
                self.late_since = since;
                if let (Some((node, _)), true) = (late, since.is_some_and(|since| at - since > VOTES_NEED_NS)) {
                    return Err(format!(
                        "node {} has a wrong state, and nobody says so at {}",
                        node.0, entry.index.0
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
