//! What the main loop does for the guest's networks: it keeps the edges' views up to date, and decides whether this node is the
//! speaker, which answers for the guest on a segment that the nodes share.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use netbridge::speaker::speaker;
use quorate_host::clock;
use quorate_protocol::log::{Log, NodeId};
use quorate_protocol::replica::{Mono, PeerView, Readiness};
use tracing::{error, info, warn};

use super::Node;
use super::executor::Report;
use crate::admin::EdgeStatus;

/// This node learns of an entry at most so much later than the one that sends the entry's packets, in nanoseconds.
const HEARD_WITHIN_NS: u64 = 200_000_000;
/// No frame waits longer, also while the log stands still, in nanoseconds.
const WAIT_NS_MAX: u64 = 10_000_000_000;

/// A responder that is restarted is back within this time, in nanoseconds.
const RESPONDER_BACK_NS: u64 = 3_000_000_000;

/// Whether the node's responder is there.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    /// There never was one: nothing floats, or something else answers for the addresses.
    #[default]
    Never,
    SeenAt(u64),
    Lost,
}

impl<L: Log> Node<L> {
    /// Whether clients can find this node. One whose responder has ended must not be the speaker.
    pub(super) fn can_be_found(&mut self) -> bool {
        let now_ns = clock::mono_ns();
        self.admin.responder = match self.admin.responder {
            _ if self.admin.has_responder() => Presence::SeenAt(now_ns),
            Presence::SeenAt(at_ns) if now_ns - at_ns > RESPONDER_BACK_NS => {
                if crate::lan::floating(self.admin.config()).is_empty() {
                    Presence::Never // it was that of the process before a change of the settings
                } else {
                    warn!("`quorate lan` has exited, so this node is not ready: restart its service quorate-lan@");
                    Presence::Lost
                }
            }
            other => other,
        };
        self.edges.links_up() && self.admin.responder != Presence::Lost
    }

    /// Takes what an applied entry says of the networks out of its `report`.
    pub(super) fn follow_networks(&mut self, report: &mut Report) {
        if let Some(why) = report.network_failure.take() {
            error!(
                why,
                "NAT failed: the guest's open connections are lost, new connections work"
            );
        }
        for (nic, view) in report.views.drain(..) {
            self.edges.set_view(nic, view);
        }
        self.edges.expire(report.received.saturating_sub(HEARD_WITHIN_NS));
        if let Some((nic, address)) = report.wrong_source
            && self.statistics.note_wrong_source(address)
            && let Some(network) = self.admin.config().cluster.networks.get(usize::from(nic))
            && let Some(nat) = network.translation()
        {
            let right = match (address, nat.prefix) {
                (IpAddr::V6(_), Some(prefix)) => format!("let it choose an address in {prefix} by SLAAC"),
                _ => format!(
                    "let it use DHCP, or give it the address {} and the gateway {}",
                    nat.guest, nat.gateway
                ),
            };
            warn!(
                nic,
                "the guest sends from {address}, which is not its address, so its packets are dropped: {right}"
            );
        }
    }

    pub(super) fn look_at_networks(&mut self) {
        self.edges.expire(clock::mono_ns().saturating_sub(WAIT_NS_MAX));
        self.look_at_speaker();
    }

    /// The packets at the edges so far.
    pub(super) fn edge_status(&self) -> EdgeStatus {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counters = self.edges.counters();
        let mut later = BTreeMap::from([
            ("queue-full", self.statistics.refused),
            ("tap-refused", read(&self.sent.failed)),
            ("to-a-host", read(&self.sent.refused)),
        ]);
        for (reason, count) in self.edges.losses() {
            *later.entry(reason).or_default() += count;
        }
        let owned = |(reason, count): (&str, u64)| (count > 0).then(|| (reason.to_owned(), count));
        let coarse = counters
            .drops()
            .chain(later.clone())
            .chain([("translation", self.statistics.dropped)]);
        let translation = self.statistics.drops.iter().map(|(reason, count)| (*reason, *count));
        let mut drops = BTreeMap::new();
        for (reason, count) in counters.exact_drops().chain(translation.chain(later).filter_map(owned)) {
            *drops.entry(reason).or_default() += count;
        }
        let repeated = read(&self.sent.repeated);
        EdgeStatus {
            frames_in: counters.offered,
            frames_out: read(&self.sent.emitted) + repeated,
            repeated,
            left_to_others: read(&self.sent.left_to_others),
            withheld: read(&self.sent.withheld),
            dropped: coarse.filter_map(owned).collect(),
            drops,
            responder: self.admin.has_responder(),
        }
    }

    /// The speaker at the log's end.
    pub(super) fn speaker(&self) -> Option<NodeId> {
        let cluster_state = self.replica.cluster_state();
        speaker(cluster_state.ready(), cluster_state.leader())
    }

    /// Tells the edges and the responder at once when this changes: clients wait for the announcement.
    pub(super) fn look_at_speaker(&mut self) {
        let is_speaker = self.speaker() == Some(self.me) && !self.replica.is_relieved();
        let speaks = is_speaker && (self.health.carrier || self.drain.still_serves());
        self.edges.set_speaker(is_speaker, self.admin.has_responder());
        if self.admin.speaking.borrow().speaks != speaks {
            info!(
                "this node {} the ARP speaker",
                if speaks { "becomes" } else { "stops being" }
            );
            let drains = |peer: PeerView| {
                peer.fresh
                    && peer
                        .status
                        .is_some_and(|status| status.readiness == Readiness::Draining)
            };
            let relieves = self.replica.peers(Mono(clock::mono_ns())).any(drains);
            let in_use = self.edges.in_use();
            self.admin
                .speaking
                .send_modify(|said| (said.speaks, said.relieves, said.in_use) = (speaks, relieves, in_use));
        }
    }
}
