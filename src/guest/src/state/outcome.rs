//! What the guest's work means for the world outside.

use std::net::IpAddr;

use quorate_protocol::log::{AgreedTime, NodeId};
use quorate_protocol::replica::Activity;
use quorate_protocol::replica::cluster_state::ClusterEvent;

use super::Dropped;

/// One frame or packet for the world, as every node computed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    /// The guest's network card that sent it, from 0.
    pub nic: u8,
    /// The IP packet (mode `nat`) or Ethernet frame (mode `l2`).
    pub bytes: Vec<u8>,
    /// The node that took the flow's last inbound packet.
    pub owner: Option<NodeId>,
    /// Names the flow.
    pub flow: u64,
    /// It is a TCP segment.
    pub tcp: bool,
    /// The guest began to talk, not the other end. Nobody knows in mode `l2`.
    pub by_guest: bool,
}

impl Output {
    /// A translated packet of network card `nic`.
    #[must_use]
    pub fn of(nic: u8, packet: nat::PacketOut) -> Output {
        Output {
            nic,
            bytes: packet.bytes,
            owner: packet.owner.map(|node| NodeId(node.0)),
            flow: packet.flow,
            tcp: packet.tcp,
            by_guest: packet.by_guest,
        }
    }
}

/// An action outside the guest that an entry requires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Let this out, if it is this node's turn.
    Emit(Output),
    /// A flow is reached through `node` from here on.
    Moved {
        /// Of which network card.
        nic: u8,
        /// Which flow.
        flow: u64,
        /// Through whom.
        node: NodeId,
    },
    /// The other end of a flow has all that was sent to it before this TCP sequence number.
    Acknowledged {
        /// Of which network card.
        nic: u8,
        /// Which flow.
        flow: u64,
        /// Of the next octet it waits for.
        number: u32,
    },
    /// Who may emit from here on.
    Membership {
        /// The nodes, ascending.
        ready: Vec<NodeId>,
        /// The sequencer that wrote the last membership.
        leader: Option<NodeId>,
    },
}

/// The results of applying an entry.
#[derive(Debug)]
pub struct Outcome {
    /// In order.
    pub effects: Vec<Effect>,
    /// Agreed time of each [`Effect::Emit`] among them.
    pub emitted_at: Vec<AgreedTime>,
    /// What the guest wrote to its serial ports.
    pub serial: Vec<machine::SerialOut>,
    /// What it does now.
    pub activity: Activity,
    /// Instructions it executed.
    pub executed: u64,
    /// Dropped packets and frames.
    pub dropped: u32,
    /// What the translation has dropped, and why.
    pub drops: Vec<Dropped>,
    /// The guest has used an IP address on this NIC that is not its own.
    pub wrong_source: Option<(u8, IpAddr)>,
    /// The changes to the roll in this entry.
    pub turns: Vec<ClusterEvent>,
    /// The digest of the state after this entry is voted on.
    pub vote: bool,
    /// The translation failed, and all flows are forgotten: the place in the program, and the error.
    pub network_failure: Option<String>,
}

impl Outcome {
    /// Nothing yet.
    pub(super) fn new() -> Outcome {
        Outcome {
            effects: Vec::new(),
            emitted_at: Vec::new(),
            serial: Vec::new(),
            activity: Activity::Busy,
            executed: 0,
            dropped: 0,
            drops: Vec::new(),
            wrong_source: None,
            turns: Vec::new(),
            vote: false,
            network_failure: None,
        }
    }

    pub(super) fn emit(&mut self, output: Output, at: nat::AgreedTime) {
        self.effects.push(Effect::Emit(output));
        self.emitted_at.push(AgreedTime(at.0));
    }

    /// This outcome together with an `earlier` one. The serial output of each port stays in one piece.
    #[must_use]
    pub fn after(self, earlier: Option<Outcome>) -> Outcome {
        let Some(mut all) = earlier else { return self };
        all.append(self);
        all
    }

    fn append(&mut self, later: Outcome) {
        let Outcome {
            effects,
            emitted_at,
            serial,
            activity,
            executed,
            dropped,
            drops,
            wrong_source,
            turns,
            vote,
            network_failure,
        } = later;
        self.effects.extend(effects);
        self.emitted_at.extend(emitted_at);
        append_serial(&mut self.serial, serial);
        self.activity = activity;
        self.executed += executed;
        self.dropped = self.dropped.saturating_add(dropped);
        self.drops.extend(drops);
        self.wrong_source = self.wrong_source.or(wrong_source);
        self.turns.extend(turns);
        self.vote |= vote;
        self.network_failure = self.network_failure.take().or(network_failure);
    }
}

/// Adds the serial output that has come `later`, port by port.
pub fn append_serial(serial: &mut Vec<machine::SerialOut>, later: Vec<machine::SerialOut>) {
    for out in later {
        match serial.iter_mut().rfind(|earlier| earlier.port == out.port) {
            Some(earlier) => earlier.bytes.extend(out.bytes),
            None => serial.push(out),
        }
    }
}
