//! Parses and writes packets. Nothing here knows about flows.
//!
//! [`Datagram::read`] finds the fields that can be translated, and their values. Rewriting works on the bytes in place
//! (`translate/rewrite.rs`); options, payload and all other fields stay unchanged.
//!
//! # Large segments
//!
//! A TCP packet longer than the guest's link allows stands for many segments, which are cut where the packet leaves (TCP
//! segmentation offload; the netbridge crate's `tso` has the details). It has no checksum: the size of its parts stands in that
//! field, and stays.

use std::net::IpAddr;

use etherparse::{TcpHeaderSlice, UdpHeaderSlice};

use crate::contract::MTU_BYTES;
use crate::{DropReason, Revision};
use fragment::Fragment;

pub mod arp;
pub mod bytes;
pub(crate) mod checksum;
pub(crate) mod dhcp;
pub mod ethernet;
pub mod fragment;
pub mod icmp;
pub mod icmpv6;
pub mod ip;
pub mod ipv4;
pub mod ipv6;
pub(crate) mod ndp;
pub mod ntp;
pub mod tcp;
pub mod udp;

/// A packet that can be translated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Datagram {
    /// Header with options or extensions, in bytes.
    pub header_len: usize,
    /// Whole packet, in bytes.
    pub len: usize,
    /// Hops left.
    pub ttl: u8,
    /// From.
    pub source: IpAddr,
    /// To.
    pub destination: IpAddr,
    /// What it carries.
    pub payload: Payload,
}

/// What a translatable packet carries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Payload {
    /// A TCP segment.
    Tcp(Segment),
    /// A UDP message.
    Udp {
        /// Source port.
        source: u16,
        /// Destination port.
        destination: u16,
    },
    /// An ICMP echo request or reply (RFC 792, RFC 4443).
    Echo {
        /// Request, not reply.
        request: bool,
        /// Identifier.
        id: u16,
    },
    /// An ICMP error about a packet sent earlier.
    Error(Quoted),
    /// A protocol whose contents stay as they are: ESP, GRE, SCTP.
    Other(Opaque),
    /// A fragment that is not the first.
    Rest,
}

impl Payload {
    /// Whether it is a SYN that begins a connection.
    pub fn is_connect(&self) -> bool {
        matches!(self, Payload::Tcp(segment) if segment.syn && !segment.ack)
    }
}

/// A TCP segment's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    /// Source port.
    pub source: u16,
    /// Destination port.
    pub destination: u16,
    /// Sequence number.
    pub sequence: u32,
    /// Acknowledgment number; meaningful if `ack`.
    pub acknowledgment: u32,
    /// Flags.
    pub syn: bool,
    /// See `syn`.
    pub ack: bool,
    /// See `syn`.
    pub fin: bool,
    /// See `syn`.
    pub rst: bool,
}

/// The packet that an ICMP error quotes: its header and at least 8 bytes more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quoted {
    /// Where its IP header begins, in bytes from the start of the outer packet.
    pub header_at: usize,
    /// Where its transport header begins, counted the same way.
    pub transport_at: usize,
    /// Where the quotation ends, counted the same way; what follows may be extensions (RFC 4884).
    pub end: usize,
    /// Addresses and ports.
    pub tuple: Tuple,
}

/// Addresses and ports of a packet, in the packet's own direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tuple {
    /// From.
    pub source: IpAddr,
    /// To.
    pub destination: IpAddr,
    /// Ports or echo identifier.
    pub ports: Ports,
}

/// Transport protocol and its ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ports {
    /// TCP.
    Tcp {
        /// Source port.
        source: u16,
        /// Destination port.
        destination: u16,
    },
    /// UDP.
    Udp {
        /// Source port.
        source: u16,
        /// Destination port.
        destination: u16,
    },
    /// ICMP echo request.
    EchoRequest {
        /// Identifier.
        id: u16,
    },
    /// ICMP echo reply.
    EchoReply {
        /// Identifier.
        id: u16,
    },
    /// A protocol whose contents stay as they are.
    Other(Opaque),
}

/// What tells the flows of another protocol apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Opaque {
    /// Its number.
    pub protocol: u8,
    /// Source port of SCTP, DCCP and UDP-Lite; otherwise 0.
    pub source: u16,
    /// Destination port, likewise.
    pub destination: u16,
}

impl Opaque {
    fn read(protocol: u8, message: &[u8]) -> Result<Opaque, DropReason> {
        let port = |at| match protocol {
            33 | 132 | 136 => bytes::try_word(message, at).ok_or(DropReason::Malformed),
            _ => Ok(0),
        };
        Ok(Opaque {
            protocol,
            source: port(0)?,
            destination: port(2)?,
        })
    }
}

impl Datagram {
    /// Reads a whole packet of TCP, UDP or ICMP, in either version of IP; bytes beyond its length are ignored.
    pub fn parse(bytes: &[u8]) -> Result<Self, DropReason> {
        Self::read(bytes, Revision::First).map(|(datagram, _)| datagram)
    }

    /// Reads all that `revision` translates, and says whether it is a fragment. A first fragment must hold the whole transport
    /// header (RFC 1858, RFC 7112).
    pub fn read(bytes: &[u8], revision: Revision) -> Result<(Self, Option<Fragment>), DropReason> {
        let header = ip::Header::parse(bytes)?;
        let fragment = Fragment::of(&header, bytes);
        if fragment.is_some() && (revision == Revision::First || header.len > MTU_BYTES) {
            return Err(DropReason::Fragment);
        }
        let (message, at) = (&bytes[header.header_len..header.len], header.header_len);
        let payload = match (header.protocol, header.source, fragment.map(|part| part.offset)) {
            // It would overwrite the flags that the first fragment has shown (RFC 1858 section 3.2).
            (ipv4::TCP, _, Some(8)) => return Err(DropReason::Fragment),
            (_, _, Some(1..)) => Payload::Rest,
            (ipv4::TCP, ..) => parse_tcp(message)?,
            (ipv4::UDP, ..) => parse_udp(message, fragment.is_none())?,
            (ipv4::ICMP, IpAddr::V4(_), _) => icmp::read(message, at, revision)?,
            (ipv6::ICMP, IpAddr::V6(_), _) => icmpv6::read(message, at, revision)?,
            (protocol, ..) if revision > Revision::First && is_opaque(protocol) => {
                Payload::Other(Opaque::read(protocol, message)?)
            }
            _ => return Err(DropReason::Protocol),
        };
        if fragment.is_some() && matches!(payload, Payload::Error(_)) {
            return Err(DropReason::Fragment); // its checksum is computed anew, over all of it
        }
        let datagram = Self {
            header_len: header.header_len,
            len: header.len,
            ttl: header.ttl,
            source: header.source,
            destination: header.destination,
            payload,
        };
        Ok((datagram, fragment))
    }

    /// It stands for many TCP segments, and has no checksum.
    pub fn is_large_segment(&self) -> bool {
        self.len > MTU_BYTES && matches!(self.payload, Payload::Tcp(_))
    }

    /// Addresses and ports; none for an ICMP error, which belongs to the flow of the packet it quotes, and for a later fragment.
    pub fn tuple(&self) -> Option<Tuple> {
        let ports = match self.payload {
            Payload::Tcp(Segment {
                source, destination, ..
            }) => Ports::Tcp { source, destination },
            Payload::Udp { source, destination } => Ports::Udp { source, destination },
            Payload::Echo { request: true, id } => Ports::EchoRequest { id },
            Payload::Echo { request: false, id } => Ports::EchoReply { id },
            Payload::Other(opaque) => Ports::Other(opaque),
            Payload::Error(_) | Payload::Rest => return None,
        };
        Some(Tuple {
            source: self.source,
            destination: self.destination,
            ports,
        })
    }
}

/// Whether only the addresses of this IP protocol are translated. That holds for all but TCP, UDP, ICMP, and the
/// extension headers of IPv6 that stand in front of these (hop-by-hop, routing, fragment, none, destination options).
pub(crate) fn is_opaque(protocol: u8) -> bool {
    ![ipv4::TCP, ipv4::UDP, ipv4::ICMP, ipv6::ICMP, 0, 43, 44, 59, 60].contains(&protocol)
}

fn parse_tcp(message: &[u8]) -> Result<Payload, DropReason> {
    let header = TcpHeaderSlice::from_slice(message).map_err(|_| DropReason::Malformed)?;
    Ok(Payload::Tcp(Segment {
        source: header.source_port(),
        destination: header.destination_port(),
        sequence: header.sequence_number(),
        acknowledgment: header.acknowledgment_number(),
        syn: header.syn(),
        ack: header.ack(),
        fin: header.fin(),
        rst: header.rst(),
    }))
}

fn parse_udp(message: &[u8], is_whole: bool) -> Result<Payload, DropReason> {
    let header = UdpHeaderSlice::from_slice(message).map_err(|_| DropReason::Malformed)?;
    let len = usize::from(header.length());
    if len < header.slice().len() || is_whole && len > message.len() {
        return Err(DropReason::Malformed);
    }
    Ok(Payload::Udp {
        source: header.source_port(),
        destination: header.destination_port(),
    })
}

#[cfg(test)]
mod test;
