//! What becomes of a packet.

use std::net::IpAddr;

use crate::{Discard, DropReason, NodeId, TimeRequest};

/// The result of translating one packet or frame.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Translated {
    /// Ethernet frames for the guest. From [`inbound`](crate) they enter with the present entry, from `outbound` (the
    /// gateway's answers) with the next one.
    pub guest: Vec<Vec<u8>>,
    /// From `outbound`: the guest asks the gateway for the time. [`Nat::answer_time`](crate::Nat::answer_time) makes the
    /// frame when it enters, which is with the next entry.
    pub time: Option<TimeRequest>,
    /// Packets for the world.
    pub world: Vec<PacketOut>,
    /// The flow (see [`PacketOut::flow`]) that has a new owner since this packet. The new owner sends the packets again
    /// that the old one may have failed to send.
    pub moved: Option<u64>,
    /// For a TCP segment from the world: its flow and its acknowledgment number. The guest's data before that number has
    /// arrived.
    pub acknowledged: Option<(u64, u32)>,
    /// Why nothing, or not everything, went on.
    pub dropped: Option<DropReason>,
    /// The same, exactly.
    pub discarded: Option<Discard>,
    /// From `outbound`: the guest uses this IP address, which is not its own.
    pub wrong_source: Option<IpAddr>,
}

impl From<Discard> for Translated {
    fn from(discard: Discard) -> Translated {
        Translated {
            dropped: Some(discard.reason()),
            discarded: Some(discard),
            ..Translated::default()
        }
    }
}

/// A packet for the world, as every node computed it; the egress policy says who puts it on the wire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PacketOut {
    /// The IP packet (or, in transparent mode, the Ethernet frame).
    pub bytes: Vec<u8>,
    /// The node that took this flow's last inbound packet, if one did.
    pub owner: Option<NodeId>,
    /// The id of the flow, which stays the same while the flow exists. A node that inherits the flow uses it to find the
    /// packets to send again.
    pub flow: u64,
    /// The flow is TCP: emitting a segment twice is harmless.
    pub tcp: bool,
    /// The guest begins to talk to somebody, or began; this is no answer.
    pub by_guest: bool,
}
