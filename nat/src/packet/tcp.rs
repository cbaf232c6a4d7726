//! TCP segments of a handshake that we make ourselves, and the fields of others that we change (RFC 9293 section 3.1).

use std::net::IpAddr;

use etherparse::{TcpHeaderSlice, TcpOptionElement};

use super::checksum::{self, Change};
use super::{Datagram, Payload, Segment, bytes, ip, ipv4, ipv6};

/// A header without options.
const HEADER_BYTES: usize = 20;
/// Offsets in the header.
pub(crate) const SEQUENCE_AT: usize = 4;
/// See [`SEQUENCE_AT`].
pub(crate) const ACKNOWLEDGMENT_AT: usize = 8;
const WINDOW_AT: usize = 14;
/// See [`SEQUENCE_AT`].
pub(crate) const CHECKSUM_AT: usize = 16;
/// A header's length in 32-bit words, as the first half of byte 12.
const WORDS: u8 = 5 << 4;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;
/// Kind and length of the option "maximum segment size" (RFC 9293 section 3.7.1).
const MSS: [u8; 2] = [2, 4];

/// What a segment of our own does.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// A SYN, or the answer to one, with the maximum segment size as its only option. So the connection has no window scaling
    /// and no selective acknowledgments, whatever both ends can do.
    Syn {
        /// Most payload bytes that its sender takes in a segment.
        mss: u16,
    },
    /// Refuses a connection.
    Reset,
}

/// A segment of our own.
#[derive(Debug, Clone, Copy)]
pub struct Made {
    /// From.
    pub source: (IpAddr, u16),
    /// To.
    pub destination: (IpAddr, u16),
    /// Its sequence number.
    pub sequence: u32,
    /// What it acknowledges, if it is an answer.
    pub acknowledgment: Option<u32>,
    /// Bytes that its sender takes at once.
    pub window: u16,
    /// See [`Kind`].
    pub kind: Kind,
}

impl Made {
    /// The packet.
    pub fn emit(&self) -> Vec<u8> {
        let ((from, source), (to, destination)) = (self.source, self.destination);
        let (flag, option) = match self.kind {
            Kind::Syn { mss } => (SYN, Some(mss)),
            Kind::Reset => (RST, None),
        };
        let flags = flag | self.acknowledgment.map_or(0, |_| ACK);
        let words = WORDS + option.map_or(0, |_| 1 << 4);
        let mut message = Vec::with_capacity(24);
        message.extend_from_slice(&source.to_be_bytes());
        message.extend_from_slice(&destination.to_be_bytes());
        message.extend_from_slice(&self.sequence.to_be_bytes());
        message.extend_from_slice(&self.acknowledgment.unwrap_or(0).to_be_bytes());
        message.extend_from_slice(&[words, flags]);
        message.extend_from_slice(&self.window.to_be_bytes());
        message.extend_from_slice(&[0; 4]); // checksum and urgent pointer
        if let Some(mss) = option {
            message.extend_from_slice(&MSS);
            message.extend_from_slice(&mss.to_be_bytes());
        }
        let checksum = checksum::with_pseudo_header(from, to, ipv4::TCP, &message);
        bytes::set_word(&mut message, CHECKSUM_AT, checksum);
        ip::emit(from, to, ipv4::TCP, &message)
    }
}

/// What a SYN says of the segments that its sender takes; `None`: nothing.
pub(crate) fn mss_of(packet: &[u8], datagram: &Datagram) -> Option<u16> {
    let header = TcpHeaderSlice::from_slice(&packet[datagram.header_len..datagram.len]).ok()?;
    header.options_iterator().find_map(|option| match option {
        Ok(TcpOptionElement::MaximumSegmentSize(mss)) => Some(mss),
        _ => None,
    })
}

/// Lowers the maximum segment size of a SYN to what fits into packets of `mtu_bytes` (RFC 6691). Other packets stay as they are.
pub(crate) fn clamp_mss(packet: &mut [u8], datagram: &Datagram, mtu_bytes: u16) {
    if !matches!(datagram.payload, Payload::Tcp(Segment { syn: true, .. })) || datagram.is_large_segment() {
        return;
    }
    let mss_max = mss_for(datagram.source, mtu_bytes);
    let header_bytes = header_bytes(packet, datagram);
    let header = &mut packet[datagram.header_len..][..header_bytes];
    let mut at = HEADER_BYTES;
    loop {
        match header.get(at..) {
            Some([2, 4, _, _, ..]) => break,
            Some([1, ..]) => at += 1,
            Some([2..=255, length @ 2..=255, ..]) => at += usize::from(*length),
            _ => return,
        }
    }
    if bytes::word(header, at + 2) > mss_max {
        let before = checksum::of(header); // the option may stand at an odd offset
        bytes::set_word(header, at + 2, mss_max);
        let change = Change::default().checksum(before, checksum::of(header));
        bytes::set_word(header, CHECKSUM_AT, change.repair(bytes::word(header, CHECKSUM_AT)));
    }
}

/// The payload that fits into a packet of `mtu_bytes` in the IP version of `address`.
pub(crate) fn mss_for(address: IpAddr, mtu_bytes: u16) -> u16 {
    let ip = if address.is_ipv6() {
        ipv6::HEADER_BYTES
    } else {
        ipv4::HEADER_BYTES
    };
    mtu_bytes.saturating_sub((ip + HEADER_BYTES) as u16)
}

/// The length of a packet on the wire: for a large segment that of its parts.
pub(crate) fn wire_bytes(packet: &[u8], datagram: &Datagram) -> usize {
    match datagram.is_large_segment() {
        true => {
            let part_bytes = bytes::word(packet, datagram.header_len + CHECKSUM_AT);
            datagram.header_len + header_bytes(packet, datagram) + usize::from(part_bytes)
        }
        false => datagram.len,
    }
}

/// The length of the TCP header with its options.
fn header_bytes(packet: &[u8], datagram: &Datagram) -> usize {
    usize::from(packet[datagram.header_len + 12] >> 4) * 4
}

/// The window field of a TCP packet.
pub(crate) fn window_of(packet: &[u8], datagram: &Datagram) -> u16 {
    bytes::word(packet, datagram.header_len + WINDOW_AT)
}

/// Adds `by` to the number at `offset` of a TCP header. Returns what that changes under a checksum.
pub fn shift(message: &mut [u8], offset: usize, by: u32) -> Change {
    let old = [bytes::word(message, offset), bytes::word(message, offset + 2)];
    let number = u32::from(old[0]) << 16 | u32::from(old[1]);
    let new = number.wrapping_add(by);
    let new = [(new >> 16) as u16, new as u16];
    bytes::set_word(message, offset, new[0]);
    bytes::set_word(message, offset + 2, new[1]);
    Change::default().word(old[0], new[0]).word(old[1], new[1])
}
