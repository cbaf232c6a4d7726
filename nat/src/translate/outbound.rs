//! From the guest: to its gateway, to the world, or back to itself.

use std::net::IpAddr;

use etherparse::EtherType;

use super::{Nat, change, proxied, rewrite};
use crate::config::{MTU_BYTES, is_unicast};
use crate::flow::{Ends, Flow, Phase, Progress, Side, Transport};
use crate::fragments::Passage;
use crate::packet::arp::Arp;
use crate::packet::ethernet::{self, Frame};
use crate::packet::fragment::{Fragment, may_be_cut};
use crate::packet::ndp::Message;
use crate::packet::{Datagram, Payload, Quoted, ipv4, ipv6, ntp, tcp};
use crate::refusal::{self, Refusal};
use crate::{Discard, DropReason, PacketOut, Protocol, Revision, Translated};

impl Nat {
    pub(super) fn route_frame(&mut self, bytes: &[u8]) -> Result<Translated, Discard> {
        let frame = Frame::parse(bytes)?;
        let config = self.settings.config();
        let is_for_gateway = ethernet::is_group(frame.destination) || frame.destination == config.gateway_mac;
        if frame.source != config.guest_mac || !is_for_gateway {
            return Err(Discard::WrongMac);
        }
        match frame.ethertype {
            EtherType::ARP => {
                // A guest with the settings of another network asks for its old gateway, and never gets to send a packet.
                let sender = IpAddr::from(Arp::parse(frame.payload)?.sender);
                Ok(Translated {
                    wrong_source: (!self.settings.is_guest(sender) && !is_link_local(sender)).then_some(sender),
                    ..for_guest(self.gateway.answer_arp(frame.payload)?)
                })
            }
            EtherType::IPV4 => self.route_ipv4(&frame),
            EtherType::IPV6 if config.prefix.is_some() => self.route_ipv6(&frame),
            _ => Err(DropReason::NotIp.into()),
        }
    }

    fn route_ipv4(&mut self, frame: &Frame<'_>) -> Result<Translated, Discard> {
        let header = ipv4::Header::parse(frame.payload)?;
        if !header.fragment
            && header.protocol == ipv4::UDP
            && let Some(answer) = self.gateway.answer_dhcp(&header, frame.payload)
        {
            return Ok(for_guest(answer?));
        }
        if !self.settings.is_guest(header.source.into()) {
            return Ok(sent_from(header.source.into()));
        }
        self.route_packet(frame)
    }

    fn route_ipv6(&mut self, frame: &Frame<'_>) -> Result<Translated, Discard> {
        let header = ipv6::Header::parse(frame.payload)?;
        if header.source.is_unspecified()
            && let Some(Ok(Message::NeighbourSolicitation(address))) = Message::parse(&header, frame.payload)
        {
            self.chosen.probes(address, &self.settings);
        }
        if let Some(answer) = self.gateway.answer_discovery(&header, frame.payload) {
            return Ok(for_guest(answer?));
        }
        // An address of the link reaches the gateway and no further (RFC 4291 section 2.5.6).
        let stays = self.gateway.has(header.destination.into()) && header.source.is_unicast_link_local();
        if !stays && !self.settings.is_guest(header.source.into()) {
            return Ok(sent_from(header.source.into()));
        }
        self.route_packet(frame)
    }

    /// A packet that is really the guest's.
    fn route_packet(&mut self, frame: &Frame<'_>) -> Result<Translated, Discard> {
        let packet = frame.payload;
        let (datagram, fragment) = Datagram::read(packet, self.revision())?;
        if self.gateway.has(datagram.destination) {
            return match fragment {
                Some(_) => Err(DropReason::Fragment.into()),
                None => self.ask_gateway(&datagram, packet),
            };
        }
        let turns_back = self.revision() > Revision::First && self.settings.is_translated(datagram.destination);
        let leaves = is_unicast(datagram.destination) && !self.settings.is_inside(datagram.destination);
        if !leaves && !turns_back || ethernet::is_group(frame.destination) {
            return Err(Discard::NoRoute);
        }
        if datagram.ttl <= 1 {
            let answer = self.gateway.time_exceeded(&datagram, packet);
            return Ok(refused(DropReason::TimeToLive.into(), answer));
        }
        let mtu_bytes = usize::from(self.settings.options().mtu_bytes);
        if mtu_bytes < MTU_BYTES && tcp::wire_bytes(packet, &datagram) > mtu_bytes && !may_be_cut(packet) {
            return Ok(refused(Discard::TooBig, self.gateway.too_big(&datagram, packet)));
        }
        let translated = self.translate_outbound(&datagram, fragment, packet)?;
        Ok(match turns_back {
            true => self.turn_back(translated, packet),
            false => translated,
        })
    }

    fn ask_gateway(&self, datagram: &Datagram, packet: &[u8]) -> Result<Translated, Discard> {
        let Payload::Udp {
            source,
            destination: ntp::PORT,
        } = datagram.payload
        else {
            return Ok(for_guest(self.gateway.answer_icmp(datagram, packet)?));
        };
        let time = self.gateway.take_time_request(datagram, packet, source, self.now)?;
        Ok(Translated {
            time: Some(time),
            ..Translated::default()
        })
    }

    fn translate_outbound(
        &mut self,
        datagram: &Datagram,
        fragment: Option<Fragment>,
        packet: &[u8],
    ) -> Result<Translated, Discard> {
        let (mut copy, mut waited) = (packet[..datagram.len].to_vec(), Vec::new());
        if let Some(answered) = self.answer_proxied(datagram) {
            return answered;
        }
        let passage = match (&datagram.payload, datagram.tuple()) {
            (Payload::Error(quoted), _) => self.error_to_world(&mut copy, datagram, quoted)?,
            (_, None) => match self.follow_first(Side::Guest, &mut copy, fragment)? {
                Some(passage) => passage,
                None => return Ok(Translated::default()),
            },
            (payload, Some(tuple)) => {
                let (now, revision) = (self.now, self.revision());
                let flow = self.flow_from_guest(&Ends::toward_world(&tuple), payload)?;
                let name = flow.world.tuple_toward_world();
                let passage = Passage::of(flow, &name, is_begun_by_guest(flow, payload), now);
                let progress = flow.after(Side::Guest, payload, now, revision);
                proxied::number(flow, &mut copy, datagram);
                self.table.touch(passage.flow, progress, None, now);
                self.forget_refused(passage.flow, datagram);
                rewrite::replace(&mut copy, datagram, &tuple, &name);
                self.clamp(&mut copy, datagram);
                waited = self.lead_others(Side::Guest, fragment, passage);
                passage
            }
        };
        rewrite::decrement_ttl(&mut copy, datagram);
        let out = |bytes| PacketOut {
            bytes,
            owner: passage.owner,
            flow: passage.flow,
            tcp: matches!(datagram.payload, Payload::Tcp(_)) && fragment.is_none(),
            by_guest: passage.by_guest,
        };
        Ok(Translated {
            world: std::iter::once(copy).chain(waited).map(out).collect(),
            ..Translated::default()
        })
    }

    /// Hairpinning (RFC 4787 REQ-9): what has left for an external address comes in there, as from any client. `sent`: the packet
    /// as the guest sent it.
    fn turn_back(&mut self, mut translated: Translated, sent: &[u8]) -> Translated {
        for mut packet in std::mem::take(&mut translated.world).into_iter().map(|out| out.bytes) {
            let (mut datagram, fragment) = Datagram::read(&packet, self.revision()).expect("it was read before");
            rewrite::restore_ttl(&mut packet, &mut datagram);
            let external = datagram.destination;
            match self.deliver(&packet, (datagram, fragment), None) {
                Ok(delivered) => translated.guest.extend(delivered.guest),
                Err(discard) => {
                    let error = refusal::answer(sent, Refusal::Closed);
                    return refused(discard, error.map(|error| self.frame_for_guest(&error, external)));
                }
            }
        }
        translated
    }

    fn flow_from_guest(&mut self, name: &Ends, payload: &Payload) -> Result<&Flow, Discard> {
        let id = match self.table.by_guest(name) {
            Some(flow) => flow.id,
            // A reply that nobody asked for opens nothing.
            None if name.transport == Transport::EchoToGuest => return Err(Discard::NoFlow),
            None => {
                let settings = &self.settings;
                let is_forwarded = |port| match name.transport {
                    Transport::Tcp => settings.forwards(Protocol::Tcp, port),
                    Transport::Udp => settings.forwards(Protocol::Udp, port),
                    Transport::EchoToGuest | Transport::EchoToWorld | Transport::Other(_) => false,
                };
                let former = (!payload.is_connect()).then(|| self.table.reopen(*name, self.now));
                let opened = match former.flatten() {
                    Some(opened) => opened,
                    None => self
                        .table
                        .open_from_guest(*name, settings.outside(name), is_forwarded, self.now)?,
                };
                self.counters.displaced += u64::from(opened.displaced);
                opened.id
            }
        };
        change::unless_closed(&self.settings, self.table.get(id).expect("found or opened above"))
    }

    /// An error about a packet that the guest got. It must go to the peer that sent the packet (RFC 5508 REQ-5). A firewall in the
    /// guest ends a handshake with one.
    fn error_to_world(&mut self, copy: &mut [u8], datagram: &Datagram, quoted: &Quoted) -> Result<Passage, Discard> {
        let flow = self.table.by_guest(&Ends::toward_guest(&quoted.tuple));
        let flow = flow.filter(|_| datagram.destination == quoted.tuple.source);
        let flow = flow.ok_or(Discard::NoFlow)?;
        let inner = flow.world.tuple_toward_guest();
        let outer = flow.world.tuple_toward_world();
        rewrite::replace_quoted(copy, datagram, &outer, quoted, &inner);
        let passage = Passage::of(flow, &outer, flow.started == Side::Guest, self.now);
        if self.revision() > Revision::First && flow.progress == Progress::Tcp(Phase::Opening) {
            let refused = Progress::Tcp(Phase::Refused { expected: None });
            self.table.touch(flow.id, refused, None, flow.last);
        }
        Ok(passage)
    }
}

fn for_guest(frame: Option<Vec<u8>>) -> Translated {
    Translated {
        guest: frame.into_iter().collect(),
        ..Translated::default()
    }
}

/// A packet is dropped, and the guest gets this `error` about it.
fn refused(discard: Discard, error: Option<Vec<u8>>) -> Translated {
    Translated {
        guest: error.into_iter().collect(),
        ..discard.into()
    }
}

/// A packet is dropped because `source` is not the guest's address.
fn sent_from(source: IpAddr) -> Translated {
    match is_link_local(source) {
        true => Discard::LinkLocal.into(),
        false => Translated {
            wrong_source: Some(source),
            ..Discard::WrongSource.into()
        },
    }
}

/// Every host may use such an address on its own link.
fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_unspecified() || address.is_link_local(),
        IpAddr::V6(address) => address.is_unspecified() || address.is_unicast_link_local(),
    }
}

/// Whether the guest begins to talk with this packet, or has begun and got no answer. A port that a peer talked to is also open for
/// connections of the guest to that peer; those are not answers.
fn is_begun_by_guest(flow: &Flow, payload: &Payload) -> bool {
    let is_answered = matches!(flow.progress, Progress::Udp { answered: true } | Progress::Stream);
    payload.is_connect() || flow.started == Side::Guest && !is_answered
}
