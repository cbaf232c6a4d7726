//! Changing a packet in place: addresses, ports, hops, and the checksums over them.

use std::net::IpAddr;

use crate::packet::bytes::{set_word, try_word, word};
use crate::packet::checksum::Change;
use crate::packet::{Datagram, Opaque, Ports, Quoted, Tuple, checksum, icmp, ipv4, ipv6};

/// Offset of the checksum in a TCP header (RFC 9293 section 3.1).
const TCP_CHECKSUM_AT: usize = 16;
/// Offset of the checksum in a UDP header (RFC 768).
const UDP_CHECKSUM_AT: usize = 6;
/// DCCP (RFC 4340) and UDP-Lite (RFC 3828) have theirs at the same place, and it also covers the addresses.
const LIKE_UDP: [u8; 2] = [33, 136];

/// Gives the packet the addresses and ports of `new`. `old` is what it carries, of the same transport.
pub(super) fn replace(packet: &mut [u8], datagram: &Datagram, old: &Tuple, new: &Tuple) {
    if old == new {
        return;
    }
    let end = datagram.len;
    let addresses = replace_addresses(packet, (new.source, new.destination));
    let message = &mut packet[datagram.header_len..end];
    let part_bytes = datagram.is_large_segment().then(|| word(message, TCP_CHECKSUM_AT));
    replace_ports(message, addresses, old, new);
    if let Some(part_bytes) = part_bytes {
        set_word(message, TCP_CHECKSUM_AT, part_bytes);
    }
}

/// Gives the packet that an ICMP error quotes the addresses and ports of `new`, and the error the addresses of `outer`.
/// The checksum of an ICMP error has been checked on reading, so that it can be computed anew (RFC 5508 REQ-4, REQ-5). That of an
/// ICMPv6 error is repaired.
pub(crate) fn replace_quoted(packet: &mut [u8], datagram: &Datagram, outer: &Tuple, quoted: &Quoted, new: &Tuple) {
    if quoted.tuple == *new {
        return;
    }
    let (at, end) = (datagram.header_len, datagram.len);
    let before = checksum::of(&packet[at..end]);
    let addresses = replace_addresses(&mut packet[quoted.header_at..], (new.source, new.destination));
    replace_ports(
        &mut packet[quoted.transport_at..quoted.end],
        addresses,
        &quoted.tuple,
        new,
    );
    let addresses = replace_addresses(packet, (outer.source, outer.destination));
    let message = &mut packet[at..end];
    let checksum = match outer.source {
        IpAddr::V4(_) => {
            set_word(message, icmp::CHECKSUM_AT, 0);
            checksum::of(message)
        }
        IpAddr::V6(_) => addresses
            .checksum(before, checksum::of(message))
            .repair(word(message, icmp::CHECKSUM_AT)),
    };
    set_word(message, icmp::CHECKSUM_AT, checksum);
}

/// One hop less.
pub(crate) fn decrement_ttl(packet: &mut [u8], datagram: &Datagram) {
    set_ttl(packet, datagram.source, datagram.ttl - 1);
}

/// Undoes [`decrement_ttl`] for a packet that was read afterwards: one that turns back passes the router only once.
pub(crate) fn restore_ttl(packet: &mut [u8], datagram: &mut Datagram) {
    datagram.ttl += 1;
    set_ttl(packet, datagram.source, datagram.ttl);
}

fn set_ttl(packet: &mut [u8], source: IpAddr, ttl: u8) {
    if source.is_ipv6() {
        packet[ipv6::HOP_LIMIT_AT] = ttl; // no checksum covers it
        return;
    }
    let old = word(packet, ipv4::TTL_AT);
    packet[ipv4::TTL_AT] = ttl;
    let new = word(packet, ipv4::TTL_AT);
    let checksum = Change::default().word(old, new).repair(word(packet, ipv4::CHECKSUM_AT));
    set_word(packet, ipv4::CHECKSUM_AT, checksum);
}

/// Writes source and destination into an IP header of their version. Returns the change of the pseudo header.
pub(crate) fn replace_addresses(header: &mut [u8], new: (IpAddr, IpAddr)) -> Change {
    match new {
        (IpAddr::V4(source), IpAddr::V4(destination)) => {
            let change = overwrite(
                header,
                ipv4::SOURCE_AT,
                [source.octets(), destination.octets()].as_flattened(),
            );
            let checksum = change.repair(word(header, ipv4::CHECKSUM_AT));
            set_word(header, ipv4::CHECKSUM_AT, checksum);
            change
        }
        (IpAddr::V6(source), IpAddr::V6(destination)) => overwrite(
            header,
            ipv6::SOURCE_AT,
            [source.octets(), destination.octets()].as_flattened(),
        ),
        (source, destination) => unreachable!("a flow has one IP version, not {source} and {destination}"),
    }
}

fn overwrite(header: &mut [u8], at: usize, new: &[u8]) -> Change {
    let old = &mut header[at..at + new.len()];
    let words = (0..new.len()).step_by(2);
    let change = words.fold(Change::default(), |change, at| {
        change.word(word(old, at), word(new, at))
    });
    old.copy_from_slice(new);
    change
}

/// `addresses` is the change of the pseudo header. A quoted TCP header may end before its checksum.
fn replace_ports(message: &mut [u8], addresses: Change, old: &Tuple, new: &Tuple) {
    // Only the checksum of ICMPv6 has a pseudo header.
    let of_echo = if new.source.is_ipv6() {
        addresses
    } else {
        Change::default()
    };
    match (old.ports, new.ports) {
        (
            Ports::Tcp {
                source: s0,
                destination: d0,
            },
            Ports::Tcp {
                source: s1,
                destination: d1,
            },
        ) => {
            set_word(message, 0, s1);
            set_word(message, 2, d1);
            if let Some(checksum) = try_word(message, TCP_CHECKSUM_AT) {
                let change = addresses.word(s0, s1).word(d0, d1);
                set_word(message, TCP_CHECKSUM_AT, change.repair(checksum));
            }
        }
        (
            Ports::Udp {
                source: s0,
                destination: d0,
            },
            Ports::Udp {
                source: s1,
                destination: d1,
            },
        ) => {
            set_word(message, 0, s1);
            set_word(message, 2, d1);
            let change = addresses.word(s0, s1).word(d0, d1);
            let checksum = change.repair_udp(word(message, UDP_CHECKSUM_AT));
            set_word(message, UDP_CHECKSUM_AT, checksum);
        }
        (Ports::EchoRequest { id: old }, Ports::EchoRequest { id: new })
        | (Ports::EchoReply { id: old }, Ports::EchoReply { id: new }) => {
            set_word(message, icmp::ID_AT, new);
            let checksum = of_echo.word(old, new).repair(word(message, icmp::CHECKSUM_AT));
            set_word(message, icmp::CHECKSUM_AT, checksum);
        }
        (Ports::Other(Opaque { protocol, .. }), Ports::Other(_)) => {
            if let (true, Some(checksum)) = (LIKE_UDP.contains(&protocol), try_word(message, UDP_CHECKSUM_AT)) {
                set_word(message, UDP_CHECKSUM_AT, addresses.repair_udp(checksum));
            }
        }
        (old, new) => unreachable!("both names of a flow have the same transport, not {old:?} and {new:?}"),
    }
}
