//! TCP segments of control points, read and invented.

use std::net::Ipv4Addr;

use etherparse::{NetSlice, PacketBuilder, SlicedPacket, TransportSlice};
use quorate_protocol::log::Payload;

/// Where the guest asks for badges.
const DOOR_PORT: u16 = 4070;

/// A segment from a control point to the guest.
#[derive(Debug, Clone)]
pub(crate) struct Segment {
    pub(crate) from: Ipv4Addr,
    to: Ipv4Addr,
    port: u16,
    /// Behind its payload.
    next: u32,
    acknowledges: u32,
    pub(crate) payload: Vec<u8>,
}

impl Segment {
    pub(crate) fn parse(packet: &[u8]) -> Option<Segment> {
        let packet = SlicedPacket::from_ip(packet).ok()?;
        let (Some(NetSlice::Ipv4(ip)), Some(TransportSlice::Tcp(tcp))) = (packet.net, packet.transport) else {
            return None;
        };
        let length = u32::try_from(tcp.payload().len()).ok()? + u32::from(tcp.syn()) + u32::from(tcp.fin());
        (tcp.destination_port() == DOOR_PORT).then(|| Segment {
            from: ip.header().source_addr(),
            to: ip.header().destination_addr(),
            port: tcp.source_port(),
            next: tcp.sequence_number().wrapping_add(length),
            acknowledges: tcp.acknowledgment_number(),
            payload: tcp.payload().to_vec(),
        })
    }

    /// What the control point would send next, if it said `payload`; without one: that it hangs up.
    pub(crate) fn followed_by(&self, payload: &[u8]) -> Payload {
        let tcp = PacketBuilder::ipv4(self.from.octets(), self.to.octets(), 64)
            .tcp(self.port, DOOR_PORT, self.next, 64_000)
            .ack(self.acknowledges);
        let tcp = if payload.is_empty() { tcp.rst() } else { tcp.psh() };
        let mut packet = Vec::new();
        tcp.write(&mut packet, payload).unwrap();
        Payload::frame(packet)
    }
}
