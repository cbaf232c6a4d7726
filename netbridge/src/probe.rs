//! The frames with which a host tries the path to another host's node.
//!
//! A probe is an ICMP echo request, which a host forwards and filters like any packet of a client. The edge answers it, so it costs no
//! entry of the log. Its data is `quorate?`, the machine's tag, the numbers of the node that is to answer and of the sender's, and a stamp.
//! Zeroes may follow.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsFd, BorrowedFd};

use etherparse::{
    EtherType, Icmpv4Type, Icmpv6Type, LinkSlice, NetSlice, PacketBuilder, SlicedPacket, TransportSlice, icmpv4, icmpv6,
};

use crate::mac::Mac;
use crate::{arp, tap};

/// How the data of a probe begins. The tag follows.
pub const MAGIC: [u8; 8] = *b"quorate?";
/// With IPv4, and with IPv6.
const MAGIC_AT: [usize; 2] = [14 + 20 + 8, 14 + 40 + 8];
const DATA_BYTES: usize = 22;
/// A bridged node has no IP address, so its probes go to the dummy address of RFC 7600.
pub const NO_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);
const FRAME_BYTES_MAX: usize = 14 + 1500;
/// Frames taken from a socket at once.
const FRAMES_AT_ONCE: usize = 256;
const CORRESPONDENTS_MAX: usize = 8;

/// Tells the probes of one NIC from those of other NICs and machines.
pub type Tag = [u8; 6];

/// A probe, or its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Probe {
    /// Its sender.
    pub from: (IpAddr, Mac),
    /// Its receiver.
    pub to: (IpAddr, Mac),
    /// Of which NIC.
    pub tag: Tag,
    /// The node that is probed.
    pub node: u16,
    /// The node of the host that probes, and its time.
    pub sent: (u16, u32),
    /// It is the answer.
    pub is_answer: bool,
    /// So many zeroes follow its data.
    pub padding: usize,
}

impl Probe {
    /// `None`: `frame` is something else.
    pub fn parse(frame: &[u8]) -> Option<Probe> {
        let is_ipv6 = frame.get(12..14)? == EtherType::IPV6.0.to_be_bytes();
        if frame.len() > FRAME_BYTES_MAX || !frame.get(MAGIC_AT[usize::from(is_ipv6)]..)?.starts_with(&MAGIC) {
            return None;
        }
        let packet = SlicedPacket::from_ethernet(frame).ok()?;
        let LinkSlice::Ethernet2(ethernet) = packet.link? else {
            return None;
        };
        let (from, to, is_answer, data) = match (packet.net?, packet.transport?) {
            (NetSlice::Ipv4(ip), TransportSlice::Icmpv4(icmp)) => {
                let is_answer = matches!(icmp.icmp_type(), Icmpv4Type::EchoReply(_));
                (is_answer || matches!(icmp.icmp_type(), Icmpv4Type::EchoRequest(_))).then_some(())?;
                (
                    ip.header().source().into(),
                    ip.header().destination().into(),
                    is_answer,
                    icmp.payload(),
                )
            }
            (NetSlice::Ipv6(ip), TransportSlice::Icmpv6(icmp)) => {
                let is_answer = matches!(icmp.icmp_type(), Icmpv6Type::EchoReply(_));
                (is_answer || matches!(icmp.icmp_type(), Icmpv6Type::EchoRequest(_))).then_some(())?;
                (
                    ip.header().source().into(),
                    ip.header().destination().into(),
                    is_answer,
                    icmp.payload(),
                )
            }
            _ => return None,
        };
        let (tag, rest) = data.strip_prefix(&MAGIC)?.split_first_chunk()?;
        let (&[a, b, c, d, stamp @ ..], padding) = rest.split_first_chunk::<8>()?;
        Some(Probe {
            from: (from, Mac(ethernet.source())),
            to: (to, Mac(ethernet.destination())),
            padding: padding.len(),
            tag: *tag,
            node: u16::from_be_bytes([a, b]),
            sent: (u16::from_be_bytes([c, d]), u32::from_be_bytes(stamp)),
            is_answer,
        })
    }

    /// Its answer.
    #[must_use]
    pub fn answer(self) -> Probe {
        Probe {
            from: self.to,
            to: self.from,
            is_answer: true,
            ..self
        }
    }

    /// As a frame. It is empty if the addresses are of two families.
    pub fn emit(&self) -> Vec<u8> {
        let ((source, from), (destination, to)) = (self.from, self.to);
        let [node, sender] = [self.node, self.sent.0].map(u16::to_be_bytes);
        let mut data = [&MAGIC[..], &self.tag, &node, &sender, &self.sent.1.to_be_bytes()].concat();
        data.resize(DATA_BYTES + self.padding, 0);
        let (ethernet, mut frame, id) = (
            PacketBuilder::ethernet2(from.0, to.0),
            Vec::new(),
            [node[0], node[1], 0, 0],
        );
        let written = match (source, destination) {
            (IpAddr::V4(from), IpAddr::V4(to)) => {
                let kind = if self.is_answer {
                    icmpv4::TYPE_ECHO_REPLY
                } else {
                    icmpv4::TYPE_ECHO_REQUEST
                };
                ethernet
                    .ipv4(from.octets(), to.octets(), 64)
                    .icmpv4_raw(kind, 0, id)
                    .write(&mut frame, &data)
            }
            (IpAddr::V6(from), IpAddr::V6(to)) => {
                let kind = if self.is_answer {
                    icmpv6::TYPE_ECHO_REPLY
                } else {
                    icmpv6::TYPE_ECHO_REQUEST
                };
                ethernet
                    .ipv6(from.octets(), to.octets(), 64)
                    .icmpv6_raw(kind, 0, id)
                    .write(&mut frame, &data)
            }
            _ => Ok(()),
        };
        written.expect("a vector takes a packet that fits a frame");
        frame
    }
}

/// What has come back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// This node has answered a probe.
    Node(u16),
    /// The computer with these addresses has answered ARP or neighbour discovery.
    Neighbour(IpAddr, Mac),
    /// A router has returned a probe that the host has sent to itself.
    Returned,
}

/// The packet sockets with which a host probes on one interface. They never wait. Opening them needs CAP_NET_RAW.
#[derive(Debug)]
pub struct Sockets {
    own: (IpAddr, Mac),
    tag: Tag,
    icmp: File,
    /// Or neighbour discovery.
    arp: File,
}

impl Sockets {
    /// Opens the interface with this index, where the host has its `own` addresses.
    ///
    /// # Errors
    /// EPERM without CAP_NET_RAW, ENODEV if the interface is gone.
    pub fn open(index: u32, own: (IpAddr, Mac), tag: Tag) -> io::Result<Sockets> {
        let ethertype = if own.0.is_ipv4() {
            EtherType::IPV4
        } else {
            EtherType::IPV6
        };
        Sockets::open_for(ethertype.0, index, own, tag)
    }

    /// The same for probes that the host sends to itself through a router. Their answers are seen as they leave the interface.
    ///
    /// # Errors
    /// See [`Sockets::open`].
    pub fn open_both_ways(index: u32, own: (IpAddr, Mac), tag: Tag) -> io::Result<Sockets> {
        Sockets::open_for(libc::ETH_P_ALL as u16, index, own, tag)
    }

    fn open_for(ethertype: u16, index: u32, own: (IpAddr, Mac), tag: Tag) -> io::Result<Sockets> {
        let data: Vec<(u32, u8)> = (MAGIC_AT[usize::from(own.0.is_ipv6())] as u32..)
            .zip(MAGIC.into_iter().chain(tag))
            .collect();
        let (of_neighbours, is_reply): (_, &[_]) = match own.0 {
            IpAddr::V4(_) => (EtherType::ARP, &[(14 + 7, 2)]),
            IpAddr::V6(_) => (
                EtherType::IPV6,
                &[(14 + 6, 58), (14 + 40, icmpv6::TYPE_NEIGHBOR_ADVERTISEMENT)],
            ),
        };
        Ok(Sockets {
            own,
            tag,
            icmp: tap::matching_socket(index, ethertype, &data)?,
            arp: tap::matching_socket(index, of_neighbours.0, is_reply)?,
        })
    }

    /// What to wait for.
    pub fn descriptors(&self) -> [BorrowedFd<'_>; 2] {
        [self.icmp.as_fd(), self.arp.as_fd()]
    }

    /// Probes `node` at the addresses `to`, with an IP packet of at least so many `bytes`. A probe that cannot be sent is lost.
    pub fn probe(&self, node: u16, to: (IpAddr, Mac), sent: (u16, u32), bytes: usize) {
        let probe = Probe {
            from: self.own,
            to,
            tag: self.tag,
            node,
            sent,
            is_answer: false,
            padding: (14 + bytes)
                .min(FRAME_BYTES_MAX)
                .saturating_sub(MAGIC_AT[usize::from(to.0.is_ipv6())] + DATA_BYTES),
        };
        let _ = (&self.icmp).write(&probe.emit());
    }

    /// Asks who has `address`, if that is of the host's family.
    pub fn ask(&self, address: IpAddr) {
        let _ = (&self.arp).write(&match (address, self.own) {
            (IpAddr::V4(address), (IpAddr::V4(own), mac)) => arp::request(address, (own, mac)),
            (IpAddr::V6(address), (IpAddr::V6(own), mac)) => crate::discovery::solicitation(address, (own, mac)),
            _ => return,
        });
    }

    /// Reads what has arrived.
    pub fn answers(&self) -> Vec<Answer> {
        let (mut buffer, mut answers) = ([0; FRAME_BYTES_MAX], Vec::new());
        for mut socket in [&self.icmp, &self.arp] {
            for _ in 0..FRAMES_AT_ONCE {
                let Ok(length) = socket.read(&mut buffer) else { break };
                answers.extend(self.answer_in(&buffer[..length]));
            }
        }
        answers
    }

    fn answer_in(&self, frame: &[u8]) -> Option<Answer> {
        if let Some(probe) = Probe::parse(frame) {
            let (is_to_host, is_looped) = (probe.to == self.own, probe.node == probe.sent.0);
            return match probe.is_answer {
                true => (is_to_host || is_looped && probe.from.1 == self.own.1).then_some(Answer::Node(probe.node)),
                false => (is_to_host && is_looped).then_some(Answer::Returned),
            };
        }
        let (address, mac_at) = match EtherType(u16::from_be_bytes(*frame.get(12..)?.first_chunk()?)) {
            EtherType::ARP => (address_at(frame, 14 + 14)?.into(), 14 + 8),
            EtherType::IPV6 => (IpAddr::from(*frame.get(14 + 48..)?.first_chunk::<16>()?), 6),
            _ => return None,
        };
        frame
            .starts_with(&self.own.1.0)
            .then_some(Answer::Neighbour(address, Mac(*frame.get(mac_at..)?.first_chunk()?)))
    }
}

/// A packet socket that hears the ARP requests at one interface. It never waits.
#[derive(Debug)]
pub struct Requests(File);

impl Requests {
    /// # Errors
    /// See [`Sockets::open`].
    pub fn open(index: u32) -> io::Result<Requests> {
        let is_request = [(14 + 7, 1)];
        tap::matching_socket(index, EtherType::ARP.0, &is_request).map(Requests)
    }

    /// The computers that have asked for one of these `addresses` since the last call.
    pub fn askers(&self, addresses: &[Ipv4Addr]) -> Vec<Ipv4Addr> {
        let mut buffer = [0; FRAME_BYTES_MAX];
        let next = || {
            let length = (&self.0).read(&mut buffer).ok()?;
            Some([14 + 14, 14 + 24].map(|offset| address_at(&buffer[..length], offset)))
        };
        let asker = |[sender, target]: [Option<Ipv4Addr>; 2]| {
            let is_client = arp::is_host(sender?) && !addresses.contains(&sender?) && addresses.contains(&target?);
            sender.filter(|_| is_client)
        };
        std::iter::from_fn(next)
            .take(FRAMES_AT_ONCE)
            .filter_map(asker)
            .collect()
    }
}

fn address_at(bytes: &[u8], offset: usize) -> Option<Ipv4Addr> {
    bytes.get(offset..)?.first_chunk::<4>().copied().map(Ipv4Addr::from)
}

/// The IPv4 addresses to which the guest has sent last. Those on the segment can show which host is on it.
#[derive(Debug, Default)]
pub(crate) struct Correspondents(VecDeque<Ipv4Addr>);

impl Correspondents {
    /// The guest sends this IP packet.
    pub(crate) fn note_packet(&mut self, packet: &[u8]) {
        self.note(address_at(packet, 16).filter(|_| packet[0] >> 4 == 4));
    }

    /// The guest sends this frame.
    pub(crate) fn note_frame(&mut self, frame: &[u8]) {
        match frame.get(12..) {
            Some([0x08, 0x00, packet @ ..]) => self.note_packet(packet),
            Some([0x08, 0x06, arp @ ..]) => {
                // The guest also asks for its own addresses (RFC 5227), and would answer for them wherever it runs.
                let sender = address_at(arp, 14).filter(|sender| !sender.is_unspecified());
                self.note(address_at(arp, 24).filter(|target| sender.is_some_and(|sender| sender != *target)));
            }
            _ => {}
        }
    }

    fn note(&mut self, address: Option<Ipv4Addr>) {
        if let Some(address) = address.filter(|address| arp::is_host(*address) && self.0.front() != Some(address)) {
            self.0.retain(|other| *other != address);
            self.0.push_front(address);
            self.0.truncate(CORRESPONDENTS_MAX);
        }
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.0.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: (Ipv4Addr, Mac) = (Ipv4Addr::new(192, 0, 2, 1), Mac([2, 0, 0, 0, 0, 1]));
    const PROBE: Probe = Probe {
        padding: 0,
        from: (IpAddr::V4(HOST.0), HOST.1),
        to: (IpAddr::V4(Ipv4Addr::new(192, 0, 2, 50)), Mac([2, 0, 0, 0, 0, 2])),
        tag: *b"abcdef",
        node: 258,
        sent: (3, 0x0405_0607),
        is_answer: false,
    };

    #[test]
    fn a_probe_and_its_answer_are_read_whole_and_never_in_part() {
        let [from, to] = ["2001:db8::1", "2001:db8::50"].map(|it| (it.parse().unwrap(), HOST.1));
        let large = Probe {
            from,
            to,
            padding: 1430,
            ..PROBE
        };
        for probe in [PROBE, PROBE.answer(), large, large.answer()] {
            let frame = probe.emit();
            assert!((0..frame.len()).all(|cut| Probe::parse(&frame[..cut]).is_none()));
            assert_eq!(Probe::parse(&frame), Some(probe));
        }
    }

    #[test]
    fn the_last_correspondents_are_kept_once_each() {
        let mut correspondents = Correspondents::default();
        for host in (1..=20).chain([15]) {
            let to = (Ipv4Addr::new(192, 0, 2, host).into(), PROBE.to.1);
            correspondents.note_frame(&Probe { to, ..PROBE }.emit());
        }
        correspondents.note_frame(&arp::request(Ipv4Addr::new(192, 0, 2, 99), HOST));
        correspondents.note_frame(&arp::request(Ipv4Addr::BROADCAST, HOST));
        for own in [arp::probe, arp::announcement] {
            correspondents.note_frame(&own(HOST.0, HOST.1));
        }
        let hosts: Vec<u8> = correspondents.addresses().map(|it| it.octets()[3]).collect();
        assert_eq!(hosts, [99, 15, 20, 19, 18, 17, 16, 14]);
    }
}
