//! Outgoing packets: the egress policy, the permission to send, and a buffer of packets that other nodes should have sent.
//!
//! Every node computes every output; [`Egress`] decides which of them this node puts on its TAP. It runs on the executor's
//! thread, because the log defines the membership and the owners of flows, and a change takes effect at its entry. The
//! [`Gate`] permits sending at all. The node's main loop sets it, and it closes by itself when the log was not confirmed
//! for too long: a process that was stopped finds it closed when it resumes.
//!
//! Outputs that another node should send are kept for a second. When that node leaves the membership, or a flow moves to
//! this node, this node sends the TCP segments among them, because the other node may have failed before it sent them. A
//! duplicate segment is harmless, but a client would notice the wait for the guest's retransmission timer.
//!
//! A sequencer that falls silent is replaced sooner than it leaves the membership. Until the log shows an input of it again, its
//! flows count as those of a node that is lost.
//!
//! Times are those of the node's monotonic clock, in ns, and come from the caller: the simulation has its own.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use netbridge::egress::{Emitter, Policy, Recent, RecentLimits, emitter};
use netbridge::lan::Announcements;
use netbridge::speaker::speaker;
use netbridge::vlan;
use quorate_guest::state::{Dropped, Output};
use quorate_protocol::log::{Entry, NodeId};

use crate::node::edge::Wire;

/// VLANs in which the guest's station is announced, at most. The guest's next frame does it in others.
const VLANS_MAX: usize = 64;

/// So many announcements are those of a takeover. The later ones would take back MAC addresses that have left the guest unnoticed.
const TAKEOVER_ANNOUNCEMENTS: u32 = 4;

/// Permission to emit, shared between the main loop (which sets it) and the executor (which obeys).
#[derive(Debug)]
pub struct Gate {
    ready: AtomicBool,
    confirmed_at: AtomicU64,
    confirm_max_ns: u64,
    slack_ns: AtomicU64,
}

impl Gate {
    /// Closed until both [`set_ready`](Gate::set_ready) and [`confirm`](Gate::confirm) were called.
    #[must_use]
    pub fn new(confirm_max: Duration) -> Gate {
        Gate {
            ready: AtomicBool::new(false),
            confirmed_at: AtomicU64::new(0),
            slack_ns: AtomicU64::new(0),
            confirm_max_ns: u64::try_from(confirm_max.as_nanos()).unwrap_or(u64::MAX),
        }
    }

    /// The replica became ready, or no longer is.
    pub fn set_ready(&self, ready: bool) {
        self.ready.store(ready, Ordering::Release);
    }

    /// A request of ours to the log, sent at `started` (ns), was answered.
    pub fn confirm(&self, started: u64) {
        self.confirmed_at.fetch_max(started, Ordering::AcqRel);
    }

    /// A confirmation counts for so much longer.
    pub(super) fn set_slack(&self, ns: u64) {
        self.slack_ns.store(ns, Ordering::Release);
    }

    /// Whether outputs may leave at `now` (ns).
    #[must_use]
    pub fn open(&self, now: u64) -> bool {
        self.ready.load(Ordering::Acquire)
            && now.saturating_sub(self.confirmed_at.load(Ordering::Acquire))
                <= self
                    .confirm_max_ns
                    .saturating_add(self.slack_ns.load(Ordering::Acquire))
    }
}

/// Where outputs leave.
pub trait Outlet {
    /// Put one output on the wire.
    ///
    /// # Errors
    /// It did not leave. [`io::ErrorKind::InvalidData`]: the guest may not send it, which the outlet has counted.
    fn send(&self, output: &[u8]) -> io::Result<()>;

    /// Whether the guest may not begin to talk to where this output goes.
    fn refuses(&self, _output: &[u8]) -> bool {
        false
    }

    /// Tell the guest that this output is [refused](Outlet::refuses). Only a node that would have sent it does.
    fn refuse(&self, _output: &[u8]) {}

    /// The guest sends this, through whichever node.
    fn computed(&self, _output: &[u8]) {}

    /// The translation has dropped a packet.
    fn dropped(&self, _dropped: &Dropped) {}

    /// Tell the segment that the guest is here now: its MAC address, also in these VLANs, or its external addresses.
    fn announce_mac(&self, vlans: &BTreeSet<u16>);
}

/// Counters of sent and suppressed outputs, for the status.
#[derive(Debug, Default)]
pub struct Sent {
    /// Put on the TAP.
    pub emitted: AtomicU64,
    /// The bytes of those, and of the repeated ones.
    pub bytes: AtomicU64,
    /// Put on the TAP again after their owner was lost.
    pub repeated: AtomicU64,
    /// Left to another node by policy.
    pub left_to_others: AtomicU64,
    /// Computed while this node must not emit.
    pub withheld: AtomicU64,
    /// Refused by the TAP.
    pub failed: AtomicU64,
    /// To hosts that the guest may not begin to talk to.
    pub refused: AtomicU64,
}

/// The executor's way out.
pub struct Egress<W = Wire> {
    me: NodeId,
    gate: Arc<Gate>,
    /// Of each network card, in their order.
    ways: Vec<Way<W>>,
    sent: Arc<Sent>,
    stale_max_ns: u64,
    /// Members that may emit, by the log, ascending; and who said so last (the sequencer).
    ready: Vec<u16>,
    leader: Option<u16>,
    /// The leader before, of which the log has shown nothing since.
    silent: Option<u16>,
    announcements: Announcements,
    /// How many there were since the last membership, and whether one has yet to be taken.
    announced: (u32, bool),
    /// When this node learned of the present entry.
    received: u64,
}

/// Where the outputs of one network card leave.
struct Way<W> {
    policy: Policy,
    wire: Arc<W>,
    recent: Recent,
    /// In which the guest has sent: switches learn where its station is for each apart.
    vlans: BTreeSet<u16>,
}

impl<W: Outlet> Egress<W> {
    /// Nothing emitted yet, no members known. `ways`: of each of the guest's network cards, in their order.
    #[must_use]
    pub fn new(
        me: NodeId,
        ways: impl IntoIterator<Item = (Policy, Arc<W>)>,
        gate: Arc<Gate>,
        sent: Arc<Sent>,
        stale_max: Duration,
    ) -> Egress<W> {
        let stale_max_ns = u64::try_from(stale_max.as_nanos()).unwrap_or(u64::MAX);
        let way = |(policy, wire)| Way {
            policy,
            wire,
            recent: Recent::new(RecentLimits::default()),
            vlans: BTreeSet::new(),
        };
        Egress {
            me,
            gate,
            ways: ways.into_iter().map(way).collect(),
            sent,
            stale_max_ns,
            ready: Vec::new(),
            leader: None,
            silent: None,
            announcements: Announcements::begin(),
            announced: (0, false),
            received: 0,
        }
    }

    /// The guest has sent in these VLANs with network card `nic`, before this was there.
    pub(crate) fn speaks_in(&mut self, nic: u8, vlans: &BTreeSet<u16>) {
        if let Some(way) = self.ways.get_mut(usize::from(nic)) {
            way.vlans.extend(vlans);
        }
    }

    /// An entry begins, which this node learned of at `received`.
    pub fn begin(&mut self, received: u64) {
        self.received = received;
    }

    /// The present `entry` shows who is alive. The speaker also repeats its announcements now.
    pub fn follow(&mut self, entry: &Entry, now: u64) {
        let is_heard = |node: &mut u16| entry.inputs.iter().any(|input| input.id.origin.0 == *node);
        self.silent.take_if(is_heard);
        self.announce(now);
    }

    /// One output of the present entry, at `now`.
    pub fn emit(&mut self, output: &Output, now: u64) {
        self.emit_bytes(output, &output.bytes, now);
    }

    /// The same with `bytes` in the place of the output's own, so that the caller need not copy them.
    pub(super) fn emit_bytes(&mut self, output: &Output, bytes: &[u8], now: u64) {
        let (may_emit, speaker) = (self.may_emit(now), self.speaker());
        let Some(way) = self.ways.get_mut(usize::from(output.nic)) else {
            return; // a card without a network
        };
        let emitter = match output.owner.map(|node| node.0) {
            Some(owner) if self.ready.contains(&owner) && self.silent != Some(owner) => {
                emitter(way.policy, &self.ready, Some(owner), output.flow, speaker)
            }
            // The client may be behind any node, and a second copy does no harm.
            Some(_) if output.tcp && way.policy == Policy::IngressOwner => Emitter::Everybody,
            _ => emitter(way.policy, &self.ready, speaker, output.flow, speaker),
        };
        let is_mine = may_emit && [Emitter::One(self.me.0), Emitter::Everybody].contains(&emitter);
        if output.by_guest && way.wire.refuses(bytes) {
            self.sent.refused.fetch_add(1, Ordering::Relaxed);
            if is_mine {
                way.wire.refuse(bytes);
            }
            return;
        }
        way.wire.computed(bytes);
        if way.vlans.len() < VLANS_MAX {
            way.vlans.extend(vlan::id(bytes));
        }
        match emitter {
            _ if is_mine => way.put(bytes, &self.sent, &self.sent.emitted),
            Emitter::One(node) if node != self.me.0 => {
                self.sent.left_to_others.fetch_add(1, Ordering::Relaxed);
                way.recent.push(output.flow, node, output.tcp, bytes, now);
            }
            Emitter::One(_) | Emitter::Everybody | Emitter::Nobody => {
                self.sent.withheld.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// An output has waited in vain for the nodes' votes.
    pub(super) fn count_withheld(&self) {
        self.sent.withheld.fetch_add(1, Ordering::Relaxed);
    }

    /// The translation has dropped a packet in the present entry.
    pub fn dropped(&self, dropped: &Dropped) {
        if let Some(way) = self.ways.get(usize::from(dropped.nic)) {
            way.wire.dropped(dropped);
        }
    }

    fn speaker(&self) -> Option<u16> {
        speaker(&self.ready, self.leader)
    }

    pub(super) fn announce(&mut self, now: u64) {
        if self.speaker() == Some(self.me.0) && self.may_emit(now) && self.announcements.take(now) {
            self.ways.iter().for_each(|way| way.wire.announce_mac(&way.vlans));
            self.announced = (
                self.announced.0.saturating_add(1),
                self.announced.0 < TAKEOVER_ANNOUNCEMENTS,
            );
        }
    }

    /// Whether this node has announced a takeover since the last call.
    pub(super) fn take_announcement(&mut self) -> bool {
        std::mem::take(&mut self.announced.1)
    }

    /// Of each network card, in their order.
    pub(super) fn outlets(&self) -> impl Iterator<Item = &W> {
        self.ways.iter().map(|way| &*way.wire)
    }

    /// Whether this node may let the present entry's outputs out: it is ready, and the entry is news.
    fn may_emit(&self, now: u64) -> bool {
        let fresh = now.saturating_sub(self.received) <= self.stale_max_ns;
        fresh && self.ready.contains(&self.me.0) && self.gate.open(now)
    }

    /// Sets the nodes that may emit from now on, and the sequencer that wrote the last membership.
    pub fn membership(&mut self, ready: &[NodeId], leader: Option<NodeId>, now: u64) {
        let ready: Vec<u16> = ready.iter().map(|node| node.0).collect();
        let lost: Vec<u16> = self
            .ready
            .iter()
            .copied()
            .filter(|node| !ready.contains(node))
            .collect();
        self.ready = ready;
        let led = std::mem::replace(&mut self.leader, leader.map(|node| node.0));
        let replaced = led.filter(|_| led != self.leader);
        self.silent = replaced.or(self.silent);
        // Also for a node that has come back: it has announced itself, and must learn that it shares the segment.
        (self.announcements, self.announced.0) = (Announcements::begin(), 0);
        self.announce(now);
        let may_emit = self.may_emit(now);
        for way in &mut self.ways {
            for &node in lost.iter().chain(&replaced) {
                let left = way.recent.inherit_emitter(node, now);
                way.repeat(&left, may_emit, &self.sent);
            }
        }
    }

    /// `flow` of network card `nic` reaches the guest through `node` from now on.
    pub fn inherit(&mut self, nic: u8, flow: u64, node: NodeId, now: u64) {
        let may_emit = self.may_emit(now);
        if node == self.me
            && let Some(way) = self.ways.get_mut(usize::from(nic))
        {
            let left = way.recent.inherit_flow(flow, now);
            way.repeat(&left, may_emit, &self.sent);
        }
    }

    /// The other end of `flow` of network card `nic` has all that was sent to it before this sequence number.
    pub fn acknowledged(&mut self, nic: u8, flow: u64, number: u32) {
        if let Some(way) = self.ways.get_mut(usize::from(nic)) {
            way.recent.acknowledge(flow, number);
        }
    }
}

impl<W: Outlet> Way<W> {
    fn repeat(&self, segments: &[Vec<u8>], may_emit: bool, sent: &Sent) {
        if may_emit {
            for bytes in segments {
                self.put(bytes, sent, &sent.repeated);
            }
        }
    }

    fn put(&self, bytes: &[u8], sent: &Sent, count: &AtomicU64) {
        let count = match self.wire.send(bytes) {
            Ok(()) => {
                sent.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
                count
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return,
            Err(_) => &sent.failed,
        };
        count.fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod test;
