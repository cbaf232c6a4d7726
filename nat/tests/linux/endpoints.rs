//! The hosts on both sides of one NAT. They send what a script says, to the addresses and ports that they have seen.

use std::collections::BTreeMap;

use crate::compare::{Delivery, Outcome};
use crate::network::{Output, Side};
use crate::script::{Conversation, Message, Role, Socket, Step};
use crate::wire::{self, Checksum, Datagram, ICMP, ICMPV6, Reassembler};

/// A conversation's number, one of its flows, and an end of that.
type Key = (usize, usize, usize);

#[derive(Default)]
pub struct Endpoints {
    /// A server's socket is the reverse of the last datagram that it received.
    servers: BTreeMap<Key, Socket>,
    /// The first packet of the last datagram that an endpoint received.
    received: BTreeMap<Key, Vec<u8>>,
}

/// The packets of one step, and the link on which they are sent.
pub struct Sent {
    pub side: Side,
    pub datagram: Datagram,
    pub packets: Vec<Vec<u8>>,
}

impl Endpoints {
    /// Makes the packets for a step of conversation `number`, with the IP identification that `ids` has for the
    /// sender's side.
    pub fn send(&self, number: usize, conversation: &Conversation, step: &Step, ids: [u16; 2]) -> Sent {
        let key = (number, step.flow, step.by as usize);
        let socket = match step.by {
            Role::Client => conversation.clients[step.flow],
            Role::Server => self.servers[&key],
        };
        let mut datagram = Datagram {
            source: socket.local.ip(),
            destination: socket.remote.ip(),
            protocol: socket.protocol,
            hop_limit: step.hop_limit,
            traffic_class: step.traffic_class,
            payload: Vec::new(),
        };
        match &step.message {
            Message::Transport(payload, checksum) => {
                datagram.payload.clone_from(payload);
                datagram.set_ports(socket.local.port(), socket.remote.port());
                if *checksum != Checksum::Absent {
                    datagram.seal();
                }
                if *checksum == Checksum::Wrong {
                    datagram.payload[payload.len() - 1] ^= 1;
                }
            }
            Message::Error {
                header,
                quoted_bytes,
                router,
            } => {
                let about = &self.received[&key];
                let quoted = &about[..about.len().min(wire::header_bytes(about) + quoted_bytes)];
                datagram.source = router.filter(|_| socket.side == Side::World).unwrap_or(datagram.source);
                datagram.protocol = if datagram.source.is_ipv4() { ICMP } else { ICMPV6 };
                datagram.payload = [header, quoted].concat();
                datagram.seal();
            }
        }
        let id = step.id.unwrap_or(ids[socket.side as usize]);
        let packets = match step.fragments.is_empty() {
            true => vec![datagram.emit(id, 0..datagram.payload.len())],
            false => step
                .fragments
                .iter()
                .map(|part| datagram.emit(id, part.clone()))
                .collect(),
        };
        let side = socket.side;
        Sent {
            side,
            datagram,
            packets,
        }
    }

    /// Takes the packets that the NAT emitted during a step, and returns the datagrams that they complete. The first of
    /// these is for the other end of the step's flow.
    pub fn receive(&mut self, number: usize, step: &Step, outputs: &[Output]) -> Outcome {
        let key = (number, step.flow, step.by.other() as usize);
        let mut reassemblers: [Reassembler; 2] = Default::default();
        let mut deliveries = Vec::new();
        for (side, packet) in outputs {
            let Some((datagram, first)) = reassemblers[*side as usize].push(packet.clone()) else {
                continue;
            };
            if deliveries.is_empty() && !datagram.is_error() {
                self.received.insert(key, first);
                if step.by == Role::Client {
                    self.servers.insert(key, accept(*side, &datagram));
                }
            }
            deliveries.push(Delivery::new(*side, datagram));
        }
        Outcome {
            deliveries,
            stray_fragments: reassemblers.iter().map(Reassembler::left_over).sum(),
        }
    }
}

fn accept(side: Side, datagram: &Datagram) -> Socket {
    let (source_port, destination_port) = datagram.ports();
    Socket {
        side,
        protocol: datagram.protocol,
        local: (datagram.destination, destination_port).into(),
        remote: (datagram.source, source_port).into(),
    }
}
