//! Neighbour discovery (RFC 4861): the part that a router needs if it knows its only neighbour.

use std::net::Ipv6Addr;

use super::icmp::HEADER_BYTES;
use super::{checksum, icmpv6, ipv6};
use crate::DropReason;

/// Message types (RFC 4861 section 4).
pub(crate) const ROUTER_SOLICITATION: u8 = 133;
/// See [`ROUTER_SOLICITATION`].
pub(crate) const ROUTER_ADVERTISEMENT: u8 = 134;
/// See [`ROUTER_SOLICITATION`].
pub(crate) const NEIGHBOUR_SOLICITATION: u8 = 135;
/// See [`ROUTER_SOLICITATION`].
pub(crate) const NEIGHBOUR_ADVERTISEMENT: u8 = 136;
/// See [`ROUTER_SOLICITATION`].
pub(crate) const REDIRECT: u8 = 137;

/// Option: the sender's station address.
pub(crate) const SOURCE_STATION: u8 = 1;
/// Option: the station address asked for.
pub(crate) const TARGET_STATION: u8 = 2;
/// Option: a prefix, and what to do with it.
pub(crate) const PREFIX: u8 = 3;
/// Option: the link's MTU.
pub(crate) const MTU: u8 = 5;
/// Option: name servers (RFC 8106).
pub(crate) const DNS: u8 = 25;

/// A neighbour advertisement's flags: from a router, asked for, and to replace what was known.
const FLAGS_ROUTER_OVERRIDE: u8 = 0xa0;
const FLAG_SOLICITED: u8 = 0x40;
/// A prefix's flags: hosts choose their own addresses there. Not that the others are on this link: nobody else is, and a guest that
/// forwards would look for each one that a scan names.
const FLAG_AUTONOMOUS: u8 = 0x40;

/// What a station says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Message {
    /// Which routers are there?
    RouterSolicitation,
    /// Who has this address?
    NeighbourSolicitation(Ipv6Addr),
    /// An advertisement or a redirect: no question.
    Other,
}

impl Message {
    /// Reads the message of a packet; `None` if it is not neighbour discovery. Options are not looked at: they name the
    /// sender's station, which is known.
    pub(crate) fn parse(header: &ipv6::Header, packet: &[u8]) -> Option<Result<Self, DropReason>> {
        let message = &packet[header.header_len..header.len];
        let &kind = message.first()?;
        if header.protocol != ipv6::ICMP || header.fragment || !(ROUTER_SOLICITATION..=REDIRECT).contains(&kind) {
            return None;
        }
        Some(Self::parse_message(header, message))
    }

    /// RFC 4861 sections 6.1.1 and 7.1.1: what went through a router did not come from this link.
    fn parse_message(header: &ipv6::Header, message: &[u8]) -> Result<Self, DropReason> {
        let sum = checksum::with_pseudo_header(header.source.into(), header.destination.into(), ipv6::ICMP, message);
        let body = message.get(HEADER_BYTES..).ok_or(DropReason::Malformed)?;
        if header.hop_limit != ipv6::HOP_LIMIT || message[1] != 0 || sum != 0 {
            return Err(DropReason::Malformed);
        }
        match message[0] {
            ROUTER_SOLICITATION => Ok(Self::RouterSolicitation),
            NEIGHBOUR_SOLICITATION => {
                let target = body.first_chunk::<16>().ok_or(DropReason::Malformed)?;
                Ok(Self::NeighbourSolicitation(Ipv6Addr::from(*target)))
            }
            _ => Ok(Self::Other),
        }
    }
}

/// A packet from the router `from` that says: this address is mine, and I am `station`.
pub(crate) fn neighbour_advertisement(from: Ipv6Addr, to: Ipv6Addr, station: [u8; 6]) -> Vec<u8> {
    let solicited = if to.is_multicast() { 0 } else { FLAG_SOLICITED };
    let mut body = from.octets().to_vec();
    put_option(&mut body, TARGET_STATION, &station);
    let flags = [FLAGS_ROUTER_OVERRIDE | solicited, 0, 0, 0];
    let message = icmpv6::emit(from, to, NEIGHBOUR_ADVERTISEMENT, 0, flags, &body);
    ipv6::emit(from, to, ipv6::ICMP, &message)
}

/// What a router tells its link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RouterAdvertisement<'a> {
    /// All of it holds for so long, in seconds.
    pub lifetime_s: u16,
    /// But addresses of the prefix are chosen for new connections only for so long.
    pub preferred_s: u32,
    /// The router's station address.
    pub station: [u8; 6],
    /// Largest packet on the link, in bytes.
    pub mtu: u32,
    /// First address of the network in which hosts choose theirs; 64 bits long, as their other half is.
    pub prefix: Ipv6Addr,
    /// Name servers.
    pub dns: &'a [Ipv6Addr],
}

impl RouterAdvertisement<'_> {
    /// The packet from the router `from`.
    pub(crate) fn emit(&self, from: Ipv6Addr, to: Ipv6Addr) -> Vec<u8> {
        let [high, low] = self.lifetime_s.to_be_bytes();
        let lifetime = u32::from(self.lifetime_s).to_be_bytes();
        let preferred = self.preferred_s.to_be_bytes();
        let mut body = vec![0; 8]; // how long neighbours count as reachable, and when to ask again: as the host likes
        put_option(&mut body, SOURCE_STATION, &self.station);
        put_option(&mut body, MTU, &[&[0; 2][..], &self.mtu.to_be_bytes()].concat());
        let how = [64, FLAG_AUTONOMOUS];
        let prefix = self.prefix.octets();
        put_option(
            &mut body,
            PREFIX,
            &[&how[..], &lifetime, &preferred, &[0; 4], &prefix].concat(),
        );
        if !self.dns.is_empty() {
            let servers = self.dns.iter().flat_map(Ipv6Addr::octets);
            let value: Vec<u8> = [0; 2].into_iter().chain(lifetime).chain(servers).collect();
            put_option(&mut body, DNS, &value);
        }
        let hops_and_flags = [64, 0, high, low]; // no DHCPv6
        let message = icmpv6::emit(from, to, ROUTER_ADVERTISEMENT, 0, hops_and_flags, &body);
        ipv6::emit(from, to, ipv6::ICMP, &message)
    }
}

/// RFC 4861 section 4.6: type, length in units of 8 bytes, value.
fn put_option(body: &mut Vec<u8>, kind: u8, value: &[u8]) {
    let len = 2 + value.len();
    assert!(len.is_multiple_of(8), "option {kind} of {len} bytes");
    body.extend([
        kind,
        u8::try_from(len / 8).expect("as many name servers as the configuration allows fit"),
    ]);
    body.extend_from_slice(value);
}
