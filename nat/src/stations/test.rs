use etherparse::PacketBuilder;
use proptest::prelude::*;

use super::*;

const GUEST: Mac = [2, 0, 0, 0, 0, 1];
const SECOND: u64 = 1_000_000_000;

fn from(mac: Mac, vlan: Vlan) -> Vec<u8> {
    let tag = [&[0x81, 0][..], &vlan.to_be_bytes()].concat();
    [&[0xff; 6][..], &mac, if vlan > 0 { &tag } else { &[] }, &[0x88, 0xb5]].concat()
}

fn igmp(message: &[u8]) -> Vec<u8> {
    let (mut frame, to) = (Vec::new(), [1, 0, 0x5e, 0, 0, 22]);
    let ip = PacketBuilder::ethernet2(GUEST, to).ipv4([10, 0, 0, 2], [224, 0, 0, 22], 1);
    ip.write(&mut frame, etherparse::IpNumber::IGMP, message).unwrap();
    frame
}

/// A report of IGMPv3 with one record, for the group 232.1.2.3 and these hosts of 10.0.0.0/24.
fn record(kind: u8, sources: &[u8]) -> Vec<u8> {
    let head = [0x22, 0, 0, 0, 0, 0, 0, 1, kind, 0, 0, sources.len() as u8, 232, 1, 2, 3];
    let sources = sources.iter().flat_map(|host| [10, 0, 0, *host]);
    igmp(&head.into_iter().chain(sources).collect::<Vec<u8>>())
}

fn reports(stations: &Stations) -> Vec<Vec<u8>> {
    stations.reports().map(|(frame, _)| frame).collect()
}

#[test]
fn a_mac_address_is_known_in_its_vlan_until_it_shows_up_elsewhere() {
    let (mut stations, other) = (Stations::default(), [0, 0, 0x5e, 0, 1, 7]);
    stations.sent(&from(GUEST, 0), AgreedTime(0));
    for vlan in [7, 8] {
        stations.sent(&from(other, vlan), AgreedTime(100 * SECOND));
    }
    let generation = stations.generation();
    stations.sent(&from(other, 7), AgreedTime(101 * SECOND));
    assert_eq!(stations.generation(), generation);
    stations.heard(&from(other, 8));
    assert_ne!(stations.generation(), generation);
    let active = |at_s| stations.active(AgreedTime(at_s * SECOND)).collect::<Vec<_>>();
    assert_eq!(
        (active(300), active(301)),
        (vec![(other, 7), (GUEST, 0)], vec![(other, 7)])
    );
}

#[test]
fn the_mac_address_that_was_silent_for_longest_makes_room() {
    let mut stations = Stations::default();
    let mac = |number: usize| [2, 0, 0, 0, 0xff - (number >> 8) as u8, number as u8];
    for number in 0..=ENTRIES_MAX {
        assert_eq!(stations.macs().is_some(), number < ENTRIES_MAX);
        stations.sent(&from(mac(number), 0), AgreedTime(number as u64 * SECOND));
    }
    let known: Vec<Mac> = stations.active(AgreedTime(0)).map(|(mac, _)| mac).collect();
    assert!(stations.is_sound() && known.len() == ENTRIES_MAX && !known.contains(&mac(0)));
}

#[test]
fn a_membership_follows_the_guests_reports() {
    let mut stations = Stations::default();
    let mut then = |frame: Vec<u8>| {
        stations.sent(&frame, AgreedTime(0));
        let [report] = &reports(&stations)[..] else { return None };
        assert_eq!(crate::packet::checksum::of(&report[14..38]), 0);
        assert_eq!(crate::packet::checksum::of(&report[38..]), 0);
        Some(report[42..].to_vec())
    };
    let said = |kind, sources: &[u8]| Some(record(kind, sources)[38..].to_vec());
    assert_eq!(then(record(5, &[8, 9])), said(1, &[8, 9]));
    assert_eq!(then(record(5, &[7])), said(1, &[7, 8, 9]));
    assert_eq!(then(record(6, &[7, 9])), said(1, &[8]));
    assert_eq!(then(record(6, &[8])), None);
    assert_eq!(then(record(4, &[9])), said(2, &[]));
    assert_eq!(then(record(6, &[8])), said(2, &[]));
    assert_eq!(then(record(3, &[])), None);
    assert_eq!(then(igmp(&[0x16, 0, 0, 0, 239, 1, 1, 1])), Some(vec![239, 1, 1, 1]));
    assert_eq!(then(igmp(&[0x17, 0, 0, 0, 239, 1, 1, 1])), None);
}

proptest! {
    /// A switch learns from the repeated reports what it has learned from the guest's.
    #[test]
    fn any_report_is_repeated_as_one_that_says_the_same(
        kind in proptest::sample::select(vec![0x12, 0x16, 0x22, 131, 143]),
        rest in proptest::collection::vec(proptest::sample::select(vec![0, 0, 0, 1, 2, 5, 0xe8, 0xff]), 0..80),
    ) {
        let (message, mut frame) = ([&[kind][..], &rest].concat(), Vec::new());
        let ipv6 = PacketBuilder::ethernet2(GUEST, [0x33; 6]).ipv6([0xfe; 16], [0xff; 16], 1);
        ipv6.write(&mut frame, etherparse::IpNumber::IPV6_ICMP, &message).unwrap();
        let [mut stations, mut switch] = [Stations::default(), Stations::default()];
        [frame, igmp(&message)].iter().for_each(|frame| stations.sent(frame, AgreedTime(0)));
        reports(&stations).iter().for_each(|frame| switch.sent(frame, AgreedTime(0)));
        prop_assert!(stations.is_sound());
        prop_assert_eq!(switch.groups, stations.groups);
    }
}
