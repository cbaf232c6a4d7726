//! The sequencer should be the node whose appends are fastest, because every input waits for one.
//!
//! A follower appends nothing. So all nodes compare how long their heartbeats take, which are writes of one row, too.
//!
//! ```text
//!   sequencer: appends ... names its nominee ... appends ... steps down
//!   nominee:                    reads and takes the lease, says so ... reads the log's end, barrier, appends
//! ```
//!
//! The lease fences no append, so the log goes on until the nominee holds it. If it never does, nothing was lost.

use std::collections::{BTreeMap, VecDeque};

use super::censorship::Censorship;
use super::context::Context;
use super::distance::CLOSE_NS;
use super::roles::RoleState;
use super::{Mono, Placement, Readiness, ns};
use crate::log::NodeId;

/// The shortest of so many writes counts.
const WRITES_KEPT: usize = 5;
/// A nominee has so many leases to take over.
const NOMINATED_LEASES: u64 = 2;
/// A node that was named lately must be faster for twice as long the next time: it may not have come, or lied, or failed as the
/// sequencer. That is doubled so often at most, and forgotten after a day.
const DOUBLED_MAX: u32 = 8;
const FORGOTTEN_NS: u64 = 86_400_000_000_000;

/// Whether a node whose writes take `one_us` is clearly faster than one with `other_us`: by a third, and by more than the noise of a
/// busy host.
#[must_use]
pub(crate) fn is_faster(one_us: Option<u32>, other_us: Option<u32>) -> bool {
    let clearly = |(one, other): (u64, u64)| 3 * one <= 2 * other && one + CLOSE_NS / 1000 <= other;
    one_us.map(u64::from).zip(other_us.map(u64::from)).is_some_and(clearly)
}

/// How long this node's last heartbeats took, in microseconds.
#[derive(Debug, Default)]
struct Writes(VecDeque<u32>);

impl Writes {
    /// One took `took_ns`.
    fn note(&mut self, took_ns: u64) {
        if self.0.len() == WRITES_KEPT {
            self.0.pop_front();
        }
        self.0.push_back(u32::try_from(took_ns / 1000).unwrap_or(u32::MAX));
    }

    /// The shortest. The first one alone says nothing: it included the login.
    fn shortest_us(&self) -> Option<u32> {
        self.0.iter().copied().min().filter(|_| self.0.len() > 1)
    }
}

/// A sequencer's search for its nominee.
#[derive(Debug, Default)]
pub(super) struct Nomination {
    /// The nodes that are clearly faster, and since when.
    faster: BTreeMap<NodeId, Mono>,
    /// Who is to take over, and since when.
    nominee: Option<(NodeId, Mono)>,
}

/// How often this node named each other one as its nominee lately, and when last.
#[derive(Debug, Default)]
struct Nominations(BTreeMap<NodeId, (u32, Mono)>);

impl Nominations {
    fn lately(&self, node: NodeId, now_mono: Mono) -> u32 {
        let named = self.0.get(&node).filter(|(_, at)| now_mono.since(*at) < FORGOTTEN_NS);
        named.map_or(0, |(times, _)| *times)
    }
}

/// How close this node is to the database, and which closer nodes it has named as its successor.
#[derive(Debug, Default)]
pub(super) struct Locality {
    writes: Writes,
    nominations: Nominations,
}

impl Locality {
    /// A heartbeat took `took_ns`.
    pub(crate) fn note_write(&mut self, took_ns: u64) {
        self.writes.note(took_ns);
    }

    /// How long a write to the database takes this node, in microseconds; `None`: not known yet.
    pub(super) fn write_us(&self) -> Option<u32> {
        self.writes.shortest_us()
    }

    /// This node's part of its status.
    pub(super) fn placement(&self, role: &RoleState) -> Placement {
        Placement {
            write_us: self.write_us(),
            nominee: nominee(role),
            holds: role.reign().map(|reign| reign.term),
        }
    }

    /// As the sequencer: name a nominee when one has been clearly faster for long enough. While clients are active it waits twice
    /// as long, for a moment in which nobody would notice.
    pub(crate) fn look_for_nominee(&mut self, context: Context<'_>, role: &mut RoleState, censorship: &Censorship) {
        let (now, lease_ns) = (context.now, context.lease_ns());
        let Some(move_after) = context.settings.apart.move_after else {
            return;
        };
        let faster = self.faster_nodes(context, role, censorship);
        let RoleState::Sequencer(own) = role else {
            return;
        };
        let (is_quiet, nomination) = (own.sequencer.is_quiet(now), &mut own.nomination);
        if let Some((node, since)) = nomination.nominee {
            if now.since(since) > NOMINATED_LEASES * lease_ns {
                nomination.nominee = None;
                nomination.faster.remove(&node);
            }
            return;
        }
        nomination.faster.retain(|node, _| faster.contains(node));
        let mut is_due = |node: &NodeId| {
            let doubled = self.nominations.lately(*node, now).min(DOUBLED_MAX) + u32::from(!is_quiet);
            now.since(*nomination.faster.entry(*node).or_insert(now)) >= ns(move_after) << doubled
        };
        // Each of them is looked at, so that its time begins.
        let due: Vec<NodeId> = faster.into_iter().filter(|node| is_due(node)).collect();
        if let Some(&node) = due.first() {
            let times = self.nominations.lately(node, now) + 1;
            self.nominations.0.insert(node, (times, now));
            nomination.nominee = Some((node, now));
        }
    }

    /// As the sequencer: the nodes that could have its place and are clearly faster, the fastest first.
    fn faster_nodes(&self, context: Context<'_>, role: &RoleState, censorship: &Censorship) -> Vec<NodeId> {
        let is_far = |own: &super::roles::SequencerState| !own.sequencer.pipeline.distance().is_close();
        if !matches!(role, RoleState::Sequencer(own) if is_far(own)) || context.cluster_state().split().is_some() {
            return Vec::new();
        }
        let now = context.now;
        let mut fit: Vec<_> = context.peers.fit(now, context.usual_speed()).collect();
        fit.retain(|(node, write_us)| {
            is_faster(*write_us, self.write_us())
                && context.follower.ready().contains(node)
                && !censorship.distrusts(*node, now)
        });
        fit.sort_unstable_by_key(|(node, write_us)| (*write_us, *node));
        fit.into_iter().map(|(node, _)| node).collect()
    }
}

fn nominee(role: &RoleState) -> Option<NodeId> {
    match role {
        RoleState::Sequencer(own) => own.nomination.nominee.map(|(node, _)| node),
        _ => None,
    }
}

/// As the sequencer: its nominee says that it holds the lease. If that is a lie, the others take over as from any lost sequencer.
pub(super) fn has_nominee_taken_over(context: Context<'_>, role: &RoleState) -> bool {
    let status = nominee(role).and_then(|node| context.peers.get(node)?.status);
    status.is_some_and(|status| status.placement.holds > role.sequencing_term())
}

/// As a follower: the sequencer names this node as its nominee, and it is ready.
pub(super) fn is_nominated(context: Context<'_>) -> bool {
    let Some((term, node)) = context.holder.sequencer() else {
        return false;
    };
    let status = context.peers.get(node).and_then(|peer| peer.status);
    let status = status.filter(|status| status.sequencing == Some(term));
    status.is_some_and(|status| status.placement.nominee == Some(context.settings.me))
        && context.readiness == Readiness::Ready
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clear_difference_counts() {
        for (one_us, other_us, faster) in [
            (300, 2_900, false),
            (300, 3_300, true),
            (20_000, 29_000, false),
            (20_000, 30_000, true),
            (u32::MAX, 0, false),
        ] {
            assert_eq!(is_faster(Some(one_us), Some(other_us)), faster, "{one_us} {other_us}");
        }
        assert!(!is_faster(None, Some(50_000)) && !is_faster(Some(0), None));
    }
}
