//! The packets with which `quorate drill` asks the guest for a sign of life, and the socket on which it hears the answers.
//!
//! That is a packet socket, because the host's firewall and `rp_filter` may not expect the guest's address from another host.

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;

use etherparse::{EtherType, IpNumber, PacketBuilder};

use crate::tap;

const IP_AT: u32 = 14;
const PAYLOAD_AT: u32 = IP_AT + 20;
const ALL_INTERFACES: u32 = 0;
const TIME_TO_LIVE: u8 = 64;

/// An echo request, or a SYN.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ping {
    /// The guest's address.
    pub to: Ipv4Addr,
    /// Its TCP port. `None`: ICMP.
    pub port: Option<u16>,
    /// The client's port, or the identifier of its echo requests.
    pub id: u16,
}

impl Ping {
    /// The IP packets of one ping. A reset goes before each SYN, so no program of the guest gets a connection, and none piles up.
    pub fn packets(self, from: Ipv4Addr, number: u16) -> Vec<Vec<u8>> {
        let ip = || PacketBuilder::ipv4(from.octets(), self.to.octets(), TIME_TO_LIVE);
        let (mut reset, mut ping) = (Vec::new(), Vec::new());
        let written = match self.port {
            None => ip()
                .icmpv4_echo_request(self.id, number)
                .write(&mut ping, b"quorate drill"),
            Some(port) => {
                let tcp = |sequence| ip().tcp(self.id, port, sequence, 1024);
                let was_reset = tcp(1).rst().write(&mut reset, &[]);
                was_reset.and(tcp(0).syn().write(&mut ping, &[]))
            }
        };
        written.expect("a vector takes a short packet");
        [reset, ping].into_iter().filter(|it| !it.is_empty()).collect()
    }

    /// A socket that never waits, and has a frame for each answer.
    ///
    /// # Errors
    /// EPERM without CAP_NET_RAW.
    pub fn answers(self) -> io::Result<File> {
        let (protocol, id_at) = match self.port {
            None => (IpNumber::ICMP, PAYLOAD_AT + 4),
            Some(_) => (IpNumber::TCP, PAYLOAD_AT + 2),
        };
        let source = (IP_AT + 12..).zip(self.to.octets());
        let bytes = source.chain((id_at..).zip(self.id.to_be_bytes()));
        let bytes: Vec<(u32, u8)> = bytes.chain([(IP_AT + 9, protocol.0)]).collect();
        tap::matching_socket(ALL_INTERFACES, EtherType::IPV4.0, &bytes)
    }
}
