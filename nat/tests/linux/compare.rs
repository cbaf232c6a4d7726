//! The verdict on one step, and the list of deliberate differences from Linux.
//!
//! A difference excuses nothing in general. A script names it for one step, and then both NATs must behave exactly as it
//! says: a difference that disappears fails the test, too.

use crate::network::Side;
use crate::wire::{Checksum, Datagram, UDP};

/// What becomes of a datagram. Stating it keeps a mistake in the set-up from making both NATs agree on nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expect {
    /// Both deliver it once, and the same.
    Delivered,
    /// Neither delivers anything.
    Dropped,
    Differs(Difference),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    /// Two flows would have the same addresses and ports after translation. Both NATs give the second another source
    /// port: Linux a random one, we one that every node computes alike.
    PortAfterCollision,
    /// The guest sends from port 2222, and a rule maps that external port to another one. Linux keeps the port if it is
    /// free. We always choose another, which leaves the external port to the rule.
    PortReservedByRule,
    /// A client's UDP flow collides with one that the guest began and that has no answer. Linux changes the client's port.
    /// We keep it, and give up the guest's flow.
    UnansweredFlowGivesWay,
    /// A peer uses a protocol without ports with a second external address. Linux drops that; we move the peer's flow there.
    PortlessFlowMoves,
    /// A rule's source networks exclude the guest, so Linux drops its hairpinned packet. We always allow the guest.
    HairpinFromAnySource,
    /// Linux drops a hairpinned packet that no rule forwards. We answer it with an ICMP error.
    HairpinRefused,
    /// Linux drops a TCP segment that is outside the window. We do not track windows, and leave that to the receiver.
    SegmentOutsideWindow,
    /// Linux drops a SYN-ACK, FIN or RST of a connection that it does not know. We deliver it if a rule forwards the port.
    SegmentWithoutConnection,
    /// Linux drops a datagram with a wrong transport checksum. We deliver it, and the checksum is still wrong.
    WrongChecksum,
    /// Linux drops a packet that arrives before the guest has opened its flow. With us it waits at the edge, and follows
    /// the guest's first packet.
    EarlyPacket,
    /// Linux reassembles, and forwards nothing of a datagram that lacks a fragment. We forward the other fragments.
    IncompleteDatagram,
}

impl Difference {
    pub const ALL: [Self; 11] = [
        Self::PortAfterCollision,
        Self::PortReservedByRule,
        Self::UnansweredFlowGivesWay,
        Self::PortlessFlowMoves,
        Self::HairpinFromAnySource,
        Self::HairpinRefused,
        Self::SegmentOutsideWindow,
        Self::SegmentWithoutConnection,
        Self::WrongChecksum,
        Self::EarlyPacket,
        Self::IncompleteDatagram,
    ];
}

/// A reassembled datagram, without what depends on the way in which it was fragmented.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    side: Side,
    checksum: Checksum,
    /// With a checksum of zero. Of an ICMP error, only its header.
    datagram: Datagram,
    /// What an ICMP error quotes, with the transport checksum as it is.
    quoted: Option<Datagram>,
}

impl Delivery {
    pub fn new(side: Side, mut datagram: Datagram) -> Self {
        let checksum = datagram.checksum();
        if let Some(field) = datagram.checksum_at() {
            datagram.payload[field].fill(0);
        }
        let quoted = datagram.is_error().then(|| {
            let (mut quoted, _) = Datagram::parse(&datagram.payload.split_off(8));
            // Ones' complement has two zeros. Only UDP tells them apart.
            if let Some(field) = quoted.checksum_at().and_then(|field| quoted.payload.get_mut(field))
                && quoted.protocol != UDP
                && field == [0xff; 2]
            {
                field.fill(0);
            }
            quoted
        });
        Self {
            side,
            checksum,
            datagram,
            quoted,
        }
    }

    fn with_source_port(&self, port: u16) -> Self {
        let mut changed = self.clone();
        changed.datagram.set_ports(port, self.datagram.ports().1);
        changed
    }

    /// It is `sent` after one hop, whatever its addresses and ports.
    fn carries(&self, sent: &Datagram) -> bool {
        let mut expected = Self::new(self.side, sent.clone());
        let (source_port, destination_port) = self.datagram.ports();
        expected.datagram.set_ports(source_port, destination_port);
        expected.datagram.source = self.datagram.source;
        expected.datagram.destination = self.datagram.destination;
        expected.datagram.hop_limit -= 1;
        expected == *self
    }
}

/// What one NAT made of a step.
#[derive(Debug, Default)]
pub struct Outcome {
    pub deliveries: Vec<Delivery>,
    /// Fragments that it emitted and that complete no datagram.
    pub stray_fragments: usize,
}

/// Whether both NATs did with the datagram `sent` what the script expects.
pub fn holds(expect: Expect, sent: &Datagram, linux: &Outcome, ours: &Outcome) -> bool {
    let is_incomplete = expect == Expect::Differs(Difference::IncompleteDatagram);
    if linux.stray_fragments != 0 || (ours.stray_fragments != 0) != is_incomplete {
        return false;
    }
    match (expect, &linux.deliveries[..], &ours.deliveries[..]) {
        (Expect::Delivered, [linux], [ours]) => linux == ours && ours.checksum == sent.checksum(),
        (Expect::Dropped, [], []) => true,
        (Expect::Differs(difference), linux, ours) => differs(difference, sent, linux, ours),
        _ => false,
    }
}

fn differs(difference: Difference, sent: &Datagram, linux: &[Delivery], ours: &[Delivery]) -> bool {
    use Difference::*;
    match (difference, linux, ours) {
        (PortAfterCollision, [linux], [ours]) => {
            let is_changed = |delivery: &Delivery| delivery.datagram.ports().0 != sent.ports().0;
            is_changed(linux) && is_changed(ours) && linux.with_source_port(0) == ours.with_source_port(0)
        }
        (PortReservedByRule, [linux], [ours]) => {
            let port = sent.ports().0;
            ours.datagram.ports().0 != port && *linux == ours.with_source_port(port)
        }
        (UnansweredFlowGivesWay, [linux], [ours]) => {
            let port = sent.ports().0;
            linux.datagram.ports().0 != port && linux.with_source_port(port) == *ours
        }
        (PortlessFlowMoves | HairpinFromAnySource, [], [ours]) => ours.side == Side::Guest && ours.carries(sent),
        (HairpinRefused, [], [ours]) => {
            let is_about_sent = |quoted: &Datagram| {
                (quoted.source, quoted.destination) == (sent.source, sent.destination)
                    && sent.payload.starts_with(&quoted.payload)
            };
            let is_for_guest = ours.side == Side::Guest && ours.datagram.destination == sent.source;
            is_for_guest && ours.checksum == Checksum::Right && ours.quoted.as_ref().is_some_and(is_about_sent)
        }
        (SegmentOutsideWindow | SegmentWithoutConnection | WrongChecksum, [], [ours]) => ours.carries(sent),
        (EarlyPacket, [linux], [ours, early]) => {
            let is_from_peer = early.datagram.source == sent.destination && early.datagram.destination == sent.source;
            let (port, peer_port) = sent.ports();
            let is_intact = early.checksum == Checksum::Right && early.datagram.ports() == (peer_port, port);
            linux == ours && early.side == Side::Guest && is_from_peer && is_intact
        }
        (IncompleteDatagram, [], []) => true,
        _ => false,
    }
}
