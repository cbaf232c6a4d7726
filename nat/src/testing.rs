//! Packets and settings for tests and fuzzing. Built and checked with etherparse, independently of `packet`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use etherparse::{EtherType, IpHeaders, NetHeaders, PacketBuilder, PacketBuilderStep, PacketHeaders, TransportHeader};

use crate::packet::ethernet::Frame;
use crate::packet::{self, checksum, icmp, icmpv6, ipv6};
use crate::{Config, Forward, Protocol};

/// The guest's canonical address.
pub const GUEST: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 2, 15));
/// The gateway's address.
pub const GATEWAY: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 2, 2));
/// The first external address.
pub const SHARED: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1));
/// The second external address.
pub const SECOND: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 2));
/// Somebody in the world.
pub const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 51, 100, 7));
/// An address that the guest has chosen in its prefix.
pub(crate) const GUEST6: IpAddr = IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0x77, 0, 0x5054, 0xff, 0xfe00, 1));
/// Another one.
pub(crate) const SECOND6: IpAddr = IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0x77, 0, 0, 0, 0, 2));
/// Somebody in the world.
pub(crate) const CLIENT6: IpAddr = IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0x51, 0, 0, 0, 0, 7));
/// The guest's station address.
pub const GUEST_MAC: [u8; 6] = [0x52, 0x54, 0, 0, 0, 1];
/// The gateway's station address.
pub const GATEWAY_MAC: [u8; 6] = [0x52, 0x54, 0, 0, 0, 2];

/// Settings with some services forwarded and room for 16 flows.
pub fn config() -> Config {
    let forward = |protocol, first, last| Forward {
        protocol,
        ports: (first, last),
    };
    Config {
        guest: "10.0.2.15/24".parse().expect("a network"),
        guest_mac: GUEST_MAC,
        gateway: ipv4(GATEWAY),
        gateway_mac: GATEWAY_MAC,
        external: vec![ipv4(SHARED), ipv4(SECOND)],
        prefix: Some("2001:db8:77::/64".parse().expect("a network")),
        forward: vec![
            forward(Protocol::Tcp, 7, 7),
            forward(Protocol::Tcp, 80, 89),
            forward(Protocol::Udp, 53, 60),
            forward(Protocol::Icmp, 0, 0),
        ],
        dns: vec![
            Ipv4Addr::new(192, 0, 2, 53).into(),
            Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x53).into(),
        ],
        flows_max: 16,
    }
}

/// The same address as its version has it.
pub fn ipv4(address: IpAddr) -> Ipv4Addr {
    match address {
        IpAddr::V4(address) => address,
        IpAddr::V6(address) => panic!("{address} is not IPv4"),
    }
}

/// A packet of 64 hops between two addresses of one version.
fn builder(from: IpAddr, to: IpAddr) -> PacketBuilderStep<IpHeaders> {
    match (from, to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => PacketBuilder::ipv4(from.octets(), to.octets(), 64),
        (IpAddr::V6(from), IpAddr::V6(to)) => PacketBuilder::ipv6(from.octets(), to.octets(), 64),
        _ => panic!("{from} and {to} cannot talk"),
    }
}

/// Address and port.
pub type End = (IpAddr, u16);

/// A TCP segment with `flags` of "SAFR".
pub fn tcp(from: End, to: End, flags: &str, sequence: u32, acknowledgment: u32, data: &[u8]) -> Vec<u8> {
    let mut header = etherparse::TcpHeader::new(from.1, to.1, sequence, 4096);
    header.acknowledgment_number = acknowledgment;
    let has = |flag| flags.contains(flag);
    (header.syn, header.ack, header.fin, header.rst) = (has('S'), has('A'), has('F'), has('R'));
    let builder = builder(from.0, to.0).tcp_header(header);
    let mut bytes = Vec::new();
    builder.write(&mut bytes, data).expect("writes to memory");
    bytes
}

/// A UDP message.
pub fn udp(from: End, to: End, data: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let builder = builder(from.0, to.0).udp(from.1, to.1);
    builder.write(&mut bytes, data).expect("writes to memory");
    bytes
}

/// An ICMP echo.
pub fn echo(from: IpAddr, to: IpAddr, request: bool, id: u16, data: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let written = match (from.is_ipv6(), request) {
        (false, true) => builder(from, to).icmpv4_echo_request(id, 1).write(&mut bytes, data),
        (false, false) => builder(from, to).icmpv4_echo_reply(id, 1).write(&mut bytes, data),
        (true, true) => builder(from, to).icmpv6_echo_request(id, 1).write(&mut bytes, data),
        (true, false) => builder(from, to).icmpv6_echo_reply(id, 1).write(&mut bytes, data),
    };
    written.expect("writes to memory");
    bytes
}

/// An ICMP error that quotes the first `quoted_len` bytes of `about`.
pub fn error(from: IpAddr, to: IpAddr, kind: u8, code: u8, about: &[u8], quoted_len: usize) -> Vec<u8> {
    let quoted = &about[..quoted_len.min(about.len())];
    match (from, to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            // Only "fragmentation needed" has something to say in the second word (RFC 1191).
            let has_mtu = (kind, code) == (icmp::UNREACHABLE, 4);
            let rest = if has_mtu { [0, 0, 0x05, 0xdc] } else { [0; 4] };
            packet::ipv4::emit(from, to, packet::ipv4::ICMP, &icmp::emit(kind, code, rest, quoted))
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            let has_mtu = kind == icmpv6::PACKET_TOO_BIG;
            let rest = if has_mtu { [0, 0, 0x05, 0xdc] } else { [0; 4] };
            ipv6::emit(from, to, ipv6::ICMP, &icmpv6::emit(from, to, kind, code, rest, quoted))
        }
        (from, to) => panic!("{from} and {to} cannot talk"),
    }
}

/// The frame in which the guest sends `packet` to its gateway.
pub fn from_guest(packet: &[u8]) -> Vec<u8> {
    let is_ipv6 = packet.first().is_some_and(|first| first >> 4 == 6);
    Frame {
        destination: GATEWAY_MAC,
        source: GUEST_MAC,
        ethertype: if is_ipv6 { EtherType::IPV6 } else { EtherType::IPV4 },
        payload: packet,
    }
    .emit()
}

/// Changes the bytes of an IPv4 header and makes its checksum right again.
pub(crate) fn with_header(mut packet: Vec<u8>, change: impl FnOnce(&mut [u8])) -> Vec<u8> {
    change(&mut packet);
    repair_header(&mut packet);
    packet
}

/// Makes the header's checksum right, so that damaged packets get past it. An IPv6 header has none.
pub(crate) fn repair_header(packet: &mut [u8]) {
    let len = match packet.first() {
        Some(first) if first >> 4 != 6 => usize::from(first & 15) * 4,
        _ => return,
    };
    if len >= packet::ipv4::HEADER_BYTES && len <= packet.len() {
        packet[10..12].fill(0);
        let sum = checksum::of(&packet[..len]);
        packet[10..12].copy_from_slice(&sum.to_be_bytes());
    }
}

/// Every checksum of the packet equals etherparse's full calculation.
pub(crate) fn assert_checksums(packet: &[u8]) {
    let headers = PacketHeaders::from_ip_slice(packet).expect("a packet");
    let payload = headers.payload.slice();
    let transport = headers.transport.expect("a transport header");
    // A UDP checksum of 0 says that there is none, over IPv4.
    let (found, expected) = match (headers.net.expect("an IP header"), transport) {
        (NetHeaders::Ipv4(ip, _), transport) => {
            assert_eq!(ip.header_checksum, ip.calc_header_checksum(), "header");
            match transport {
                TransportHeader::Tcp(tcp) => (tcp.checksum, tcp.calc_checksum_ipv4(&ip, payload)),
                TransportHeader::Udp(udp) if udp.checksum == 0 => return,
                TransportHeader::Udp(udp) => (udp.checksum, udp.calc_checksum_ipv4(&ip, payload)),
                TransportHeader::Icmpv4(icmp) => (icmp.checksum, Ok(icmp.icmp_type.calc_checksum(payload))),
                other => panic!("{other:?} over IPv4"),
            }
        }
        (NetHeaders::Ipv6(ip, _), transport) => match transport {
            TransportHeader::Tcp(tcp) => (tcp.checksum, tcp.calc_checksum_ipv6(&ip, payload)),
            TransportHeader::Udp(udp) => (udp.checksum, udp.calc_checksum_ipv6(&ip, payload)),
            TransportHeader::Icmpv6(icmp) => {
                let sum = icmp.icmp_type.calc_checksum(ip.source, ip.destination, payload);
                (icmp.checksum, sum)
            }
            other => panic!("{other:?} over IPv6"),
        },
        (other, _) => panic!("{other:?} is not IP"),
    };
    assert_eq!(found, expected.expect("short"), "transport");
}

/// A packet of an IP protocol without ports.
pub fn other(from: IpAddr, to: IpAddr, protocol: u8, data: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let written = builder(from, to).write(&mut bytes, etherparse::IpNumber(protocol), data);
    written.expect("writes to memory");
    bytes
}

/// The fragments of a packet without options or extensions, with `part_bytes` of its payload in each.
pub fn fragments(packet: &[u8], part_bytes: usize, id: u16) -> Vec<Vec<u8>> {
    let is_ipv6 = packet[0] >> 4 == 6;
    let (header, payload) = packet.split_at(if is_ipv6 { 40 } else { 20 });
    let fragment = |(number, part): (usize, &[u8])| {
        let (offset, length) = ((number * part_bytes) as u16, part.len() as u16);
        let more = u16::from(usize::from(offset + length) < payload.len());
        let mut header = header.to_vec();
        if is_ipv6 {
            header.extend([header[6], 0]);
            header.extend([offset | more, 0, id].map(u16::to_be_bytes).as_flattened());
            header[4..6].copy_from_slice(&(8 + length).to_be_bytes());
            header[6] = 44;
        } else {
            header[2..8].copy_from_slice(
                [20 + length, id, more << 13 | offset >> 3]
                    .map(u16::to_be_bytes)
                    .as_flattened(),
            );
            repair_header(&mut header);
        }
        [&header, part].concat()
    };
    payload.chunks(part_bytes).enumerate().map(fragment).collect()
}
