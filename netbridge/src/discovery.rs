//! Neighbour discovery for the guest's IPv6 prefix (RFC 4861). It does the same as [`crate::arp`] for the external
//! addresses.
//!
//! On the host's network segment, the edge appears as one station that has every address of the prefix, and also
//! [`LINK_LOCAL`]. A route to the prefix should use that address. The router then needs only one neighbour entry. Without
//! such a route, a scan of the prefix would make it ask for every scanned address, until its neighbour table is full.

use std::net::Ipv6Addr;

use etherparse::{Icmpv6Slice, IpNumber, Ipv6HeaderSlice, PacketBuilder};

use crate::counters::Reason;
use crate::mac::Mac;

/// The edge's own address on the segment.
pub const LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);

/// Message types (RFC 4861 section 4): from a router's solicitation to a redirect.
const DISCOVERY: std::ops::RangeInclusive<u8> = 133..=137;
const NEIGHBOUR_SOLICITATION: u8 = 135;
const NEIGHBOUR_ADVERTISEMENT: u8 = 136;
/// Where a neighbour message names its target, after the ICMPv6 header.
const TARGET: std::ops::Range<usize> = 8..24;
/// Flags of an advertisement: from a router, and to replace what was known.
const ROUTER_OVERRIDE: u8 = 0xa0;
const OVERRIDE: u8 = 0x20;
/// And this one, when somebody asked.
const SOLICITED: u8 = 0x40;
/// What came through a router did not come from this segment.
const HOP_LIMIT: u8 = 255;

/// Every host of the segment, as an address and as a station (RFC 2464 section 7).
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ALL_NODES_STATION: Mac = Mac([0x33, 0x33, 0, 0, 0, 1]);

/// A network of 64 bits, as every segment of IPv6 has one (RFC 4291 section 2.5.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Prefix(u64);

impl Prefix {
    /// The one that `address` is in.
    pub fn of(address: Ipv6Addr) -> Prefix {
        let [a, b, c, d, e, f, g, h, ..] = address.octets();
        Prefix(u64::from_be_bytes([a, b, c, d, e, f, g, h]))
    }

    /// The first 48 bits: a site has that many (RFC 6177).
    pub(crate) fn site(self) -> [u8; 6] {
        let [a, b, c, d, e, f, ..] = self.0.to_be_bytes();
        [a, b, c, d, e, f]
    }

    /// Whether `address` is in it.
    pub fn contains(self, address: Ipv6Addr) -> bool {
        Prefix::of(address) == self
    }
}

/// The addresses for which we answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Owned {
    pub(crate) prefix: Option<Prefix>,
    pub(crate) address: Option<Ipv6Addr>,
    /// Also [`LINK_LOCAL`]: we are the router behind a TAP.
    is_router: bool,
}

impl Owned {
    /// Behind a TAP.
    pub(crate) fn on_tap(prefix: Option<Prefix>, address: Option<Ipv6Addr>) -> Option<Owned> {
        let is_router = true;
        (prefix.is_some() || address.is_some()).then_some(Owned {
            prefix,
            address,
            is_router,
        })
    }

    /// On the host's own network.
    pub(crate) fn on_lan(prefix: Option<Prefix>) -> Owned {
        let (address, is_router) = (None, false);
        Owned {
            prefix,
            address,
            is_router,
        }
    }

    /// Whether `address` is the guest's.
    pub(crate) fn contains(self, address: Ipv6Addr) -> bool {
        self.address == Some(address) || self.prefix.is_some_and(|prefix| prefix.contains(address))
    }
}

/// What a message means to us. `sender` is a station worth remembering, if it told its address.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Heard {
    pub(crate) sender: Option<(Ipv6Addr, Mac)>,
    pub(crate) answer: Result<Vec<u8>, Reason>,
}

/// Reads the IPv6 packet of a frame from station `source`, and answers if it asks for an address of `ours`; `None` if it is
/// no neighbour discovery.
pub(crate) fn hear(packet: &[u8], source: Mac, mac: Mac, ours: Owned) -> Option<Result<Heard, Reason>> {
    let ip = Ipv6HeaderSlice::from_slice(packet).ok()?;
    let end = ip.slice().len() + usize::from(ip.payload_length());
    let message = packet.get(ip.slice().len()..end)?;
    if ip.next_header() != IpNumber::IPV6_ICMP || !message.first().is_some_and(|kind| DISCOVERY.contains(kind)) {
        return None;
    }
    Some(hear_message(&ip, message, source, mac, ours))
}

fn hear_message(ip: &Ipv6HeaderSlice<'_>, message: &[u8], source: Mac, mac: Mac, ours: Owned) -> Result<Heard, Reason> {
    let icmp = Icmpv6Slice::from_slice(message).map_err(|_| Reason::Malformed)?;
    if ip.hop_limit() != HOP_LIMIT || !icmp.is_checksum_valid(ip.source(), ip.destination()) {
        return Err(Reason::Malformed);
    }
    let silent = |reason| {
        Ok(Heard {
            sender: None,
            answer: Err(reason),
        })
    };
    let is_ours = |address| ours.contains(address) || ours.is_router && address == LINK_LOCAL;
    let kind = icmp.type_u8();
    if kind != NEIGHBOUR_SOLICITATION && kind != NEIGHBOUR_ADVERTISEMENT {
        return silent(Reason::DiscoveryIgnored);
    }
    let target = message.get(TARGET).and_then(|bytes| bytes.first_chunk::<16>());
    let target = Ipv6Addr::from(*target.ok_or(Reason::Malformed)?);
    let sender = ip.source_addr();
    if is_ours(sender) || kind == NEIGHBOUR_ADVERTISEMENT && is_ours(target) {
        return silent(match source == mac {
            true => Reason::OwnFrame,
            false => Reason::AddressConflict,
        });
    }
    if kind == NEIGHBOUR_ADVERTISEMENT || !is_ours(target) {
        return silent(Reason::DiscoveryIgnored);
    }
    // A probe (RFC 4862) has no sender address yet; everybody is told, so that nobody takes ours.
    let flags = if ours.is_router { ROUTER_OVERRIDE } else { OVERRIDE };
    let answer = match sender.is_unspecified() {
        true => advertisement(target, mac, (ALL_NODES, ALL_NODES_STATION), flags),
        false => advertisement(target, mac, (sender, source), flags | SOLICITED),
    };
    Ok(Heard {
        sender: is_host(sender).then_some((sender, source)),
        answer: Ok(answer),
    })
}

/// An address one host can have, and that routers forward to.
pub(crate) fn is_host(address: Ipv6Addr) -> bool {
    // Among those that are an IPv4 address as well are "unspecified" and loopback.
    !address.is_multicast() && !address.is_unicast_link_local() && address.to_ipv4().is_none()
}

/// Tells the segment that [`LINK_LOCAL`] is at `mac` (RFC 4861 section 7.2.6): sent when a node becomes ready.
pub fn announcement(mac: Mac) -> Vec<u8> {
    advertisement(LINK_LOCAL, mac, (ALL_NODES, ALL_NODES_STATION), ROUTER_OVERRIDE)
}

/// The same for an `address` of the guest.
pub(crate) fn announcement_of(address: Ipv6Addr, mac: Mac) -> Vec<u8> {
    advertisement(address, mac, (ALL_NODES, ALL_NODES_STATION), OVERRIDE)
}

/// Asks whether anybody has `address` (RFC 4862 section 5.4.2).
pub fn probe(address: Ipv6Addr, mac: Mac) -> Vec<u8> {
    solicitation(address, (Ipv6Addr::UNSPECIFIED, mac))
}

/// Asks who has `address`.
pub(crate) fn solicitation(address: Ipv6Addr, from: (Ipv6Addr, Mac)) -> Vec<u8> {
    let [.., a, b, c] = address.octets();
    let group = [0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, a, b, c];
    let to = (group.into(), Mac([0x33, 0x33, 0xff, a, b, c]));
    let mut body = address.octets().to_vec();
    if !from.0.is_unspecified() {
        body.extend([1, 1].into_iter().chain(from.1.0)); // option: the sender's station address
    }
    frame(from, to, (NEIGHBOUR_SOLICITATION, 0), &body)
}

fn advertisement(target: Ipv6Addr, mac: Mac, to: (Ipv6Addr, Mac), flags: u8) -> Vec<u8> {
    let mut body = target.octets().to_vec();
    body.extend([2, 1]); // option: the target's station address, 8 bytes in all
    body.extend(mac.0);
    frame((target, mac), to, (NEIGHBOUR_ADVERTISEMENT, flags), &body)
}

fn frame(from: (Ipv6Addr, Mac), to: (Ipv6Addr, Mac), (kind, flags): (u8, u8), body: &[u8]) -> Vec<u8> {
    let builder = PacketBuilder::ethernet2(from.1.0, to.1.0)
        .ipv6(from.0.octets(), to.0.octets(), HOP_LIMIT)
        .icmpv6_raw(kind, 0, [flags, 0, 0, 0]);
    let mut frame = Vec::with_capacity(builder.size(body.len()));
    builder
        .write(&mut frame, body)
        .expect("a few bytes fit a packet, and memory takes them");
    frame
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const EDGE: Mac = Mac([2, 0, 0, 0, 0, 9]);
    const HOST: Mac = Mac([2, 0, 0, 0, 0, 1]);
    const OURS: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0x77, 0, 1, 2, 3, 4);
    const THEIRS: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0x78, 0, 0, 0, 0, 1);
    const HOST_ON_LINK: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 2);

    fn ours() -> Owned {
        Owned::on_tap(Some(Prefix::of(OURS)), None).unwrap()
    }

    fn solicitation(from: Ipv6Addr, target: Ipv6Addr) -> Vec<u8> {
        let group = [0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, 3, 0, 4];
        let mut packet = Vec::new();
        PacketBuilder::ipv6(from.octets(), group, HOP_LIMIT)
            .icmpv6_raw(NEIGHBOUR_SOLICITATION, 0, [0; 4])
            .write(&mut packet, &target.octets())
            .unwrap();
        packet
    }

    fn heard(packet: &[u8], source: Mac) -> Heard {
        hear(packet, source, EDGE, ours()).unwrap().unwrap()
    }

    #[test]
    fn answers_for_the_prefix_and_its_own_address_only() {
        for target in [OURS, LINK_LOCAL] {
            for (from, sender) in [(HOST_ON_LINK, None), (THEIRS, Some((THEIRS, HOST)))] {
                let heard = heard(&solicitation(from, target), HOST);
                let answer = heard.answer.unwrap();
                assert_eq!(heard.sender, sender);
                assert_eq!(
                    (&answer[..6], &answer[6..12], &answer[12..14]),
                    (&HOST.0[..], &EDGE.0[..], &[0x86, 0xdd][..])
                );
                let ip = Ipv6HeaderSlice::from_slice(&answer[14..]).unwrap();
                assert_eq!(
                    (ip.source_addr(), ip.destination_addr(), ip.hop_limit()),
                    (target, from, 255)
                );
                let icmp = Icmpv6Slice::from_slice(&answer[54..]).unwrap();
                assert!(icmp.is_checksum_valid(ip.source(), ip.destination()));
                assert_eq!(
                    (answer[54], answer[58], &answer[62..78]),
                    (136, 0xe0, &target.octets()[..])
                );
                assert_eq!(answer[80..], EDGE.0);
            }
        }
        let other = heard(&solicitation(HOST_ON_LINK, THEIRS), HOST);
        assert_eq!((other.sender, other.answer), (None, Err(Reason::DiscoveryIgnored)));
    }

    #[test]
    fn a_probe_is_answered_to_everybody_and_not_learned() {
        let heard = heard(&solicitation(Ipv6Addr::UNSPECIFIED, OURS), HOST);
        let answer = heard.answer.unwrap();
        assert_eq!(
            (heard.sender, &answer[..6], answer[58]),
            (None, &ALL_NODES_STATION.0[..], 0xa0)
        );
    }

    #[test]
    fn another_owner_of_our_addresses_is_a_conflict() {
        let announced = &announcement(EDGE)[14..];
        assert_eq!(heard(announced, EDGE).answer, Err(Reason::OwnFrame));
        assert_eq!(heard(announced, HOST).answer, Err(Reason::AddressConflict));
        assert_eq!(
            heard(&solicitation(OURS, OURS), HOST).answer,
            Err(Reason::AddressConflict)
        );
    }

    #[test]
    fn what_a_router_forwarded_or_the_way_damaged_is_malformed() {
        for at in [7, 41, 50] {
            let mut packet = solicitation(HOST_ON_LINK, OURS);
            packet[at] ^= 1;
            assert_eq!(
                hear(&packet, HOST, EDGE, ours()),
                Some(Err(Reason::Malformed)),
                "byte {at}"
            );
        }
    }

    proptest! {
        #[test]
        fn damaged_messages_never_panic_or_get_an_answer_for_others(
            damage in prop::collection::vec((0usize..64, any::<u8>()), 0..4),
            cut in 0usize..65,
        ) {
            let mut packet = solicitation(HOST_ON_LINK, OURS);
            for (at, value) in damage {
                packet[at] = value;
            }
            packet.truncate(cut);
            if let Some(Ok(Heard { answer: Ok(answer), .. })) = hear(&packet, HOST, EDGE, ours()) {
                prop_assert_eq!(&answer[62..70], &OURS.octets()[..8]);
            }
        }
    }
}
