//! ICMP (RFC 792): echo, and the errors that quote a packet. That of IPv6 is in [`super::icmpv6`].

use std::net::IpAddr;

use super::bytes::word;
use super::fragment::Fragment;
use super::{Datagram, Opaque, Payload, Ports, Quoted, Tuple, checksum, icmpv6, ip, ipv4, ipv6, is_opaque};
use crate::{DropReason, Revision};

/// Type, code, checksum, and four bytes by type; for both versions of IP.
pub const HEADER_BYTES: usize = 8;
/// Offset of the checksum.
pub(crate) const CHECKSUM_AT: usize = 2;
/// Offset of an echo's identifier.
pub(crate) const ID_AT: usize = 4;

/// Message types (RFC 792).
pub const ECHO_REPLY: u8 = 0;
/// See [`ECHO_REPLY`].
pub(crate) const UNREACHABLE: u8 = 3;
/// See [`ECHO_REPLY`].
pub const ECHO_REQUEST: u8 = 8;
/// See [`ECHO_REPLY`].
pub(crate) const TIME_EXCEEDED: u8 = 11;
/// See [`ECHO_REPLY`].
pub(crate) const PARAMETER_PROBLEM: u8 = 12;

/// So much of the quoted packet's transport header is always there (RFC 792).
const QUOTED_BYTES_MIN: usize = 8;
/// An error quotes so much of the packet that the whole fits 576 bytes (RFC 1812 section 4.3.2.3).
const QUOTED_BYTES_MAX: usize = 576 - ipv4::HEADER_BYTES - HEADER_BYTES;
/// And one of ICMPv6 so much that it fits the smallest link (RFC 4443 section 3.3).
const QUOTED_BYTES_MAX_IPV6: usize = 1280 - ipv6::HEADER_BYTES - HEADER_BYTES;

/// Reads the message of an IPv4 packet whose header is `message_at` bytes long.
///
/// Redirect and source quench are not passed on: the first names routers of another link, the second is deprecated
/// (RFC 6633).
pub fn parse(message: &[u8], message_at: usize) -> Result<Payload, DropReason> {
    read(message, message_at, Revision::First)
}

/// The same, with all errors that `revision` translates.
pub(super) fn read(message: &[u8], message_at: usize, revision: Revision) -> Result<Payload, DropReason> {
    if message.len() < HEADER_BYTES {
        return Err(DropReason::Malformed);
    }
    match message[0] {
        ECHO_REQUEST => Ok(Payload::Echo {
            request: true,
            id: word(message, ID_AT),
        }),
        ECHO_REPLY => Ok(Payload::Echo {
            request: false,
            id: word(message, ID_AT),
        }),
        UNREACHABLE | TIME_EXCEEDED | PARAMETER_PROBLEM => {
            parse_error(message, message_at, revision).map(Payload::Error)
        }
        _ => Err(DropReason::Protocol),
    }
}

/// RFC 5508 REQ-3: the message's own checksum and the quoted header's must be right, options are traversed, the quoted
/// transport checksum is not looked at.
fn parse_error(message: &[u8], message_at: usize, revision: Revision) -> Result<Quoted, DropReason> {
    if checksum::of(message) != 0 {
        return Err(DropReason::Malformed);
    }
    let quotation = &message[HEADER_BYTES..];
    let header = ipv4::Header::parse_quoted(quotation)?;
    quoted(&header.into(), quotation, message_at + HEADER_BYTES, revision)
}

/// Reads what follows the `header` in a quotation that begins `header_at` bytes after its packet.
pub(super) fn quoted(
    header: &ip::Header,
    quotation: &[u8],
    header_at: usize,
    revision: Revision,
) -> Result<Quoted, DropReason> {
    if Fragment::of(header, quotation).is_some_and(|part| part.offset > 0 || revision == Revision::First) {
        return Err(DropReason::Fragment);
    }
    let end = header.len.min(quotation.len());
    let transport = &quotation[header.header_len.min(end)..end];
    if transport.len() < QUOTED_BYTES_MIN {
        return Err(DropReason::Malformed);
    }
    let (source, destination, id) = (word(transport, 0), word(transport, 2), word(transport, ID_AT));
    let ports = match (header.protocol, header.source, transport[0]) {
        (ipv4::TCP, _, _) => Ports::Tcp { source, destination },
        (ipv4::UDP, _, _) => Ports::Udp { source, destination },
        (ipv4::ICMP, IpAddr::V4(_), ECHO_REQUEST) | (ipv6::ICMP, IpAddr::V6(_), icmpv6::ECHO_REQUEST) => {
            Ports::EchoRequest { id }
        }
        (ipv4::ICMP, IpAddr::V4(_), ECHO_REPLY) | (ipv6::ICMP, IpAddr::V6(_), icmpv6::ECHO_REPLY) => {
            Ports::EchoReply { id }
        }
        (protocol, ..) if revision > Revision::First && is_opaque(protocol) => {
            Ports::Other(Opaque::read(protocol, transport)?)
        }
        _ => return Err(DropReason::Protocol),
    };
    Ok(Quoted {
        header_at,
        transport_at: header_at + header.header_len,
        end: header_at + end,
        tuple: Tuple {
            source: header.source,
            destination: header.destination,
            ports,
        },
    })
}

/// Writes the message `kind`/`code` with the four bytes `rest` and `body`.
pub fn emit(kind: u8, code: u8, rest: [u8; 4], body: &[u8]) -> Vec<u8> {
    let mut message = vec![kind, code, 0, 0];
    message.extend_from_slice(&rest);
    message.extend_from_slice(body);
    let checksum = checksum::of(&message).to_be_bytes();
    message[CHECKSUM_AT..CHECKSUM_AT + 2].copy_from_slice(&checksum);
    message
}

/// An IP packet with an error of this type and code, which tells the sender of `packet` about it. `from` has its IP version.
pub(crate) fn error_about(
    datagram: &Datagram,
    packet: &[u8],
    from: IpAddr,
    (kind, code): (u8, u8),
    rest: [u8; 4],
) -> Vec<u8> {
    let quoted = |bytes_max: usize| &packet[..datagram.len.min(bytes_max)];
    match (from, datagram.source) {
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            let message = icmpv6::emit(from, to, kind, code, rest, quoted(QUOTED_BYTES_MAX_IPV6));
            ipv6::emit(from, to, ipv6::ICMP, &message)
        }
        (from, to) => ip::emit(from, to, ipv4::ICMP, &emit(kind, code, rest, quoted(QUOTED_BYTES_MAX))),
    }
}
