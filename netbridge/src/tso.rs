//! Large segments: many TCP segments that travel as one frame (TCP segmentation offload).
//!
//! The kernel joins a connection's segments before it hands them to the TAP, and cuts what we send into segments behind it.
//! So a frame costs the log, the links and the guest once, not 44 times.
//!
//! A frame is a large segment if its IP packet is longer than 1500 bytes. It needs no checksum, because each of its parts
//! gets one when it is cut. The size of the parts (payload bytes, the connection's MSS) stands in the checksum's field.
//! So nothing between two edges needs to know of large segments: they are packets like all others. Shorter frames are
//! complete, with their checksums. A jumbo frame with TCP is a large segment with one part.
//!
//! Between the kernel and us, each frame has a `struct virtio_net_hdr` before it (linux/virtio_net.h; virtio 1.2 5.1.6).

use std::borrow::Cow;
use std::net::IpAddr;

use etherparse::checksum::Sum16BitWords;
use etherparse::{Ethernet2Slice, IpNumber, IpSlice, TcpSlice};

use crate::vlan;

/// Longest IP packet that is no large segment.
const PACKET_BYTES_MAX: usize = 1500;
/// An Ethernet header with a VLAN tag: cards take no frame with two tags and a full packet.
const ONE_TAG_BYTES: usize = 14 + 4;
/// Longest frame: that, an IPv6 header, and the longest payload it can have.
pub const FRAME_BYTES_MAX: usize = ONE_TAG_BYTES + 40 + 65_535;
/// Smaller parts are joined: somebody who sends single bytes must not cost as much work as 40,000 packets. No host has to accept
/// less (Linux' TCP_MIN_SND_MSS).
const PART_BYTES_MIN: u16 = 48;
/// Offset of the checksum in a TCP header (RFC 9293 section 3.1).
const CHECKSUM_AT: usize = 16;

/// `struct virtio_net_hdr`, in the host's byte order.
pub(crate) type Header = [u8; HEADER_BYTES];
pub(crate) const HEADER_BYTES: usize = 10;
const NEEDS_CHECKSUM: u8 = 1;
const GSO_NONE: u8 = 0;
const GSO_TCPV4: u8 = 1;
const GSO_TCPV6: u8 = 4;
const GSO_ECN: u8 = 0x80;
/// In byte 13 of a TCP header (RFC 3168).
const CWR: u8 = 0x80;

/// A whole TCP segment in a frame: where its parts begin.
struct Segment {
    source: IpAddr,
    destination: IpAddr,
    packet_at: usize,
    header_at: usize,
    payload_at: usize,
}

impl Segment {
    /// `None`: the frame has no TCP, a fragment, or something behind the packet.
    fn find(frame: &[u8]) -> Option<Segment> {
        let ethernet = Ethernet2Slice::from_slice_without_fcs(frame).ok()?;
        let (_, packet) = vlan::inside(ethernet.ether_type(), ethernet.payload_slice());
        let ip = IpSlice::from_slice(packet).ok()?;
        let carried = ip.payload();
        let tcp = TcpSlice::from_slice(carried.payload).ok()?;
        let is_whole = carried.ip_number == IpNumber::TCP
            && !carried.fragmented
            && carried.payload.as_ptr_range().end == frame.as_ptr_range().end;
        is_whole.then(|| Segment {
            source: ip.source_addr(),
            destination: ip.destination_addr(),
            packet_at: frame.len() - packet.len(),
            header_at: frame.len() - carried.payload.len(),
            payload_at: frame.len() - tcp.payload().len(),
        })
    }

    /// The same, if it is a large one as far as its length says.
    fn find_large(frame: &[u8]) -> Option<Segment> {
        let is_long = |segment: &Segment| frame.len() - segment.packet_at > PACKET_BYTES_MAX;
        (frame.len() > PACKET_BYTES_MAX)
            .then(|| Segment::find(frame))
            .flatten()
            .filter(is_long)
    }

    /// Payload bytes of each part.
    fn part_bytes(&self, frame: &[u8]) -> u16 {
        let at = self.header_at + CHECKSUM_AT;
        u16::from_be_bytes([frame[at], frame[at + 1]])
    }

    /// What the checksum begins with: addresses, protocol and length (RFC 9293 section 3.1, RFC 8200 section 8.1).
    fn pseudo_header(&self, frame: &[u8]) -> Sum16BitWords {
        let length = u32::try_from(frame.len() - self.header_at).expect("a frame has at most 65,593 bytes");
        let addresses = [self.source, self.destination].into_iter();
        let sum = addresses.fold(Sum16BitWords::new(), |sum, address| match address {
            IpAddr::V4(address) => sum.add_slice(&address.octets()),
            IpAddr::V6(address) => sum.add_slice(&address.octets()),
        });
        sum.add_slice(&length.to_be_bytes()).add_2bytes([0, IpNumber::TCP.0])
    }
}

/// Whether the frame is a large segment, and not just too long.
#[must_use]
pub fn is_large_segment(frame: &[u8]) -> bool {
    has_parts_up_to(frame, 0)
}

/// The same where frames may have so many bytes, if that is more than usual.
pub(crate) fn has_parts_up_to(frame: &[u8], frame_bytes_max: usize) -> bool {
    let packet_bytes_max = frame_bytes_max.saturating_sub(ONE_TAG_BYTES).max(PACKET_BYTES_MAX);
    Segment::find_large(frame).is_some_and(|segment| {
        let headers = segment.payload_at - segment.packet_at;
        let part_bytes = segment.part_bytes(frame);
        part_bytes >= PART_BYTES_MIN
            && headers + usize::from(part_bytes) <= packet_bytes_max
            && segment.payload_at + usize::from(part_bytes) <= ONE_TAG_BYTES + packet_bytes_max
    })
}

/// The frame as people expect it in a capture: a large segment has a checksum there.
#[must_use]
pub fn with_checksum(frame: &[u8]) -> Cow<'_, [u8]> {
    let Some(segment) = Segment::find_large(frame) else {
        return Cow::Borrowed(frame);
    };
    let mut frame = frame.to_vec();
    let at = segment.header_at + CHECKSUM_AT;
    frame[at..at + 2].fill(0);
    let sum = segment.pseudo_header(&frame).add_slice(&frame[segment.header_at..]);
    frame[at..at + 2].copy_from_slice(&sum.ones_complement().to_ne_bytes());
    Cow::Owned(frame)
}

/// Completes a frame that came from the kernel behind `header`.
pub(crate) fn arrived(header: &Header, frame: &mut [u8]) {
    let word = |at: usize| u16::from_ne_bytes([header[at], header[at + 1]]);
    if let Some(segment) = Segment::find_large(frame) {
        let is_right = || {
            segment
                .pseudo_header(frame)
                .add_slice(&frame[segment.header_at..])
                .ones_complement()
                == 0
        };
        let part_bytes = match header[1] {
            GSO_NONE if header[0] != 0 || is_right() => (frame.len() - segment.payload_at) as u16,
            GSO_NONE => 0, // a damaged packet must not get a right checksum: without parts it is no large segment
            _ => word(4).max(PART_BYTES_MIN),
        };
        let at = segment.header_at + CHECKSUM_AT;
        frame[at..at + 2].copy_from_slice(&part_bytes.to_be_bytes());
    } else if header[0] & NEEDS_CHECKSUM != 0 {
        complete(frame, usize::from(word(6)), usize::from(word(8)));
    }
}

/// Computes the checksum over all from `start`, which belongs `offset` bytes behind it: there stands the sum of the pseudo
/// header.
fn complete(frame: &mut [u8], start: usize, offset: usize) {
    let at = start + offset;
    if at + 2 <= frame.len() {
        let sum = Sum16BitWords::new().add_slice(&frame[start..]);
        // Zero means "none" to UDP, and the other zero is the same number to all.
        frame[at..at + 2].copy_from_slice(&sum.to_ones_complement_with_no_zero().to_ne_bytes());
    }
}

/// What the kernel must know of a frame that leaves: the header before it; and for a large segment also where its checksum
/// is and what must stand there.
pub(crate) fn leaves(frame: &[u8]) -> (Header, Option<(usize, [u8; 2])>) {
    let mut header = [0; HEADER_BYTES];
    let Some(segment) = Segment::find_large(frame) else {
        return (header, None);
    };
    let kind = match segment.source {
        IpAddr::V4(_) => GSO_TCPV4,
        IpAddr::V6(_) => GSO_TCPV6,
    };
    let reduced = frame[segment.header_at + 13] & CWR != 0;
    header[0] = NEEDS_CHECKSUM;
    let mut words = [0, 0, segment.header_at, CHECKSUM_AT];
    // The kernel drops a packet that it is to cut into one part.
    let part_bytes = usize::from(segment.part_bytes(frame));
    if frame.len() - segment.payload_at > part_bytes {
        header[1] = kind | if reduced { GSO_ECN } else { 0 };
        (words[0], words[1]) = (segment.payload_at, part_bytes);
    }
    for (word, value) in header[2..].as_chunks_mut::<2>().0.iter_mut().zip(words) {
        *word = u16::try_from(value).unwrap_or(u16::MAX).to_ne_bytes();
    }
    let sum = !segment.pseudo_header(frame).ones_complement();
    (header, Some((segment.header_at + CHECKSUM_AT, sum.to_ne_bytes())))
}

#[cfg(test)]
mod tests {
    use etherparse::PacketBuilder;

    use super::*;

    /// A frame with a complete TCP segment.
    fn frame(ipv6: bool, payload: usize) -> Vec<u8> {
        let link = PacketBuilder::ethernet2([2; 6], [4; 6]);
        let ip = match ipv6 {
            false => link.ipv4([192, 0, 2, 1], [192, 0, 2, 2], 64),
            true => link.ipv6([0x20; 16], [0x30; 16], 64),
        };
        let payload: Vec<u8> = (0..payload).map(|at| (at % 251) as u8).collect();
        let mut frame = Vec::new();
        let packet = ip.tcp(80, 4000, 7, 1000).ack(9);
        packet.write(&mut frame, &payload).unwrap();
        frame
    }

    /// Of TCP that begins at `start`, and its payload 20 bytes later.
    fn header(kind: u8, part_bytes: u16, start: u16) -> Header {
        let mut header = [NEEDS_CHECKSUM, kind, 0, 0, 0, 0, 0, 0, 0, 0];
        for (word, value) in header[2..]
            .as_chunks_mut::<2>()
            .0
            .iter_mut()
            .zip([start + 20, part_bytes, start, 16])
        {
            *word = value.to_ne_bytes();
        }
        header
    }

    /// As the kernel hands it over: with the sum of the pseudo header in place of the checksum.
    fn partial(frame: &[u8]) -> Vec<u8> {
        let segment = Segment::find(frame).unwrap();
        let (at, sum) = (
            segment.header_at + CHECKSUM_AT,
            !segment.pseudo_header(frame).ones_complement(),
        );
        let mut partial = frame.to_vec();
        partial[at..at + 2].copy_from_slice(&sum.to_ne_bytes());
        partial
    }

    #[test]
    fn short_frames_become_complete() {
        for (ipv6, start) in [(false, 34), (true, 54)] {
            for payload in [0, 1, 1400] {
                let whole = frame(ipv6, payload);
                let mut arriving = partial(&whole);
                arrived(&header(GSO_NONE, 0, start), &mut arriving);
                assert_eq!(arriving, whole);
                // A few small segments that were joined are one like others.
                let mut joined = partial(&whole);
                arrived(&header(GSO_TCPV4, 10, start), &mut joined);
                assert_eq!(joined, whole);
                assert!(!is_large_segment(&whole));
                assert_eq!(leaves(&whole), ([0; 10], None));
            }
        }
    }

    #[test]
    fn large_segments_arrive_and_leave() {
        for (ipv6, kind, start) in [(false, GSO_TCPV4, 34), (true, GSO_TCPV6, 54)] {
            let whole = frame(ipv6, 60_000);
            let mut arriving = partial(&whole);
            arrived(&header(kind, 1400, start), &mut arriving);
            assert!(is_large_segment(&arriving));
            assert_eq!(with_checksum(&arriving), whole, "for people");
            let (before, Some((at, sum))) = leaves(&arriving) else {
                panic!("the kernel has to cut it");
            };
            assert_eq!(before, header(kind, 1400, start));
            arriving[at..at + 2].copy_from_slice(&sum);
            assert_eq!(arriving, partial(&whole));
        }
    }

    #[test]
    fn a_jumbo_frame_arrives_as_one_part_and_leaves_uncut() {
        let whole = frame(false, 8900);
        let mut jumbo = whole.clone();
        arrived(&[0; HEADER_BYTES], &mut jumbo);
        assert!(has_parts_up_to(&jumbo, 9018));
        let (before, Some((at, sum))) = leaves(&jumbo) else {
            panic!("the kernel has to compute its checksum");
        };
        assert_eq!(before[..6], [NEEDS_CHECKSUM, GSO_NONE, 0, 0, 0, 0]);
        jumbo[at..at + 2].copy_from_slice(&sum);
        assert_eq!(jumbo, partial(&whole));
    }

    #[test]
    fn what_is_too_long_is_no_large_segment() {
        let mut jumbo = frame(false, 8000);
        arrived(&header(GSO_NONE, 0, 34), &mut jumbo);
        assert!(!is_large_segment(&jumbo), "one packet of a device with another MTU");
        let mut parts = partial(&frame(false, 8000));
        arrived(&header(GSO_TCPV4, 5000, 34), &mut parts);
        assert!(!is_large_segment(&parts), "its parts are too long");
        let mut single = partial(&frame(false, 8000));
        arrived(&header(GSO_TCPV4, 1, 34), &mut single);
        assert_eq!(Segment::find(&single).unwrap().part_bytes(&single), PART_BYTES_MIN);
        let mut padded = frame(false, 8000);
        padded.push(0);
        assert!(Segment::find_large(&padded).is_none());
        // Whatever the kernel or a log says, nothing panics.
        for length in 0..200 {
            let mut cut = frame(length % 2 == 0, 1600);
            cut.truncate(length);
            arrived(&[0xff; 10], &mut cut);
            let _ = (leaves(&cut), with_checksum(&cut), is_large_segment(&cut));
        }
    }
}
