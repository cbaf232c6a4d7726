//! Writes, parses and reassembles IP packets. It shares no code with the crate under test, checksums included.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::ops::Range;

pub const ICMP: u8 = 1;
pub const TCP: u8 = 6;
pub const UDP: u8 = 17;
pub const GRE: u8 = 47;
pub const ESP: u8 = 50;
pub const ICMPV6: u8 = 58;
pub const L2TP: u8 = 115;
pub const SCTP: u8 = 132;
const FRAGMENT_HEADER: u8 = 44;

/// The MTU of both links.
pub const MTU_BYTES: usize = 1500;

/// An IP datagram, or a fragment's part of one.
#[derive(Clone, PartialEq, Eq)]
pub struct Datagram {
    pub source: IpAddr,
    pub destination: IpAddr,
    pub protocol: u8,
    pub hop_limit: u8,
    pub traffic_class: u8,
    /// From the transport header on.
    pub payload: Vec<u8>,
}

/// Where a packet belongs in its datagram.
#[derive(Debug, Clone, Copy, Default)]
pub struct Position {
    pub id: u32,
    pub offset: usize,
    pub more: bool,
}

impl Datagram {
    /// The packet that carries `part` of the payload: a fragment, unless that is all of it.
    pub fn emit(&self, id: u16, part: Range<usize>) -> Vec<u8> {
        let is_whole = part.len() == self.payload.len();
        let more = u16::from(part.end < self.payload.len());
        let (offset, len) = (part.start as u16, part.len() as u16);
        let addresses = [octets(self.source), octets(self.destination)].concat();
        let mut packet = Vec::new();
        if self.source.is_ipv4() {
            let dont_fragment = u16::from(is_whole && self.protocol == TCP);
            packet.extend([0x45, self.traffic_class]);
            for word in [20 + len, id, dont_fragment << 14 | more << 13 | (offset / 8)] {
                packet.extend(word.to_be_bytes());
            }
            packet.extend([self.hop_limit, self.protocol, 0, 0]);
            packet.extend(addresses);
            let checksum = !sum(&packet);
            packet[10..12].copy_from_slice(&checksum.to_be_bytes());
        } else {
            packet.extend((6 << 28 | u32::from(self.traffic_class) << 20).to_be_bytes());
            packet.extend((if is_whole { len } else { len + 8 }).to_be_bytes());
            packet.extend([if is_whole { self.protocol } else { FRAGMENT_HEADER }, self.hop_limit]);
            packet.extend(addresses);
            if !is_whole {
                packet.extend([self.protocol, 0]);
                packet.extend((offset | more).to_be_bytes());
                packet.extend(u32::from(id).to_be_bytes());
            }
        }
        packet.extend(&self.payload[part]);
        packet
    }

    /// Parses a packet, or the beginning of one that an ICMP error quotes. Panics if an IPv4 header's checksum is wrong.
    pub fn parse(packet: &[u8]) -> (Self, Position) {
        let payload = packet[header_bytes(packet)..].to_vec();
        if packet[0] >> 4 == 4 {
            assert_eq!(sum(&packet[..20]), 0xffff, "wrong header checksum: {}", hex(packet));
            let datagram = Self {
                source: array::<4>(packet, 12).into(),
                destination: array::<4>(packet, 16).into(),
                protocol: packet[9],
                hop_limit: packet[8],
                traffic_class: packet[1],
                payload,
            };
            let position = Position {
                id: word(packet, 4).into(),
                offset: usize::from(word(packet, 6) & 0x1fff) * 8,
                more: packet[6] & 0x20 != 0,
            };
            return (datagram, position);
        }
        let is_fragment = packet[6] == FRAGMENT_HEADER;
        let datagram = Self {
            source: array::<16>(packet, 8).into(),
            destination: array::<16>(packet, 24).into(),
            protocol: packet[if is_fragment { 40 } else { 6 }],
            hop_limit: packet[7],
            traffic_class: (word(packet, 0) >> 4) as u8,
            payload,
        };
        let position = is_fragment.then(|| Position {
            id: u32::from_be_bytes(array(packet, 44)),
            offset: usize::from(word(packet, 42) & !7),
            more: packet[43] & 1 != 0,
        });
        (datagram, position.unwrap_or_default())
    }

    /// Whether it is an ICMP error (RFC 792, RFC 4443 section 2.1).
    pub fn is_error(&self) -> bool {
        match self.protocol {
            ICMP => matches!(self.payload[0], 3 | 11 | 12),
            ICMPV6 => self.payload[0] < 128,
            _ => false,
        }
    }

    /// Where the source and destination ports are in the payload. An echo's identifier serves as both.
    pub fn ports_at(&self) -> Option<(usize, usize)> {
        match self.protocol {
            TCP | UDP | SCTP => Some((0, 2)),
            ICMP | ICMPV6 if !self.is_error() => Some((4, 4)),
            _ => None,
        }
    }

    /// The source and destination ports, or zeros if the protocol has none.
    pub fn ports(&self) -> (u16, u16) {
        let read = |(source, destination)| (word(&self.payload, source), word(&self.payload, destination));
        self.ports_at().map_or((0, 0), read)
    }

    /// Sets the ports, if the protocol has any.
    pub fn set_ports(&mut self, source: u16, destination: u16) {
        if let Some((source_at, destination_at)) = self.ports_at() {
            self.payload[destination_at..][..2].copy_from_slice(&destination.to_be_bytes());
            self.payload[source_at..][..2].copy_from_slice(&source.to_be_bytes());
        }
    }

    /// Where the transport checksum is in the payload.
    pub fn checksum_at(&self) -> Option<Range<usize>> {
        match self.protocol {
            TCP => Some(16..18),
            UDP => Some(6..8),
            ICMP | ICMPV6 => Some(2..4),
            SCTP => Some(8..12),
            _ => None,
        }
    }

    /// Computes and stores the transport checksum.
    pub fn seal(&mut self) {
        let Some(field) = self.checksum_at() else { return };
        self.payload[field.clone()].fill(0);
        let checksum = match (self.protocol, !self.transport_sum()) {
            (SCTP, _) => crc32c(&self.payload).to_le_bytes().to_vec(),
            (UDP, 0) => vec![0xff; 2],
            (_, checksum) => checksum.to_be_bytes().to_vec(),
        };
        self.payload[field].copy_from_slice(&checksum);
    }

    /// Verifies the transport checksum of a whole datagram.
    pub fn checksum(&self) -> Checksum {
        let is_right = match self.protocol {
            UDP if word(&self.payload, 6) == 0 => return Checksum::Absent,
            TCP | UDP | ICMP | ICMPV6 => self.transport_sum() == 0xffff,
            _ => {
                let mut sealed = self.clone();
                sealed.seal();
                sealed == *self
            }
        };
        if is_right { Checksum::Right } else { Checksum::Wrong }
    }

    fn transport_sum(&self) -> u16 {
        if self.protocol == ICMP {
            return sum(&self.payload);
        }
        let mut covered = [octets(self.source), octets(self.destination), vec![0, self.protocol]].concat();
        covered.extend((self.payload.len() as u16).to_be_bytes());
        covered.extend(&self.payload);
        sum(&covered)
    }
}

impl fmt::Debug for Datagram {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (source_port, destination_port) = self.ports();
        write!(
            out,
            "{} port {source_port} > {} port {destination_port}, protocol {}, hop limit {}, class {}, {} bytes: {}",
            self.source,
            self.destination,
            self.protocol,
            self.hop_limit,
            self.traffic_class,
            self.payload.len(),
            hex(&self.payload)
        )
    }
}

/// The state of a transport checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checksum {
    Right,
    Wrong,
    /// UDP over IPv4 may omit it (RFC 768).
    Absent,
}

/// Reassembles what arrives on one link. A byte that arrives twice, or a packet with a wrong length, is a failure.
#[derive(Default)]
pub struct Reassembler {
    incomplete: BTreeMap<(IpAddr, IpAddr, u8, u32), BTreeMap<usize, Fragment>>,
}

struct Fragment {
    packet: Vec<u8>,
    payload: Vec<u8>,
    more: bool,
}

impl Reassembler {
    /// The datagram that `packet` completes, and its first packet, which is the one that an ICMP error quotes.
    pub fn push(&mut self, packet: Vec<u8>) -> Option<(Datagram, Vec<u8>)> {
        let (datagram, Position { id, offset, more }) = Datagram::parse(&packet);
        let len = match datagram.source {
            IpAddr::V4(_) => word(&packet, 2),
            IpAddr::V6(_) => word(&packet, 4) + 40,
        };
        assert_eq!(usize::from(len), packet.len(), "wrong length: {}", hex(&packet));
        assert!(packet.len() <= MTU_BYTES, "exceeds the MTU: {}", hex(&packet));
        if offset == 0 && !more {
            return Some((datagram, packet));
        }
        let key = (datagram.source, datagram.destination, datagram.protocol, id);
        let fragments = self.incomplete.entry(key).or_default();
        let payload = datagram.payload;
        let earlier = fragments.insert(offset, Fragment { packet, payload, more });
        assert!(earlier.is_none(), "the fragment at {offset} of {key:?} arrived twice");
        let mut payload = Vec::new();
        for (&offset, fragment) in &*fragments {
            assert!(offset >= payload.len(), "fragments of {key:?} overlap at {offset}");
            if offset > payload.len() {
                return None;
            }
            payload.extend(&fragment.payload);
        }
        if fragments.last_key_value()?.1.more {
            return None;
        }
        let first = self.incomplete.remove(&key)?.pop_first()?.1.packet;
        let (head, _) = Datagram::parse(&first);
        Some((Datagram { payload, ..head }, first))
    }

    /// The number of fragments that have completed no datagram.
    pub fn left_over(&self) -> usize {
        self.incomplete.values().map(BTreeMap::len).sum()
    }
}

/// The length of the IP header, with the fragment header if there is one.
pub fn header_bytes(packet: &[u8]) -> usize {
    match (packet[0] >> 4, packet[6]) {
        (4, _) => 20,
        (_, FRAGMENT_HEADER) => 48,
        _ => 40,
    }
}

/// The first bytes in hexadecimal: enough for the headers of an ICMPv6 error and of the fragment that it quotes.
pub fn hex(bytes: &[u8]) -> String {
    const SHOWN_BYTES_MAX: usize = 116;
    let shown = bytes.iter().take(SHOWN_BYTES_MAX).map(|byte| format!("{byte:02x}"));
    shown.collect::<String>() + if bytes.len() > SHOWN_BYTES_MAX { "..." } else { "" }
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("the packet contains its headers")
}

fn word(bytes: &[u8], at: usize) -> u16 {
    u16::from_be_bytes(array(bytes, at))
}

/// The ones' complement sum (RFC 1071).
fn sum(bytes: &[u8]) -> u16 {
    let mut total = 0;
    for pair in bytes.chunks(2) {
        total += u32::from(pair[0]) << 8 | if pair.len() == 2 { u32::from(pair[1]) } else { 0 };
    }
    while total > 0xffff {
        total = (total & 0xffff) + (total >> 16);
    }
    total as u16
}

/// RFC 9260 appendix A.
fn crc32c(bytes: &[u8]) -> u32 {
    let mut crc = u32::MAX;
    for &byte in bytes {
        crc ^= u32::from(byte);
        for _ in 0..8 {
            crc = (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
        }
    }
    !crc
}
