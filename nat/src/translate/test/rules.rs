//! Mapped ports, rules for some addresses or clients, other protocols, hairpinning, the MTU, and a translated IPv6 address.

use std::net::{IpAddr, Ipv6Addr};

use super::*;
use crate::packet::{Payload, icmpv6, ipv6, ndp, tcp::mss_of};
use crate::testing::*;
use crate::{ConfigError, Discard, Options};

const EXTERNAL6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0x51, 0, 0, 0, 0, 0x50);

fn options(rules: &[&str]) -> Options {
    Options {
        rules: rules.iter().map(|rule| rule.parse().unwrap()).collect(),
        ..Options::default()
    }
}

fn with(rules: &[&str]) -> Nat {
    Nat::with(config(), options(rules)).unwrap()
}

/// `client` and the guest exchange a packet each, and an error about it.
fn exchange(nat: &mut Nat, client: End, external: End, guest: End) {
    let now = seconds(1);
    let got = inbound(nat, &tcp(client, external, "S", 1, 0, &[]), now).unwrap();
    assert_eq!(ends(&got), ends(&tcp(client, guest, "S", 1, 0, &[])));
    let answer = tcp(guest, client, "SA", 9, 2, &[]);
    let sent = outbound(nat, &answer, now).unwrap().bytes;
    assert_eq!(ends(&sent), ends(&tcp(external, client, "SA", 9, 2, &[])));
    let kind = if client.0.is_ipv6() { 1 } else { 3 };
    let told = inbound(nat, &error(client.0, external.0, kind, 3, &sent, 100), now).unwrap();
    let Payload::Error(quoted) = Datagram::parse(&told).unwrap().payload else {
        panic!("{told:02x?}")
    };
    assert_eq!(quoted.tuple, ends(&answer));
    assert_checksums(&told[quoted.header_at..]);
}

#[test]
fn the_most_specific_rule_says_which_port_the_guest_sees() {
    let mut nat = with(&[
        "tcp/2222:22",
        "tcp/80:8080 to 203.0.113.2",
        "tcp/2222:23 from 198.51.100.8",
    ]);
    let neighbour = IpAddr::from([198, 51, 100, 8]);
    exchange(&mut nat, (CLIENT, 5), (SHARED, 2222), (GUEST, 22));
    exchange(&mut nat, (CLIENT6, 5), (GUEST6, 2222), (GUEST6, 22));
    exchange(&mut nat, (neighbour, 5), (SHARED, 2222), (GUEST, 23));
    exchange(&mut nat, (CLIENT, 6), (SHARED, 80), (GUEST, 80));
    exchange(&mut nat, (CLIENT, 6), (SECOND, 80), (GUEST, 8080));
    let direct = tcp((CLIENT, 7), (SHARED, 22), "S", 1, 0, &[]);
    assert_eq!(nat.view().admits(&direct), Err(DropReason::NotForwarded));
}

#[test]
fn a_client_outside_the_allowed_networks_is_refused_also_when_it_has_a_flow() {
    let mut nat = with(&["udp/161 from 198.51.100.0/24"]);
    let (question, over_ipv6) = (
        udp((CLIENT, 5), (SHARED, 161), &[]),
        udp((CLIENT6, 5), (GUEST6, 161), &[]),
    );
    assert_eq!(nat.view().judge(&over_ipv6), Err(Discard::SourceNotAllowed));
    inbound(&mut nat, &question, seconds(1)).unwrap();
    let mut nat = nat.changed(config(), options(&["udp/161 from 192.0.2.0/24"])).unwrap();
    assert_eq!(nat.view().judge(&question), Err(Discard::SourceNotAllowed));
    assert!(inbound(&mut nat, &question, seconds(1)).is_err());
    assert!(outbound(&mut nat, &udp((GUEST, 161), (CLIENT, 5), &[]), seconds(1)).is_err());
}

#[test]
fn the_guest_sends_from_where_its_rules_have_its_port() {
    let mut nat = with(&["udp/5070:5060", "udp/500 to 203.0.113.2"]);
    let mut leaves = |port| {
        ends(
            &outbound(&mut nat, &udp((GUEST, port), (CLIENT, 9), &[]), seconds(1))
                .unwrap()
                .bytes,
        )
    };
    assert_eq!(leaves(5060), ends(&udp((SHARED, 5070), (CLIENT, 9), &[])));
    assert_eq!(leaves(500), ends(&udp((SECOND, 500), (CLIENT, 9), &[])));
    assert!(matches!(
        leaves(5070).ports,
        crate::packet::Ports::Udp { source: 49_152.., .. }
    ));
}

#[test]
fn rules_that_cannot_work_are_named() {
    for (rules, what) in [
        (&["tcp/7:8"][..], "different ports"),
        (&["tcp/22 to 203.0.113.9"], "neither external"),
        (&["tcp/22 to 203.0.113.1 from ::/0"], "mixes"),
    ] {
        let error = Nat::with(config(), options(rules)).unwrap_err().to_string();
        assert!(error.contains(what), "{error}");
    }
    let small = Options {
        mtu_bytes: 1279,
        ..Options::default()
    };
    assert_eq!(Nat::with(config(), small).unwrap_err(), ConfigError::Mtu(1279, 1280));
}

#[test]
fn other_protocols_pass_by_a_rule_or_after_the_guest_has_sent() {
    let mut nat = with(&["esp"]);
    let mut arrives = |to, protocol| {
        let packet = other(CLIENT, to, protocol, b"12345678");
        let frames = nat.inbound(&packet, NODE, seconds(1)).guest;
        let answer = from_guest(&other(GUEST, CLIENT, protocol, b"12345678"));
        let sent = nat.outbound(&answer, seconds(1)).world.remove(0).bytes;
        (
            frames.len(),
            Datagram::read(&sent, crate::Revision::Second).unwrap().0.source,
        )
    };
    assert_eq!(arrives(SHARED, 50), (1, SHARED));
    assert_eq!(arrives(SECOND, 50), (1, SECOND));
    assert_eq!(arrives(SHARED, 47), (0, SHARED));
    assert_eq!(arrives(SHARED, 47), (1, SHARED));
}

#[test]
fn rfc_4787_req_9_the_guest_reaches_its_own_external_address() {
    let mut nat = with(&["tcp/2222:22 from 192.0.2.0/24"]);
    let mut comes_back = |packet: Vec<u8>| {
        let translated = nat.outbound(&from_guest(&packet), seconds(1));
        assert!(translated.world.is_empty());
        assert_checksums(&translated.guest[0][14..]);
        translated.guest[0][14..].to_vec()
    };
    let syn = comes_back(tcp((GUEST, 4000), (SECOND, 2222), "S", 1, 0, &[]));
    assert_eq!(ends(&syn), ends(&tcp((SHARED, 4000), (GUEST, 22), "S", 1, 0, &[])));
    assert_eq!(syn[8], 63);
    let answer = comes_back(tcp((GUEST, 22), (SHARED, 4000), "SA", 9, 2, &[]));
    assert_eq!(
        ends(&answer),
        ends(&tcp((SECOND, 2222), (GUEST, 4000), "SA", 9, 2, &[]))
    );
    let refusal = comes_back(tcp((GUEST, 4000), (SHARED, 23), "S", 1, 0, &[]));
    assert_eq!(refusal[20..22], [3, 3], "port unreachable");
    assert_eq!(
        nat.changed(config(), nat.settings().options().clone())
            .unwrap()
            .flows()
            .count(),
        nat.flows().count()
    );
}

#[test]
fn both_ends_keep_to_the_mtu() {
    let options = Options {
        mtu_bytes: 1400,
        ..Options::default()
    };
    let mut nat = Nat::with(config(), options).unwrap();
    let syn = |from: End, to: End| {
        use etherparse::TcpOptionElement::{MaximumSegmentSize, Noop};
        let builder = etherparse::PacketBuilder::ipv4(ipv4(from.0).octets(), ipv4(to.0).octets(), 64);
        let builder = builder.tcp(from.1, to.1, 1, 4096).syn();
        let mut packet = Vec::new();
        let builder = builder.options(&[Noop, MaximumSegmentSize(1460)]).unwrap();
        builder.write(&mut packet, &[]).unwrap();
        packet
    };
    let got = inbound(&mut nat, &syn((CLIENT, 5), (SHARED, 80)), seconds(1)).unwrap();
    let sent = outbound(&mut nat, &syn((GUEST, 5), (CLIENT, 80)), seconds(1)).unwrap();
    for packet in [got, sent.bytes] {
        assert_eq!(mss_of(&packet, &Datagram::parse(&packet).unwrap()), Some(1360));
    }
    assert!(outbound(&mut nat, &udp((GUEST, 5), (CLIENT, 53), &[0; 1372]), seconds(1)).is_ok());
    let told = nat.outbound(&from_guest(&udp((GUEST, 5), (CLIENT, 53), &[0; 1373])), seconds(1));
    assert_eq!(told.discarded, Some(Discard::TooBig));
    assert_eq!(told.guest[0][34..36], [3, 4]);
    assert_eq!(told.guest[0][38..42], 1400_u32.to_be_bytes());
}

#[test]
fn an_external_ipv6_address_leads_to_the_address_that_the_guest_has_chosen() {
    let options = Options {
        external_ipv6: Some(EXTERNAL6),
        ..Options::default()
    };
    let mut nat = Nat::with(config(), options).unwrap();
    let external = (EXTERNAL6.into(), 80);
    exchange(&mut nat, (CLIENT6, 5), external, (GUEST6, 80));
    let pinged = inbound(&mut nat, &echo(CLIENT6, external.0, true, 5, &[]), seconds(1)).unwrap();
    assert_eq!(ends(&pinged).destination, GUEST6);
    assert_eq!(
        nat.view().admits(&udp((CLIENT6, 5), (GUEST6, 53), &[])),
        Err(DropReason::NotOurs)
    );
    // It boots again, makes its address up, and takes a temporary one.
    for address in ["fe80::9", "2001:db8:77::2", "2001:db8:77::3"] {
        let (address, nobody) = (address.parse::<Ipv6Addr>().unwrap(), Ipv6Addr::UNSPECIFIED);
        let probe = icmpv6::emit(
            nobody,
            address,
            ndp::NEIGHBOUR_SOLICITATION,
            0,
            [0; 4],
            &address.octets(),
        );
        nat.outbound(
            &from_guest(&ipv6::emit(nobody, address, ipv6::ICMP, &probe)),
            seconds(1),
        );
    }
    exchange(&mut nat, (CLIENT6, 6), external, (SECOND6, 80));
}

#[test]
fn a_guest_with_the_address_of_another_network_is_noticed() {
    let mut nat = nat();
    let mut noticed = |source| {
        nat.outbound(&from_guest(&udp((source, 5), (CLIENT, 53), &[])), seconds(1))
            .wrong_source
    };
    let wrong = IpAddr::from([192, 168, 1, 7]);
    assert_eq!(
        [wrong, GUEST, [169, 254, 0, 1].into()].map(&mut noticed),
        [Some(wrong), None, None]
    );
}
