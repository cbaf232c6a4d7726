//! ICMPv6 (RFC 4443): echo, and the errors that quote a packet. Neighbour discovery is in [`super::ndp`].

use std::net::Ipv6Addr;

use super::bytes::{set_word, word};
use super::icmp::{CHECKSUM_AT, HEADER_BYTES, ID_AT, quoted};
use super::{Payload, checksum, ipv6};
use crate::{DropReason, Revision};

/// Message types (RFC 4443).
pub(crate) const UNREACHABLE: u8 = 1;
/// See [`UNREACHABLE`].
pub(crate) const PACKET_TOO_BIG: u8 = 2;
/// See [`UNREACHABLE`].
pub(crate) const TIME_EXCEEDED: u8 = 3;
/// See [`UNREACHABLE`].
pub(crate) const PARAMETER_PROBLEM: u8 = 4;
/// See [`UNREACHABLE`].
pub const ECHO_REQUEST: u8 = 128;
/// See [`UNREACHABLE`].
pub const ECHO_REPLY: u8 = 129;

/// Reads the message of an IPv6 packet whose header is `message_at` bytes long. What belongs to one link is not passed on.
///
/// An error's checksum is its receiver's business: one that is wrong stays wrong.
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
        UNREACHABLE | PACKET_TOO_BIG | TIME_EXCEEDED | PARAMETER_PROBLEM => {
            let quotation = &message[HEADER_BYTES..];
            let header = ipv6::Header::parse_quoted(quotation)?;
            quoted(&header.into(), quotation, message_at + HEADER_BYTES, revision).map(Payload::Error)
        }
        _ => Err(DropReason::Protocol),
    }
}

/// Writes the message `kind`/`code` with the four bytes `rest` and `body`; the checksum is over the addresses, too.
pub fn emit(from: Ipv6Addr, to: Ipv6Addr, kind: u8, code: u8, rest: [u8; 4], body: &[u8]) -> Vec<u8> {
    let mut message = vec![kind, code, 0, 0];
    message.extend_from_slice(&rest);
    message.extend_from_slice(body);
    let checksum = checksum::with_pseudo_header(from.into(), to.into(), ipv6::ICMP, &message);
    set_word(&mut message, CHECKSUM_AT, checksum);
    message
}
