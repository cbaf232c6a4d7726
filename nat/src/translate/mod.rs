//! [`Nat`]: translates one packet at a time and updates the flows.
//!
//! Packets from the world first pass checks that need no state (`config.rs`). Then their flow is found, or a rule opens a
//! new one, and the rewritten packet goes to the guest in a frame from the gateway. Packets from the guest to the gateway
//! are answered there (`gateway/`); for all others, the flow is found or opened, and the rewritten packet leaves.
//!
//! Gateway and translation together are one router: it reduces the hop limit of each packet by one, in both directions, and
//! tells the guest when the limit is used up (RFC 1812 section 5.3.1).
//!
//! Packets of IPv6 go the same way, to the same flows; only their addresses and ports stay as they are.

use std::net::IpAddr;
use std::sync::Arc;

use etherparse::EtherType;

use crate::config::{ConfigError, Settings, is_unicast};
use crate::counters::Counters;
use crate::flow::{Ends, Flow, Phase, Progress, Side, Table, Transport};
use crate::gateway::Gateway;
use crate::packet::ethernet::{self, Frame};
use crate::packet::{Datagram, Payload, Quoted, ipv4, ipv6, ntp};
use crate::view::{self, View};
use crate::{AgreedTime, Config, DropReason, NodeId, PacketOut, Protocol, TimeRequest, Translated};

mod change;
mod proxied;
mod rewrite;

/// The gateway repeats its advertisement so often, in nanoseconds: the usual time between two (RFC 4861 section 6.2.1).
const ADVERTISE_EVERY_NS: u64 = 600 * 1_000_000_000;

/// Translation, flows and gateway of one guest. Two that were given the same calls are equal, digest included.
#[derive(Debug, Clone)]
pub struct Nat {
    pub(crate) settings: Arc<Settings>,
    pub(crate) gateway: Gateway,
    pub(crate) table: Table,
    pub(crate) counters: Counters,
    /// The latest time seen. An earlier one counts as this one.
    pub(crate) now: AgreedTime,
    /// When the gateway tells the guest the next time, unasked, that it is there.
    pub(crate) advertise_at: AgreedTime,
}

impl Nat {
    /// A translation without flows.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        let settings = Arc::new(Settings::new(config)?);
        Ok(Self {
            gateway: Gateway::new(settings.config()),
            table: Table::new(settings.config().flows_max, settings.seed()),
            counters: Counters::default(),
            now: AgreedTime(0),
            advertise_at: AgreedTime(0),
            settings,
        })
    }

    /// Translates a packet that reached node `origin` from the world, as it came. Frames for the guest enter with
    /// the present entry.
    pub fn inbound(&mut self, packet: &[u8], origin: NodeId, now: AgreedTime) -> Translated {
        self.pass(now);
        let translated = self.translate_inbound(packet, origin);
        self.counted(translated)
    }

    fn counted(&mut self, translated: Result<Translated, DropReason>) -> Translated {
        match translated {
            Ok(translated) => {
                self.counters.to_guest += 1;
                translated
            }
            Err(reason) => {
                self.counters.dropped_inbound.count(reason);
                Translated {
                    dropped: Some(reason),
                    ..Translated::default()
                }
            }
        }
    }

    /// Translates an Ethernet frame that the guest sent. The gateway's answers are in `guest`; they enter with the next
    /// entry.
    pub fn outbound(&mut self, frame: &[u8], now: AgreedTime) -> Translated {
        self.pass(now);
        let translated = self.route_frame(frame).unwrap_or_else(|reason| Translated {
            dropped: Some(reason),
            ..Translated::default()
        });
        self.counters.to_world += translated.world.len() as u64;
        self.counters.gateway_answers += (translated.guest.len() + usize::from(translated.time.is_some())) as u64;
        if let Some(reason) = translated.dropped {
            self.counters.dropped_outbound.count(reason);
        }
        translated
    }

    /// The gateway's answer to a question for the time: a frame that enters the guest at `now`, when real time is
    /// `ahead_ns` ahead of agreed time.
    pub fn answer_time(&self, request: &TimeRequest, now: AgreedTime, ahead_ns: i64) -> Vec<u8> {
        self.gateway.answer_time(request, now, ahead_ns)
    }

    /// Lets time pass: flows that are idle for too long expire. (The other calls do this, too.) Returns what is due for the
    /// guest, which gets it now: the gateway's own announcement, and handshakes that are repeated.
    pub fn advance(&mut self, now: AgreedTime) -> Vec<Vec<u8>> {
        self.pass(now);
        let mut frames = self.repeat_syns();
        if self.now >= self.advertise_at
            && let Some(frame) = self.gateway.advertisement()
        {
            self.advertise_at = AgreedTime(self.now.0.saturating_add(ADVERTISE_EVERY_NS));
            frames.push(frame);
        }
        frames
    }

    fn pass(&mut self, now: AgreedTime) {
        self.now = self.now.max(now);
        self.counters.expired += self.table.expire(self.now);
    }

    /// Forgets all flows. After a panic in one of the other calls, this restores a valid state.
    pub fn forget_flows(&mut self) {
        self.table.clear();
    }

    /// Counters of forwarded and dropped packets since the log began.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The flows, by id.
    pub fn flows(&self) -> impl Iterator<Item = &Flow> {
        self.table.flows()
    }

    /// A snapshot for the ingress filter.
    pub fn view(&self) -> View {
        View::new(Arc::clone(&self.settings), &self.table)
    }

    /// While this number is unchanged, a view that was made earlier from this value is still up to date. (This does not
    /// hold for a value that was restored later.)
    pub fn view_generation(&self) -> u64 {
        view::generation(&self.table, self.settings.config().flows_max)
    }

    fn translate_inbound(&mut self, packet: &[u8], origin: NodeId) -> Result<Translated, DropReason> {
        let mut datagram = Datagram::parse(packet)?;
        self.settings.check_arrival(&datagram)?;
        let mut frame = self.frame_for_guest(&packet[..datagram.len], datagram.source);
        let copy = &mut frame[ethernet::HEADER_BYTES..];
        let mut translated = Translated::default();
        if let Payload::Error(quoted) = &datagram.payload {
            self.error_to_guest(copy, &datagram, quoted)?;
        } else {
            let tuple = datagram.tuple().expect("everything but an error has ports");
            let flow = self.flow_from_world(&datagram, &Ends::toward_guest(&tuple), origin)?;
            let name = flow.guest.tuple_toward_guest();
            let id = flow.id;
            translated.moved = (flow.owner != Some(origin)).then_some(id);
            translated.acknowledged = match &datagram.payload {
                Payload::Tcp(segment) if segment.ack => Some((id, segment.acknowledgment)),
                _ => None,
            };
            proxied::acknowledge(flow, copy, &mut datagram);
            let progress = progress_after(flow, Side::World, &datagram.payload);
            self.table.touch(id, progress, Some(origin), self.now);
            if self.holds(id, packet, &datagram) {
                return Ok(translated);
            }
            rewrite::replace(copy, &datagram, &tuple, &name);
        }
        rewrite::decrement_ttl(copy, &datagram);
        translated.guest.push(frame);
        Ok(translated)
    }

    /// The frame in which the gateway hands `packet` to the guest.
    fn frame_for_guest(&self, packet: &[u8], source: IpAddr) -> Vec<u8> {
        let mut frame = Vec::with_capacity(ethernet::HEADER_BYTES + packet.len());
        let config = self.settings.config();
        frame.extend_from_slice(&config.guest_mac);
        frame.extend_from_slice(&config.gateway_mac);
        frame.extend_from_slice(&ethernet::type_for(source).0.to_be_bytes());
        frame.extend_from_slice(packet);
        frame
    }

    fn flow_from_world(&mut self, datagram: &Datagram, name: &Ends, origin: NodeId) -> Result<&Flow, DropReason> {
        let known = self.table.by_world(name).map(|flow| flow.id);
        let id = match known {
            Some(id) => id,
            None if self.settings.forwards_datagram(datagram) => {
                let guest = self.settings.guest_for(name.local.address);
                let opened = self.table.open_from_world(*name, guest, origin, self.now)?;
                self.counters.displaced += u64::from(opened.displaced);
                opened.id
            }
            None => return Err(DropReason::NotForwarded),
        };
        change::unless_closed(&self.settings, self.table.get(id).expect("found or opened above"))
    }

    /// An error about a packet that the guest sent. It neither keeps a flow alive nor ends it (RFC 4787 REQ-12,
    /// RFC 5508 REQ-6), and it may come from any router.
    fn error_to_guest(&self, copy: &mut [u8], datagram: &Datagram, quoted: &Quoted) -> Result<(), DropReason> {
        let flow = self
            .table
            .by_world(&Ends::toward_world(&quoted.tuple))
            .ok_or(DropReason::NotForwarded)?;
        let inner = flow.guest.tuple_toward_world();
        let mut outer = flow.guest.tuple_toward_guest();
        outer.source = datagram.source;
        proxied::quote(flow, copy, datagram, quoted);
        rewrite::replace_quoted(copy, datagram, &outer, quoted, &inner);
        Ok(())
    }

    fn route_frame(&mut self, bytes: &[u8]) -> Result<Translated, DropReason> {
        let frame = Frame::parse(bytes)?;
        let config = self.settings.config();
        if frame.source != config.guest_mac {
            return Err(DropReason::NotOurs);
        }
        if !ethernet::is_group(frame.destination) && frame.destination != config.gateway_mac {
            return Err(DropReason::NotOurs);
        }
        match frame.ethertype {
            EtherType::ARP => self.gateway.answer_arp(frame.payload).map(for_guest),
            EtherType::IPV4 => self.route_ipv4(&frame),
            EtherType::IPV6 if config.prefix.is_some() => self.route_ipv6(&frame),
            _ => Err(DropReason::NotIp),
        }
    }

    fn route_ipv4(&mut self, frame: &Frame<'_>) -> Result<Translated, DropReason> {
        let header = ipv4::Header::parse(frame.payload)?;
        if !header.fragment
            && header.protocol == ipv4::UDP
            && let Some(answer) = self.gateway.answer_dhcp(&header, frame.payload)
        {
            return answer.map(for_guest);
        }
        if !self.settings.is_guest(header.source.into()) {
            return Err(DropReason::NotOurs);
        }
        self.route_packet(frame)
    }

    fn route_ipv6(&mut self, frame: &Frame<'_>) -> Result<Translated, DropReason> {
        let header = ipv6::Header::parse(frame.payload)?;
        if let Some(answer) = self.gateway.answer_discovery(&header, frame.payload) {
            return answer.map(for_guest);
        }
        // An address of the link reaches the gateway and no further (RFC 4291 section 2.5.6).
        let stays = self.gateway.has(header.destination.into()) && header.source.is_unicast_link_local();
        if !stays && !self.settings.is_guest(header.source.into()) {
            return Err(DropReason::NotOurs);
        }
        self.route_packet(frame)
    }

    /// A packet that is really the guest's.
    fn route_packet(&mut self, frame: &Frame<'_>) -> Result<Translated, DropReason> {
        let datagram = Datagram::parse(frame.payload)?;
        if self.gateway.has(datagram.destination) {
            return self.ask_gateway(&datagram, frame.payload);
        }
        let leaves = is_unicast(datagram.destination) && !self.settings.is_inside(datagram.destination);
        if !leaves || ethernet::is_group(frame.destination) {
            return Err(DropReason::NotForwarded);
        }
        if datagram.ttl <= 1 {
            let answer = self.gateway.time_exceeded(&datagram, frame.payload);
            return Ok(Translated {
                dropped: Some(DropReason::TimeToLive),
                ..for_guest(answer)
            });
        }
        self.translate_outbound(&datagram, frame.payload)
    }

    fn ask_gateway(&self, datagram: &Datagram, packet: &[u8]) -> Result<Translated, DropReason> {
        let Payload::Udp {
            source,
            destination: ntp::PORT,
        } = datagram.payload
        else {
            return self.gateway.answer_icmp(datagram, packet).map(for_guest);
        };
        let time = self.gateway.take_time_request(datagram, packet, source, self.now)?;
        Ok(Translated {
            time: Some(time),
            ..Translated::default()
        })
    }

    fn translate_outbound(&mut self, datagram: &Datagram, packet: &[u8]) -> Result<Translated, DropReason> {
        let mut copy = packet[..datagram.len].to_vec();
        if let Some(answered) = self.answer_proxied(datagram) {
            return answered;
        }
        let (flow, owner, by_guest) = match (&datagram.payload, datagram.tuple()) {
            (Payload::Error(quoted), _) => self.error_to_world(&mut copy, datagram, quoted)?,
            (_, None) => return Err(DropReason::Protocol),
            (_, Some(tuple)) => {
                let flow = self.flow_from_guest(&Ends::toward_world(&tuple))?;
                let name = flow.world.tuple_toward_world();
                let progress = progress_after(flow, Side::Guest, &datagram.payload);
                let (id, owner, by_guest) = (flow.id, flow.owner, is_begun_by_guest(flow, &datagram.payload));
                proxied::number(flow, &mut copy, datagram);
                self.table.touch(id, progress, None, self.now);
                self.forget_refused(id, datagram);
                rewrite::replace(&mut copy, datagram, &tuple, &name);
                (id, owner, by_guest)
            }
        };
        rewrite::decrement_ttl(&mut copy, datagram);
        let tcp = matches!(datagram.payload, Payload::Tcp(_));
        Ok(Translated {
            world: vec![PacketOut {
                bytes: copy,
                owner,
                flow,
                tcp,
                by_guest,
            }],
            ..Translated::default()
        })
    }

    fn flow_from_guest(&mut self, name: &Ends) -> Result<&Flow, DropReason> {
        let known = self.table.by_guest(name).map(|flow| flow.id);
        let id = match known {
            Some(id) => id,
            None => {
                let settings = &self.settings;
                let is_forwarded = |port| match name.transport {
                    Transport::Tcp => settings.forwards(Protocol::Tcp, port),
                    Transport::Udp => settings.forwards(Protocol::Udp, port),
                    Transport::EchoToGuest | Transport::EchoToWorld => false,
                };
                // A reply that nobody asked for opens nothing.
                if name.transport == Transport::EchoToGuest {
                    return Err(DropReason::NotForwarded);
                }
                let external = settings.external_for(name.local.address);
                let opened = self.table.open_from_guest(*name, external, is_forwarded, self.now)?;
                self.counters.displaced += u64::from(opened.displaced);
                opened.id
            }
        };
        change::unless_closed(&self.settings, self.table.get(id).expect("found or opened above"))
    }

    /// An error about a packet that the guest got. It must go to the peer that sent the packet (RFC 5508 REQ-5).
    fn error_to_world(
        &self,
        copy: &mut [u8],
        datagram: &Datagram,
        quoted: &Quoted,
    ) -> Result<(u64, Option<NodeId>, bool), DropReason> {
        let flow = self
            .table
            .by_guest(&Ends::toward_guest(&quoted.tuple))
            .ok_or(DropReason::NotForwarded)?;
        if datagram.destination != quoted.tuple.source {
            return Err(DropReason::NotForwarded);
        }
        let inner = flow.world.tuple_toward_guest();
        let outer = flow.world.tuple_toward_world();
        rewrite::replace_quoted(copy, datagram, &outer, quoted, &inner);
        Ok((flow.id, flow.owner, flow.started == Side::Guest))
    }
}

fn for_guest(frame: Option<Vec<u8>>) -> Translated {
    Translated {
        guest: frame.into_iter().collect(),
        ..Translated::default()
    }
}

/// Whether the guest begins to talk with this packet, or has begun and got no answer. A port that a peer talked to is also open for
/// connections of the guest to that peer; those are not answers.
fn is_begun_by_guest(flow: &Flow, payload: &Payload) -> bool {
    match (flow.progress, payload) {
        (_, Payload::Tcp(segment)) if segment.syn && !segment.ack => true,
        (Progress::Udp { answered }, _) => flow.started == Side::Guest && !answered,
        _ => flow.started == Side::Guest,
    }
}

fn progress_after(flow: &Flow, side: Side, payload: &Payload) -> Progress {
    match (flow.progress, payload) {
        (Progress::Tcp(phase), Payload::Tcp(segment)) => Progress::Tcp(Phase::after(phase, side, segment)),
        (Progress::Udp { answered }, _) => Progress::Udp {
            answered: answered || flow.started != side,
        },
        (progress, _) => progress,
    }
}

#[cfg(test)]
mod test;
