//! Neighbour discovery (RFC 4861): announces the gateway and the prefix.
//!
//! The guest chooses its addresses in the prefix itself (RFC 4862). As with ARP, its probes for them get no answer, so it
//! keeps them. Requests for any other address get no answer either, because no other station is on this link. The gateway
//! sends no requests itself: it already knows the only station.

use std::net::{IpAddr, Ipv6Addr};

use super::{Answer, Gateway, LINK_LOCAL};
use etherparse::EtherType;

use crate::packet::ipv6;
use crate::packet::ndp::{Message, RouterAdvertisement, neighbour_advertisement};

/// Every host of a link (RFC 4291 section 2.7.1).
pub(super) const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// The most that all hosts take for a router (RFC 4861 section 6.2.1): 15 advertisements in a row would have to be lost. The
/// prefix is given up as soon, should the guest go on under other settings.
const LIFETIME_S: u16 = 9000;
/// A guest that goes on under another prefix uses its old address for new connections no longer than this.
const PREFERRED_S: u32 = 1800;

pub(super) fn answer(gateway: &Gateway, header: &ipv6::Header, packet: &[u8]) -> Option<Answer> {
    let message = match Message::parse(header, packet)? {
        Ok(message) => message,
        Err(reason) => return Some(Err(reason)),
    };
    // Who has no address yet, or looks whether it is taken, is told with everybody (RFC 4861 sections 6.2.6 and 7.2.4).
    let to = if header.source.is_unspecified() {
        ALL_NODES
    } else {
        header.source
    };
    Some(Ok(match message {
        Message::RouterSolicitation => advertisement(gateway, to),
        Message::NeighbourSolicitation(LINK_LOCAL) => {
            let packet = neighbour_advertisement(LINK_LOCAL, to, gateway.mac);
            Some(frame(gateway, to, &packet))
        }
        Message::NeighbourSolicitation(_) | Message::Other => None,
    }))
}

/// What the link is to know, said to `to`.
pub(super) fn advertisement(gateway: &Gateway, to: Ipv6Addr) -> Option<Vec<u8>> {
    let ipv6 = |server: &IpAddr| match server {
        IpAddr::V4(_) => None,
        IpAddr::V6(server) => Some(*server),
    };
    let dns: Vec<Ipv6Addr> = gateway.dns.iter().filter_map(ipv6).collect();
    let advertisement = RouterAdvertisement {
        lifetime_s: LIFETIME_S,
        preferred_s: PREFERRED_S,
        station: gateway.mac,
        mtu: gateway.mtu_bytes.into(),
        prefix: gateway.prefix?.ip(),
        dns: &dns,
    };
    Some(frame(gateway, to, &advertisement.emit(LINK_LOCAL, to)))
}

/// RFC 2464 section 7: a group's station address ends as the group does.
fn frame(gateway: &Gateway, to: Ipv6Addr, packet: &[u8]) -> Vec<u8> {
    let station = match to {
        ALL_NODES => [0x33, 0x33, 0, 0, 0, 1],
        _ => gateway.guest_mac,
    };
    gateway.frame_to(station, EtherType::IPV6, packet)
}
