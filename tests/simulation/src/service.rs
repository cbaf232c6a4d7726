//! What a client reaches: the real translation, and behind it a small TCP service that is part of the toy guest.
//!
//! The service answers each octet with its complement. It speaks TCP (RFC 9293) as far as a client needs it that asks, waits, and
//! never hangs up, repeats what was not acknowledged, and is plain data, so that it can be replicated and saved.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use etherparse::{NetSlice, PacketBuilder, SlicedPacket, TcpHeader, TcpOptionElement, TcpSlice, TransportSlice};
use nat::{Config, Forward, Nat, Protocol};
use quorate_guest::state::{Effect, Output};
use quorate_protocol::log::{AgreedTime, NodeId};
use serde::{Deserialize, Serialize};

use crate::dice::MS;

/// Where the world finds it.
pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);
pub const PORT: u16 = 7;

const GUEST: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 15);
const GUEST_MAC: [u8; 6] = [0x52, 0x54, 0, 0, 0, 1];
const GATEWAY_MAC: [u8; 6] = [0x52, 0x54, 0, 0, 0, 2];
/// Number of the first octet it sends: that of its SYN.
const FIRST: u32 = 1_000;
const SEGMENT_BYTES: usize = 1_000;
const WINDOW_BYTES: u16 = 8_192;
/// Linux repeats after so long at least, and waits twice as long each time.
const TIMEOUT_NS: u64 = 200 * MS;

/// Who has connected: address and port.
type Peer = (Ipv4Addr, u16);

#[derive(Clone, Serialize, Deserialize)]
struct Connection {
    /// Number of the next octet from the client.
    expected: u32,
    /// Number of the first octet that the client has not acknowledged, and those that were sent from there on.
    unacknowledged: u32,
    sent: Vec<u8>,
    time_limit_ns: u64,
    repeat_at: Option<AgreedTime>,
}

/// Translation and service.
#[derive(Clone)]
pub struct Network {
    nat: Nat,
    connections: BTreeMap<Peer, Connection>,
}

fn config() -> Config {
    Config {
        guest: "10.0.2.15/24".parse().expect("a network"),
        guest_mac: GUEST_MAC,
        gateway: [10, 0, 2, 2].into(),
        gateway_mac: GATEWAY_MAC,
        external: vec![ADDRESS],
        prefix: None,
        forward: vec![Forward {
            protocol: Protocol::Tcp,
            ports: (PORT, PORT),
        }],
        dns: vec![],
        flows_max: 16,
    }
}

impl Network {
    pub fn new() -> Network {
        Network {
            nat: Nat::new(config()).expect("settings that fit"),
            connections: BTreeMap::new(),
        }
    }

    pub fn save(&self) -> Vec<u8> {
        postcard::to_stdvec(&(self.nat.save(), &self.connections)).expect("plain data")
    }

    /// `None`: these bytes are none.
    pub fn restore(bytes: &[u8]) -> Option<Network> {
        let (nat, connections): (Vec<u8>, _) = postcard::from_bytes(bytes).ok()?;
        let nat = Nat::restore(config(), &nat).ok()?;
        Some(Network { nat, connections })
    }

    pub fn advance(&mut self, now: AgreedTime) {
        self.nat.advance(nat::AgreedTime(now.0));
    }

    /// A packet from the world, which came in at `origin`.
    pub fn let_in(&mut self, packet: &[u8], origin: NodeId, now: AgreedTime, effects: &mut Vec<Effect>) {
        let done = self.nat.inbound(packet, nat::NodeId(origin.0), nat::AgreedTime(now.0));
        let acknowledged = done.acknowledged;
        effects.extend(acknowledged.map(|(flow, number)| Effect::Acknowledged { nic: 0, flow, number }));
        effects.extend(done.moved.map(|flow| Effect::Moved {
            nic: 0,
            flow,
            node: origin,
        }));
        for frame in done.guest {
            let answers = self.receive(&frame, now);
            self.let_out(answers, now, effects);
        }
    }

    /// What is to be repeated by `now`.
    pub fn wake(&mut self, now: AgreedTime, effects: &mut Vec<Effect>) {
        let mut repeated = Vec::new();
        for (peer, connection) in &mut self.connections {
            if connection.repeat_at.is_some_and(|at| at <= now) {
                connection.time_limit_ns *= 2;
                connection.repeat_at = Some(AgreedTime(now.0 + connection.time_limit_ns));
                repeated.push(connection.segments(*peer, 0).swap_remove(0));
            }
        }
        self.let_out(repeated, now, effects);
    }

    /// When [`Network::wake`] has something to do.
    pub fn next_timer(&self) -> Option<AgreedTime> {
        self.connections
            .values()
            .filter_map(|connection| connection.repeat_at)
            .min()
    }

    fn let_out(&mut self, frames: Vec<Vec<u8>>, now: AgreedTime, effects: &mut Vec<Effect>) {
        for frame in frames {
            let done = self.nat.outbound(&frame, nat::AgreedTime(now.0));
            effects.extend(done.world.into_iter().map(|packet| Effect::Emit(Output::of(0, packet))));
        }
    }

    /// A frame for the guest; what it answers.
    fn receive(&mut self, frame: &[u8], now: AgreedTime) -> Vec<Vec<u8>> {
        let Ok(packet) = SlicedPacket::from_ethernet(frame) else {
            return vec![];
        };
        let (Some(NetSlice::Ipv4(ip)), Some(TransportSlice::Tcp(tcp))) = (&packet.net, &packet.transport) else {
            return vec![];
        };
        let peer = (ip.header().source_addr(), tcp.source_port());
        if tcp.rst() {
            self.connections.remove(&peer);
            return vec![];
        }
        if tcp.syn() {
            let expected = tcp.sequence_number().wrapping_add(1);
            self.connections.entry(peer).or_insert(Connection {
                expected,
                unacknowledged: FIRST + 1,
                sent: Vec::new(),
                time_limit_ns: TIMEOUT_NS,
                repeat_at: None,
            });
            let mut header = TcpHeader::new(PORT, peer.1, FIRST, WINDOW_BYTES);
            (header.syn, header.ack, header.acknowledgment_number) = (true, true, expected);
            let largest = TcpOptionElement::MaximumSegmentSize(SEGMENT_BYTES as u16);
            header.set_options(&[largest]).expect("there is room for one");
            return vec![frame_to(peer, header, &[])];
        }
        match self.connections.get_mut(&peer) {
            Some(connection) => connection.receive(peer, tcp, now),
            None => {
                let mut header = TcpHeader::new(PORT, peer.1, tcp.acknowledgment_number(), 0);
                header.rst = true;
                vec![frame_to(peer, header, &[])]
            }
        }
    }
}

impl Connection {
    fn receive(&mut self, peer: Peer, tcp: &TcpSlice, now: AgreedTime) -> Vec<Vec<u8>> {
        let arrived = tcp.acknowledgment_number().wrapping_sub(self.unacknowledged) as usize;
        if (1..=self.sent.len()).contains(&arrived) {
            self.sent.drain(..arrived);
            self.unacknowledged = tcp.acknowledgment_number();
            self.time_limit_ns = TIMEOUT_NS;
            self.repeat_at = None;
        }
        let known = self.expected.wrapping_sub(tcp.sequence_number()) as usize;
        let new = tcp.payload().get(known..).unwrap_or_default();
        let answered = self.sent.len();
        self.expected = self.expected.wrapping_add(new.len() as u32);
        self.sent.extend(new.iter().map(|octet| !octet));
        if !self.sent.is_empty() && self.repeat_at.is_none() {
            self.repeat_at = Some(AgreedTime(now.0 + self.time_limit_ns));
        }
        match (tcp.payload().is_empty(), new.is_empty()) {
            (true, _) => vec![],
            (false, true) => vec![self.segment(peer, answered, &[])],
            (false, false) => self.segments(peer, answered),
        }
    }

    /// What was sent, from an offset on.
    fn segments(&self, peer: Peer, from: usize) -> Vec<Vec<u8>> {
        let parts = self.sent[from..].chunks(SEGMENT_BYTES).enumerate();
        parts
            .map(|(number, octets)| self.segment(peer, from + number * SEGMENT_BYTES, octets))
            .collect()
    }

    fn segment(&self, peer: Peer, from: usize, octets: &[u8]) -> Vec<u8> {
        let number = self.unacknowledged.wrapping_add(from as u32);
        let mut header = TcpHeader::new(PORT, peer.1, number, WINDOW_BYTES);
        (header.ack, header.acknowledgment_number) = (true, self.expected);
        frame_to(peer, header, octets)
    }
}

fn frame_to(peer: Peer, header: TcpHeader, octets: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    PacketBuilder::ethernet2(GUEST_MAC, GATEWAY_MAC)
        .ipv4(GUEST.octets(), peer.0.octets(), 64)
        .tcp_header(header)
        .write(&mut frame, octets)
        .expect("writes to memory");
    frame
}
