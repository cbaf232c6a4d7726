//! Decides for every frame from the host: answer it, offer it to the log, or drop it.
//!
//! Each offered frame costs a log entry on every node, so only frames that the guest can use are offered. Two modes:
//! * **routed** (`nat` mode): the edge is a station that owns the external addresses and the IPv6 prefix. It answers ARP and
//!   neighbour discovery for them and offers IP packets, without Ethernet header and padding, that are addressed to them and
//!   that the node's rules admit.
//! * **transparent** (`l2` mode): the guest is the station. Whole frames go on, less what a host must not replicate.
//!
//! Order of the checks, cheapest first: shape, addresses, the node's rules, redundant ACKs, rate limits. A frame that fails
//! only at a rate limit is counted as refused by that limit.
//!
//! Invariant: every frame that is counted is in exactly one of the counters `offered`, `replied` and a drop.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use etherparse::{EtherType, Ethernet2Slice, IpNumber, Ipv4HeaderSlice, Ipv6HeaderSlice};

use crate::arp;
use crate::counters::{Counters, Reason};
use crate::discovery::{self, Owned, Prefix};
use crate::duplicate_ack::{Ack, DuplicateAcks};
use crate::groups::{GroupRates, Groups};
use crate::inside::{Inside, Known};
use crate::limits::{Gate, Limits, Standing};
use crate::mac::Mac;
use crate::neighbours::Neighbours;
use crate::probe::Correspondents;
use crate::speaker::Segment;
use crate::{tso, vlan};

/// The node's rules say this of a frame that it will present again. It is not counted yet.
pub const LATER: &str = "later";

/// What the edge is to the host's segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mode {
    /// A station of its own that owns addresses.
    Routed {
        /// External addresses.
        addresses: Vec<Ipv4Addr>,
        /// The guest's IPv6 network.
        prefix: Option<Prefix>,
        /// The edge's station address: the same or another on each node, but not the kernel's.
        mac: Mac,
        /// The station address of the TAP's other end: the next hop of last resort.
        kernel: Mac,
        /// Drop ACKs that only report a second copy: for `egress = all`.
        drop_duplicate_acks: bool,
    },
    /// The guest's own cable.
    L2 {
        /// The guest's station address.
        guest: Mac,
        /// Let all IPv6 multicast in, and not only what hosts find routers and each other by: services that announce
        /// themselves every few seconds are noise to most guests.
        ipv6_multicast: bool,
        /// Let unicast for other stations in, as a card in promiscuous mode sees it.
        promiscuous: bool,
    },
}

/// What is to be done with a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision<'a> {
    /// Send this frame back.
    Reply(Vec<u8>),
    /// Offer this to the log: an IP packet (routed) or the Ethernet frame (transparent).
    Offer(&'a [u8]),
    /// Nothing; it is counted.
    Drop(Reason),
}

/// Names a source in the rate limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Source {
    Address(Ipv4Addr),
    /// A host of IPv6 has a network of its own, from which it may take an address for each packet (RFC 8981): counted by
    /// address it would have no limit. Hosts that share one with us are told apart by their stations.
    Network(Prefix, Mac),
    Station(Mac),
}

impl Source {
    fn of(address: IpAddr, station: Mac) -> Source {
        match address {
            IpAddr::V4(address) => Source::Address(address),
            IpAddr::V6(address) => Source::Network(Prefix::of(address), station),
        }
    }

    /// What it shares with others of the same owner: the first bytes of its address (a site has 48 bits in IPv6, RFC 6177).
    fn network(self) -> [u8; 6] {
        match self {
            Source::Address(address) => {
                let [a, b, c, _] = address.octets();
                [a, b, c, 0, 0, 0]
            }
            Source::Network(prefix, _) => prefix.site(),
            Source::Station(station) => station.0,
        }
    }
}

/// The way in.
#[derive(Debug)]
pub struct Ingress {
    mode: Mode,
    gate: Gate,
    /// Routed mode only.
    neighbours: Option<Neighbours>,
    /// Routed mode with `drop_duplicate_acks` only.
    duplicate_acks: Option<DuplicateAcks>,
    /// Routed mode only: the guest's external IPv6 address.
    ipv6_address: Option<Ipv6Addr>,
    /// Transparent mode only, like the next one.
    groups: Option<Groups>,
    known: Known,
    segment: Segment,
    correspondents: Correspondents,
    counters: Counters,
}

/// The Ethernet header of a frame, and what follows it.
struct Ethernet<'a> {
    to: Mac,
    from: Mac,
    ethertype: EtherType,
    payload: &'a [u8],
}

impl<'a> Ethernet<'a> {
    fn parse(frame: &'a [u8]) -> Result<Self, Reason> {
        let frame = Ethernet2Slice::from_slice_without_fcs(frame).map_err(|_| Reason::Malformed)?;
        let from = Mac(frame.source());
        if !from.is_station() {
            return Err(Reason::Malformed);
        }
        Ok(Ethernet {
            to: Mac(frame.destination()),
            from,
            ethertype: frame.ether_type(),
            payload: frame.payload_slice(),
        })
    }
}

impl Ingress {
    /// An edge without memory of anything.
    pub fn new(mode: Mode, limits: Limits) -> Self {
        let (neighbours, duplicate_acks) = match &mode {
            Mode::Routed {
                mac,
                kernel,
                drop_duplicate_acks,
                ..
            } => (
                Some(Neighbours::new(*mac, *kernel)),
                drop_duplicate_acks.then(DuplicateAcks::new),
            ),
            Mode::L2 { .. } => (None, None),
        };
        Ingress {
            mode,
            groups: limits.broadcast.map(|rate| Groups::with([rate; 3])),
            known: Known::default(),
            gate: Gate::new(limits),
            ipv6_address: None,
            segment: Segment::default(),
            correspondents: Correspondents::default(),
            neighbours,
            duplicate_acks,
            counters: Counters::default(),
        }
    }

    /// The same, for another TAP of the same node: both share the limits on log entries.
    #[must_use]
    pub fn beside(mut self, other: &Ingress) -> Ingress {
        self.gate.join(&other.gate);
        self
    }

    /// The same, but it also owns this external IPv6 address.
    #[must_use]
    pub fn with_ipv6_address(self, ipv6_address: Option<Ipv6Addr>) -> Ingress {
        Ingress { ipv6_address, ..self }
    }

    /// The same with these limits for groups. A guest that `has_any_mac` may use other MAC addresses than its NIC's.
    #[must_use]
    pub fn as_port(mut self, rates: GroupRates, has_any_mac: bool) -> Ingress {
        (self.groups, self.known.has_any_mac) = (Some(Groups::new(rates)), has_any_mac);
        self
    }

    /// The guest has these addresses and groups now.
    pub fn set_inside(&mut self, inside: Inside) {
        self.known.inside = inside;
    }

    /// The IPv4 addresses of a bridged guest.
    pub fn addresses(&self) -> Vec<Ipv4Addr> {
        Vec::from_iter(self.known.inside.addresses.iter().copied().map(Ipv4Addr::from))
    }

    /// How much room the NIC's port has, in thousandths: see [`Ingress::set_queue_left`].
    pub fn set_port_left(&mut self, permille: u32) {
        self.gate.set_port_left(permille);
    }

    /// What it knows of other nodes on its segment.
    pub fn segment(&mut self) -> &mut Segment {
        &mut self.segment
    }

    /// The guest sends this packet, through whichever node: notes its source if that is in the prefix.
    pub(crate) fn note_source(&mut self, packet: &[u8]) {
        if let (
            Mode::Routed {
                prefix: Some(prefix), ..
            },
            Ok(ip),
        ) = (&self.mode, Ipv6HeaderSlice::from_slice(packet))
            && prefix.contains(ip.source_addr())
        {
            self.segment.note_in_use(ip.source_addr());
        }
    }

    /// The guest sends this packet or frame, through whichever node.
    pub fn note_output(&mut self, output: &[u8]) {
        self.note_source(output);
        match self.mode {
            Mode::Routed { .. } => self.correspondents.note_packet(output),
            Mode::L2 { guest, .. } => {
                self.correspondents.note_frame(output);
                if let Some(frame) = Ethernet::parse(output).ok().filter(|frame| frame.from != guest) {
                    self.known.note_sent(output, (frame.from, frame.to));
                }
            }
        }
    }

    /// The IPv4 addresses to which the guest has sent last.
    pub fn correspondents(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.correspondents.addresses()
    }

    /// Decides about one frame received at `now_ns`.
    ///
    /// `admit` checks frames that would be offered; only the rate limits come after it. It applies the node's rules, which
    /// may change from frame to frame, and says who sent the frame. Its text names the rule and is counted, so use only a few
    /// different texts.
    pub fn frame<'a>(
        &mut self,
        frame: &'a [u8],
        now_ns: u64,
        admit: impl FnOnce(&[u8]) -> Result<Standing, &'static str>,
    ) -> Decision<'a> {
        let longest = self.gate.frame_bytes_max();
        let decision = match self.mode {
            _ if frame.len() > longest && !tso::has_parts_up_to(frame, longest) => Err(Reason::Oversized),
            Mode::Routed { .. } => self.routed(frame, now_ns, admit),
            Mode::L2 { .. } => self.transparent(frame, now_ns, admit),
        };
        if decision == Err(Reason::NotAdmitted(LATER)) {
            return Decision::Drop(Reason::NotAdmitted(LATER));
        }
        self.counters.frames += 1;
        self.counters.bytes += frame.len() as u64;
        match &decision {
            Ok(Decision::Reply(_)) => self.counters.replied += 1,
            Ok(Decision::Offer(bytes)) => {
                self.counters.offered += 1;
                self.counters.offered_bytes += bytes.len() as u64;
            }
            Ok(Decision::Drop(reason)) | Err(reason) => self.counters.drop(*reason),
        }
        decision.unwrap_or_else(Decision::Drop)
    }

    /// The frame that carries an output to the host: with an Ethernet header to the next hop (routed; None if it is not
    /// an IP packet), or as it is (transparent; None if it comes from a MAC address that the guest may not use, or is for the
    /// bridges themselves: a guest must not change the segment's paths).
    pub fn frame_for(&self, output: &[u8]) -> Option<Vec<u8>> {
        match (&self.mode, &self.neighbours) {
            (_, Some(neighbours)) => neighbours.frame_for(output),
            (Mode::L2 { guest, .. }, None) => {
                let frame = Ethernet::parse(output).ok()?;
                let may_send = frame.from == *guest || self.known.has_any_mac;
                (may_send && !frame.to.is_bridge_local()).then(|| output.to_vec())
            }
            (Mode::Routed { .. }, None) => unreachable!("new() gave it neighbours"),
        }
    }

    /// Why [`Ingress::frame_for`] has no frame for this `output`.
    pub fn refusal_of(&self, output: &[u8]) -> &'static str {
        match (&self.mode, Ethernet::parse(output)) {
            (Mode::L2 { .. }, Ok(frame)) if frame.to.is_bridge_local() => "bridge-local",
            (Mode::L2 { .. }, Ok(_)) => "wrong-mac",
            _ => "malformed",
        }
    }

    /// Announcements of the external addresses and of the way to the prefix (none in transparent mode): to be sent when the node
    /// becomes ready, and by the speaker. An edge that holds back tells only its own host.
    pub fn announcements(&self) -> Vec<Vec<u8>> {
        let Mode::Routed {
            addresses,
            prefix,
            mac,
            kernel,
            ..
        } = &self.mode
        else {
            return Vec::new();
        };
        let router = Owned::on_tap(*prefix, self.ipv6_address).map(|_| discovery::announcement(*mac));
        let ipv6 = self.ipv6_address.into_iter().chain(self.segment.in_use());
        let ipv6 = ipv6.map(|address| discovery::announcement_of(address, *mac));
        let ipv4 = addresses.iter().map(|address| arp::announcement(*address, *mac));
        let mut frames: Vec<Vec<u8>> = ipv4.chain(router).chain(ipv6).collect();
        if self.segment.holds_back() {
            frames
                .iter_mut()
                .for_each(|frame| frame[..6].copy_from_slice(&kernel.0));
        }
        frames
    }

    /// Announcement of the guest's station (transparent mode only): to be sent by the node that lets its frames out from
    /// now on, so that bridges send the segment's frames there at once and not when the guest happens to say something.
    pub fn station_announcement(&self) -> Option<Vec<u8>> {
        match self.mode {
            Mode::Routed { .. } => None,
            Mode::L2 { guest, .. } => Some(arp::station_announcement(guest)),
        }
    }

    /// What happened so far.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// How much room the queue has that offered frames go to, in thousandths: when it fills, the greediest source is cut
    /// first. Without this it counts as empty.
    pub fn set_queue_left(&mut self, permille: u32) {
        self.gate.set_queue_left(permille);
    }

    fn routed<'a>(
        &mut self,
        frame: &'a [u8],
        now_ns: u64,
        admit: impl FnOnce(&[u8]) -> Result<Standing, &'static str>,
    ) -> Result<Decision<'a>, Reason> {
        let Mode::Routed {
            addresses, prefix, mac, ..
        } = &self.mode
        else {
            unreachable!("only routed mode comes here")
        };
        let ethernet = Ethernet::parse(frame)?;
        let packet = match (ethernet.ethertype, Owned::on_tap(*prefix, self.ipv6_address)) {
            (EtherType::ARP, _) if ethernet.to == *mac || ethernet.to == Mac::BROADCAST => {
                let heard = arp::hear(ethernet.payload, ethernet.from, *mac, addresses)?;
                let sender = heard.sender.map(|(address, station)| (address.into(), station));
                return self.answer(ethernet.from, sender, heard.answer);
            }
            (EtherType::IPV6, Some(ours)) if ethernet.to == *mac || ethernet.to.is_ipv6_group() => {
                if let Some(heard) = discovery::hear(ethernet.payload, ethernet.from, *mac, ours) {
                    let heard = heard?;
                    let sender = heard.sender.map(|(address, station)| (address.into(), station));
                    return self.answer(ethernet.from, sender, heard.answer);
                }
                if ethernet.to != *mac {
                    return Err(Reason::OtherStation);
                }
                Packet::of_ipv6(ethernet.payload, ours)?
            }
            (EtherType::IPV4, _) if ethernet.to == *mac => Packet::of_ipv4(ethernet.payload, addresses)?,
            (EtherType::ARP | EtherType::IPV4, _) | (EtherType::IPV6, Some(_)) => return Err(Reason::OtherStation),
            _ => return Err(Reason::NotIp),
        };
        let standing = admit(packet.bytes).map_err(Reason::NotAdmitted)?;
        let segment = packet.segment.filter(|_| self.duplicate_acks.is_some());
        let ack = segment.and_then(|segment| Ack::of(packet.source, packet.destination, segment));
        if let (Some(acks), Some(ack)) = (&self.duplicate_acks, &ack)
            && acks.is_redundant(ack, now_ns)
        {
            return Err(Reason::DuplicateAck);
        }
        let source = Source::of(packet.source, ethernet.from);
        self.gate
            .pass((source, source.network()), standing, frame.len(), now_ns)?;
        if let Some(neighbours) = &mut self.neighbours {
            neighbours.learn(packet.source, ethernet.from);
        }
        if let (Some(acks), Some(ack)) = (&mut self.duplicate_acks, &ack) {
            acks.let_in(ack, now_ns);
        }
        Ok(Decision::Offer(packet.bytes))
    }

    /// What ARP or neighbour discovery of the station `from` comes to. The host's own kernel always gets its answer.
    fn answer<'a>(
        &mut self,
        from: Mac,
        sender: Option<(IpAddr, Mac)>,
        answer: Result<Vec<u8>, Reason>,
    ) -> Result<Decision<'a>, Reason> {
        if let (Some(neighbours), Some((address, station))) = (&mut self.neighbours, sender) {
            neighbours.learn(address, station);
        }
        let is_kernel = matches!(self.mode, Mode::Routed { kernel, .. } if kernel == from);
        self.segment.is_shared |= answer == Err(Reason::AddressConflict) && !is_kernel;
        match answer {
            Ok(_) if self.segment.holds_back() && !is_kernel => Err(Reason::NotSpeaker),
            Err(Reason::AddressConflict) if self.segment.peers.contains(&from) => Err(Reason::OwnFrame),
            answer => answer.map(Decision::Reply),
        }
    }

    fn transparent<'a>(
        &mut self,
        frame: &'a [u8],
        now_ns: u64,
        admit: impl FnOnce(&[u8]) -> Result<Standing, &'static str>,
    ) -> Result<Decision<'a>, Reason> {
        let Mode::L2 {
            guest,
            ipv6_multicast,
            promiscuous,
        } = self.mode
        else {
            unreachable!("only transparent mode comes here")
        };
        let ethernet = Ethernet::parse(frame)?;
        if ethernet.from == guest {
            self.segment.is_shared = true;
            return Err(Reason::OwnFrame);
        }
        if ethernet.to.is_bridge_local() {
            return Err(Reason::BridgeLocal);
        }
        if ethernet.to.is_ipv6_group() && !ethernet.to.is_discovery_group() && !ipv6_multicast {
            return Err(Reason::Ipv6Multicast);
        }
        if !ethernet.to.is_group() && ethernet.to != guest && !promiscuous && !self.known.has(ethernet.to) {
            return Err(Reason::ForeignUnicast);
        }
        if ethernet.to.is_group() && self.segment.holds_back() {
            return Err(Reason::NotSpeaker);
        }
        if ethernet.to.is_group() && self.known.is_own(frame, ethernet.from) {
            return Err(Reason::OwnFrame);
        }
        let standing = admit(frame).map_err(Reason::NotAdmitted)?;
        // Behind a router all have its station address.
        let (ethertype, payload) = vlan::inside(ethernet.ethertype, ethernet.payload);
        let address = match ethertype {
            EtherType::IPV4 => Ipv4HeaderSlice::from_slice(payload)
                .map(|ip| ip.source_addr().into())
                .ok(),
            EtherType::IPV6 => Ipv6HeaderSlice::from_slice(payload)
                .map(|ip| ip.source_addr().into())
                .ok(),
            _ => None,
        };
        let source = address.map_or(Source::Station(ethernet.from), |address| {
            Source::of(address, ethernet.from)
        });
        if let Some(groups) = self.groups.as_mut().filter(|_| ethernet.to.is_group()) {
            let sent = (ethernet.to, ethertype, payload);
            if !groups.pass(sent, &self.known.inside, self.gate.room_left(), now_ns) {
                return Err(Reason::BroadcastLimit);
            }
        }
        self.gate
            .pass((source, source.network()), standing, frame.len(), now_ns)?;
        Ok(Decision::Offer(frame))
    }
}

/// An IP packet for us, without the padding of a short Ethernet frame (RFC 894).
struct Packet<'a> {
    bytes: &'a [u8],
    source: IpAddr,
    destination: IpAddr,
    /// Its TCP segment, if it is there as a whole and right behind the header.
    segment: Option<&'a [u8]>,
}

impl<'a> Packet<'a> {
    /// Its header is checked (RFC 1122 3.2.1.2).
    fn of_ipv4(payload: &'a [u8], ours: &[Ipv4Addr]) -> Result<Self, Reason> {
        let ip = Ipv4HeaderSlice::from_slice(payload).map_err(|_| Reason::Malformed)?;
        let header_bytes = ip.slice().len();
        let total_bytes = usize::from(ip.total_len());
        if total_bytes < header_bytes || ip.header_checksum() != ip.to_header().calc_header_checksum() {
            return Err(Reason::Malformed);
        }
        let bytes = payload.get(..total_bytes).ok_or(Reason::Malformed)?;
        let (source, destination) = (ip.source_addr(), ip.destination_addr());
        if !ours.contains(&destination) {
            return Err(Reason::OtherAddress);
        }
        if !arp::is_host(source) || ours.contains(&source) {
            return Err(Reason::Martian);
        }
        let is_segment = ip.protocol() == IpNumber::TCP && !ip.is_fragmenting_payload();
        Ok(Packet {
            bytes,
            source: source.into(),
            destination: destination.into(),
            segment: is_segment.then(|| &bytes[header_bytes..]),
        })
    }

    fn of_ipv6(payload: &'a [u8], ours: Owned) -> Result<Self, Reason> {
        let ip = Ipv6HeaderSlice::from_slice(payload).map_err(|_| Reason::Malformed)?;
        let header_bytes = ip.slice().len();
        let total_bytes = header_bytes + usize::from(ip.payload_length());
        let bytes = payload.get(..total_bytes).ok_or(Reason::Malformed)?;
        let (source, destination) = (ip.source_addr(), ip.destination_addr());
        if !ours.contains(destination) {
            return Err(Reason::OtherAddress);
        }
        if !discovery::is_host(source) || ours.contains(source) {
            return Err(Reason::Martian);
        }
        let is_segment = ip.next_header() == IpNumber::TCP;
        Ok(Packet {
            bytes,
            source: source.into(),
            destination: destination.into(),
            segment: is_segment.then(|| &bytes[header_bytes..]),
        })
    }
}

#[cfg(test)]
mod test;
