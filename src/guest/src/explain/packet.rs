//! Describes a frame in one line, from the outer layer to the inner one. Unreadable parts are reported in that line; they
//! are never an error.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, Ipv6Addr};

use etherparse::{
    ArpOperation, ArpPacketSlice, Icmpv4Slice, Icmpv6Slice, IpNumber, Ipv4HeaderSlice, Ipv6HeaderSlice, LaxIpv6Slice,
    LaxNetSlice, LaxSlicedPacket, LinkSlice, TcpSlice, TransportSlice,
};

use crate::settings::Mac;

/// An IP packet, or an Ethernet frame: a frame's first byte would be 0x45 only in the address of some group, and one that
/// begins like IPv6 has that packet's length only by chance.
#[must_use]
pub fn packet(bytes: &[u8]) -> String {
    let is_ipv4 = Ipv4HeaderSlice::from_slice(bytes).is_ok_and(|header| usize::from(header.total_len()) <= bytes.len());
    let is_ipv6 = Ipv6HeaderSlice::from_slice(bytes)
        .is_ok_and(|header| header.slice().len() + usize::from(header.payload_length()) == bytes.len());
    if is_ipv4 || is_ipv6 {
        match LaxSlicedPacket::from_ip(bytes) {
            Ok(sliced) => words(&sliced),
            Err(error) => format!("not readable: {error}"),
        }
    } else {
        match LaxSlicedPacket::from_ethernet(bytes) {
            Ok(sliced) => words(&sliced),
            Err(error) => format!("not readable: {error}"),
        }
    }
}

fn words(sliced: &LaxSlicedPacket<'_>) -> String {
    let mut parts = Vec::new();
    if let Some(LinkSlice::Ethernet2(header)) = &sliced.link {
        let (source, destination) = (Mac(header.source()), Mac(header.destination()));
        parts.push(match &sliced.net {
            Some(_) => format!("Ethernet {source} > {destination}"),
            None => format!("Ethernet {source} > {destination}, type {:#06x}", header.ether_type().0),
        });
    }
    let mut inside = true;
    match &sliced.net {
        Some(LaxNetSlice::Ipv4(packet)) => {
            let header = packet.header();
            inside = header.fragments_offset().value() == 0;
            parts.push(ipv4(&header, sliced.transport.is_some()));
        }
        Some(LaxNetSlice::Ipv6(packet)) => parts.push(ipv6(packet, sliced.transport.is_some())),
        Some(LaxNetSlice::Arp(packet)) => parts.push(arp(packet)),
        None => {}
    }
    match &sliced.transport {
        _ if !inside => {}
        Some(TransportSlice::Tcp(segment)) => parts.push(tcp(segment)),
        Some(TransportSlice::Udp(datagram)) => parts.push(format!(
            "UDP {} > {}, {} bytes of data",
            datagram.source_port(),
            datagram.destination_port(),
            datagram.payload().len()
        )),
        Some(TransportSlice::Icmpv4(message)) => parts.push(icmp(message)),
        Some(TransportSlice::Icmpv6(message)) => parts.push(icmpv6(message)),
        Some(TransportSlice::Igmp(_)) => parts.push("IGMP".to_owned()),
        None => {}
    }
    if let Some((error, layer)) = &sliced.stop_err {
        parts.push(format!("not readable from {layer} on: {error}"));
    }
    parts.join(", ")
}

fn ipv4(header: &Ipv4HeaderSlice<'_>, inside_follows: bool) -> String {
    let mut text = format!(
        "IPv4 {} > {}, TTL {}",
        header.source_addr(),
        header.destination_addr(),
        header.ttl()
    );
    if header.is_fragmenting_payload() {
        let more = if header.more_fragments() { ", more follow" } else { "" };
        let _ = write!(
            text,
            ", fragment {} at byte {}{more}",
            header.identification(),
            header.fragments_offset().byte_offset()
        );
    }
    if !inside_follows {
        text += &protocol(header.protocol());
    }
    text
}

fn ipv6(packet: &LaxIpv6Slice<'_>, inside_follows: bool) -> String {
    let header = packet.header();
    let mut text = format!(
        "IPv6 {} > {}, hop limit {}",
        header.source_addr(),
        header.destination_addr(),
        header.hop_limit()
    );
    if packet.is_payload_fragmented() {
        text += ", a fragment";
    }
    if !inside_follows {
        text += &protocol(packet.payload().ip_number);
    }
    text
}

fn protocol(number: IpNumber) -> String {
    match number.keyword_str() {
        Some(name) => format!(", {name}"),
        None => format!(", protocol {}", number.0),
    }
}

fn arp(packet: &ArpPacketSlice<'_>) -> String {
    let Ok(packet) = packet.to_packet().try_eth_ipv4() else {
        return "ARP of other kinds of addresses".to_owned();
    };
    let [sender, target] = [packet.sender_ipv4, packet.target_ipv4].map(Ipv4Addr::from);
    match packet.operation {
        ArpOperation::REQUEST => format!("ARP: who has {target}, tell {sender}"),
        ArpOperation::REPLY => format!("ARP: {sender} is at {}", Mac(packet.sender_mac)),
        other => format!("ARP operation {}", other.0),
    }
}

fn tcp(segment: &TcpSlice<'_>) -> String {
    let flags = [
        (segment.syn(), "SYN"),
        (segment.fin(), "FIN"),
        (segment.rst(), "RST"),
        (segment.psh(), "PSH"),
        (segment.ack(), "ACK"),
        (segment.urg(), "URG"),
        (segment.ece(), "ECE"),
        (segment.cwr(), "CWR"),
    ];
    let flags: Vec<&str> = flags
        .into_iter()
        .filter(|(set, _)| *set)
        .map(|(_, name)| name)
        .collect();
    let mut text = format!(
        "TCP {} > {} [{}], seq {}",
        segment.source_port(),
        segment.destination_port(),
        flags.join(" "),
        segment.sequence_number()
    );
    if segment.ack() {
        let _ = write!(text, ", ack {}", segment.acknowledgment_number());
    }
    let _ = write!(
        text,
        ", window {}, {} bytes of data",
        segment.window_size(),
        segment.payload().len()
    );
    text
}

/// RFC 792.
fn icmp(message: &Icmpv4Slice<'_>) -> String {
    let named = |what| echo(what, message.bytes5to8(), message.payload());
    match (message.type_u8(), message.code_u8()) {
        (8, 0) => named("ICMP echo request"),
        (0, 0) => named("ICMP echo reply"),
        (3, code) => format!("ICMP destination unreachable, code {code}"),
        (11, code) => format!("ICMP time exceeded, code {code}"),
        (kind, code) => format!("ICMP type {kind} code {code}"),
    }
}

/// RFC 4443 and RFC 4861.
fn icmpv6(message: &Icmpv6Slice<'_>) -> String {
    let named = |what| echo(what, message.bytes5to8(), message.payload());
    let target = || match message.payload().first_chunk::<16>() {
        Some(address) => Ipv6Addr::from(*address).to_string(),
        None => "nobody".to_owned(),
    };
    match (message.type_u8(), message.code_u8()) {
        (128, 0) => named("ICMPv6 echo request"),
        (129, 0) => named("ICMPv6 echo reply"),
        (1, code) => format!("ICMPv6 destination unreachable, code {code}"),
        (2, _) => format!("ICMPv6 packet too big, MTU {}", u32::from_be_bytes(message.bytes5to8())),
        (3, code) => format!("ICMPv6 time exceeded, code {code}"),
        (133, _) => "NDP: which routers are there".to_owned(),
        (134, _) => "NDP: a router is here".to_owned(),
        (135, _) => format!("NDP: who has {}", target()),
        (136, _) => format!("NDP: {} is here", target()),
        (kind, code) => format!("ICMPv6 type {kind} code {code}"),
    }
}

/// An echo of either version.
fn echo(what: &str, [a, b, c, d]: [u8; 4], data: &[u8]) -> String {
    format!(
        "{what} id {} seq {}, {} bytes of data",
        u16::from_be_bytes([a, b]),
        u16::from_be_bytes([c, d]),
        data.len()
    )
}

#[cfg(test)]
mod test {
    use super::*;
    use etherparse::PacketBuilder;

    const FROM: [u8; 4] = [198, 51, 100, 7];
    const TO: [u8; 4] = [203, 0, 113, 10];

    fn built(build: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        let mut bytes = Vec::new();
        build(&mut bytes);
        bytes
    }

    #[test]
    fn packets_read_like_this() {
        let ip = || PacketBuilder::ipv4(FROM, TO, 63);
        let tcp = built(|to| ip().tcp(40_000, 7, 1, 64_240).psh().ack(5).write(to, b"hello").unwrap());
        let udp = built(|to| ip().udp(68, 67).write(to, b"abc").unwrap());
        let ping = built(|to| ip().icmpv4_echo_request(9, 2).write(to, b"").unwrap());
        let frame = built(|to| {
            let builder = PacketBuilder::ethernet2([2, 0, 0, 0, 0, 1], [2, 0, 0, 0, 0, 2]);
            builder.ipv4(FROM, TO, 1).tcp(1, 2, 3, 4).syn().write(to, b"").unwrap();
        });
        let other = built(|to| {
            let builder = PacketBuilder::ethernet2([2, 0, 0, 0, 0, 1], [0xff; 6]);
            builder.ipv4(FROM, TO, 1).write(to, 47.into(), b"gre").unwrap();
        });
        for (bytes, words) in [
            (
                tcp.clone(),
                "IPv4 198.51.100.7 > 203.0.113.10, TTL 63, TCP 40000 > 7 [PSH ACK], seq 1, ack 5, window 64240, \
                 5 bytes of data",
            ),
            (
                udp,
                "IPv4 198.51.100.7 > 203.0.113.10, TTL 63, UDP 68 > 67, 3 bytes of data",
            ),
            (
                ping,
                "IPv4 198.51.100.7 > 203.0.113.10, TTL 63, ICMP echo request id 9 seq 2, 0 bytes of data",
            ),
            (
                frame,
                "Ethernet 02:00:00:00:00:01 > 02:00:00:00:00:02, IPv4 198.51.100.7 > 203.0.113.10, TTL 1, \
                 TCP 1 > 2 [SYN], seq 3, window 4, 0 bytes of data",
            ),
            (
                other,
                "Ethernet 02:00:00:00:00:01 > ff:ff:ff:ff:ff:ff, IPv4 198.51.100.7 > 203.0.113.10, TTL 1, GRE",
            ),
        ] {
            assert_eq!(packet(&bytes), words);
        }
        // a later fragment has no ports
        let mut fragment = tcp.clone();
        (fragment[6], fragment[7]) = (0x20, 185);
        assert_eq!(
            packet(&fragment),
            "IPv4 198.51.100.7 > 203.0.113.10, TTL 63, fragment 0 at byte 1480, more follow, TCP"
        );
        assert!(packet(&[]).contains("not readable"));
        for length in 0..tcp.len() {
            assert!(!packet(&tcp[..length]).is_empty(), "any bytes give words");
        }
    }

    #[test]
    fn ipv6_reads_like_this() {
        let [from, to] = ["2001:db8:1::7", "2001:db8:77::2"].map(|text| text.parse::<Ipv6Addr>().unwrap().octets());
        let ip = || PacketBuilder::ipv6(from, to, 63);
        let tcp = built(|to| ip().tcp(40_000, 7, 1, 64_240).syn().write(to, b"").unwrap());
        let ping = built(|to| ip().icmpv6_echo_request(9, 2).write(to, b"").unwrap());
        let big = built(|to| ip().icmpv6_raw(2, 0, [0, 0, 5, 0]).write(to, b"").unwrap());
        let who = built(|bytes| ip().icmpv6_raw(135, 0, [0; 4]).write(bytes, &to).unwrap());
        let head = "IPv6 2001:db8:1::7 > 2001:db8:77::2, hop limit 63";
        for (bytes, words) in [
            (&tcp, "TCP 40000 > 7 [SYN], seq 1, window 64240, 0 bytes of data"),
            (&ping, "ICMPv6 echo request id 9 seq 2, 0 bytes of data"),
            (&big, "ICMPv6 packet too big, MTU 1280"),
            (&who, "NDP: who has 2001:db8:77::2"),
        ] {
            assert_eq!(packet(bytes), format!("{head}, {words}"));
            let frame = [&[0x62, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2, 0x86, 0xdd][..], bytes].concat();
            let link = "Ethernet 02:00:00:00:00:02 > 62:00:00:00:00:01";
            assert_eq!(packet(&frame), format!("{link}, {head}, {words}"));
        }
        for length in 0..tcp.len() {
            assert!(!packet(&tcp[..length]).is_empty(), "any bytes give words");
        }
    }

    #[test]
    fn arp_reads_like_this() {
        let mut request = [0xff; 42];
        request[6..12].copy_from_slice(&[2, 0, 0, 0, 0, 1]);
        request[12..22].copy_from_slice(&[8, 6, 0, 1, 8, 0, 6, 4, 0, 1]);
        request[22..28].copy_from_slice(&[2, 0, 0, 0, 0, 1]);
        request[28..32].copy_from_slice(&FROM);
        request[38..42].copy_from_slice(&TO);
        let words = packet(&request);
        assert!(
            words.ends_with("ARP: who has 203.0.113.10, tell 198.51.100.7"),
            "{words}"
        );
        request[21] = 2;
        let words = packet(&request);
        assert!(words.ends_with("ARP: 198.51.100.7 is at 02:00:00:00:00:01"), "{words}");
    }
}
