//! The packets with which `quorate drill` asks the guest for a sign of life, and the socket on which it hears the answers.
//!
//! That is a packet socket, because the host's firewall and `rp_filter` may not expect the guest's address from another host.

use std::fs::File;
use std::io;
use std::net::IpAddr;

use etherparse::{EtherType, IpNumber, PacketBuilder};

use crate::tap;

const IP_AT: u32 = 14;
const ALL_INTERFACES: u32 = 0;
const TIME_TO_LIVE: u8 = 64;

/// An echo request, or a SYN.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ping {
    /// The guest's address.
    pub to: IpAddr,
    /// Its TCP port. `None`: ICMP.
    pub port: Option<u16>,
    /// The client's port, or the identifier of its echo requests.
    pub id: u16,
}

impl Ping {
    /// The IP packets of one ping. A reset goes before each SYN, so no program of the guest gets a connection, and none piles up.
    pub fn packets(self, from: IpAddr, number: u16) -> Vec<Vec<u8>> {
        let ip = || match (from, self.to) {
            (IpAddr::V4(from), IpAddr::V4(to)) => PacketBuilder::ipv4(from.octets(), to.octets(), TIME_TO_LIVE),
            (IpAddr::V6(from), IpAddr::V6(to)) => PacketBuilder::ipv6(from.octets(), to.octets(), TIME_TO_LIVE),
            _ => unreachable!("the kernel has chosen the source for this destination"),
        };
        let (mut reset, mut ping) = (Vec::new(), Vec::new());
        let written = match self.port {
            None if from.is_ipv6() => ip()
                .icmpv6_echo_request(self.id, number)
                .write(&mut ping, b"quorate drill"),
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
        let (ethertype, icmp, source, [protocol_at, source_at, payload_at]) = match self.to {
            IpAddr::V4(to) => (EtherType::IPV4, IpNumber::ICMP, to.octets().to_vec(), [9, 12, 20]),
            IpAddr::V6(to) => (EtherType::IPV6, IpNumber::IPV6_ICMP, to.octets().to_vec(), [6, 8, 40]),
        };
        let (protocol, id_at) = self
            .port
            .map_or((icmp, payload_at + 4), |_| (IpNumber::TCP, payload_at + 2));
        let bytes = (source_at..)
            .zip(source)
            .chain((id_at..).zip(self.id.to_be_bytes()))
            .chain([(protocol_at, protocol.0)]);
        tap::matching_socket(
            ALL_INTERFACES,
            ethertype.0,
            &Vec::from_iter(bytes.map(|(at, byte)| (IP_AT + at, byte))),
        )
    }
}
