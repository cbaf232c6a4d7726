//! The frames with which a host tries the path to another host's node.
//!
//! A probe is an ICMP echo request, which a host forwards and filters like any packet of a client. The edge answers it, so it costs no
//! entry of the log. Its data is `quorate?`, the machine's tag, the numbers of the node that is to answer and of the sender's, and a stamp.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, BorrowedFd};

use etherparse::{EtherType, Icmpv4Type, LinkSlice, NetSlice, PacketBuilder, SlicedPacket, TransportSlice};

use crate::mac::Mac;
use crate::{arp, tap};

/// How the data of a probe begins. The tag follows.
pub const MAGIC: [u8; 8] = *b"quorate?";
const MAGIC_AT: usize = 14 + 20 + 8;
/// A bridged node has no IP address, so its probes go to the dummy address of RFC 7600.
pub const NO_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);
/// The length of a probe. ARP is shorter.
const FRAME_BYTES_MAX: usize = 64;
/// Frames taken from a socket at once.
const FRAMES_AT_ONCE: usize = 256;
const CORRESPONDENTS_MAX: usize = 8;

/// Tells the probes of one NIC from those of other NICs and machines.
pub type Tag = [u8; 6];

/// A probe, or its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Probe {
    /// Its sender.
    pub from: (Ipv4Addr, Mac),
    /// Its receiver.
    pub to: (Ipv4Addr, Mac),
    /// Of which NIC.
    pub tag: Tag,
    /// The node that is probed.
    pub node: u16,
    /// The node of the host that probes, and its time.
    pub sent: (u16, u32),
    /// It is the answer.
    pub is_answer: bool,
}

impl Probe {
    /// `None`: `frame` is something else.
    pub fn parse(frame: &[u8]) -> Option<Probe> {
        if frame.len() > FRAME_BYTES_MAX || !frame.get(MAGIC_AT..)?.starts_with(&MAGIC) {
            return None;
        }
        let SlicedPacket {
            link: Some(LinkSlice::Ethernet2(ethernet)),
            net: Some(NetSlice::Ipv4(ip)),
            transport: Some(TransportSlice::Icmpv4(icmp)),
            ..
        } = SlicedPacket::from_ethernet(frame).ok()?
        else {
            return None;
        };
        let is_answer = match icmp.icmp_type() {
            Icmpv4Type::EchoRequest(_) => false,
            Icmpv4Type::EchoReply(_) => true,
            _ => return None,
        };
        let (tag, rest) = icmp.payload().strip_prefix(&MAGIC)?.split_first_chunk()?;
        let [a, b, c, d, stamp @ ..]: [u8; 8] = rest.try_into().ok()?;
        Some(Probe {
            from: (ip.header().source_addr(), Mac(ethernet.source())),
            to: (ip.header().destination_addr(), Mac(ethernet.destination())),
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

    /// As a frame.
    pub fn emit(&self) -> Vec<u8> {
        let ((source, from), (destination, to)) = (self.from, self.to);
        let ip = PacketBuilder::ethernet2(from.0, to.0).ipv4(source.octets(), destination.octets(), 64);
        let icmp = match self.is_answer {
            true => ip.icmpv4_echo_reply(self.node, 0),
            false => ip.icmpv4_echo_request(self.node, 0),
        };
        let [node, sender] = [self.node, self.sent.0].map(u16::to_be_bytes);
        let data = [&MAGIC[..], &self.tag, &node, &sender, &self.sent.1.to_be_bytes()].concat();
        let mut frame = Vec::new();
        icmp.write(&mut frame, &data).expect("a vector takes a short packet");
        frame
    }
}

/// What has come back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// This node has answered a probe.
    Node(u16),
    /// The computer with these addresses has answered ARP.
    Neighbour(Ipv4Addr, Mac),
    /// A router has returned a probe that the host has sent to itself.
    Returned,
}

/// The packet sockets with which a host probes on one interface. They never wait. Opening them needs CAP_NET_RAW.
#[derive(Debug)]
pub struct Sockets {
    own: (Ipv4Addr, Mac),
    tag: Tag,
    icmp: File,
    arp: File,
}

impl Sockets {
    /// Opens the interface with this index, where the host has its `own` addresses.
    ///
    /// # Errors
    /// EPERM without CAP_NET_RAW, ENODEV if the interface is gone.
    pub fn open(index: u32, own: (Ipv4Addr, Mac), tag: Tag) -> io::Result<Sockets> {
        Sockets::open_for(EtherType::IPV4.0, index, own, tag)
    }

    /// The same for probes that the host sends to itself through a router. Their answers are seen as they leave the interface.
    ///
    /// # Errors
    /// See [`Sockets::open`].
    pub fn open_both_ways(index: u32, own: (Ipv4Addr, Mac), tag: Tag) -> io::Result<Sockets> {
        Sockets::open_for(libc::ETH_P_ALL as u16, index, own, tag)
    }

    fn open_for(ethertype: u16, index: u32, own: (Ipv4Addr, Mac), tag: Tag) -> io::Result<Sockets> {
        let data: Vec<(u32, u8)> = (MAGIC_AT as u32..).zip(MAGIC.into_iter().chain(tag)).collect();
        let is_reply = [(14 + 7, 2)];
        Ok(Sockets {
            own,
            tag,
            icmp: tap::matching_socket(index, ethertype, &data)?,
            arp: tap::matching_socket(index, EtherType::ARP.0, &is_reply)?,
        })
    }

    /// What to wait for.
    pub fn descriptors(&self) -> [BorrowedFd<'_>; 2] {
        [self.icmp.as_fd(), self.arp.as_fd()]
    }

    /// Probes `node` at the addresses `to`. A probe that cannot be sent is lost like any other.
    pub fn probe(&self, node: u16, to: (Ipv4Addr, Mac), sent: (u16, u32)) {
        let probe = Probe {
            from: self.own,
            to,
            tag: self.tag,
            node,
            sent,
            is_answer: false,
        };
        let _ = (&self.icmp).write(&probe.emit());
    }

    /// Asks who has `address`.
    pub fn ask(&self, address: Ipv4Addr) {
        let _ = (&self.arp).write(&arp::request(address, self.own));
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
        let is_arp = frame.starts_with(&self.own.1.0) && frame.get(12..14)? == EtherType::ARP.0.to_be_bytes();
        let mac = Mac(*frame.get(14 + 8..)?.first_chunk()?);
        is_arp.then_some(Answer::Neighbour(address_at(frame, 14 + 14)?, mac))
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

    const PROBE: Probe = Probe {
        from: (Ipv4Addr::new(192, 0, 2, 1), Mac([2, 0, 0, 0, 0, 1])),
        to: (Ipv4Addr::new(192, 0, 2, 50), Mac([2, 0, 0, 0, 0, 2])),
        tag: *b"abcdef",
        node: 258,
        sent: (3, 0x0405_0607),
        is_answer: false,
    };

    #[test]
    fn a_probe_and_its_answer_are_read_whole_and_never_in_part() {
        for probe in [PROBE, PROBE.answer()] {
            let frame = probe.emit();
            assert!((0..frame.len()).all(|cut| Probe::parse(&frame[..cut]).is_none()));
            assert_eq!(Probe::parse(&frame), Some(probe));
        }
    }

    #[test]
    fn the_last_correspondents_are_kept_once_each() {
        let mut correspondents = Correspondents::default();
        for host in (1..=20).chain([15]) {
            let to = (Ipv4Addr::new(192, 0, 2, host), PROBE.to.1);
            correspondents.note_frame(&Probe { to, ..PROBE }.emit());
        }
        correspondents.note_frame(&arp::request(Ipv4Addr::new(192, 0, 2, 99), PROBE.from));
        correspondents.note_frame(&arp::request(Ipv4Addr::BROADCAST, PROBE.from));
        for own in [arp::probe, arp::announcement] {
            correspondents.note_frame(&own(PROBE.from.0, PROBE.from.1));
        }
        let hosts: Vec<u8> = correspondents.addresses().map(|it| it.octets()[3]).collect();
        assert_eq!(hosts, [99, 15, 20, 19, 18, 17, 16, 14]);
    }
}
