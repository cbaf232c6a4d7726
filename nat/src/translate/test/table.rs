//! Timeouts and room.

use std::net::IpAddr;

use super::*;
use crate::flow::{Class, Transport};
use crate::testing::*;

fn establish(nat: &mut Nat, port: u16, now: AgreedTime) {
    inbound(nat, &tcp((CLIENT, port), (SHARED, 80), "S", 1, 0, &[]), now).unwrap();
    outbound(nat, &tcp((GUEST, 80), (CLIENT, port), "SA", 100, 2, &[]), now).unwrap();
    inbound(nat, &tcp((CLIENT, port), (SHARED, 80), "A", 2, 101, &[]), now).unwrap();
}

/// The last second at which the only flow still lives, if nothing happens after `from`.
fn lives_until(nat: &Nat, from: u64) -> u64 {
    let lives = |second: u64| {
        let mut later = nat.clone();
        later.advance(seconds(second));
        later.flows().count() == 1
    };
    (from..from + 10_000)
        .take_while(|&second| lives(second))
        .last()
        .unwrap()
}

#[test]
fn rfc_5382_req_5_established_tcp_lives_2_h_4_min_and_half_open_4_min() {
    let mut nat = nat();
    inbound(&mut nat, &tcp((CLIENT, 1), (SHARED, 80), "S", 1, 0, &[]), seconds(10)).unwrap();
    assert_eq!(lives_until(&nat, 10), 10 + 240 - 1);
    establish(&mut nat, 1, seconds(20));
    assert_eq!(lives_until(&nat, 20), 20 + 7440 - 1);
    let fin = tcp((CLIENT, 1), (SHARED, 80), "FA", 2, 101, &[]);
    inbound(&mut nat, &fin, seconds(30)).unwrap();
    assert_eq!(lives_until(&nat, 30), 30 + 7440 - 1, "half closed");
    outbound(&mut nat, &tcp((GUEST, 80), (CLIENT, 1), "FA", 101, 3, &[]), seconds(40)).unwrap();
    assert_eq!(lives_until(&nat, 40), 40 + 240 - 1);
}

#[test]
fn rfc_4787_req_5_udp_lives_5_min_from_the_last_packet_of_either_side() {
    let mut nat = nat();
    inbound(&mut nat, &udp((CLIENT, 1), (SHARED, 53), &[]), seconds(0)).unwrap();
    assert_eq!(lives_until(&nat, 0), 299);
    outbound(&mut nat, &udp((GUEST, 53), (CLIENT, 1), &[]), seconds(100)).unwrap();
    assert_eq!(lives_until(&nat, 100), 399);
}

#[test]
fn rfc_5508_req_2_echo_lives_60_s() {
    let mut nat = nat();
    inbound(&mut nat, &echo(CLIENT, SHARED, true, 1, &[]), seconds(0)).unwrap();
    assert_eq!(lives_until(&nat, 0), 59);
    assert_eq!(nat.counters().expired, 0);
    nat.advance(seconds(60));
    assert_eq!(nat.counters().expired, 1);
}

#[test]
fn a_flow_whose_timeout_gets_shorter_expires_by_the_shorter_one() {
    let mut nat = nat();
    establish(&mut nat, 1, seconds(0));
    // Looks through the table and finds nothing due for two hours.
    nat.advance(seconds(1000));
    inbound(
        &mut nat,
        &tcp((CLIENT, 1), (SHARED, 80), "FA", 2, 101, &[]),
        seconds(1000),
    )
    .unwrap();
    outbound(
        &mut nat,
        &tcp((GUEST, 80), (CLIENT, 1), "FA", 101, 3, &[]),
        seconds(1000),
    )
    .unwrap();
    nat.advance(seconds(1240));
    assert_eq!(nat.flows().count(), 0);
}

#[test]
fn time_never_goes_backwards() {
    let mut nat = nat();
    nat.advance(seconds(100));
    inbound(&mut nat, &echo(CLIENT, SHARED, true, 1, &[]), seconds(1)).unwrap();
    assert_eq!(nat.flows().next().unwrap().last, seconds(100));
}

#[test]
fn a_syn_flood_displaces_only_what_is_half_open() {
    let mut nat = nat();
    let flows_max = u64::from(config().flows_max);
    for port in 1..=10 {
        establish(&mut nat, port, seconds(1));
    }
    for port in 100..1100 {
        inbound(&mut nat, &tcp((CLIENT, port), (SHARED, 80), "S", 1, 0, &[]), seconds(2)).unwrap();
        assert!(nat.flows().count() as u64 <= flows_max);
    }
    let established = nat
        .flows()
        .filter(|flow| Class::of(flow) == Class::TcpEstablished)
        .count();
    assert_eq!((established, nat.counters().displaced), (10, 1000 - (flows_max - 10)));
    // The newest are kept.
    assert!(nat.flows().any(|flow| flow.world.peer.port == 1099));
    for port in 11..=16 {
        establish(&mut nat, port, seconds(3));
    }
    // With nothing else left the connection that is idle for longest makes room.
    let idle = |nat: &Nat| {
        nat.flows()
            .any(|flow| flow.world.transport == Transport::Tcp && flow.world.peer.port == 1)
    };
    assert!(idle(&nat));
    inbound(&mut nat, &udp((CLIENT, 1), (SHARED, 53), &[]), seconds(4)).unwrap();
    assert!(!idle(&nat));
    outbound(&mut nat, &udp((GUEST, 1), (CLIENT, 53), &[]), seconds(4)).unwrap();
}

/// One client opens connections and falls silent, as mobile ones do; the guest gives up on them, and he says nothing.
#[test]
fn a_silent_client_does_not_shut_the_others_out() {
    let room = 4096;
    let mut nat = Nat::new(crate::Config {
        flows_max: room,
        ..config()
    })
    .unwrap();
    let honest = IpAddr::from([192, 0, 2, 200]);
    let connect = |nat: &mut Nat, from: End, at: AgreedTime| {
        inbound(nat, &tcp(from, (SHARED, 80), "S", 1, 0, &[]), at).unwrap();
        outbound(nat, &tcp((GUEST, 80), from, "SA", 100, 2, &[]), at).unwrap();
        inbound(nat, &tcp(from, (SHARED, 80), "A", 2, 101, &[]), at).unwrap();
    };
    connect(&mut nat, (honest, 1), seconds(0)); // and is idle from then on
    for at in 1..=u64::from(room) + 100 {
        let port = 1024 + u16::try_from(at).unwrap();
        connect(&mut nat, (CLIENT, port), seconds(at));
        outbound(
            &mut nat,
            &tcp((GUEST, 80), (CLIENT, port), "FA", 101, 2, &[]),
            seconds(at),
        )
        .unwrap();
    }
    let end = seconds(u64::from(room) + 101);
    assert_eq!(nat.flows().count(), room as usize);
    let of_honest = |nat: &Nat| nat.flows().filter(|flow| flow.world.peer.address == honest).count();
    assert_eq!(of_honest(&nat), 1, "who has few connections keeps them");
    connect(&mut nat, (honest, 2), end);
    inbound(&mut nat, &udp((honest, 3), (SHARED, 53), &[]), end).unwrap();
    inbound(&mut nat, &echo(honest, SHARED, true, 4, &[]), end).unwrap();
    outbound(&mut nat, &udp((GUEST, 5), (honest, 53), &[]), end).unwrap();
    assert!(of_honest(&nat) >= 3);
    // What had to go comes back with its next packet.
    let gone = 1025;
    let known = |nat: &Nat| nat.flows().any(|flow| flow.world.peer.port == gone);
    assert!(!known(&nat));
    inbound(&mut nat, &tcp((CLIENT, gone), (SHARED, 80), "A", 2, 101, &[]), end).unwrap();
    assert!(known(&nat));
}

#[test]
fn answered_udp_is_displaced_last_and_the_longest_idle_first() {
    let mut nat = nat();
    for port in 1..=16 {
        inbound(
            &mut nat,
            &udp((CLIENT, port), (SHARED, 53), &[]),
            seconds(u64::from(port)),
        )
        .unwrap();
    }
    outbound(&mut nat, &udp((GUEST, 53), (CLIENT, 1), &[]), seconds(20)).unwrap();
    inbound(&mut nat, &udp((CLIENT, 2), (SHARED, 53), &[]), seconds(20)).unwrap();
    inbound(&mut nat, &udp((CLIENT, 99), (SHARED, 53), &[]), seconds(21)).unwrap();
    let ports: Vec<u16> = nat.flows().map(|flow| flow.world.peer.port).collect();
    assert!(
        ports.contains(&1) && ports.contains(&2) && !ports.contains(&3),
        "{ports:?}"
    );
    let class = |port| nat.flows().find(|flow| flow.world.peer.port == port).map(Class::of);
    assert_eq!(
        (class(1), class(2)),
        (Some(Class::UdpAnswered), Some(Class::UdpUnanswered))
    );
}

#[test]
fn a_client_that_takes_every_name_is_refused_not_searched_for() {
    let mut nat = Nat::new(crate::Config {
        flows_max: 4096,
        ..config()
    })
    .unwrap();
    // Ports of the client as the guest sees them, all those that a collision of port 5 would try.
    inbound(&mut nat, &udp((CLIENT, 5), (SHARED, 53), &[]), seconds(1)).unwrap();
    let first = {
        let mut probe = nat.clone();
        let got = inbound(&mut probe, &udp((CLIENT, 5), (SECOND, 53), &[]), seconds(1)).unwrap();
        u16::from_be_bytes([got[20], got[21]])
    };
    for step in 0..128 {
        let port = 49_152 + (first - 49_152 + step) % 16_384;
        inbound(&mut nat, &udp((CLIENT, port), (SHARED, 53), &[]), seconds(1)).unwrap();
    }
    let packet = udp((CLIENT, 5), (SECOND, 53), &[]);
    assert_eq!(inbound(&mut nat, &packet, seconds(1)), Err(DropReason::TableFull));
}

fn with_room(flows_max: u32) -> Nat {
    Nat::new(crate::Config { flows_max, ..config() }).unwrap()
}

/// Whatever fills the table, 20 questions that overlap get their answers.
#[test]
fn flows_that_wait_for_an_answer_stay() {
    type Filler = fn(&mut Nat, u16);
    let exchange: Filler = |nat, port| {
        inbound(nat, &udp((CLIENT, port), (SHARED, 53), &[]), seconds(1)).unwrap();
        outbound(nat, &udp((GUEST, 53), (CLIENT, port), &[]), seconds(1)).unwrap();
    };
    let flood: Filler = |nat, port| drop(inbound(nat, &udp((CLIENT, port), (SHARED, 53), &[]), seconds(1)));
    let connection: Filler = |nat, port| establish(nat, port, seconds(1));
    let stream: Filler = |nat, port| {
        outbound(nat, &udp((GUEST, 53), (CLIENT, port), &[]), seconds(1)).unwrap();
        inbound(nat, &udp((CLIENT, port), (SHARED, 53), &[]), seconds(1)).unwrap();
        outbound(nat, &udp((GUEST, 53), (CLIENT, port), &[]), seconds(1)).unwrap();
    };
    for fill in [exchange, flood, connection, stream] {
        let mut nat = with_room(64);
        (1000..1100).for_each(|port| fill(&mut nat, port));
        for port in 4000..4020 {
            outbound(&mut nat, &udp((GUEST, port), (CLIENT, 53), &[]), seconds(1)).unwrap();
        }
        (2000..2100).for_each(|port| fill(&mut nat, port));
        for port in 4000..4020 {
            inbound(&mut nat, &udp((CLIENT, 53), (SHARED, port), &[]), seconds(2)).unwrap();
        }
    }
}

#[test]
fn a_busy_resolver_does_not_displace_a_quiet_tunnel() {
    let mut nat = with_room(64);
    let (out, back) = (
        udp((GUEST, 500), (CLIENT, 500), &[]),
        udp((CLIENT, 500), (SHARED, 500), &[]),
    );
    outbound(&mut nat, &out, seconds(1)).unwrap();
    inbound(&mut nat, &back, seconds(1)).unwrap();
    outbound(&mut nat, &out, seconds(1)).unwrap();
    for port in 4000..5000 {
        outbound(&mut nat, &udp((GUEST, port), (CLIENT, 53), &[]), seconds(100)).unwrap();
        if port % 4 > 0 {
            inbound(&mut nat, &udp((CLIENT, 53), (SHARED, port), &[]), seconds(100)).unwrap();
        }
    }
    inbound(&mut nat, &back, seconds(101)).unwrap();
}

#[test]
fn handshakes_that_have_ended_are_not_half_open() {
    type Ending = fn(&mut Nat, End, &[u8]);
    fn answer(nat: &mut Nat, client: End, flags: &str, sequence: u32) {
        outbound(nat, &tcp((GUEST, 80), client, flags, sequence, 2, &[]), seconds(1)).unwrap();
    }
    let endings: [(Ending, bool); 6] = [
        (|nat, client, _| answer(nat, client, "RA", 0), false),
        (
            |nat, client, syn| drop(outbound(nat, &error(GUEST, client.0, 3, 3, syn, 40), seconds(1))),
            false,
        ),
        (
            |nat, client, _| {
                answer(nat, client, "SA", 100);
                inbound(nat, &tcp(client, (SHARED, 80), "R", 2, 0, &[]), seconds(1)).unwrap();
            },
            false,
        ),
        (
            |nat, client, _| {
                [("SA", 100), ("R", 101)]
                    .into_iter()
                    .for_each(|(flags, at)| answer(nat, client, flags, at))
            },
            false,
        ),
        // The guest's reset of a stray acknowledgment leaves its socket as it is.
        (
            |nat, client, _| {
                [("SA", 100), ("R", 7)]
                    .into_iter()
                    .for_each(|(flags, at)| answer(nat, client, flags, at))
            },
            true,
        ),
        (|nat, client, _| answer(nat, client, "SA", 100), true),
    ];
    for (number, (end, is_flood)) in endings.into_iter().enumerate() {
        let mut nat = with_room(65_536);
        for port in 1000..1600 {
            let syn = inbound(&mut nat, &tcp((CLIENT, port), (SHARED, 80), "S", 1, 0, &[]), seconds(1)).unwrap();
            end(&mut nat, (CLIENT, port), &syn);
        }
        assert_eq!(nat.view().is_flooded(), is_flood, "ending {number}");
    }
}

#[test]
fn a_forged_reset_does_not_end_a_handshake_for_good() {
    let mut nat = nat();
    inbound(&mut nat, &tcp((CLIENT, 1), (SHARED, 80), "S", 1, 0, &[]), seconds(1)).unwrap();
    outbound(&mut nat, &tcp((GUEST, 80), (CLIENT, 1), "SA", 100, 2, &[]), seconds(1)).unwrap();
    let mut class_after = |flags, acknowledgment| {
        inbound(
            &mut nat,
            &tcp((CLIENT, 1), (SHARED, 80), flags, 2, acknowledgment, &[]),
            seconds(1),
        )
        .unwrap();
        outbound(&mut nat, &tcp((GUEST, 80), (CLIENT, 1), "A", 101, 2, &[]), seconds(1)).unwrap();
        Class::of(nat.flows().next().unwrap())
    };
    assert_eq!(class_after("R", 0), Class::TcpTransitory);
    assert_eq!(class_after("A", 4_000_000_000), Class::TcpTransitory, "a blind guess");
    assert_eq!(class_after("A", 101), Class::TcpEstablished);
}

#[test]
fn a_forgotten_flow_comes_back_on_its_external_address() {
    let expires = |nat: &mut Nat| drop(nat.advance(seconds(8000)));
    let makes_room = |nat: &mut Nat| (100..200).for_each(|port| establish(nat, port, seconds(2)));
    for forget in [expires, makes_room] as [fn(&mut Nat); 2] {
        let mut nat = nat();
        inbound(&mut nat, &udp((CLIENT, 1), (SECOND, 53), &[]), seconds(1)).unwrap();
        inbound(&mut nat, &tcp((CLIENT, 1), (SECOND, 80), "A", 2, 101, &[]), seconds(1)).unwrap();
        let later = [
            udp((GUEST, 53), (CLIENT, 1), &[]),
            tcp((GUEST, 80), (CLIENT, 1), "A", 101, 2, &[]),
        ];
        later
            .iter()
            .for_each(|packet| drop(outbound(&mut nat, packet, seconds(1))));
        forget(&mut nat);
        assert!(nat.flows().all(|flow| flow.world.local.address == SHARED));
        for packet in later {
            let out = outbound(&mut nat, &packet, seconds(8000)).unwrap();
            assert_eq!((ends(&out.bytes).source, out.by_guest), (SECOND, false));
        }
    }
}
