//! What a network card does for a driver that leaves checksums and TCP segmentation to it (virtio 1.2 5.1.6).
//!
//! A **large segment** is a frame that stands for many TCP segments: its IP packet is longer than 1500 bytes. It has no TCP
//! checksum; the payload size of its parts stands in that field. (The netbridge crate's `tso` says the same for the host's
//! side.) What leaves a card is a complete frame or a large segment.
//!
//! That also holds with jumbo frames: a longer TCP packet travels as a large segment with one part.

use std::ops::RangeInclusive;

use etherparse::checksum::Sum16BitWords;
use etherparse::{IpNumber, IpSlice, TcpSlice};

const ETHERNET_BYTES: usize = 14;
const TAG_BYTES: usize = 4;
const PACKET_BYTES_MAX: usize = 1500;
/// Longest frame: Ethernet header, VLAN tag, IPv6 header, and the longest payload it can have.
pub const FRAME_BYTES_MAX: usize = ETHERNET_BYTES + TAG_BYTES + 40 + 65_535;
/// Smaller parts would be a lot of work for one frame. What Linux sends has at least 48 bytes with the options.
const PART_BYTES_MIN: u16 = 32;

/// Offset of the checksum in a TCP header (RFC 9293 section 3.1).
pub(crate) const CHECKSUM_AT: usize = 16;
const SEQUENCE_AT: usize = 4;
const FLAGS_AT: usize = 13;
const FIN_PSH: u8 = 0x09;
const CWR: u8 = 0x80;

/// The longest packets that a NIC takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mtu {
    Standard = 1500,
    Jumbo = 9000,
}

impl Mtu {
    /// Lengths of frames that are no large segments.
    pub(crate) fn frame_bytes(self) -> RangeInclusive<usize> {
        ETHERNET_BYTES..=ETHERNET_BYTES + TAG_BYTES + self as usize
    }

    /// Whether such a NIC takes `frame`.
    pub(crate) fn carries(self, frame: &[u8]) -> bool {
        self.frame_bytes().contains(&frame.len()) || self.large_segment(frame).is_some()
    }

    /// See [`LargeSegment::parse`].
    pub(crate) fn large_segment(self, frame: &[u8]) -> Option<LargeSegment> {
        LargeSegment::find_long(frame).filter(|segment| self.fits(segment, frame))
    }

    /// See [`LargeSegment::parse_any`].
    pub(crate) fn any_segment(self, frame: &[u8]) -> Option<LargeSegment> {
        LargeSegment::find(frame).filter(|segment| self.fits(segment, frame))
    }

    fn fits(self, segment: &LargeSegment, frame: &[u8]) -> bool {
        let part_end = segment.payload_at + usize::from(segment.part_bytes);
        let is_short = part_end - segment.packet_at <= self as usize && self.frame_bytes().contains(&part_end);
        segment.part_bytes >= PART_BYTES_MIN && is_short && segment.payload_at < frame.len()
    }

    /// What leaves for a driver's complete `frame`; `None`: it would be taken for something else.
    pub(crate) fn leaving(self, frame: Vec<u8>) -> Option<Vec<u8>> {
        match (self, LargeSegment::find_long(&frame)) {
            (_, None) => Some(frame),
            // A long packet without a tag would be taken for a large segment.
            (Mtu::Standard, Some(_)) => self.large_segment(&frame).is_none().then_some(frame),
            (Mtu::Jumbo, Some(_)) if !is_right(&frame) => None,
            (Mtu::Jumbo, Some(_)) => Some(as_one_part(frame)).filter(|it| self.large_segment(it).is_some()),
        }
    }
}

/// A complete `frame` as it travels: a long TCP packet becomes a large segment with one part.
pub(crate) fn as_one_part(mut frame: Vec<u8>) -> Vec<u8> {
    if let Some(segment) = LargeSegment::find_long(&frame) {
        let payload_bytes = frame.len() - segment.payload_at;
        set_word(&mut frame, segment.header_at + CHECKSUM_AT, payload_bytes);
    }
    frame
}

/// A TCP segment that is to be cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LargeSegment {
    /// It is in an IPv6 packet.
    pub ipv6: bool,
    /// Bytes before the TCP header.
    pub header_at: usize,
    /// Bytes before the payload.
    pub payload_at: usize,
    /// Payload bytes of each part but the last.
    pub part_bytes: u16,
    /// The sender has reduced its congestion window (RFC 3168): drivers must be able to take that.
    pub reduced: bool,
    packet_at: usize,
}

impl LargeSegment {
    /// Reads a frame; `None`: it is not a large segment.
    pub fn parse(frame: &[u8]) -> Option<LargeSegment> {
        Mtu::Standard.large_segment(frame)
    }

    /// The same, however short it is: a driver says that the frame is to be cut.
    #[cfg(test)]
    pub(crate) fn parse_any(frame: &[u8]) -> Option<LargeSegment> {
        Mtu::Standard.any_segment(frame)
    }

    /// Whether `frame`, which it was read from, stands for only one packet.
    pub(crate) fn has_one_part(&self, frame: &[u8]) -> bool {
        frame.len() - self.payload_at <= usize::from(self.part_bytes)
    }

    fn find_long(frame: &[u8]) -> Option<LargeSegment> {
        if !(ETHERNET_BYTES + PACKET_BYTES_MAX + 1..=FRAME_BYTES_MAX).contains(&frame.len()) {
            return None;
        }
        LargeSegment::find(frame).filter(|segment| frame.len() - segment.packet_at > PACKET_BYTES_MAX)
    }

    /// A whole TCP packet, whatever stands in its checksum's field.
    fn find(frame: &[u8]) -> Option<LargeSegment> {
        let packet_at = packet_at(frame);
        let ip = IpSlice::from_slice(frame.get(packet_at..)?).ok()?;
        let carried = ip.payload();
        let is_whole = carried.payload.as_ptr_range().end == frame.as_ptr_range().end;
        if carried.ip_number != IpNumber::TCP || carried.fragmented || !is_whole {
            return None;
        }
        let tcp = TcpSlice::from_slice(carried.payload).ok()?;
        Some(LargeSegment {
            ipv6: ip.ipv6().is_some(),
            header_at: frame.len() - carried.payload.len(),
            payload_at: frame.len() - tcp.payload().len(),
            part_bytes: tcp.checksum(),
            reduced: tcp.cwr(),
            packet_at,
        })
    }

    /// The sum that a driver finds in place of the checksum, to go on from.
    pub(crate) fn pseudo_header(&self, frame: &[u8]) -> [u8; 2] {
        let ip = IpSlice::from_slice(&frame[self.packet_at..]).expect("it was parsed");
        (!pseudo_header(&ip).ones_complement()).to_ne_bytes()
    }

    /// The frames it stands for, as a card with segmentation sends them.
    pub fn parts<'a>(&'a self, frame: &'a [u8]) -> impl Iterator<Item = Vec<u8>> + 'a {
        let (headers, payload) = frame.split_at(self.payload_at);
        let parts = payload.chunks(usize::from(self.part_bytes));
        let last = parts.len() - 1;
        let parts = parts.enumerate();
        parts.map(move |(place, part)| self.part(headers, part, place, place == last))
    }

    fn part(&self, headers: &[u8], payload: &[u8], place: usize, is_last: bool) -> Vec<u8> {
        let mut frame = [headers, payload].concat();
        let packet = &mut frame[self.packet_at..];
        let (header_at, bytes) = (self.header_at - self.packet_at, packet.len());
        if self.ipv6 {
            set_word(packet, 4, bytes - 40);
        } else {
            set_word(packet, 2, bytes);
            let name = usize::from(u16::from_be_bytes([packet[4], packet[5]]));
            set_word(packet, 4, name + place); // wraps: RFC 791 wants another number for each
            set_word(packet, 10, 0);
            let sum = Sum16BitWords::new().add_slice(&packet[..header_at]);
            packet[10..12].copy_from_slice(&sum.ones_complement().to_ne_bytes());
        }
        let tcp = &mut packet[header_at..];
        let (number, _) = tcp[SEQUENCE_AT..]
            .split_first_chunk_mut::<4>()
            .expect("a header has 20 bytes");
        let before = u32::try_from(place * usize::from(self.part_bytes)).expect("below 64 KiB");
        *number = u32::from_be_bytes(*number).wrapping_add(before).to_be_bytes();
        tcp[FLAGS_AT] &= !(if is_last { 0 } else { FIN_PSH } | if place == 0 { 0 } else { CWR });
        set_word(tcp, CHECKSUM_AT, 0);
        let ip = IpSlice::from_slice(packet).expect("headers that were parsed, with the right length");
        let sum = pseudo_header(&ip).add_slice(ip.payload().payload);
        let at = header_at + CHECKSUM_AT;
        packet[at..at + 2].copy_from_slice(&sum.ones_complement().to_ne_bytes());
        frame
    }
}

/// Computes the checksum that a driver left to its card: over all from `start`, to be written `offset` bytes behind it, where the
/// sum of the pseudo header stands. `None`: there is no such place.
pub fn complete(frame: &mut [u8], start: usize, offset: usize) -> Option<()> {
    let at = start + offset;
    let sum = Sum16BitWords::new().add_slice(frame.get(start..)?);
    // Zero means "none" to UDP, and the other zero is the same number to all.
    let checksum = sum.to_ones_complement_with_no_zero().to_ne_bytes();
    frame.get_mut(at..at + 2)?.copy_from_slice(&checksum);
    Some(())
}

/// Whether the frame has a TCP or UDP checksum, and it is right: then a driver need not compute it.
pub fn is_right(frame: &[u8]) -> bool {
    let Some(Ok(ip)) = frame.get(packet_at(frame)..).map(IpSlice::from_slice) else {
        return false;
    };
    let carried = ip.payload();
    let has_checksum = match carried.ip_number {
        IpNumber::TCP => carried.payload.len() >= 20,
        IpNumber::UDP => carried.payload.get(6..8).is_some_and(|checksum| checksum != [0, 0]),
        _ => false,
    };
    has_checksum && !carried.fragmented && pseudo_header(&ip).add_slice(carried.payload).ones_complement() == 0
}

/// Where the packet begins, behind its VLAN tags (IEEE 802.1Q clause 9).
fn packet_at(frame: &[u8]) -> usize {
    let mut at = ETHERNET_BYTES;
    while let Some([0x81, 0x00] | [0x88, 0xa8]) = frame.get(at - 2..at) {
        at += TAG_BYTES;
    }
    at
}

/// What checksums of TCP and UDP begin with: addresses, protocol and length.
fn pseudo_header(ip: &IpSlice<'_>) -> Sum16BitWords {
    let carried = ip.payload();
    let addresses = match ip {
        IpSlice::Ipv4(ip) => Sum16BitWords::new().add_slice(&ip.header().slice()[12..20]),
        IpSlice::Ipv6(ip) => Sum16BitWords::new().add_slice(&ip.header().slice()[8..40]),
    };
    let length = u32::try_from(carried.payload.len()).expect("an IP packet's length has 16 bits");
    addresses
        .add_slice(&length.to_be_bytes())
        .add_2bytes([0, carried.ip_number.0])
}

fn set_word(bytes: &mut [u8], at: usize, value: usize) {
    bytes[at..at + 2].copy_from_slice(&(value as u16).to_be_bytes());
}

#[cfg(test)]
pub(crate) mod test {
    use super::*;
    use etherparse::PacketBuilder;

    /// A whole segment, and the same as a large one.
    pub(crate) fn large(ipv6: bool, payload: usize, part_bytes: u16) -> (Vec<u8>, Vec<u8>) {
        let link = PacketBuilder::ethernet2([2; 6], [4; 6]);
        let ip = match ipv6 {
            false => link.ipv4([192, 0, 2, 1], [192, 0, 2, 2], 64),
            true => link.ipv6([0x20; 16], [0x30; 16], 64),
        };
        let payload: Vec<u8> = (0..payload).map(|at| (at % 251) as u8).collect();
        let mut whole = Vec::new();
        let packet = ip.tcp(80, 4000, u32::MAX - 999, 1000).ack(9).psh().fin().cwr();
        packet.write(&mut whole, &payload).unwrap();
        let mut large = whole.clone();
        let at = if ipv6 { 54 } else { 34 } + CHECKSUM_AT;
        large[at..at + 2].copy_from_slice(&part_bytes.to_be_bytes());
        (whole, large)
    }

    #[test]
    fn the_parts_are_whole_segments_in_order() {
        for ipv6 in [false, true] {
            let (whole, frame) = large(ipv6, 5000, 1400);
            let segment = LargeSegment::parse(&frame).unwrap();
            let parts: Vec<_> = segment.parts(&frame).collect();
            assert_eq!(parts.len(), 4);
            let at = segment.payload_at;
            let payload: Vec<u8> = parts.iter().flat_map(|part| part[at..].to_vec()).collect();
            assert_eq!(payload, whole[at..]);
            for (place, part) in parts.iter().enumerate() {
                assert!(is_right(part), "part {place}");
                let packet = etherparse::SlicedPacket::from_ethernet(part).unwrap();
                let Some(etherparse::TransportSlice::Tcp(tcp)) = packet.transport else {
                    panic!("part {place} has no TCP");
                };
                let number = (u32::MAX - 999).wrapping_add(1400 * place as u32);
                assert_eq!(tcp.sequence_number(), number);
                assert_eq!((tcp.cwr(), tcp.fin(), tcp.psh()), (place == 0, place == 3, place == 3));
                assert_eq!(LargeSegment::parse(part), None);
            }
        }
    }

    #[test]
    fn what_a_driver_left_is_completed() {
        for ipv6 in [false, true] {
            let (whole, frame) = large(ipv6, 1000, 500);
            let segment = LargeSegment::parse_any(&frame).unwrap();
            let at = segment.header_at + CHECKSUM_AT;
            let mut left = frame.clone();
            left[at..at + 2].copy_from_slice(&segment.pseudo_header(&frame));
            complete(&mut left, segment.header_at, CHECKSUM_AT).unwrap();
            assert_eq!(left, whole);
            assert!(is_right(&whole) && !is_right(&frame));
            assert_eq!(complete(&mut left, 0, 5000), None);
            assert_eq!(complete(&mut left, 60_000, 0), None);
        }
    }

    #[test]
    fn impossible_ones_are_none() {
        for part_bytes in [0, 1, 1481, u16::MAX] {
            assert_eq!(
                LargeSegment::parse(&large(false, 5000, part_bytes).1),
                None,
                "{part_bytes}"
            );
        }
        let (_, frame) = large(false, 5000, 1400);
        for length in 0..100 {
            let cut = &frame[..length];
            assert!(LargeSegment::parse_any(cut).is_none() && !is_right(cut));
        }
        let padded = [&frame[..], &[0]].concat();
        assert_eq!(LargeSegment::parse(&padded), None);
    }

    #[test]
    fn a_tag_is_kept() {
        let (_, frame) = large(false, 3000, 1400);
        for tag in [[0x81, 0, 0, 7], [0x88, 0xa8, 0, 7]] {
            let tagged = [&frame[..12], &tag, &frame[12..]].concat();
            let segment = LargeSegment::parse(&tagged).unwrap();
            assert!(
                segment
                    .parts(&tagged)
                    .all(|part| part[..16] == tagged[..16] && is_right(&part))
            );
        }
    }
}
