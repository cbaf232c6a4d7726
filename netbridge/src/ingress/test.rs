//! Frames as a host would send them, and worse.

use etherparse::{IpFragOffset, PacketBuilder, TcpOptionElement};
use proptest::prelude::*;

use std::net::Ipv6Addr;

use super::*;
use crate::limits::Rate;

const EDGE: Mac = Mac([2, 0, 0, 0, 0, 9]);
const KERNEL: Mac = Mac([2, 0, 0, 0, 0, 1]);
const ROUTER: Mac = Mac([2, 0, 0, 0, 0, 2]);
const OURS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 7);
const CLIENT: [u8; 4] = [198, 51, 100, 1];
const OURS_IPV6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0x77, 0, 0, 0, 0, 7);
const CLIENT_IPV6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 1, 0, 0, 0, 0, 1);

fn routed(limits: Limits, drop_duplicate_acks: bool) -> Ingress {
    Ingress::new(
        Mode::Routed {
            addresses: vec![OURS],
            prefix: Some(Prefix::of(OURS_IPV6)),
            mac: EDGE,
            kernel: KERNEL,
            drop_duplicate_acks,
        },
        limits,
    )
}

fn edge() -> Ingress {
    routed(Limits::default(), true)
}

fn cable() -> Ingress {
    Ingress::new(
        Mode::L2 {
            guest: EDGE,
            ipv6_multicast: true,
            promiscuous: true,
        },
        Limits::default(),
    )
}

fn any_rule(_: &[u8]) -> Result<Standing, &'static str> {
    Ok(Standing::Known)
}

fn udp(from: Mac, to: Mac, source: [u8; 4], destination: [u8; 4], payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    PacketBuilder::ethernet2(from.0, to.0)
        .ipv4(source, destination, 64)
        .udp(40000, 7)
        .write(&mut frame, payload)
        .unwrap();
    frame
}

fn udp_ipv6(from: Mac, to: Mac, source: Ipv6Addr, destination: Ipv6Addr, payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    PacketBuilder::ethernet2(from.0, to.0)
        .ipv6(source.octets(), destination.octets(), 64)
        .udp(40000, 7)
        .write(&mut frame, payload)
        .unwrap();
    frame
}

fn good() -> Vec<u8> {
    udp(KERNEL, EDGE, CLIENT, OURS.octets(), b"hello")
}

fn dropped(ingress: &mut Ingress, frame: &[u8]) -> Reason {
    match ingress.frame(frame, 0, any_rule) {
        Decision::Drop(reason) => reason,
        other => panic!("expected a drop: {other:?}"),
    }
}

#[test]
fn a_packet_for_us_goes_on_without_header_and_padding() {
    let mut frame = good();
    let packet = frame[14..].to_vec();
    frame.resize(60, 0);
    let mut edge = edge();
    assert_eq!(edge.frame(&frame, 0, any_rule), Decision::Offer(&packet));
    assert_eq!(
        (edge.counters().offered, edge.counters().offered_bytes),
        (1, packet.len() as u64)
    );
}

#[test]
fn what_is_not_for_us_is_dropped_with_its_reason() {
    let mut edge = edge();
    let ours = OURS.octets();
    assert_eq!(
        dropped(&mut edge, &udp(KERNEL, ROUTER, CLIENT, ours, b"")),
        Reason::OtherStation
    );
    assert_eq!(
        dropped(&mut edge, &udp(KERNEL, Mac::BROADCAST, CLIENT, ours, b"")),
        Reason::OtherStation
    );
    assert_eq!(
        dropped(&mut edge, &udp(KERNEL, EDGE, CLIENT, [192, 0, 2, 8], b"")),
        Reason::OtherAddress
    );
    for source in [[0, 0, 0, 0], [127, 0, 0, 1], [224, 0, 0, 1], [255; 4], ours] {
        assert_eq!(
            dropped(&mut edge, &udp(KERNEL, EDGE, source, ours, b"")),
            Reason::Martian
        );
    }
    let mut tagged = good();
    tagged[12..14].copy_from_slice(&[0x81, 0]);
    assert_eq!(dropped(&mut edge, &tagged), Reason::NotIp);
    assert_eq!(edge.counters().dropped(Reason::Martian), 5);
}

#[test]
fn a_packet_for_the_prefix_goes_on_and_others_are_dropped_with_their_reasons() {
    let mut edge = edge();
    let mut frame = udp_ipv6(ROUTER, EDGE, CLIENT_IPV6, OURS_IPV6, b"hello");
    let packet = frame[14..].to_vec();
    frame.resize(80, 0);
    assert_eq!(edge.frame(&frame, 0, any_rule), Decision::Offer(&packet));
    let out = &udp_ipv6(EDGE, KERNEL, OURS_IPV6, CLIENT_IPV6, b"")[14..];
    assert_eq!(
        edge.frame_for(out).unwrap()[..6],
        ROUTER.0,
        "where the question came from"
    );
    let group = Mac([0x33, 0x33, 0, 0, 0, 0x16]);
    let other = Ipv6Addr::new(0x2001, 0xdb8, 0x78, 0, 0, 0, 0, 7);
    let link = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 7);
    for (frame, reason) in [
        (
            udp_ipv6(KERNEL, ROUTER, CLIENT_IPV6, OURS_IPV6, b""),
            Reason::OtherStation,
        ),
        (
            udp_ipv6(KERNEL, group, CLIENT_IPV6, OURS_IPV6, b""),
            Reason::OtherStation,
        ),
        (udp_ipv6(KERNEL, EDGE, CLIENT_IPV6, other, b""), Reason::OtherAddress),
        (udp_ipv6(KERNEL, EDGE, OURS_IPV6, OURS_IPV6, b""), Reason::Martian),
        (udp_ipv6(KERNEL, EDGE, link, OURS_IPV6, b""), Reason::Martian),
        (frame[..60].to_vec(), Reason::Malformed),
    ] {
        assert_eq!(dropped(&mut edge, &frame), reason);
    }
}

/// Else a host that takes another address for each packet would have no limit.
#[test]
fn a_network_of_ipv6_is_one_source() {
    let limits = Limits {
        per_source: crate::limits::SourceRate {
            frames_per_s: 100,
            bytes_per_s: 1_000_000,
        },
        ..Limits::default()
    };
    let mut edge = routed(limits, false);
    let mut from = |network: u16, host: u16| {
        let source = Ipv6Addr::new(0x2001, 0xdb8, 1, network, 0, 0, 0, host);
        let frame = udp_ipv6(KERNEL, EDGE, source, OURS_IPV6, b"");
        matches!(edge.frame(&frame, 0, any_rule), Decision::Offer(_))
    };
    assert_eq!((1..1000).filter(|&host| from(1, host)).count(), 10);
    assert!(from(2, 1));
}

#[test]
fn malformed_frames_are_dropped_as_such() {
    let mut edge = edge();
    assert_eq!(dropped(&mut edge, &[]), Reason::Malformed);
    assert_eq!(dropped(&mut edge, &good()[..13]), Reason::Malformed);
    assert_eq!(
        dropped(&mut edge, &good()[..40]),
        Reason::Malformed,
        "shorter than its total length"
    );
    let mut group_source = good();
    group_source[6] |= 1;
    assert_eq!(dropped(&mut edge, &group_source), Reason::Malformed);
    let mut wrong_checksum = good();
    wrong_checksum[24] ^= 1;
    assert_eq!(dropped(&mut edge, &wrong_checksum), Reason::Malformed);
    assert_eq!(
        dropped(&mut edge, &udp(KERNEL, EDGE, CLIENT, OURS.octets(), &[0; 1500])),
        Reason::Oversized
    );
}

#[test]
fn the_rules_decide_and_their_texts_are_counted() {
    let mut edge = edge();
    let frame = good();
    let closed = edge.frame(&frame, 0, |packet| {
        assert_eq!(packet[0], 0x45);
        Err("closed")
    });
    assert_eq!(closed, Decision::Drop(Reason::NotAdmitted("closed")));
    assert_eq!(edge.counters().not_admitted().collect::<Vec<_>>(), [("closed", 1)]);
}

#[test]
fn arp_is_answered_and_the_asker_becomes_a_next_hop() {
    let mut edge = edge();
    let asker = Ipv4Addr::new(192, 0, 2, 99);
    let mut request = arp::announcement(OURS, ROUTER);
    request[28..32].copy_from_slice(&asker.octets());
    let Decision::Reply(reply) = edge.frame(&request, 0, any_rule) else {
        panic!("no reply")
    };
    assert_eq!(
        (&reply[..6], &reply[6..12], &reply[28..32]),
        (&ROUTER.0[..], &EDGE.0[..], &OURS.octets()[..])
    );
    let out = udp(EDGE, KERNEL, OURS.octets(), asker.octets(), b"")[14..].to_vec();
    assert_eq!(edge.frame_for(&out).unwrap()[..6], ROUTER.0);
    assert_eq!(
        dropped(&mut edge, &arp::announcement(OURS, ROUTER)),
        Reason::AddressConflict
    );
    assert_eq!(edge.announcements().len(), 2, "one of them for IPv6");
    assert_eq!(edge.station_announcement(), None);
}

#[test]
fn an_answer_goes_back_to_the_station_that_brought_the_packet() {
    let mut edge = edge();
    edge.frame(&udp(ROUTER, EDGE, CLIENT, OURS.octets(), b""), 0, any_rule);
    let out = udp(EDGE, KERNEL, OURS.octets(), CLIENT, b"")[14..].to_vec();
    assert_eq!(edge.frame_for(&out).unwrap()[..6], ROUTER.0);
}

#[test]
fn a_limit_refuses_after_the_rules_admitted() {
    let mut edge = routed(
        Limits {
            total: Rate::frames(10),
            ..Limits::default()
        },
        false,
    );
    assert!(matches!(
        edge.frame(&good(), 0, |_| Err("closed")),
        Decision::Drop(Reason::NotAdmitted(_))
    ));
    assert!(matches!(edge.frame(&good(), 0, any_rule), Decision::Offer(_)));
    assert_eq!(dropped(&mut edge, &good()), Reason::TotalLimit);
    assert!(matches!(edge.frame(&good(), 100_000_000, any_rule), Decision::Offer(_)));
}

/// Packets of a quiet source that are let in, of 100 in a second, beside `flooders` that send `frames_per_s` in all.
fn heard_beside(edge: &mut Ingress, flooders: u8, frames_per_s: u64) -> u64 {
    let quiet = good();
    let loud: Vec<_> = (0..flooders)
        .map(|n| udp(KERNEL, EDGE, [203, 0, 113, n], OURS.octets(), &[0; 1000]))
        .collect();
    let step_ns = 1_000_000_000 / frames_per_s;
    let mut heard = 0;
    for n in 0..2 * frames_per_s {
        let now_ns = n * step_ns;
        edge.frame(&loud[n as usize % loud.len()], now_ns, any_rule);
        if n >= frames_per_s && n % (frames_per_s / 100) == 0 {
            heard += u64::from(matches!(edge.frame(&quiet, now_ns, any_rule), Decision::Offer(_)));
        }
    }
    heard
}

#[test]
fn a_flood_does_not_keep_others_out() {
    for flooders in [1, 3, 50] {
        let heard = heard_beside(&mut edge(), flooders, 400_000);
        assert_eq!(heard, 100, "beside {flooders} that flood");
    }
}

/// In transparent mode all who are behind a router have its station address.
#[test]
fn behind_a_router_a_flood_does_not_keep_others_out() {
    let per_source = crate::limits::SourceRate {
        frames_per_s: 20_000,
        bytes_per_s: 30_000_000,
    };
    let limits = Limits {
        total: Rate::frames(25_000),
        per_source,
        ..Limits::default()
    };
    let mode = Mode::L2 {
        guest: EDGE,
        ipv6_multicast: false,
        promiscuous: false,
    };
    let mut cable = Ingress::new(mode, limits.clone());
    let heard = [
        heard_beside(&mut routed(limits, false), 1, 400_000),
        heard_beside(&mut cable, 1, 400_000),
    ];
    assert_eq!(heard, [100, 100], "routed, transparent");
}

fn tcp_ack(number: u32, block: Option<(u32, u32)>) -> Vec<u8> {
    let options: Vec<_> = block
        .map(|block| TcpOptionElement::SelectiveAcknowledgement(block, [None; 3]))
        .into_iter()
        .collect();
    let mut frame = Vec::new();
    PacketBuilder::ethernet2(KERNEL.0, EDGE.0)
        .ipv4(CLIENT, OURS.octets(), 64)
        .tcp(40000, 80, 1, 1000)
        .ack(number)
        .options(&options)
        .unwrap()
        .write(&mut frame, b"")
        .unwrap();
    frame
}

#[test]
fn only_redundant_dsacks_are_dropped_and_only_if_asked() {
    let mut edge = edge();
    let offered = |edge: &mut Ingress, frame: &[u8]| matches!(edge.frame(frame, 0, any_rule), Decision::Offer(_));
    let dsack = tcp_ack(5000, Some((4000, 5000)));
    assert!(offered(&mut edge, &dsack), "the first ACK of its data");
    assert_eq!(dropped(&mut edge, &dsack), Reason::DuplicateAck);
    assert!(offered(&mut edge, &tcp_ack(5000, None)), "a plain duplicate ACK");
    assert!(offered(&mut edge, &tcp_ack(5000, Some((6000, 7000)))), "a SACK");
    let mut other = routed(Limits::default(), false);
    assert!(offered(&mut other, &dsack) && offered(&mut other, &dsack));
}

#[test]
fn a_fragment_is_not_read_as_tcp() {
    let mut frame = tcp_ack(5000, Some((4000, 5000)));
    let mut header = Ipv4HeaderSlice::from_slice(&frame[14..]).unwrap().to_header();
    header.fragment_offset = IpFragOffset::try_new(100).unwrap();
    header.header_checksum = header.calc_header_checksum();
    frame[14..34].copy_from_slice(&header.to_bytes());
    let mut edge = edge();
    for _ in 0..3 {
        assert!(matches!(edge.frame(&frame, 0, any_rule), Decision::Offer(_)));
    }
}

/// A guest takes nobody's address, and does not talk to the bridges themselves.
#[test]
fn a_guest_sends_only_as_itself() {
    let cable = cable();
    let own = udp(EDGE, KERNEL, [10, 0, 2, 15], CLIENT, b"x");
    assert_eq!(cable.frame_for(&own).unwrap(), own);
    assert_eq!(cable.frame_for(&udp(KERNEL, EDGE, [10, 0, 2, 15], CLIENT, b"x")), None);
    let to_bridges = [&[0x01, 0x80, 0xc2, 0, 0, 0][..], &own[6..]].concat();
    assert_eq!(cable.frame_for(&to_bridges), None);
    assert_eq!(cable.frame_for(&own[..13]), None);
}

#[test]
fn transparent_mode_passes_frames_as_they_are() {
    let mut cable = cable();
    let frame = udp(KERNEL, EDGE, CLIENT, [10, 0, 2, 15], b"x");
    assert_eq!(cable.frame(&frame, 0, any_rule), Decision::Offer(&frame));
    let request = arp::announcement(OURS, KERNEL);
    assert_eq!(cable.frame(&request, 0, any_rule), Decision::Offer(&request));
    assert!(cable.announcements().is_empty());
    let announcement = cable.station_announcement().unwrap();
    assert_eq!(
        (&announcement[..6], &announcement[12..14]),
        (&[0xff; 6][..], &[0x80, 0x35][..])
    );
    assert_eq!(announcement[6..12], announcement[22..28]);
    assert_eq!(
        cable.frame(&announcement, 0, |_| Ok(Standing::Known)),
        Decision::Drop(Reason::OwnFrame),
        "as the other nodes see it"
    );
}

#[test]
fn on_a_shared_segment_only_the_speaker_lets_broadcasts_in() {
    let group = Mac([0x33, 0x33, 0, 0, 0, 0xfb]);
    let frames = [Mac::BROADCAST, group, EDGE].map(|to| udp(ROUTER, to, CLIENT, [255; 4], b""));
    let mut cable = cable();
    let passing = |cable: &mut Ingress| {
        let passes = |frame: &Vec<u8>| matches!(cable.frame(frame, 0, any_rule), Decision::Offer(_));
        frames.each_ref().map(passes)
    };
    cable.segment().defers = true;
    assert_eq!(passing(&mut cable), [true; 3], "the speaker may be on another segment");
    let announced = udp(EDGE, Mac::BROADCAST, CLIENT, [255; 4], b"");
    assert_eq!(dropped(&mut cable, &announced), Reason::OwnFrame);
    assert_eq!(passing(&mut cable), [false, false, true]);
    cable.segment().defers = false;
    assert_eq!(passing(&mut cable), [true; 3]);
}

#[test]
fn transparent_mode_drops_what_a_host_must_not_replicate() {
    let group = |octets: [u8; 6]| udp(KERNEL, Mac(octets), CLIENT, [10, 0, 2, 15], b"");
    let mut cable = cable();
    assert_eq!(
        dropped(&mut cable, &group([1, 0x80, 0xc2, 0, 0, 0x0e])),
        Reason::BridgeLocal
    );
    assert_eq!(
        dropped(&mut cable, &udp(EDGE, KERNEL, CLIENT, [1; 4], b"")),
        Reason::OwnFrame
    );
    assert_eq!(dropped(&mut cable, &[0; 10]), Reason::Malformed);
    let ipv6 = group([0x33, 0x33, 0, 0, 0, 0xfb]);
    assert!(matches!(cable.frame(&ipv6, 0, any_rule), Decision::Offer(_)));
    let quiet = Mode::L2 {
        guest: EDGE,
        ipv6_multicast: false,
        promiscuous: false,
    };
    let limits = Limits {
        broadcast: Some(Rate::frames(10)),
        ..Limits::default()
    };
    let mut quiet = Ingress::new(quiet, limits);
    assert_eq!(dropped(&mut quiet, &ipv6), Reason::Ipv6Multicast);
    assert_eq!(
        dropped(&mut quiet, &udp(KERNEL, ROUTER, CLIENT, [1; 4], b"")),
        Reason::ForeignUnicast
    );
    assert!(matches!(
        quiet.frame(&group([0xff; 6]), 0, any_rule),
        Decision::Offer(_)
    ));
    assert_eq!(dropped(&mut quiet, &group([0xff; 6])), Reason::BroadcastLimit);
    let discovery = group([0x33, 0x33, 0xff, 1, 2, 3]);
    assert!(matches!(
        quiet.frame(&discovery, 1_000_000_000, any_rule),
        Decision::Offer(_)
    ));
}

/// What an offered packet promises, whatever came in.
fn check(edge: &mut Ingress, frame: &[u8]) {
    let before = edge.counters().offered + edge.counters().replied + edge.counters().dropped_total();
    if let Decision::Offer(packet) = edge.frame(frame, 0, any_rule) {
        let word = |at: usize| usize::from(u16::from_be_bytes([packet[at], packet[at + 1]]));
        if packet[0] >> 4 == 6 {
            assert_eq!(
                (word(4) + 40, &packet[24..32]),
                (packet.len(), &OURS_IPV6.octets()[..8])
            );
        } else {
            assert_eq!((packet[0] >> 4, word(2)), (4, packet.len()));
            assert_eq!(packet[16..20], OURS.octets());
        }
        assert!(edge.frame_for(packet).is_some());
    }
    let after = edge.counters().offered + edge.counters().replied + edge.counters().dropped_total();
    assert_eq!(after, before + 1, "every frame is counted once");
}

proptest! {
    #[test]
    fn random_frames_never_panic(mut frame in prop::collection::vec(any::<u8>(), 0..200), aimed: bool) {
        if aimed && frame.len() > 34 {
            frame[..6].copy_from_slice(&EDGE.0);
            frame[6..12].copy_from_slice(&KERNEL.0);
            let ethertype = [[8, 0], [8, 6], [0x86, 0xdd]][usize::from(frame[20]) % 3];
            frame[12..14].copy_from_slice(&ethertype);
        }
        check(&mut edge(), &frame);
        cable().frame(&frame, 0, any_rule);
    }

    #[test]
    fn damaged_frames_never_panic(
        damage in prop::collection::vec((0usize..80, any::<u8>()), 1..4),
        cut in 0usize..90,
        tcp: bool,
        ipv6: bool,
    ) {
        let mut frame = match (tcp, ipv6) {
            (true, _) => tcp_ack(5000, Some((4000, 5000))),
            (false, true) => udp_ipv6(KERNEL, EDGE, CLIENT_IPV6, OURS_IPV6, b"hello"),
            (false, false) => good(),
        };
        for (at, value) in damage {
            let at = at % frame.len();
            frame[at] = value;
        }
        frame.truncate(cut);
        let mut edge = edge();
        check(&mut edge, &frame);
        check(&mut edge, &frame);
    }
}

#[test]
fn broadcasts_have_their_own_limit() {
    let mode = Mode::L2 {
        guest: EDGE,
        ipv6_multicast: true,
        promiscuous: false,
    };
    let limits = Limits {
        broadcast: Some(Rate::frames(10)),
        ..Limits::default()
    };
    let mut cable = Ingress::new(mode, limits);
    let [broadcast, unicast] = [Mac::BROADCAST, EDGE].map(|to| udp(KERNEL, to, CLIENT, [10, 0, 2, 15], b""));
    assert_eq!(cable.frame(&broadcast, 0, any_rule), Decision::Offer(&broadcast));
    assert_eq!(dropped(&mut cable, &broadcast), Reason::BroadcastLimit);
    assert_eq!(cable.frame(&unicast, 0, any_rule), Decision::Offer(&unicast));
    assert_eq!(
        cable.frame(&broadcast, 100_000_000, any_rule),
        Decision::Offer(&broadcast)
    );
}
