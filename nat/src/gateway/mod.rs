//! The router that the guest sees on its link. It answers ARP, DHCP, neighbour discovery, ping and NTP itself, using only
//! the settings and the log.
//!
//! It has no state and no neighbour table, because the guest is the only station on its link. So a guest configures itself
//! from agreed facts and never sees a host (rule 9 of ARCHITECTURE.md).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use etherparse::EtherType;

use crate::contract::MTU_BYTES;
use crate::packet::ethernet::Frame;
use crate::packet::{Datagram, Payload, checksum, icmp, icmpv6, ipv4, ipv6};
use crate::{AgreedTime, Config, DropReason};

mod arp;
mod dhcp;
mod discovery;
mod ntp;

pub use ntp::TimeRequest;

/// The code of "destination unreachable" for a packet that may not be cut (RFC 1191).
const FRAGMENTATION_NEEDED: u8 = 4;

/// The gateway's IPv6 address. A link-local address is enough: hosts identify their router by it (RFC 4861 section 6.3.4),
/// so the whole prefix belongs to the guest.
pub const LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);

/// A frame for the guest, or silence.
pub type Answer = Result<Option<Vec<u8>>, DropReason>;

/// See the module's documentation.
#[derive(Debug, Clone)]
pub struct Gateway {
    address: Ipv4Addr,
    mac: [u8; 6],
    guest: ipnetwork::Ipv4Network,
    guest_mac: [u8; 6],
    prefix: Option<ipnetwork::Ipv6Network>,
    dns: Vec<IpAddr>,
    mtu_bytes: u16,
}

impl Gateway {
    /// The gateway of a checked configuration.
    pub fn new(config: &Config) -> Self {
        Self {
            address: config.gateway,
            mac: config.gateway_mac,
            guest: config.guest,
            guest_mac: config.guest_mac,
            prefix: config.prefix,
            dns: config.dns.clone(),
            mtu_bytes: MTU_BYTES as u16,
        }
    }

    /// The same, but it tells the guest of this MTU.
    #[must_use]
    pub(crate) fn with_mtu(self, mtu_bytes: u16) -> Self {
        Self { mtu_bytes, ..self }
    }

    /// This address is its own.
    pub fn has(&self, address: IpAddr) -> bool {
        address == self.address || address == LINK_LOCAL && self.prefix.is_some()
    }

    /// Answers an ARP message.
    pub(crate) fn answer_arp(&self, message: &[u8]) -> Answer {
        arp::answer(self, message)
    }

    /// Answers a DHCP message; `None` if the UDP packet is not one.
    pub(crate) fn answer_dhcp(&self, header: &ipv4::Header, packet: &[u8]) -> Option<Answer> {
        dhcp::answer(self, header, packet)
    }

    /// Answers neighbour discovery; `None` if the IPv6 packet is something else.
    pub(crate) fn answer_discovery(&self, header: &ipv6::Header, packet: &[u8]) -> Option<Answer> {
        discovery::answer(self, header, packet)
    }

    /// Tells everybody on the link, which is the guest, of router and prefix. Nothing without IPv6.
    pub fn advertisement(&self) -> Option<Vec<u8>> {
        discovery::advertisement(self, discovery::ALL_NODES)
    }

    /// Takes a question for the time, sent from `port` to the gateway's own address at `now`.
    pub(crate) fn take_time_request(
        &self,
        datagram: &Datagram,
        packet: &[u8],
        port: u16,
        now: AgreedTime,
    ) -> Result<TimeRequest, DropReason> {
        ntp::request(datagram, packet, port, now)
    }

    /// The answer to such a question, a frame that enters the guest at `now`; real time is then `ahead_ns` ahead.
    pub fn answer_time(&self, request: &TimeRequest, now: AgreedTime, ahead_ns: i64) -> Vec<u8> {
        ntp::answer(self, request, now, ahead_ns)
    }

    /// Answers any other packet for the gateway's own address: echo requests only (RFC 1122 section 3.2.2.6, RFC 4443
    /// section 4.2).
    pub(crate) fn answer_icmp(&self, datagram: &Datagram, packet: &[u8]) -> Answer {
        let Payload::Echo { request: true, .. } = datagram.payload else {
            return Err(DropReason::NotForwarded);
        };
        let message = &packet[datagram.header_len..datagram.len];
        let sum = match (datagram.source, datagram.destination) {
            (IpAddr::V4(_), _) => checksum::of(message),
            (from, to) => checksum::with_pseudo_header(from, to, ipv6::ICMP, message),
        };
        if sum != 0 {
            return Err(DropReason::Malformed);
        }
        let (header, data) = message
            .split_first_chunk::<{ icmp::HEADER_BYTES }>()
            .ok_or(DropReason::Malformed)?;
        let rest = [header[4], header[5], header[6], header[7]];
        let kinds = (icmp::ECHO_REPLY, icmpv6::ECHO_REPLY);
        Ok(Some(self.icmp(datagram.source, kinds, rest, data)))
    }

    /// Tells the guest that the hop limit of its packet is used up. No error is sent about an ICMP error (RFC 1122 section
    /// 3.2.2).
    pub(crate) fn time_exceeded(&self, datagram: &Datagram, packet: &[u8]) -> Option<Vec<u8>> {
        let kinds = [(icmp::TIME_EXCEEDED, 0), (icmpv6::TIME_EXCEEDED, 0)];
        self.error(datagram, packet, kinds, [0; 4])
    }

    /// Tells the guest that its packet is longer than the MTU (RFC 1191, RFC 8201).
    pub(crate) fn too_big(&self, datagram: &Datagram, packet: &[u8]) -> Option<Vec<u8>> {
        let kinds = [(icmp::UNREACHABLE, FRAGMENTATION_NEEDED), (icmpv6::PACKET_TOO_BIG, 0)];
        self.error(datagram, packet, kinds, u32::from(self.mtu_bytes).to_be_bytes())
    }

    /// `kinds`: type and code in ICMP, and in ICMPv6.
    fn error(&self, datagram: &Datagram, packet: &[u8], kinds: [(u8, u8); 2], rest: [u8; 4]) -> Option<Vec<u8>> {
        if matches!(datagram.payload, Payload::Error(_) | Payload::Rest) {
            return None;
        }
        let (from, kind) = match datagram.source {
            IpAddr::V4(_) => (self.address.into(), kinds[0]),
            IpAddr::V6(_) => (LINK_LOCAL.into(), kinds[1]),
        };
        Some(self.frame(&icmp::error_about(datagram, packet, from, kind, rest)))
    }

    /// A message of code 0 to the guest's address `to`; its type is the first of `kinds` in ICMP, the second in ICMPv6.
    fn icmp(&self, to: IpAddr, kinds: (u8, u8), rest: [u8; 4], body: &[u8]) -> Vec<u8> {
        let packet = match to {
            IpAddr::V4(to) => ipv4::emit(self.address, to, ipv4::ICMP, &icmp::emit(kinds.0, 0, rest, body)),
            IpAddr::V6(to) => {
                let message = icmpv6::emit(LINK_LOCAL, to, kinds.1, 0, rest, body);
                ipv6::emit(LINK_LOCAL, to, ipv6::ICMP, &message)
            }
        };
        self.frame(&packet)
    }

    /// A packet of the gateway's own, to the guest's station.
    fn frame(&self, packet: &[u8]) -> Vec<u8> {
        let is_ipv6 = packet[0] >> 4 == 6;
        let ethertype = if is_ipv6 { EtherType::IPV6 } else { EtherType::IPV4 };
        self.frame_to(self.guest_mac, ethertype, packet)
    }

    fn frame_to(&self, destination: [u8; 6], ethertype: EtherType, payload: &[u8]) -> Vec<u8> {
        Frame {
            destination,
            source: self.mac,
            ethertype,
            payload,
        }
        .emit()
    }
}

#[cfg(test)]
mod test;
