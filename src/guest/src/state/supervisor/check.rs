//! The check of the guest's service. It is the least of a TCP client: one connection at a time, no retransmission, and a reset at the end.
//! Its frames go straight to the guest's NIC, so it judges the guest alone, and no network.

use std::fmt;
use std::net::Ipv4Addr;

use etherparse::{ArpOperation, ArpPacket, EtherType, Ethernet2Header, LaxNetSlice, LaxSlicedPacket};
use etherparse::{PacketBuilder, TcpSlice, TransportSlice};
use machine::{FrameOut, Input};
use quorate_membership::report::GuestTrouble;
use serde::{Deserialize, Serialize};

use super::{DeviceConfig, Restart, SECOND};
use crate::settings::{Check, Connection, Supervision};

const TRY_EVERY: u64 = 5 * SECOND;
const ANSWER_WITHIN: u64 = 10 * SECOND;
/// A service that has not answered since the boot is starting for so long.
const STARTS_WITHIN: u64 = 300 * SECOND;
/// The check's own ports take turns, so that a late segment belongs to no attempt.
const FIRST_PORT: u16 = 61_000;
const PORTS: u16 = 64;
/// The check's MAC address on a bridged NIC; it is locally administered.
const OWN_MAC: [u8; 6] = [0x02, b'q', b'c', b'h', b'k', 1];
/// As in `HTTP/1.1 200`.
const STATUS_BYTES: usize = 12;
/// A guest can ask for the check's MAC address at any rate.
const FRAMES_MAX: usize = 8;
const WINDOW: u16 = 8192;

/// Both ends of the check's connections.
pub(super) struct Route<'a> {
    connection: &'a Connection,
    guest: ([u8; 6], Ipv4Addr),
    own: ([u8; 6], Ipv4Addr),
}

impl Route<'_> {
    /// `None`: no connection is checked.
    pub(super) fn of<'a>(settings: &'a Supervision, devices: Option<&DeviceConfig>) -> Option<Route<'a>> {
        let connection = settings.check.as_ref()?.connection.as_ref()?;
        let nic = devices?.nics.get(usize::from(connection.nic))?;
        let (guest, own) = match nic.network.translation() {
            Some((nat, _)) => (nat.guest.ip(), (nat.gateway_mac, nat.gateway)),
            None => connection.addresses.map(|(guest, own)| (guest, (OWN_MAC, own)))?,
        };
        let guest = (nic.mac, guest);
        Some(Route { connection, guest, own })
    }
}

/// All times are the guest's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checker {
    /// When the service has answered last, or else when the guest has booted.
    since: u64,
    has_answered: bool,
    /// What the last attempt that failed has found.
    fault: Fault,
    began_at: Option<u64>,
    attempt: Option<Attempt>,
    /// They enter with the next entry.
    frames: Vec<Vec<u8>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Attempt {
    port: u16,
    /// The next sequence number of the check.
    sent: u32,
    /// The same of the guest; `None`: it has not accepted the connection.
    received: Option<u32>,
    /// The first bytes of the answer.
    answer: Vec<u8>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Fault {
    #[default]
    Silent,
    Refused,
    Closed,
    NoHttp,
    Status(u16),
}

impl fmt::Display for Fault {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Silent => to.write_str("no answer"),
            Fault::Refused => to.write_str("connection refused"),
            Fault::Closed => to.write_str("connection closed without an answer"),
            Fault::NoHttp => to.write_str("the answer is no HTTP"),
            Fault::Status(status) => write!(to, "status {status}"),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Flag {
    Syn,
    Ack,
    Rst,
}

impl Checker {
    pub(super) fn new(now: u64) -> Checker {
        Checker {
            since: now,
            ..Checker::default()
        }
    }

    pub(super) fn begin(&mut self, route: &Route<'_>, now: u64, inputs: &mut Vec<Input>) {
        let age = self.began_at.map_or(u64::MAX, |at| now.saturating_sub(at));
        if self.attempt.is_some() && age >= ANSWER_WITHIN {
            self.end(route, Err(Fault::Silent), now);
        }
        if self.attempt.is_none() && age >= TRY_EVERY {
            self.began_at = Some(now);
            self.attempt = Some(Attempt {
                port: FIRST_PORT + (now / TRY_EVERY % u64::from(PORTS)) as u16,
                sent: (now / 4096) as u32, // RFC 9293 3.4.1
                received: None,
                answer: Vec::new(),
            });
            self.send(route, Flag::Syn, &[]);
        }
        let nic = route.connection.nic;
        inputs.extend(self.frames.drain(..).map(|bytes| Input::Frame { nic, bytes }));
    }

    /// Whether the guest's `frame` is for the check.
    pub(super) fn takes(&mut self, route: &Route<'_>, frame: &FrameOut) -> bool {
        let packet = (frame.nic == route.connection.nic).then(|| LaxSlicedPacket::from_ethernet(&frame.bytes));
        let Some(Ok(packet)) = packet else { return false };
        match (packet.net, packet.transport) {
            (Some(LaxNetSlice::Ipv4(ip)), Some(TransportSlice::Tcp(tcp))) => {
                let is_own = ip.header().destination_addr() == route.own.1
                    && tcp.source_port() == route.connection.port
                    && (FIRST_PORT..FIRST_PORT + PORTS).contains(&tcp.destination_port());
                if is_own && let Some(result) = self.receive(route, &tcp) {
                    self.end(route, result, frame.at.0);
                }
                is_own
            }
            // A gateway answers for its own address.
            (Some(LaxNetSlice::Arp(arp)), _) if route.own.0 == OWN_MAC => {
                let is_own = arp.operation() == ArpOperation::REQUEST
                    && arp.target_protocol_addr() == route.own.1.octets()
                    && arp.sender_protocol_addr() == route.guest.1.octets();
                if is_own {
                    self.queue(arp_reply(route));
                }
                is_own
            }
            _ => false,
        }
    }

    /// The attempt's result, if this segment decides it.
    fn receive(&mut self, route: &Route<'_>, tcp: &TcpSlice<'_>) -> Option<Result<(), Fault>> {
        let attempt = self.attempt.as_mut().filter(|it| it.port == tcp.destination_port())?;
        match attempt.received {
            _ if tcp.rst() => Some(Err(attempt.received.take().map_or(Fault::Refused, |_| Fault::Closed))),
            None if tcp.syn() && tcp.ack() && tcp.acknowledgment_number() == attempt.sent => {
                attempt.received = Some(tcp.sequence_number().wrapping_add(1));
                let request = route.connection.path.as_ref().map(|path| {
                    let host = format!("{}:{}", route.guest.1, route.connection.port);
                    format!("GET {path} HTTP/1.0\r\nHost: {host}\r\nUser-Agent: quorate\r\n\r\n")
                });
                self.send(route, Flag::Ack, request.as_deref().unwrap_or_default().as_bytes());
                request.is_none().then_some(Ok(()))
            }
            Some(next) if next == tcp.sequence_number() => {
                attempt.received = Some(next.wrapping_add(tcp.payload().len() as u32));
                let room = STATUS_BYTES.saturating_sub(attempt.answer.len());
                attempt.answer.extend(tcp.payload().iter().take(room));
                match attempt.answer.len() {
                    STATUS_BYTES.. => Some(judge(&attempt.answer)),
                    _ if tcp.fin() => Some(Err(Fault::Closed)),
                    _ => {
                        // A server may wait for this before it sends more.
                        (!tcp.payload().is_empty()).then(|| self.send(route, Flag::Ack, &[]));
                        None
                    }
                }
            }
            _ => None,
        }
    }

    fn end(&mut self, route: &Route<'_>, result: Result<(), Fault>, now: u64) {
        if result != Err(Fault::Refused) {
            self.send(route, Flag::Rst, &[]);
        }
        self.attempt = None;
        match result {
            Ok(()) => self.succeed(now),
            Err(fault) => self.fault = fault,
        }
    }

    pub(super) fn succeed(&mut self, at: u64) {
        (self.since, self.has_answered, self.fault) = (self.since.max(at), true, Fault::Silent);
    }

    fn send(&mut self, route: &Route<'_>, flag: Flag, payload: &[u8]) {
        let Some(attempt) = &mut self.attempt else { return };
        let segment = PacketBuilder::ethernet2(route.own.0, route.guest.0)
            .ipv4(route.own.1.octets(), route.guest.1.octets(), 64)
            .tcp(attempt.port, route.connection.port, attempt.sent, WINDOW);
        let segment = match (flag, attempt.received) {
            (Flag::Syn, _) => segment.syn(),
            (Flag::Ack, received) => segment.ack(received.unwrap_or_default()),
            (Flag::Rst, _) => segment.rst(),
        };
        attempt.sent = attempt
            .sent
            .wrapping_add(payload.len() as u32 + u32::from(flag == Flag::Syn));
        let mut frame = Vec::new();
        let written = segment.write(&mut frame, payload).ok();
        self.queue(written.map(|()| frame));
    }

    fn queue(&mut self, frame: Option<Vec<u8>>) {
        let has_room = self.frames.len() < FRAMES_MAX;
        self.frames.extend(frame.filter(|_| has_room));
    }

    /// Only a service that has answered since the boot is reset. So a wrong port, or a long check of a disk, causes no loop.
    pub(super) fn restart(&self, settings: &Supervision, now: u64) -> Option<Restart> {
        let after_s = settings.check.as_ref()?.reset_after_s?;
        let is_due = self.has_answered && now.saturating_sub(self.since) >= u64::from(after_s) * SECOND;
        is_due.then_some(Restart::ServiceDown(after_s))
    }

    pub(super) fn trouble(&self, check: &Check, now: u64) -> Option<GuestTrouble> {
        let (check, silence) = (check.to_string(), now.saturating_sub(self.since));
        match self.has_answered {
            true if silence < Check::DOWN_AFTER_S * SECOND => None,
            false if silence < STARTS_WITHIN => Some(GuestTrouble::ServiceStarts { check }),
            _ => Some(GuestTrouble::ServiceDown {
                check,
                why: self.fault.to_string(),
            }),
        }
    }
}

/// A redirection counts as an answer, as in HAProxy and Kubernetes.
fn judge(answer: &[u8]) -> Result<(), Fault> {
    let status = answer.get(9..STATUS_BYTES).filter(|_| answer.starts_with(b"HTTP/"));
    match status.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok()) {
        Some(200..400) => Ok(()),
        Some(status) => Err(Fault::Status(status)),
        None => Err(Fault::NoHttp),
    }
}

fn arp_reply(Route { guest, own, .. }: &Route<'_>) -> Option<Vec<u8>> {
    let ethernet = Ethernet2Header {
        source: own.0,
        destination: guest.0,
        ether_type: EtherType::ARP,
    };
    let reply = ArpPacket::new(
        etherparse::ArpHardwareId::ETHERNET,
        EtherType::IPV4,
        ArpOperation::REPLY,
        &own.0,
        &own.1.octets(),
        &guest.0,
        &guest.1.octets(),
    );
    Some([&ethernet.to_bytes()[..], &reply.ok()?.to_bytes()].concat())
}
