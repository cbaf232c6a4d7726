//! The conversations of one seed: every dialogue on every path, and the cases that need a path of their own.
//!
//! Each has its own peer and ephemeral port, so they can be interleaved freely. The ports are those of `network`.

use std::net::IpAddr;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::compare::{Difference, Expect};
use crate::network::{Family, Side};
use crate::script::Role::{Client, Server};
use crate::script::{ACK, Chunk, Conversation, FIN, Order, RST, SYN, Script};
use crate::wire::{Checksum, ESP, GRE, ICMP, L2TP, SCTP, TCP, UDP};

/// Data that fits into one packet, and data that needs several.
const SMALL: std::ops::Range<usize> = 1..1400;
const LARGE: std::ops::Range<usize> = 1500..4500;

/// A protocol that no rule forwards (RFC 3692).
const EXPERIMENTAL: u8 = 253;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Path {
    /// The world calls the guest.
    Inbound,
    /// The guest calls the world.
    Outbound,
    /// The guest calls one of its external addresses.
    Hairpin,
}

type Dialogue = fn(&mut Script);

/// These run on each path, with each of their protocols.
const DIALOGUES: &[(&str, &[u8], Dialogue)] = &[
    ("close", &[TCP], close),
    ("half-close", &[TCP], half_close),
    ("reset", &[TCP], reset),
    ("resets during the handshake", &[TCP], handshake_resets),
    ("reused ports", &[TCP], reused_ports),
    ("exchange", &[UDP, ICMP, ESP, GRE, L2TP], exchange),
    ("association", &[SCTP], association),
    ("ICMP errors", &[TCP, UDP, ICMP, ESP], errors),
    ("fragments", &[TCP, UDP, ICMP, ESP], fragments),
];

/// These open their own flows.
const CASES: &[(&str, Dialogue)] = &[
    ("every forwarded port", every_forwarded_port),
    ("every kind of source port", every_source_port),
    ("refused by the rules", refused),
    ("strangers to a flow", unknown_sources),
    ("wrong source address", wrong_source),
    ("one client port, two destinations", inbound_collision),
    ("two guest ports, one external port", outbound_collision),
    ("one peer, two external addresses", second_address),
    ("source port that a rule maps", reserved_port),
    ("hairpin and the rules", hairpin_rules),
    ("large datagrams", large_datagrams),
    ("simultaneous open", simultaneous_open),
    ("hole punching", hole_punching),
    ("invalid segments", invalid_segments),
    ("checksums", checksums),
    ("lost fragment", lost_fragment),
    ("identification reused", reused_identification),
    ("identification reused by another flow", identification_of_another_flow),
    ("protocol without a rule", protocol_without_rule),
];

pub fn all(random: &mut StdRng, family: &Family) -> Vec<Conversation> {
    let mut conversations = Vec::new();
    let mut add = |name: String, write: &dyn Fn(&mut Script)| {
        let number = u8::try_from(conversations.len() + 1).expect("a /24 has a peer for each");
        let mut script = Script::new(random, family, number);
        write(&mut script);
        script.conversation.name = format!("{name}, IPv{}", if family.is_ipv4() { 4 } else { 6 });
        conversations.push(script.conversation);
    };
    for &(name, protocols, dialogue) in DIALOGUES {
        for &protocol in protocols {
            // A routed address is the guest's own, so packets to it never reach the NAT. Without ports, the two ends of a
            // hairpinned flow cannot be told apart.
            let has_hairpin = !family.is_routed && matches!(protocol, TCP | UDP | ICMP);
            let paths = [Path::Inbound, Path::Outbound, Path::Hairpin];
            for path in paths.into_iter().filter(|&path| has_hairpin || path != Path::Hairpin) {
                add(format!("{name}, protocol {protocol}, {path:?}"), &|script| {
                    open(script, path, protocol);
                    dialogue(script);
                });
            }
        }
    }
    for (name, case) in CASES {
        add((*name).to_owned(), case);
    }
    conversations.retain(|conversation| !conversation.steps.is_empty());
    conversations
}

/// The peer's address and its port, which is also the guest's ephemeral port.
fn peer(script: &Script) -> (IpAddr, u16) {
    let port = 20_000 + 100 * u16::from(script.number);
    (script.family.peer(true, script.number), port)
}

/// The external addresses and ports that are forwarded. The last of several requires the allowed network.
fn services(script: &mut Script, protocol: u8) -> Vec<(IpAddr, u16)> {
    let (any, bound) = (script.pick(&script.family.external), script.family.bound);
    let mapped = script.random.random_range(5000..=5009);
    match protocol {
        TCP => vec![(any, 80), (any, 2222), (bound, 443), (any, 25)],
        UDP => vec![(any, 53), (any, mapped), (bound, 4500), (any, 161)],
        ICMP => vec![(bound, 0), (any, 0)],
        _ => vec![(any, 2905)],
    }
}

/// Source ports of the guest: ephemeral, forwarded as they are, mapped, bound to an address, and restricted to a network.
fn source_ports(script: &mut Script, protocol: u8) -> Vec<u16> {
    let (_, ephemeral) = peer(script);
    match protocol {
        TCP => vec![ephemeral, 80, 22, 443, 25],
        UDP => vec![ephemeral, 53, script.random.random_range(6000..=6009), 500, 161],
        _ => vec![ephemeral],
    }
}

fn open(script: &mut Script, path: Path, protocol: u8) {
    let (peer, guest) = (peer(script), script.pick(&script.family.guest));
    match path {
        Path::Inbound => {
            let services = services(script, protocol);
            let service = script.pick(&services);
            script.open(Side::World, protocol, peer, service);
        }
        Path::Outbound => {
            let ports = source_ports(script, protocol);
            let any = script.pick(&ports);
            let port = script.pick(&[any, peer.1]);
            script.open(Side::Guest, protocol, (guest, port), (peer.0, 7000));
        }
        Path::Hairpin => {
            let services = services(script, protocol);
            let service = script.pick(&services[..services.len() - 1]);
            script.open(Side::Guest, protocol, (guest, peer.1), service);
        }
    }
}

fn open_either_way(script: &mut Script, protocol: u8) {
    let path = script.pick(&[Path::Inbound, Path::Outbound]);
    open(script, path, protocol);
}

/// The client's first datagram.
fn begin(script: &mut Script) {
    match script.client().protocol {
        TCP => script.control(Client, SYN),
        _ => script.data(Client, SMALL),
    };
}

/// The server's answer to [`begin`], and the client's to that.
fn complete(script: &mut Script) {
    match script.client().protocol {
        TCP => script.control(Server, SYN | ACK).control(Client, ACK),
        _ => script.data(Server, SMALL).data(Client, SMALL),
    };
}

fn connect(script: &mut Script) {
    begin(script);
    if script.random.random_bool(0.2) {
        script.repeated();
    }
    complete(script);
}

fn talk(script: &mut Script) {
    for _ in 0..script.random.random_range(1..4) {
        let by = script.any_role();
        script.data(by, SMALL);
        if script.random.random_bool(0.2) {
            script.repeated();
        }
    }
}

fn exchange(script: &mut Script) {
    connect(script);
    talk(script);
}

fn close(script: &mut Script) {
    exchange(script);
    let first = script.any_role();
    script.control(first, FIN | ACK).control(first.other(), FIN | ACK);
    script.control(first, ACK);
}

fn half_close(script: &mut Script) {
    connect(script);
    let first = script.any_role();
    script.segment(first, FIN | ACK, SMALL).control(first.other(), ACK);
    script.data(first.other(), SMALL).control(first, ACK);
    // The last acknowledgment is lost once.
    script.control(first.other(), FIN | ACK).repeated().control(first, ACK);
}

fn reset(script: &mut Script) {
    exchange(script);
    let (by, flags) = (script.any_role(), script.pick(&[RST, RST | ACK]));
    script.control(by, flags);
}

/// A closed port, a port scan and a load balancer's health check, each from the same port as the one before.
fn handshake_resets(script: &mut Script) {
    script.control(Client, SYN).control(Server, RST | ACK);
    for flags in [RST, RST | ACK] {
        script.choose_sequences();
        script.control(Client, SYN).control(Server, SYN | ACK);
        script.control(Client, flags);
    }
    script.choose_sequences();
    exchange(script);
}

fn reused_ports(script: &mut Script) {
    for _ in 0..2 {
        script.pick(&[close as Dialogue, half_close, reset])(script);
        script.choose_sequences();
    }
    exchange(script);
}

/// An SCTP association from INIT to SHUTDOWN COMPLETE (RFC 9260 sections 5.1 and 9.2).
fn association(script: &mut Script) {
    script.sctp_handshake();
    let (small, large) = (script.bytes(200..201), script.bytes(2000..2001));
    script
        .chunk(Client, Chunk::Data, &small)
        .chunk(Server, Chunk::Data, &large);
    script
        .chunk(Client, Chunk::Shutdown, &[0, 0, 0, 1])
        .chunk(Server, Chunk::ShutdownAck, &[]);
    script.chunk(Client, Chunk::ShutdownComplete, &[]);
}

/// Errors about the first packet and about later ones of both ends. The flow survives them (RFC 5508 REQ-6).
fn errors(script: &mut Script) {
    begin(script);
    script.error(Server, 64);
    complete(script);
    for by in [Client, Server] {
        let quoted_bytes = script.pick(&[8, 28, 500]);
        script.data(by, SMALL).error(by.other(), quoted_bytes);
    }
    talk(script);
}

/// Fragments in every order, and errors that quote a first fragment. Without TCP, fragments also open the flow.
fn fragments(script: &mut Script) {
    if script.client().protocol == TCP {
        connect(script);
    }
    let mut orders = [Order::Ascending, Order::Reversed, Order::Shuffled];
    orders.rotate_left(script.random.random_range(0..3));
    for (round, order) in orders.into_iter().enumerate() {
        for by in [Client, Server] {
            let len = if round == 1 { 200..600 } else { LARGE };
            script.data(by, len).fragmented(order);
            if round == 0 {
                let quoted_bytes = script.pick(&[8, 64]);
                script.error(by.other(), quoted_bytes);
            }
        }
    }
}

fn every_forwarded_port(script: &mut Script) {
    for protocol in [TCP, UDP] {
        for (index, service) in (0..).zip(services(script, protocol)) {
            let (_, port) = peer(script);
            let address = script.family.peer(index == 3, script.number);
            script.open(Side::World, protocol, (address, port + index), service);
            connect(script);
        }
    }
}

fn every_source_port(script: &mut Script) {
    for protocol in [TCP, UDP] {
        for (peer_port, port) in (7000..).zip(source_ports(script, protocol)) {
            let (peer, guest) = (
                script.family.peer(false, script.number),
                script.pick(&script.family.guest),
            );
            script.open(Side::Guest, protocol, (guest, port), (peer, peer_port));
            connect(script);
        }
    }
}

fn refused(script: &mut Script) {
    let (family, (allowed, port)) = (script.family, peer(script));
    let (other, any) = (family.peer(false, script.number), script.pick(&family.external));
    // Closed ports, the guest's side of a mapping, and the ports next to a range.
    let closed = [
        (TCP, 81),
        (TCP, 53),
        (TCP, 22),
        (UDP, 80),
        (UDP, 6000),
        (UDP, 4999),
        (UDP, 5010),
    ];
    let mut attempts = closed.map(|(protocol, port)| (protocol, allowed, (any, port))).to_vec();
    attempts.extend([(TCP, 25), (UDP, 161)].map(|(protocol, port)| (protocol, other, (any, port))));
    attempts.push((EXPERIMENTAL, allowed, (any, 0)));
    if family.external[0] != family.bound {
        let unbound = family.external[0];
        attempts.extend([(TCP, allowed, (unbound, 443)), (UDP, allowed, (unbound, 4500))]);
        attempts.push((ICMP, other, (unbound, 0)));
    }
    for (protocol, source, service) in attempts {
        script.open(Side::World, protocol, (source, port), service);
        begin(script);
        script.dropped();
    }
    script.open(Side::World, UDP, (other, port), (any, 161));
    script.data(Client, LARGE).fragmented(Order::Shuffled).dropped();
}

/// Only the address and port that the guest called may answer, and only to the address from which it called.
fn unknown_sources(script: &mut Script) {
    let (family, (peer, port)) = (script.family, peer(script));
    let external = family.external[0];
    script.open(Side::Guest, UDP, (family.guest[0], port), (peer, 7000));
    connect(script);
    let mut attempts = vec![
        ((peer, 7001), external),
        ((family.peer(false, script.number), 7000), external),
    ];
    attempts.extend(family.external.get(1).map(|&second| ((peer, 7000), second)));
    for (source, destination) in attempts {
        script.open(Side::World, UDP, source, (destination, port));
        script.data(Client, SMALL).dropped();
    }
}

fn wrong_source(script: &mut Script) {
    let (peer, port) = peer(script);
    script.open(Side::Guest, UDP, (script.family.router, port), (peer, 7000));
    script.data(Client, SMALL).dropped();
    script.data(Client, LARGE).fragmented(Order::Shuffled).dropped();
}

/// A flow whose server sees another source port in each NAT.
fn connect_from_changed_port(script: &mut Script, difference: Difference) {
    let start = script.conversation.steps.len();
    connect(script);
    script.error(Server, 64);
    let steps = script.conversation.steps[start..].iter_mut();
    for step in steps.filter(|step| step.by == Client) {
        step.expect = Expect::Differs(difference);
    }
}

/// The second of two flows that collide, and then the first again.
fn collide(script: &mut Script) {
    connect_from_changed_port(script, Difference::PortAfterCollision);
    script.flow -= 1;
    script.data(Server, SMALL).data(Client, SMALL);
}

fn inbound_collision(script: &mut Script) {
    let family = script.family;
    for (protocol, port) in [(TCP, 80), (UDP, 53)] {
        script.open(Side::World, protocol, peer(script), (family.external[0], port));
        connect(script);
        if let Some(&second) = family.external.get(1) {
            script.open(Side::World, protocol, peer(script), (second, port));
            if family.is_routed {
                connect(script)
            } else {
                collide(script)
            }
        }
    }
}

/// Port 6009 leaves as 5009. No other conversation sends from 5009, for which Linux would reuse the port chosen here.
fn outbound_collision(script: &mut Script) {
    let guest = script.family.guest[0];
    script.open(Side::Guest, UDP, (guest, 6009), peer(script));
    connect(script);
    script.open(Side::Guest, UDP, (guest, 5009), peer(script));
    collide(script);
}

/// Collisions that we do not resolve by changing a port.
fn second_address(script: &mut Script) {
    let (family, (peer, port)) = (script.family, peer(script));
    if !family.is_ipv4() {
        return;
    }
    let (first, second) = (family.external[0], family.external[2]);
    script.open(Side::Guest, UDP, (family.guest[0], 53), (peer, port));
    begin(script);
    script.open(Side::World, UDP, (peer, port), (second, 53));
    script.data(Client, SMALL).differs(Difference::UnansweredFlowGivesWay);
    script.data(Server, SMALL);

    script.open(Side::World, ESP, (peer, 0), (first, 0));
    connect(script);
    script.open(Side::World, ESP, (peer, 0), (second, 0));
    script.data(Client, SMALL).differs(Difference::PortlessFlowMoves);

    for (port, external) in [(port, first), (port + 1, second)] {
        script.open(Side::World, SCTP, (peer, port), (external, 2905));
        script.sctp_handshake();
    }
    script.flow -= 1;
    script.chunk(Server, Chunk::Data, &[0; 16]);
}

fn reserved_port(script: &mut Script) {
    for (protocol, port) in [(TCP, 2222), (UDP, 5000)] {
        let guest = script.pick(&script.family.guest);
        script.open(Side::Guest, protocol, (guest, port), peer(script));
        connect_from_changed_port(script, Difference::PortReservedByRule);
    }
}

fn hairpin_rules(script: &mut Script) {
    let (family, (_, port)) = (script.family, peer(script));
    if family.is_routed {
        return;
    }
    for (service, difference) in [
        (161, Difference::HairpinFromAnySource),
        (162, Difference::HairpinRefused),
    ] {
        script.open(Side::Guest, UDP, (family.guest[0], port), (family.bound, service));
        script.data(Client, SMALL).differs(difference);
    }
}

fn large_datagrams(script: &mut Script) {
    open_either_way(script, UDP);
    for by in [Client, Server] {
        script.data(by, 16_000..20_000).fragmented(Order::Shuffled);
    }
}

/// RFC 5382 REQ-2.
fn simultaneous_open(script: &mut Script) {
    open(script, Path::Outbound, TCP);
    script.control(Client, SYN).control(Server, SYN);
    for by in [Client, Server] {
        *script.sequence(by) = script.sequence(by).wrapping_sub(1);
        script.control(by, SYN | ACK);
    }
    script.control(Client, ACK);
    talk(script);
}

fn hole_punching(script: &mut Script) {
    let (family, peer) = (script.family, peer(script));
    script.open(Side::World, UDP, peer, (family.external[0], peer.1));
    script.data(Client, SMALL).dropped();
    script.open(Side::Guest, UDP, (family.guest[0], peer.1), peer);
    script.data(Client, SMALL).differs(Difference::EarlyPacket);
    complete(script);
}

fn invalid_segments(script: &mut Script) {
    open_either_way(script, TCP);
    exchange(script);
    let by = script.any_role();
    let next = *script.sequence(by);
    *script.sequence(by) = next.wrapping_add(1 << 30);
    script.data(by, SMALL).differs(Difference::SegmentOutsideWindow);
    *script.sequence(by) = next;
    talk(script);
    for (offset, flags) in (1..).zip([SYN | ACK, FIN | ACK, RST]) {
        let (address, port) = peer(script);
        script.open(Side::World, TCP, (address, port + offset), (script.family.bound, 80));
        script
            .control(Client, flags)
            .differs(Difference::SegmentWithoutConnection);
    }
    // Both pick up a connection in the middle, as after a timeout.
    let (address, port) = peer(script);
    script.open(Side::World, TCP, (address, port + 4), (script.family.bound, 2222));
    script.data(Client, SMALL).data(Server, SMALL);
}

fn checksums(script: &mut Script) {
    open_either_way(script, UDP);
    connect(script);
    for by in [Client, Server] {
        script
            .data(by, SMALL)
            .checksum(Checksum::Wrong)
            .differs(Difference::WrongChecksum);
        if script.family.is_ipv4() {
            script.data(by, SMALL).checksum(Checksum::Absent).error(by.other(), 64);
            script.data(by, LARGE).checksum(Checksum::Absent);
        }
    }
}

fn lost_fragment(script: &mut Script) {
    open_either_way(script, UDP);
    connect(script);
    for by in [Client, Server] {
        script.data(by, LARGE).last().fragments.remove(1);
        script.differs(Difference::IncompleteDatagram);
        script.data(by, LARGE);
    }
}

/// A sender's counter wraps around, so a datagram has the identification of one that is complete.
fn reused_identification(script: &mut Script) {
    open_either_way(script, UDP);
    for order in [Order::Ascending, Order::Reversed, Order::Shuffled] {
        for by in [Client, Server] {
            script.data(by, LARGE).fragmented(order).last().id = Some(7);
        }
    }
}

/// The same, where the second datagram belongs to a flow that leaves from another external address.
fn identification_of_another_flow(script: &mut Script) {
    let (guest, peer) = (script.family.guest[0], peer(script));
    for (port, order) in [(peer.1, Order::Ascending), (500, Order::Reversed)] {
        script.open(Side::Guest, UDP, (guest, port), peer);
        script.data(Client, LARGE).fragmented(order).last().id = Some(7);
    }
}

fn protocol_without_rule(script: &mut Script) {
    open(script, Path::Outbound, EXPERIMENTAL);
    exchange(script);
}
