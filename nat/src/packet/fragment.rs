//! What makes a packet a fragment (RFC 791 section 3.2, RFC 8200 section 4.5). A packet with "don't fragment", or an atomic
//! fragment (RFC 6864, RFC 6946), is none.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::bytes::word;
use super::ip;

/// In the word with IPv4's flags and offset.
const IPV4_FLAGS_AT: usize = 6;
const DO_NOT_FRAGMENT: u16 = 0x4000;
const MORE_FRAGMENTS: u16 = 0x2000;
const IPV4_OFFSET: u16 = 0x1fff;
const IPV4_ID_AT: usize = 4;
/// The header of an IPv6 fragment. It is the last one that the parser steps over.
const IPV6_HEADER_BYTES: usize = 8;

/// What all fragments of one datagram have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Identity {
    /// From.
    pub source: IpAddr,
    /// To.
    pub destination: IpAddr,
    /// What the datagram carries.
    pub protocol: u8,
    /// The sender's number for it.
    pub id: u32,
}

/// A part of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fragment {
    /// Of which.
    pub of: Identity,
    /// Where its payload belongs, in bytes.
    pub offset: usize,
    /// The length of its payload.
    pub bytes: usize,
    /// No fragment comes behind it.
    pub is_last: bool,
}

impl Fragment {
    /// Reads it from the `packet` that has this `header`; `None`: the packet is whole.
    pub fn of(header: &ip::Header, packet: &[u8]) -> Option<Fragment> {
        let (id, offset, more) = match header.source {
            _ if !header.fragment => return None,
            IpAddr::V4(_) => {
                let flags = word(packet, IPV4_FLAGS_AT);
                (
                    u32::from(word(packet, IPV4_ID_AT)),
                    (flags & IPV4_OFFSET) << 3,
                    flags & MORE_FRAGMENTS,
                )
            }
            IpAddr::V6(_) => {
                let own = &packet[header.header_len - IPV6_HEADER_BYTES..];
                let id = u32::from(word(own, 4)) << 16 | u32::from(word(own, 6));
                (id, word(own, 2) & !7, word(own, 2) & 1)
            }
        };
        let of = Identity {
            source: header.source,
            destination: header.destination,
            protocol: header.protocol,
            id,
        };
        Some(Fragment {
            of,
            offset: usize::from(offset),
            bytes: header.len - header.header_len,
            is_last: more == 0,
        })
    }
}

/// Whether a router may cut this packet, whose header was read, into fragments.
pub(crate) fn may_be_cut(packet: &[u8]) -> bool {
    packet[0] >> 4 == 4 && word(packet, IPV4_FLAGS_AT) & DO_NOT_FRAGMENT == 0
}
