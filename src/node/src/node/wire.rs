//! The half of an [`Edge`](super::edge::Edge) that the executor's thread shares: it frames and sends outputs. One lock protects the
//! ingress logic, which both threads use and which knows the neighbours' MAC addresses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::{Mutex, MutexGuard};

use nat::flow::Side;
use nat::refusal::{self, Refusal};
use netbridge::ingress::Ingress;
use netbridge::pcapng::Direction;
use netbridge::{Port, Tap, vlan};
use quorate_guest::state::Dropped;

use crate::node::capture::Capture;
use crate::node::egress::Outlet;
use crate::node::refused::Refused;

/// ICMP errors that wait for the main loop. A guest that scans its hosts gets no more than these for one entry.
const REFUSALS_MAX: usize = 64;

/// The TAP and what both threads need around it.
#[derive(Debug)]
pub struct Wire {
    pub(super) tap: Tap,
    ingress: Mutex<Ingress>,
    capture: Capture,
    refused: Option<Refused>,
    /// Errors about outputs that were refused. Only this node knows of them, so they reach the guest through the log.
    refusals: Mutex<VecDeque<Vec<u8>>>,
    /// Frames that were lost behind the log, by reason.
    losses: Mutex<BTreeMap<&'static str, u64>>,
}

impl Wire {
    pub(super) fn new(tap: Tap, ingress: Ingress, capture: Capture, refused: Option<Refused>) -> Wire {
        Wire {
            tap,
            ingress: Mutex::new(ingress),
            capture,
            refused,
            refusals: Mutex::default(),
            losses: Mutex::default(),
        }
    }

    /// Frames in and out, for whoever listens.
    #[must_use]
    pub fn capture(&self) -> &Capture {
        &self.capture
    }

    pub(super) fn ingress(&self) -> MutexGuard<'_, Ingress> {
        self.ingress.lock().expect("nobody panics with the lock")
    }

    pub(super) fn refusals(&self) -> MutexGuard<'_, VecDeque<Vec<u8>>> {
        self.refusals.lock().expect("nobody panics with the lock")
    }

    pub(super) fn losses(&self) -> MutexGuard<'_, BTreeMap<&'static str, u64>> {
        self.losses.lock().expect("nobody panics with the lock")
    }

    /// So many more frames were lost for this `reason`.
    pub(super) fn count_lost(&self, reason: &'static str, more: u64) {
        let mut losses = self.losses();
        let count = losses.entry(reason).or_default();
        *count = count.saturating_add(more);
    }

    /// Sends a frame in the guest's name, if the guest might send it itself.
    pub(super) fn say_as_guest(&self, frame: &[u8]) {
        if self.ingress().frame_for(frame).is_some() {
            self.say(frame);
        }
    }

    /// Sends a frame of the edge's own. One that is lost is asked for again, or repeated.
    pub(super) fn say(&self, frame: &[u8]) {
        self.capture.frame(Direction::Outbound, frame);
        let _ = self.tap.send(frame);
    }

    /// Shows in captures that a `packet` of the log was dropped.
    pub(super) fn note_drop(&self, direction: Direction, packet: &[u8], reason: &str) {
        if self.capture.feed().has_listeners() {
            let frame = self.ingress().frame_for(packet);
            self.capture
                .dropped(direction, frame.as_deref().unwrap_or(packet), reason);
        }
    }
}

impl Outlet for Wire {
    /// Send one output: an IP packet (which gets its Ethernet header here) or, in transparent mode, a frame.
    ///
    /// # Errors
    /// The TAP refuses (its queue is full, it is down), or the packet is not IP.
    fn send(&self, output: &[u8]) -> io::Result<()> {
        let frame = self.ingress().frame_for(output);
        let Some(frame) = &frame else {
            let reason = self.ingress().refusal_of(output);
            self.count_lost(reason, 1);
            self.capture.dropped(Direction::Outbound, output, reason);
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        };
        let sent = self.tap.send(frame);
        match sent {
            Ok(()) => self.capture.frame(Direction::Outbound, frame),
            Err(_) => self.capture.dropped(Direction::Outbound, frame, "tap-refused"),
        }
        sent
    }

    fn refuses(&self, output: &[u8]) -> bool {
        let refuses = self.refused.as_ref().is_some_and(|refused| refused.refuses(output));
        if refuses {
            self.note_drop(Direction::Outbound, output, "to-a-host");
        }
        refuses
    }

    fn refuse(&self, output: &[u8]) {
        let mut refusals = self.refusals();
        if refusals.len() < REFUSALS_MAX {
            refusals.extend(refusal::answer(output, Refusal::Prohibited));
        }
    }

    fn computed(&self, output: &[u8]) {
        self.ingress().note_output(output);
    }

    fn dropped(&self, dropped: &Dropped) {
        match dropped.side {
            _ if dropped.head.is_empty() => {}
            Side::World => self.note_drop(Direction::Inbound, &dropped.head, dropped.why.name()),
            Side::Guest => self
                .capture
                .dropped(Direction::Outbound, &dropped.head, dropped.why.name()),
        }
    }

    fn announce_mac(&self, vlans: &BTreeSet<u16>) {
        let (station, addresses) = {
            let ingress = self.ingress();
            (ingress.station_announcement(), ingress.announcements())
        };
        let tagged = station
            .iter()
            .flat_map(|untagged| vlans.iter().map(|id| vlan::tagged(untagged, *id)));
        let frames = station.iter().cloned().chain(tagged).chain(addresses);
        frames.for_each(|frame| self.say(&frame));
    }
}
