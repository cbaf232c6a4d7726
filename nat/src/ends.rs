//! The name of a conversation, as one side has it.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::packet::{Opaque, Ports, Tuple, ipv4};

/// Where a packet comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Side {
    /// A client or server outside.
    World,
    /// The guest.
    Guest,
}

/// What a flow carries. Echo flows of both directions are apart, because their identifiers are chosen by different
/// sides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Transport {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// The world asks, the guest replies; the peer's port is the identifier, the local port is 0.
    EchoToGuest,
    /// The guest asks, the world replies; the local port is the identifier, the peer's port is 0.
    EchoToWorld,
    /// The IP protocol of this number. If it has ports, they are the same in both names; otherwise they are 0.
    Other(u8),
}

impl Transport {
    /// Its IP protocol number; for echo that of IPv4, as in a [`Rule`](crate::Rule).
    pub fn protocol(self) -> u8 {
        match self {
            Transport::Tcp => ipv4::TCP,
            Transport::Udp => ipv4::UDP,
            Transport::EchoToGuest | Transport::EchoToWorld => ipv4::ICMP,
            Transport::Other(protocol) => protocol,
        }
    }
}

/// An address and a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Endpoint {
    /// Address.
    pub address: IpAddr,
    /// Port or echo identifier.
    pub port: u16,
}

/// A conversation as one side names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ends {
    /// What it carries.
    pub transport: Transport,
    /// The client or server in the world.
    pub peer: Endpoint,
    /// The guest: by its external address, or by its canonical one; over IPv6 by its own.
    pub local: Endpoint,
}

impl Ends {
    /// The name in a packet that travels towards the guest.
    pub(crate) fn toward_guest(tuple: &Tuple) -> Self {
        let (transport, peer, local) = match tuple.ports {
            Ports::Tcp { source, destination } => (Transport::Tcp, source, destination),
            Ports::Udp { source, destination } => (Transport::Udp, source, destination),
            Ports::EchoRequest { id } => (Transport::EchoToGuest, id, 0),
            Ports::EchoReply { id } => (Transport::EchoToWorld, 0, id),
            Ports::Other(other) => (Transport::Other(other.protocol), other.source, other.destination),
        };
        Self {
            transport,
            peer: Endpoint {
                address: tuple.source,
                port: peer,
            },
            local: Endpoint {
                address: tuple.destination,
                port: local,
            },
        }
    }

    /// The name in a packet that travels towards the world.
    pub(crate) fn toward_world(tuple: &Tuple) -> Self {
        let (transport, local, peer) = match tuple.ports {
            Ports::Tcp { source, destination } => (Transport::Tcp, source, destination),
            Ports::Udp { source, destination } => (Transport::Udp, source, destination),
            Ports::EchoRequest { id } => (Transport::EchoToWorld, id, 0),
            Ports::EchoReply { id } => (Transport::EchoToGuest, 0, id),
            Ports::Other(other) => (Transport::Other(other.protocol), other.source, other.destination),
        };
        Self {
            transport,
            peer: Endpoint {
                address: tuple.destination,
                port: peer,
            },
            local: Endpoint {
                address: tuple.source,
                port: local,
            },
        }
    }

    /// What a packet towards the guest carries under this name.
    pub fn tuple_toward_guest(&self) -> Tuple {
        self.tuple(self.peer, self.local, Transport::EchoToGuest)
    }

    /// What a packet towards the world carries under this name.
    pub fn tuple_toward_world(&self) -> Tuple {
        self.tuple(self.local, self.peer, Transport::EchoToWorld)
    }

    /// `requests`: the kind of echo whose requests go in this direction.
    fn tuple(&self, from: Endpoint, to: Endpoint, requests: Transport) -> Tuple {
        let (source, destination) = (from.port, to.port);
        let ports = match self.transport {
            Transport::Tcp => Ports::Tcp { source, destination },
            Transport::Udp => Ports::Udp { source, destination },
            echo if echo == requests => Ports::EchoRequest { id: source },
            Transport::EchoToGuest | Transport::EchoToWorld => Ports::EchoReply { id: destination },
            Transport::Other(protocol) => Ports::Other(Opaque {
                protocol,
                source,
                destination,
            }),
        };
        Tuple {
            source: from.address,
            destination: to.address,
            ports,
        }
    }
}
