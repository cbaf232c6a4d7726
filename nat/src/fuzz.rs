//! One function per parser, for the targets in `fuzz/` and for the bounded runs in the tests. Each takes any bytes,
//! must not panic, and checks what holds for every input.

use std::net::Ipv6Addr;

use etherparse::EtherType;

use crate::flow::Ends;
use crate::l2::Owners;
use crate::packet::arp::Arp;
use crate::packet::dhcp::Request;
use crate::packet::ethernet::{self, Frame};
use crate::packet::{Datagram, checksum, icmpv6, ipv6, ndp, ntp};
use crate::testing::{self, CLIENT, CLIENT6, GATEWAY, GUEST, GUEST6, SHARED};
use crate::{AgreedTime, Discard, DropReason, Nat, NodeId, Revision, gateway};

const NODE: NodeId = NodeId(1);

/// A translation with a flow of every kind, so that random packets meet some.
fn nat() -> Nat {
    let mut nat = Nat::new(testing::config()).expect("the tests' settings are right");
    let now = AgreedTime(0);
    nat.inbound(&testing::tcp((CLIENT, 5000), (SHARED, 80), "S", 1, 0, &[]), NODE, now);
    nat.inbound(&testing::udp((CLIENT, 5000), (SHARED, 53), b"question"), NODE, now);
    nat.inbound(&testing::echo(CLIENT, SHARED, true, 5000, &[]), NODE, now);
    nat.outbound(
        &testing::from_guest(&testing::tcp((GUEST, 4000), (CLIENT, 25), "S", 1, 0, &[])),
        now,
    );
    nat.outbound(
        &testing::from_guest(&testing::udp((GUEST, 4000), (CLIENT, 53), b"question")),
        now,
    );
    nat.outbound(
        &testing::from_guest(&testing::echo(GUEST, CLIENT, true, 4000, &[])),
        now,
    );
    nat.inbound(&testing::tcp((CLIENT6, 5000), (GUEST6, 80), "S", 1, 0, &[]), NODE, now);
    nat.outbound(
        &testing::from_guest(&testing::udp((GUEST6, 4000), (CLIENT6, 53), b"question")),
        now,
    );
    nat
}

/// The guest's question for the gateway's station, a packet.
pub(crate) fn solicitation() -> Vec<u8> {
    let (from, to) = (Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 9), gateway::LINK_LOCAL);
    let message = icmpv6::emit(from, to, ndp::NEIGHBOUR_SOLICITATION, 0, [0; 4], &to.octets());
    ipv6::emit(from, to, ipv6::ICMP, &message)
}

fn read(packet: &[u8]) -> Result<Datagram, DropReason> {
    Datagram::read(packet, Revision::Second).map(|(datagram, _)| datagram)
}

fn repaired(data: &[u8]) -> Vec<u8> {
    let mut copy = data.to_vec();
    testing::repair_header(&mut copy);
    copy
}

/// Packets from the world, as they are and with their header's checksum made right.
pub fn fuzz_inbound(data: &[u8]) {
    for packet in [data, &repaired(data)] {
        let mut nat = nat();
        let view = nat.view();
        let translated = nat.inbound(packet, NODE, AgreedTime(1));
        match translated.dropped {
            None if view.judge(packet) == Err(Discard::FragmentAlone) => assert!(translated.guest.is_empty()),
            None => {
                assert!(view.admits(packet).is_ok(), "what is translated was admitted");
                let [frame] = &translated.guest[..] else {
                    panic!("one packet, one frame")
                };
                let frame = Frame::parse(frame).expect("our own frame");
                let datagram = read(frame.payload).expect("a translated packet is a packet");
                let to_guest = datagram.destination == GUEST || nat.settings.is_external(datagram.destination);
                assert!(to_guest, "{datagram:?}");
            }
            Some(reason) => {
                assert!(translated.guest.is_empty());
                // The view admits errors to forwarded services without looking for their flow.
                assert!(reason == DropReason::NotForwarded || view.admits(packet) == Err(reason));
            }
        }
        assert!(translated.world.is_empty());
        Nat::restore(testing::config(), &nat.save()).expect("what was saved can be restored");
    }
}

/// Frames from the guest: any bytes, and any bytes as a packet to the gateway.
pub fn fuzz_outbound(data: &[u8]) {
    for frame in [data, &testing::from_guest(data), &testing::from_guest(&repaired(data))] {
        let mut nat = nat();
        let translated = nat.outbound(frame, AgreedTime(1));
        for packet in &translated.world {
            let datagram = read(&packet.bytes).expect("a translated packet is a packet");
            assert!(nat.settings.is_external(datagram.source));
        }
        for answer in &translated.guest {
            assert_eq!(
                Frame::parse(answer).expect("our own frame").source,
                testing::GATEWAY_MAC
            );
        }
        assert!(translated.world.len() + translated.guest.len() <= 1);
        Nat::restore(testing::config(), &nat.save()).expect("what was saved can be restored");
    }
}

/// The reader of translatable packets: names and tuples are each other's inverse.
pub fn fuzz_packet(data: &[u8]) {
    for packet in [data, &repaired(data)] {
        if let Some(tuple) = read(packet).ok().and_then(|datagram| datagram.tuple()) {
            assert_eq!(Ends::toward_guest(&tuple).tuple_toward_guest(), tuple);
            assert_eq!(Ends::toward_world(&tuple).tuple_toward_world(), tuple);
        }
    }
}

/// ARP messages, alone and from the guest.
pub fn fuzz_arp(data: &[u8]) {
    if let Ok(arp) = Arp::parse(data) {
        assert_eq!(Arp::parse(&arp.emit()), Ok(arp));
    }
    let (destination, source) = (ethernet::BROADCAST, testing::GUEST_MAC);
    let frame = Frame {
        destination,
        source,
        ethertype: EtherType::ARP,
        payload: data,
    }
    .emit();
    nat().outbound(&frame, AgreedTime(1));
}

/// Neighbour discovery from the guest: any message, as it is and with its checksum made right.
pub fn fuzz_discovery(data: &[u8]) {
    let (from, to) = (Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 9), gateway::LINK_LOCAL);
    let data = &data[..data.len().min(1400)];
    let mut packets = vec![ipv6::emit(from, to, ipv6::ICMP, data)];
    if let Some((&[kind, code, a, b, c, d], body)) = data.split_first_chunk() {
        let message = icmpv6::emit(from, to, kind, code, [a, b, c, d], body);
        packets.push(ipv6::emit(from, to, ipv6::ICMP, &message));
    }
    for packet in packets {
        let translated = nat().outbound(&testing::from_guest(&packet), AgreedTime(1));
        assert!(translated.world.is_empty(), "it stays on its link");
        for answer in translated.guest {
            testing::assert_checksums(Frame::parse(&answer).expect("our own frame").payload);
        }
    }
}

/// DHCP messages, alone and in a packet of the guest.
pub fn fuzz_dhcp(data: &[u8]) {
    let _ = Request::parse(data);
    let data = &data[..data.len().min(1400)];
    let packet = testing::udp(("0.0.0.0".parse().expect("an address"), 68), (GATEWAY, 67), data);
    let translated = nat().outbound(&testing::from_guest(&packet), AgreedTime(1));
    for answer in translated.guest {
        let frame = Frame::parse(&answer).expect("our own frame");
        assert_eq!(checksum::of(&frame.payload[..20]), 0);
        assert!(frame.payload.len() <= crate::config::MTU_BYTES);
    }
}

/// NTP messages, alone and from the guest: an answer is no longer than its question.
pub fn fuzz_ntp(data: &[u8]) {
    if let Ok(message) = ntp::Message::parse(data) {
        assert_eq!(message.emit(), data[..48]);
    }
    let data = &data[..data.len().min(1400)];
    let mut nat = nat();
    let packet = testing::udp((GUEST, 4000), (GATEWAY, ntp::PORT), data);
    let translated = nat.outbound(&testing::from_guest(&packet), AgreedTime(1));
    assert_eq!(translated.time.is_some(), translated.dropped.is_none());
    for ahead_ns in [i64::MIN, 0, i64::MAX] {
        if let Some(request) = &translated.time {
            let answer = nat.answer_time(request, AgreedTime(u64::MAX), ahead_ns);
            testing::assert_checksums(Frame::parse(&answer).expect("our own frame").payload);
            assert!(answer.len() <= testing::from_guest(&packet).len());
        }
    }
}

/// Saved state: any bytes, and any bytes in a proper envelope.
pub fn fuzz_restore(data: &[u8]) {
    let nat = nat();
    let sealed = crate::state::envelope(*b"QNAT", crate::state::VERSION, nat.settings.digest(), data);
    for bytes in [data, &sealed] {
        if let Ok(mut restored) = Nat::restore(testing::config(), bytes) {
            let again = Nat::restore(testing::config(), &restored.save()).expect("restored state can be saved");
            assert_eq!(again.digest(), restored.digest());
            restored.inbound(
                &testing::udp((CLIENT, 1), (SHARED, 53), &[]),
                NODE,
                AgreedTime(u64::MAX),
            );
            restored.outbound(
                &testing::from_guest(&testing::udp((GUEST, 1), (CLIENT, 5), &[])),
                AgreedTime(u64::MAX),
            );
        }
    }
}

/// Frames and saved state of the transparent mode.
pub fn fuzz_l2(data: &[u8]) {
    let mut owners = Owners::new();
    owners.learn(data, NODE);
    owners.owner(data);
    assert_eq!(Owners::restore(&owners.save()), Ok(owners));
    for bytes in [data, &crate::state::envelope(*b"QNL2", 1, [0; 32], data)] {
        if let Ok(mut owners) = Owners::restore(bytes) {
            owners.learn(data, NODE);
            assert!(owners.len() <= crate::l2::STATIONS_MAX);
        }
    }
}
