//! One TAP of this node: incoming packets are filtered and offered, outgoing packets are framed and sent.
//!
//! [`Edge`] belongs to the main loop (receiving, carrier, link watch). [`Wire`] is the sending half, which the executor's
//! thread shares.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv6Addr;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use nat::Cookies;
use netbridge::ingress::{Decision, Ingress, LATER};
use netbridge::limits::Standing;
use netbridge::pcapng::Direction;
use netbridge::probe::{Probe, Tag};
use netbridge::tso::FRAME_BYTES_MAX;
use netbridge::waiting::{Turn, Waiting};
use netbridge::{Port, Tap, TapError};
use tokio::io::unix::AsyncFd;

pub(crate) use super::uplinks::Uplinks;
pub(crate) use super::wire::Wire;
use quorate_host::clock;
use quorate_protocol::log::NodeId;
use quorate_protocol::reach::Stamp;

use crate::node::admission::{Admission, Verdict};
use crate::node::capture::Capture;
use crate::node::refused::Refused;
use crate::node::uplinks::LinkState;

const _: () = assert!(FRAME_BYTES_MAX == quorate_protocol::log::INPUT_BYTES_MAX);

/// After so many frames that waited, one of the TAP has its turn.
const WAITED_IN_A_ROW_MAX: u32 = 32;
/// Anybody can send probes in the name of any node.
const PROBERS_MAX: usize = 256;

/// The TAP's descriptor, for tokio. It stays open and the same as long as the [`Wire`] lives, which this holds.
struct Descriptor(Arc<Wire>);

impl AsRawFd for Descriptor {
    fn as_raw_fd(&self) -> RawFd {
        self.0.tap.as_fd().as_raw_fd()
    }
}

/// A packet or frame for the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Received {
    /// The bytes.
    pub bytes: Vec<u8>,
    /// See [`Payload::Frame`](quorate_protocol::log::Payload::Frame).
    pub proved: Option<u16>,
}

/// The main loop's half.
pub(crate) struct Edge {
    wire: Arc<Wire>,
    descriptor: AsyncFd<Descriptor>,
    admission: Admission,
    waiting: Waiting,
    waited_in_a_row: u32,
    transparent: bool,
    /// Its addresses float on the host's network.
    floats: bool,
    is_speaker: bool,
    /// Its carrier announces the route, if the first TAP's does not.
    announcing: Option<Tap>,
    links: Arc<LinkState>,
    /// The node is not ready, but the TAP has kept its carrier.
    is_closed: AtomicBool,
    /// The tag of this NIC's probes, and the number of this node.
    probed_as: Option<(Tag, u16)>,
    /// The last probe of each other node.
    answered: BTreeMap<NodeId, Stamp>,
    buffer: Vec<u8>,
}

impl Edge {
    /// Wrap an open TAP, and one that announces the route, if there is one. `capture` sees what passes; the
    /// guest may not begin to talk to `refused`; `cookies` are those of all nodes. Must be called inside a
    /// tokio runtime.
    ///
    /// # Errors
    /// The runtime cannot watch the descriptor, or links cannot be looked at.
    pub(crate) fn new(
        tap: Tap,
        ingress: Ingress,
        transparent: bool,
        uplinks: Uplinks,
        announcing: Option<Tap>,
        (capture, refused): (Capture, Option<Refused>),
        cookies: Cookies,
    ) -> io::Result<Edge> {
        let wire = Arc::new(Wire::new(tap, ingress, capture, refused));
        // The constructor is deprecated for one that is unsafe to call, because nothing forces a type's descriptor to
        // stay open; `Descriptor` holds what keeps it open.
        #[allow(deprecated)]
        let descriptor = AsyncFd::new(Descriptor(Arc::clone(&wire)))?;
        let buffer = vec![0; FRAME_BYTES_MAX];
        Ok(Edge {
            wire,
            descriptor,
            admission: Admission::new(cookies),
            waiting: Waiting::default(),
            waited_in_a_row: 0,
            transparent,
            floats: false,
            is_speaker: true,
            announcing,
            links: uplinks.watch()?,
            is_closed: AtomicBool::new(false),
            probed_as: None,
            answered: BTreeMap::new(),
            buffer,
        })
    }

    /// The same, but it answers the probes with this `tag` for `node`.
    pub(super) fn probed_as(self, tag: Tag, node: u16) -> Edge {
        let probed_as = Some((tag, node));
        Edge { probed_as, ..self }
    }

    /// The last probe that it has answered of each other node.
    pub(super) fn answered(&self) -> &BTreeMap<NodeId, Stamp> {
        &self.answered
    }

    /// Whether frames may wait in the TAP.
    pub(super) fn has_unread(&self) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        self.descriptor.poll_read_ready(&mut context).is_ready()
    }

    /// The guest's TAP, and the announcing one if there is one.
    pub(crate) fn taps(&self) -> impl Iterator<Item = &Tap> {
        std::iter::once(&self.wire.tap).chain(&self.announcing)
    }

    /// The half for the executor.
    #[must_use]
    pub(crate) fn wire(&self) -> Arc<Wire> {
        Arc::clone(&self.wire)
    }

    /// Whether there may be something to [`receive`](Edge::receive). If not, the last caller is woken as soon as there is.
    ///
    /// # Errors
    /// The runtime is going away.
    pub(crate) fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.waiting.next().is_some() || !self.wire.refusals().is_empty() {
            return Poll::Ready(Ok(()));
        }
        let ready = self.descriptor.poll_read_ready(context);
        ready.map_ok(|mut guard| guard.retain_ready())
    }

    /// Takes frames that have waited, and those of the TAP, until one should be offered to the log; ARP and neighbour discovery are
    /// answered on the way. Returns `None` if the TAP has no more frames at the moment, or if `frames_left` frames were taken, even if none
    /// of them was offered: a flood must not delay the main loop. `queue_left_permille`: how much room is left for offered
    /// frames.
    pub(crate) fn receive(&mut self, now: u64, queue_left_permille: u32, frames_left: &mut usize) -> Option<Received> {
        self.wire.ingress().set_queue_left(queue_left_permille);
        loop {
            *frames_left = frames_left.checked_sub(1)?;
            if let Some(bytes) = self.wire.refusals().pop_front() {
                return Some(Received { bytes, proved: None });
            }
            let has_turn = self.waited_in_a_row < WAITED_IN_A_ROW_MAX || self.waiting.is_overfull();
            let admission = (!self.transparent).then_some(&mut self.admission);
            let taken = match self.waiting.next().filter(|_| has_turn) {
                Some((key, frame, turn)) => {
                    let taken = take(&self.wire, admission, frame, now, turn);
                    self.waiting.settle(key, matches!(taken, Taken::Waits(..)));
                    self.waited_in_a_row += 1;
                    taken
                }
                None => {
                    self.waited_in_a_row = 0;
                    let frame = match self.wire.tap.recv(&mut self.buffer[..]) {
                        Ok(length) => &self.buffer[..length],
                        Err(error) => {
                            if error.kind() == io::ErrorKind::WouldBlock {
                                self.wait_for_more();
                            }
                            return None; // any other error shows again, or the carrier watch finds the TAP gone
                        }
                    };
                    // A bridge floods the probes for other nodes, too.
                    if let Some(probe) = Probe::parse(frame) {
                        self.answer(probe);
                        continue;
                    }
                    if self.is_closed.load(Ordering::Relaxed) {
                        self.wire.ingress().frame(frame, now, |_| Err("not-ready"));
                        continue;
                    }
                    let taken = take(&self.wire, admission, frame, now, Turn::Changed);
                    if let Taken::Waits(part) = taken {
                        self.waiting.push(frame, source_of(frame), part, now);
                    }
                    taken
                }
            };
            if let Taken::Offered(received) = taken {
                return Some(received);
            }
        }
    }

    fn answer(&mut self, probe: Probe) {
        if probe.is_answer || self.probed_as != Some((probe.tag, probe.node)) {
            return;
        }
        self.answered.insert(NodeId(probe.sent.0), probe.sent.1);
        if self.answered.len() > PROBERS_MAX {
            self.answered.pop_last();
        }
        let _ = self.wire.tap.send(&probe.answer().emit()); // the prober sees the loss
    }

    /// Tell tokio that the descriptor was read empty, so that [`poll_readable`](Edge::poll_readable) waits for the kernel again.
    fn wait_for_more(&self) {
        let mut context = Context::from_waker(Waker::noop());
        if let Poll::Ready(Ok(mut guard)) = self.descriptor.poll_read_ready(&mut context) {
            guard.clear_ready();
        }
    }

    /// What may come in changed.
    pub(crate) fn set_view(&mut self, view: nat::View) {
        let before = self.admission.follow(view, clock::mono_ns());
        if let (Some(before), Some(view), false) = (before, &self.admission.view, self.waiting.is_empty()) {
            view.changes_since(&before).for_each(|part| self.waiting.wake(part));
        }
    }

    /// The view knows every question that a frame which came before `horizon` could answer.
    pub(crate) fn expire(&mut self, horizon: u64) {
        self.waiting.expire(horizon);
    }

    /// Whether this node is the speaker, and whether its host has a responder for floating addresses.
    pub(crate) fn set_speaker(&mut self, is_speaker: bool, floats: bool) {
        self.floats = floats;
        if std::mem::replace(&mut self.is_speaker, is_speaker) != is_speaker {
            self.wire.ingress().segment().defers = !is_speaker;
        }
    }

    /// Whether clients find this node by ARP, not by a route. They send here until the next speaker has announced itself.
    #[must_use]
    pub(crate) fn is_on_segment(&self) -> bool {
        self.transparent || self.floats || self.wire.ingress().segment().is_shared
    }

    /// The addresses that the guest has used in its IPv6 prefix.
    #[must_use]
    pub(crate) fn in_use(&self) -> Vec<Ipv6Addr> {
        self.wire.ingress().segment().in_use().collect()
    }

    /// Whether only those are served whom the guest knows already (not in mode `l2`: there nobody knows who that is). Returns
    /// whether this is new.
    pub(crate) fn close_to_unknown_sources(&mut self, close: bool) -> bool {
        std::mem::replace(&mut self.admission.is_closed_to_unknown_sources, close) != close
    }

    /// The TAP whose carrier the routing daemon watches.
    #[must_use]
    pub(crate) fn announcing(&self) -> &Tap {
        self.announcing.as_ref().unwrap_or(&self.wire.tap)
    }

    /// Whether the devices still exist. If somebody removed one, the node must be able to open its successor.
    #[must_use]
    pub(crate) fn is_there(&self) -> bool {
        self.wire.tap.is_there() && self.announcing().is_there()
    }

    /// Whether the route can go before the carrier of the guest's TAP does.
    #[must_use]
    pub(crate) fn announces_apart(&self) -> bool {
        self.announcing.is_some()
    }

    /// Raise or drop the TAP's carrier, and announce the route or withdraw it. When the carrier rises, the external addresses
    /// and the way to the prefix are announced to the host.
    ///
    /// # Errors
    /// The kernel refuses.
    pub(crate) fn set_carrier(&self, up: bool, announce: bool) -> Result<(), TapError> {
        let Some(announcing) = &self.announcing else {
            // On a segment there is no route to withdraw.
            return self.set_own_carrier(up && (announce || self.is_on_segment()));
        };
        // What arrives finds the way in.
        if announce {
            self.set_own_carrier(up)?;
            announcing.set_carrier(true)
        } else {
            announcing.set_carrier(false)?;
            self.set_own_carrier(up)
        }
    }

    fn set_own_carrier(&self, up: bool) -> Result<(), TapError> {
        // Such a bridge would block the port for half a minute when the carrier returns.
        let keeps_carrier = !up && self.links.has_stp.load(Ordering::Relaxed);
        self.is_closed.store(keeps_carrier, Ordering::Relaxed);
        if !keeps_carrier {
            self.wire.tap.set_carrier(up)?;
        }
        if up {
            let announcements = self.wire.ingress().announcements();
            announcements.iter().for_each(|frame| self.wire.say(frame));
        }
        Ok(())
    }

    /// Whether as many uplinks have a carrier as are needed.
    #[must_use]
    pub(crate) fn links_up(&self) -> bool {
        self.links.is_up.load(Ordering::Relaxed)
    }

    /// While the guest `is_quiet`, the uplinks are looked at less often.
    pub(super) fn set_quiet(&self, is_quiet: bool) {
        self.links.is_quiet.store(is_quiet, Ordering::Relaxed);
    }

    /// The drops that [`Edge::counters`] lacks: in the TAP, behind the log, and on the way out.
    pub(super) fn losses(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let overflowed = self.links.overflowed.load(Ordering::Relaxed);
        self.wire.losses().clone().into_iter().chain([("tap-full", overflowed)])
    }

    /// Frames seen, offered, answered and dropped, with the reasons that occurred.
    #[must_use]
    pub(crate) fn counters(&self) -> netbridge::counters::Counters {
        self.wire.ingress().counters().clone()
    }
}

/// What has become of a frame.
enum Taken {
    Offered(Received),
    /// For this part of the view.
    Waits(usize),
    /// It was answered, or dropped.
    Done,
}

/// Judges a frame at its `turn`; a new one has [`Turn::Changed`]. Without `admission`, the edge is transparent.
fn take(wire: &Wire, admission: Option<&mut Admission>, frame: &[u8], now: u64, turn: Turn) -> Taken {
    let mut verdict = Verdict::Admit(Standing::Known, None);
    let admit = |packet: &[u8]| {
        if let Some(admission) = admission {
            verdict = admission.judge(packet, now, turn != Turn::Last);
        }
        match verdict {
            Verdict::Admit(standing, _) => Ok(standing),
            Verdict::Wait(_) if turn == Turn::Displaced => Err("no-room-to-wait"),
            Verdict::Wait(_) => Err(LATER),
            Verdict::Drop(reason, _) => Err(reason),
        }
    };
    let decision = wire.ingress().frame(frame, now, admit);
    match (decision, verdict) {
        (_, Verdict::Wait(part)) if turn != Turn::Displaced => return Taken::Waits(part),
        (Decision::Offer(bytes), Verdict::Admit(_, proved)) => {
            wire.capture().frame(Direction::Inbound, frame);
            let bytes = bytes.to_vec();
            return Taken::Offered(Received { bytes, proved });
        }
        (Decision::Offer(_), _) => unreachable!("only what is admitted is offered"),
        (Decision::Reply(reply), _) => {
            wire.capture().frame(Direction::Inbound, frame);
            wire.say(&reply);
        }
        (Decision::Drop(reason), verdict) => {
            if wire.capture().feed().has_listeners() {
                wire.capture().dropped(Direction::Inbound, frame, &reason.exact());
            }
            if let Verdict::Drop(_, Some(answer)) = verdict {
                // Back to the station that it came from, which may be a router that we know nothing of.
                wire.say(&[&frame[6..12], &frame[..6], &frame[12..14], &answer].concat());
            }
        }
    }
    Taken::Done
}

/// The source of the IP packet in `frame`: its IPv4 address, or its IPv6 network.
fn source_of(frame: &[u8]) -> Option<&[u8]> {
    match frame.get(14)? >> 4 {
        6 => frame.get(14 + 8..14 + 16),
        _ => frame.get(14 + 12..14 + 16),
    }
}

#[cfg(test)]
mod test;
