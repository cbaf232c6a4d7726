//! Limits the broadcasts and multicasts that a bridged guest gets. Each costs the log an input, and most are for others.
//!
//! Each class has a limit of its own, so none displaces another. Within a class, a **topic** (a group, a type of frame and a UDP
//! port) that makes up the part p of the traffic may use the tokens down to p/2, as a source may in [`limits`](crate::limits).

use etherparse::{EtherType, IpSlice};

use crate::inside::Inside;
use crate::limits::{Meter, Rate};
use crate::mac::Mac;
use crate::sources::Sources;

/// What the guest has not asked for may fill no more of a queue than this.
const QUEUE_LEFT_MIN: f64 = 0.5;

/// The settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupRates {
    /// Broadcasts a second, and as many multicasts of groups that the guest has not joined.
    pub broadcast_per_s: u64,
    /// So many of one topic may come at once.
    pub broadcast_burst: u64,
    /// Frames a second that the guest has asked for.
    pub multicast_per_s: u64,
}

/// A thousand devices may answer a discovery, and a group may carry 50 Mbit/s.
impl Default for GroupRates {
    fn default() -> GroupRates {
        GroupRates {
            broadcast_per_s: 500,
            broadcast_burst: 1000,
            multicast_per_s: 5000,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    /// For a group that the guest has joined, or ARP for one of its addresses.
    Asked,
    /// Broadcasts, and the groups of one link, which no switch withholds (RFC 4541 2.1.2).
    Flooded,
    /// Other groups. A multicast router wants these, and so may a guest whose reports nobody has kept.
    Unasked,
}

/// The state of the limits.
#[derive(Debug)]
pub(crate) struct Groups([(Meter, Sources); 3]);

impl Groups {
    pub(crate) fn new(rates: GroupRates) -> Groups {
        // A topic that is alone gets half of the tokens.
        let rate = |per_s: u64| Rate {
            burst_frames: 2 * rates.broadcast_burst,
            ..Rate::frames(per_s)
        };
        Groups::with([rates.multicast_per_s, rates.broadcast_per_s, rates.broadcast_per_s].map(rate))
    }

    /// The rates of the classes, in their order.
    pub(crate) fn with(rates: [Rate; 3]) -> Groups {
        Groups(rates.map(|rate| (Meter::new(rate, 0), Sources::new())))
    }

    /// Whether a frame `to` a group may pass. It then counts. `queue_left` is from 0 to 1.
    pub(crate) fn pass(
        &mut self,
        (to, ethertype, payload): (Mac, EtherType, &[u8]),
        inside: &Inside,
        queue_left: f64,
        now_ns: u64,
    ) -> bool {
        let asks_guest = |target: &[u8; 4]| ethertype == EtherType::ARP && inside.addresses.contains(target);
        let is_of_link = to.0[..5] == [1, 0, 0x5e, 0, 0] || to.0[..5] == [0x33, 0x33, 0, 0, 0];
        let class = match payload.get(24..).and_then(<[u8]>::first_chunk) {
            target if inside.groups.contains(&to) || target.is_some_and(asks_guest) => Class::Asked,
            _ if !to.is_ip_group() || to.is_discovery_group() || is_of_link => Class::Flooded,
            _ => Class::Unasked,
        };
        let (meter, topics) = &mut self.0[class as usize];
        let has_room = meter.has(0, now_ns) && (class == Class::Asked || queue_left >= QUEUE_LEFT_MIN);
        let topic = topics.look_up((to, ethertype.0, udp_port(payload)), now_ns);
        let is_fair = meter.frames_left() * 2.0 * topics.all(now_ns).frames >= topics.weight(&topic, now_ns).frames;
        // Also if it is refused: of what passes, a flood has no more than a short burst.
        topics.add(&topic, 1.0);
        if has_room && is_fair {
            meter.take(0);
        }
        has_room && is_fair
    }
}

fn udp_port(packet: &[u8]) -> Option<[u8; 2]> {
    let ip = IpSlice::from_slice(packet).ok()?;
    let carried = ip.payload();
    let is_udp = carried.ip_number == etherparse::IpNumber::UDP && !carried.fragmented;
    carried.payload.get(2..)?.first_chunk().copied().filter(|_| is_udp)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const MDNS: Mac = Mac([1, 0, 0x5e, 0, 0, 251]);
    const STREAM: Mac = Mac([1, 0, 0x5e, 1, 1, 1]);

    fn udp(port: u16) -> Vec<u8> {
        let (mut packet, udp) = (
            Vec::new(),
            etherparse::PacketBuilder::ipv4([10; 4], [255; 4], 1).udp(9, port),
        );
        udp.write(&mut packet, b"").unwrap();
        packet
    }

    /// For two seconds `flood` sends 20,000 frames a second. In the second one, 300 frames go `to` a group within 150 ms. Returns how many
    /// of each have passed.
    fn beside(flood: Mac, to: Mac, joined: &[Mac]) -> (usize, usize) {
        let groups = joined.iter().copied().collect();
        let inside = Inside {
            groups,
            ..Inside::default()
        };
        let (mut groups, mut passed) = (Groups::new(GroupRates::default()), (0, 0));
        for step in 0..40_000 {
            let mut pass = |to, port| groups.pass((to, EtherType::IPV4, &udp(port)), &inside, 1.0, step * MS / 20);
            passed.0 += usize::from(pass(flood, 5004));
            if (20_000..23_000).contains(&step) && step % 10 == 0 {
                passed.1 += usize::from(pass(to, 47_808));
            }
        }
        passed
    }

    #[test]
    fn a_discovery_passes_beside_any_flood_and_the_flood_costs_little() {
        for (flood, to, joined, flood_max) in [
            (STREAM, Mac::BROADCAST, &[][..], 2000),
            (STREAM, MDNS, &[], 2000),
            (Mac::BROADCAST, Mac::BROADCAST, &[], 2000),
            (Mac::BROADCAST, MDNS, &[MDNS], 2000),
            (STREAM, MDNS, &[MDNS, STREAM], 11_100),
        ] {
            let (of_flood, of_discovery) = beside(flood, to, joined);
            assert_eq!(of_discovery, 300, "{to} beside {flood}");
            assert!(
                (flood_max * 4 / 5..=flood_max + 1).contains(&of_flood),
                "{of_flood} of {flood}"
            );
        }
    }

    #[test]
    fn only_what_the_guest_has_asked_for_fills_a_queue() {
        let (groups, addresses) = ([MDNS].into(), [[10, 0, 0, 2]].into());
        let (inside, mut groups) = (
            Inside {
                macs: None,
                groups,
                addresses,
            },
            Groups::new(GroupRates::default()),
        );
        let mut pass = |to, ethertype, payload: &[u8]| groups.pass((to, ethertype, payload), &inside, 0.4, 0);
        let arp = |host| crate::arp::probe([10, 0, 0, host].into(), Mac([2; 6]))[14..].to_vec();
        assert!(pass(MDNS, EtherType::IPV4, &udp(5353)) && pass(Mac::BROADCAST, EtherType::ARP, &arp(2)));
        assert!(!pass(STREAM, EtherType::IPV4, &udp(5004)) && !pass(Mac::BROADCAST, EtherType::ARP, &arp(3)));
    }
}
