//! The IPv6 header (RFC 8200): reading, and writing the packets that the gateway makes itself.
//!
//! # Extension headers
//!
//! Hop-by-hop and destination options are skipped, and so is the header of an atomic fragment (RFC 6946). A packet with a
//! routing header is not forwarded: it would send the packet on to another host.

use std::net::Ipv6Addr;

use etherparse::Ipv6HeaderSlice;

use super::bytes::word;
use crate::DropReason;

/// The header without extensions.
pub const HEADER_BYTES: usize = 40;
/// Offset of the hop limit.
pub(crate) const HOP_LIMIT_AT: usize = 7;
/// Offset of the source address. The destination follows it.
pub(crate) const SOURCE_AT: usize = 8;

/// Next header: ICMPv6 (IANA). TCP and UDP have the numbers of IPv4.
pub const ICMP: u8 = 58;
const HOP_BY_HOP: u8 = 0;
const FRAGMENT: u8 = 44;
const DESTINATION_OPTIONS: u8 = 60;

/// RFC 8200 section 4.1 knows no use for more than four of those that are stepped over.
const EXTENSIONS_MAX: usize = 4;
/// In a fragment's header: its offset and "more follow".
const IS_FRAGMENT: u16 = 0xfff9;

/// What the gateway's own packets begin with. Neighbour discovery takes no other value (RFC 4861 section 7.1), and nothing
/// minds this one.
pub(crate) const HOP_LIMIT: u8 = 255;

/// The parts of a header that matter here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// Header with the extensions that were stepped over, in bytes.
    pub header_len: usize,
    /// Whole packet, in bytes, as the header says.
    pub len: usize,
    /// Hops left.
    pub hop_limit: u8,
    /// What follows.
    pub protocol: u8,
    /// More fragments follow, or this is not the first.
    pub fragment: bool,
    /// From.
    pub source: Ipv6Addr,
    /// To.
    pub destination: Ipv6Addr,
}

impl Header {
    /// Reads the header of a whole packet; bytes beyond its length (Ethernet padding) are ignored.
    pub fn parse(bytes: &[u8]) -> Result<Self, DropReason> {
        let header = Self::parse_quoted(bytes)?;
        if header.len > bytes.len() {
            return Err(DropReason::Malformed);
        }
        Ok(header)
    }

    /// Reads the header of a packet that may be cut off behind it, as an ICMPv6 error quotes it.
    pub(crate) fn parse_quoted(bytes: &[u8]) -> Result<Self, DropReason> {
        if bytes.first().is_some_and(|first| first >> 4 != 6) {
            return Err(DropReason::NotIp);
        }
        let slice = Ipv6HeaderSlice::from_slice(bytes).map_err(|_| DropReason::Malformed)?;
        let mut header = Self {
            header_len: HEADER_BYTES,
            len: HEADER_BYTES + usize::from(slice.payload_length()),
            hop_limit: slice.hop_limit(),
            protocol: slice.next_header().0,
            fragment: false,
            source: slice.source_addr(),
            destination: slice.destination_addr(),
        };
        header.step_over_extensions(&bytes[..header.len.min(bytes.len())])?;
        Ok(header)
    }

    fn step_over_extensions(&mut self, packet: &[u8]) -> Result<(), DropReason> {
        for _ in 0..=EXTENSIONS_MAX {
            let rest = &packet[self.header_len..];
            let len = match self.protocol {
                HOP_BY_HOP | DESTINATION_OPTIONS => 8 + 8 * usize::from(*rest.get(1).ok_or(DropReason::Malformed)?),
                FRAGMENT => 8,
                _ => return Ok(()),
            };
            let extension = rest.get(..len).ok_or(DropReason::Malformed)?;
            self.fragment = self.protocol == FRAGMENT && word(extension, 2) & IS_FRAGMENT != 0;
            self.protocol = extension[0];
            self.header_len += len;
            if self.fragment {
                return Ok(()); // what follows may be anything
            }
        }
        Err(DropReason::Protocol)
    }
}

/// A packet of the gateway's own.
pub fn emit(source: Ipv6Addr, destination: Ipv6Addr, protocol: u8, payload: &[u8]) -> Vec<u8> {
    let len = u16::try_from(payload.len()).expect("the gateway's packets fit the guest's link");
    let mut packet = Vec::with_capacity(HEADER_BYTES + payload.len());
    packet.extend_from_slice(&[0x60, 0, 0, 0]);
    packet.extend_from_slice(&len.to_be_bytes());
    packet.extend_from_slice(&[protocol, HOP_LIMIT]);
    packet.extend_from_slice(&source.octets());
    packet.extend_from_slice(&destination.octets());
    packet.extend_from_slice(payload);
    packet
}
