//! IPv6: flows as over IPv4, packets as they came.

use super::*;
use crate::packet::icmpv6::{PACKET_TOO_BIG, PARAMETER_PROBLEM, TIME_EXCEEDED, UNREACHABLE};
use crate::packet::ipv6::HOP_LIMIT_AT;
use crate::testing::*;

const ROUTER: std::net::IpAddr = std::net::IpAddr::V6(std::net::Ipv6Addr::new(0x2001, 0xdb8, 1, 0, 0, 0, 0, 1));

/// The packet one hop later.
fn passed(packet: &[u8]) -> Vec<u8> {
    let mut packet = packet.to_vec();
    packet[HOP_LIMIT_AT] -= 1;
    packet
}

/// The packet with `extensions` after its header, the first of which is of the kind `first`.
fn extended(packet: &[u8], first: u8, extensions: &[u8]) -> Vec<u8> {
    let mut longer = [&packet[..40], extensions, &packet[40..]].concat();
    let len = u16::try_from(longer.len() - 40).unwrap();
    longer[4..6].copy_from_slice(&len.to_be_bytes());
    longer[6] = first;
    longer
}

#[test]
fn the_world_reaches_every_address_of_the_prefix_and_hears_from_the_same() {
    let mut nat = nat();
    for address in [GUEST6, SECOND6] {
        let question = tcp((CLIENT6, 40_000), (address, 80), "S", 1, 0, b"data");
        assert_eq!(inbound(&mut nat, &question, seconds(1)).unwrap(), passed(&question));
        let answer = tcp((address, 80), (CLIENT6, 40_000), "SA", 9, 2, &[]);
        let out = outbound(&mut nat, &answer, seconds(1)).unwrap();
        assert_eq!((out.bytes, out.owner, out.tcp), (passed(&answer), Some(NODE), true));
    }
    assert_eq!(nat.flows().count(), 2);
}

#[test]
fn the_guest_starts_flows_from_whichever_address_it_likes() {
    let mut nat = nat();
    let asked = [
        tcp((GUEST6, 4000), (CLIENT6, 443), "S", 1, 0, &[]),
        udp((SECOND6, 4000), (CLIENT6, 53), b"?"),
        echo(SECOND6, CLIENT6, true, 7, b"ping"),
    ];
    let answers = [
        tcp((CLIENT6, 443), (GUEST6, 4000), "SA", 1, 2, &[]),
        udp((CLIENT6, 53), (SECOND6, 4000), b"!"),
        echo(CLIENT6, SECOND6, false, 7, b"ping"),
    ];
    for (question, answer) in asked.iter().zip(&answers) {
        assert_eq!(nat.view().admits(answer), Err(DropReason::NotForwarded));
        assert_eq!(
            outbound(&mut nat, question, seconds(1)).unwrap().bytes,
            passed(question)
        );
        assert_eq!(nat.view().admits(answer), Ok(Sender::Known));
        assert_eq!(inbound(&mut nat, answer, seconds(1)).unwrap(), passed(answer));
    }
}

#[test]
fn rules_and_addresses_are_those_of_ipv4() {
    let mut nat = nat();
    let link: std::net::IpAddr = "fe80::9".parse().unwrap();
    let group: std::net::IpAddr = "ff02::fb".parse().unwrap();
    let mapped: std::net::IpAddr = "::ffff:198.51.100.7".parse().unwrap();
    let mut last_hop = udp((CLIENT6, 1), (GUEST6, 53), &[]);
    last_hop[HOP_LIMIT_AT] = 1;
    let cases = [
        (udp((CLIENT6, 1), (GUEST6, 80), &[]), DropReason::NotForwarded),
        (udp((CLIENT6, 1), (CLIENT6, 53), &[]), DropReason::NotOurs),
        (udp((GUEST6, 1), (SECOND6, 53), &[]), DropReason::NotForwarded),
        (udp((link, 1), (GUEST6, 53), &[]), DropReason::NotForwarded),
        (udp((group, 1), (GUEST6, 53), &[]), DropReason::NotForwarded),
        (udp((mapped, 1), (GUEST6, 53), &[]), DropReason::NotForwarded),
        (last_hop, DropReason::TimeToLive),
        (udp((CLIENT6, 1), (GUEST6, 53), &[0; 1453]), DropReason::Fragment),
    ];
    for (packet, reason) in cases {
        assert_eq!(nat.view().admits(&packet), Err(reason));
        assert_eq!(inbound(&mut nat, &packet, seconds(1)), Err(reason));
    }
    let cases = [
        (udp((GUEST6, 1), (group, 9), &[]), DropReason::NotForwarded),
        (udp((GUEST6, 1), (SECOND6, 9), &[]), DropReason::NotForwarded),
        (udp((GUEST6, 1), (link, 9), &[]), DropReason::NotForwarded),
        (udp((link, 1), (CLIENT6, 9), &[]), DropReason::NotOurs),
        (udp((CLIENT6, 1), (CLIENT6, 9), &[]), DropReason::NotOurs),
        (echo(GUEST6, CLIENT6, false, 1, &[]), DropReason::NotForwarded),
    ];
    for (packet, reason) in cases {
        assert_eq!(outbound(&mut nat, &packet, seconds(1)), Err(reason));
    }
    assert_eq!(nat.flows().count(), 0);
}

#[test]
fn without_a_prefix_there_is_no_ipv6() {
    let mut config = crate::Config {
        prefix: None,
        ..config()
    };
    config.dns.retain(|server| server.is_ipv4());
    let mut nat = Nat::new(config).unwrap();
    let packet = udp((CLIENT6, 1), (GUEST6, 53), &[]);
    assert_eq!(inbound(&mut nat, &packet, seconds(1)), Err(DropReason::NotOurs));
    let packet = udp((GUEST6, 1), (CLIENT6, 53), &[]);
    assert_eq!(outbound(&mut nat, &packet, seconds(1)), Err(DropReason::NotIp));
    assert_eq!(nat.advance(seconds(1)), Vec::<Vec<u8>>::new());
}

#[test]
fn rfc_8200_4_options_and_fragments_pass_and_other_extensions_do_not() {
    let mut nat = nat();
    let plain = udp((CLIENT6, 1), (GUEST6, 53), b"data");
    let options = |next| [next, 0, 1, 4, 0, 0, 0, 0];
    let fragment = |next, offset: u16| {
        let [a, b] = offset.to_be_bytes();
        [next, 0, a, b, 0, 0, 0, 9]
    };
    let cases = [
        (extended(&plain, 0, &options(17)), Ok(())),
        (extended(&plain, 0, &[options(60), options(17)].concat()), Ok(())),
        (extended(&plain, 44, &fragment(17, 0)), Ok(())),
        (extended(&plain, 44, &fragment(17, 1)), Ok(())),
        (extended(&plain, 44, &fragment(17, 8)), Ok(())),
        (extended(&plain, 43, &options(17)), Err(DropReason::Protocol)),
        (extended(&plain, 60, &options(59)), Err(DropReason::Protocol)),
        (
            extended(&plain, 60, &[options(60); 5].concat()),
            Err(DropReason::Protocol),
        ),
        (extended(&plain, 60, &[17, 200, 0, 0]), Err(DropReason::Malformed)),
        (plain[..50].to_vec(), Err(DropReason::Malformed)),
    ];
    for (packet, expected) in cases {
        assert_eq!(nat.view().admits(&packet).map(drop), expected, "{packet:02x?}");
        let translated = nat.inbound(&packet, NODE, seconds(1));
        assert_eq!(translated.dropped, expected.err());
        if expected.is_ok() {
            assert_eq!(translated.guest[0][14..], passed(&packet));
        }
    }
    assert_eq!(nat.flows().count(), 1);
}

#[test]
fn rfc_4443_errors_pass_if_they_are_about_a_flow() {
    let mut nat = nat();
    inbound(&mut nat, &tcp((CLIENT6, 5), (GUEST6, 80), "S", 1, 0, &[]), seconds(1)).unwrap();
    let out = outbound(
        &mut nat,
        &tcp((GUEST6, 80), (CLIENT6, 5), "A", 9, 2, &[7; 1400]),
        seconds(1),
    )
    .unwrap();
    for kind in [UNREACHABLE, PACKET_TOO_BIG, TIME_EXCEEDED, PARAMETER_PROBLEM] {
        for quoted_len in [48, 60, 1232] {
            let packet = error(ROUTER, GUEST6, kind, 0, &out.bytes, quoted_len);
            assert!(nat.view().admits(&packet).is_ok());
            assert_eq!(inbound(&mut nat, &packet, seconds(1)).unwrap(), passed(&packet));
        }
    }
    let about_nothing = tcp((GUEST6, 80), (CLIENT6, 6), "A", 9, 2, &[]);
    let packet = error(ROUTER, GUEST6, PACKET_TOO_BIG, 0, &about_nothing, 60);
    assert_eq!(inbound(&mut nat, &packet, seconds(1)), Err(DropReason::NotForwarded));
    let short = error(ROUTER, GUEST6, PACKET_TOO_BIG, 0, &out.bytes, 47);
    assert_eq!(inbound(&mut nat, &short, seconds(1)), Err(DropReason::Malformed));
    // Of one link: a router's redirect, a listener's report, a question for a neighbour.
    for kind in [137, 143, 135] {
        let packet = error(ROUTER, GUEST6, kind, 0, &out.bytes, 60);
        assert_eq!(inbound(&mut nat, &packet, seconds(1)), Err(DropReason::Protocol));
    }
}

#[test]
fn an_error_from_the_guest_goes_to_whom_it_is_about() {
    let mut nat = nat();
    let question = udp((CLIENT6, 5), (GUEST6, 53), b"question");
    let got = inbound_at(&mut nat, &question, NodeId(3), seconds(1)).unwrap();
    let packet = error(GUEST6, CLIENT6, UNREACHABLE, 4, &got, 48);
    let out = outbound(&mut nat, &packet, seconds(1)).unwrap();
    assert_eq!((out.bytes, out.owner), (passed(&packet), Some(NodeId(3))));
    let elsewhere = error(GUEST6, ROUTER, UNREACHABLE, 4, &got, 48);
    assert_eq!(
        outbound(&mut nat, &elsewhere, seconds(1)),
        Err(DropReason::NotForwarded)
    );
}

/// An ICMP error of one version that quotes a packet of the other would name a flow that it cannot be about.
#[test]
fn versions_do_not_mix() {
    let mut nat = nat();
    let out = outbound(&mut nat, &udp((GUEST6, 1), (CLIENT6, 9), &[]), seconds(1)).unwrap();
    let packet = error(CLIENT, SHARED, 3, 3, &out.bytes, 48);
    assert_eq!(inbound(&mut nat, &packet, seconds(1)), Err(DropReason::NotIp));
    let out = outbound(&mut nat, &udp((GUEST, 1), (CLIENT, 9), &[]), seconds(1)).unwrap();
    let packet = error(CLIENT6, GUEST6, UNREACHABLE, 4, &out.bytes, 28);
    assert_eq!(inbound(&mut nat, &packet, seconds(1)), Err(DropReason::NotIp));
    let mut frame = from_guest(&udp((GUEST6, 1), (CLIENT6, 9), &[]));
    frame[12..14].copy_from_slice(&[8, 0]);
    assert_eq!(nat.outbound(&frame, seconds(1)).dropped, Some(DropReason::NotIp));
}

#[test]
fn the_guest_hears_that_its_hops_ran_out() {
    let mut nat = nat();
    let mut packet = udp((GUEST6, 33_434), (CLIENT6, 9), &[0; 1400]);
    packet[HOP_LIMIT_AT] = 1;
    let translated = nat.outbound(&from_guest(&packet), seconds(1));
    assert_eq!(translated.dropped, Some(DropReason::TimeToLive));
    let answer = Frame::parse(&translated.guest[0]).unwrap().payload;
    assert_checksums(answer);
    assert_eq!(
        (answer[40], answer.len(), &answer[48..]),
        (TIME_EXCEEDED, 1280, &packet[..1232])
    );
    assert_eq!(nat.flows().count(), 0);
}
