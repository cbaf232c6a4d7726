//! ICMP errors for packets that we refuse, so that their senders fail at once instead of waiting for a timeout.

use std::net::IpAddr;

use crate::Revision;
use crate::packet::{Datagram, Payload, icmp, icmpv6};

/// What the sender is told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// Nobody listens there: programs report "connection refused".
    Closed,
    /// It may not talk to that host.
    Prohibited,
    /// Its time to live ends here, which traceroute wants to know.
    Expired,
}

/// Codes of "destination unreachable" in ICMP (RFC 1812 section 5.2.7.1) and ICMPv6 (RFC 4443 section 3.1).
const NO_PROTOCOL: (u8, u8) = (2, 4);
const NO_PORT: (u8, u8) = (3, 4);
const PROHIBITED: (u8, u8) = (13, 1);
/// The code of "time exceeded" in both.
const IN_TRANSIT: (u8, u8) = (0, 0);

/// The error with which the destination of `packet` would refuse it. `None`: the packet begins nothing. No error answers an
/// error or a later fragment (RFC 1122 section 3.2.2), and a closed port says nothing about pings.
pub fn answer(packet: &[u8], refusal: Refusal) -> Option<Vec<u8>> {
    let (datagram, _) = Datagram::read(packet, Revision::Second).ok()?;
    let code = match (&datagram.payload, refusal) {
        (Payload::Tcp(segment), _) if !segment.syn || segment.ack || segment.rst => return None,
        (Payload::Error(_) | Payload::Rest | Payload::Echo { request: false, .. }, _) => return None,
        (_, Refusal::Prohibited) => PROHIBITED,
        (_, Refusal::Expired) => IN_TRANSIT,
        (Payload::Echo { .. }, Refusal::Closed) => return None,
        (Payload::Other(_), Refusal::Closed) => NO_PROTOCOL,
        (Payload::Tcp(_) | Payload::Udp { .. }, Refusal::Closed) => NO_PORT,
    };
    let kind = match (datagram.source, refusal) {
        (IpAddr::V4(_), Refusal::Expired) => (icmp::TIME_EXCEEDED, code.0),
        (IpAddr::V6(_), Refusal::Expired) => (icmpv6::TIME_EXCEEDED, code.1),
        (IpAddr::V4(_), _) => (icmp::UNREACHABLE, code.0),
        (IpAddr::V6(_), _) => (icmpv6::UNREACHABLE, code.1),
    };
    Some(icmp::error_about(&datagram, packet, datagram.destination, kind, [0; 4]))
}
