//! [`Nat`]: translates one packet at a time and updates the flows.
//!
//! Packets from the world (`inbound.rs`) first pass checks that need no state (`config.rs`). Then their flow is found, or a rule
//! opens a new one, and the rewritten packet goes to the guest in a frame from the gateway. Packets from the guest
//! (`outbound.rs`) to the gateway are answered there (`gateway/`); for all others, the flow is found or opened, and the rewritten
//! packet leaves.
//!
//! Gateway and translation together are one router: it reduces the hop limit of each packet by one, in both directions, and
//! tells the guest when the limit is used up (RFC 1812 section 5.3.1).
//!
//! Packets of IPv6 go the same way, to the same flows; in a routed prefix their addresses stay as they are.

use std::net::IpAddr;
use std::sync::Arc;

use crate::config::{ConfigError, MTU_BYTES, Settings};
use crate::counters::Counters;
use crate::flow::{Flow, Side, Table};
use crate::fragments::Fragments;
use crate::gateway::Gateway;
use crate::packet::{Datagram, ethernet, tcp};
use crate::{AgreedTime, Config, Discard, DropReason, NodeId, Options, Revision, TimeRequest, Translated};

mod change;
pub(crate) mod chosen;
mod inbound;
mod outbound;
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
    pub(crate) fragments: Fragments,
    pub(crate) chosen: chosen::Chosen,
    pub(crate) counters: Counters,
    /// The latest time seen. An earlier one counts as this one.
    pub(crate) now: AgreedTime,
    /// When the gateway tells the guest the next time, unasked, that it is there.
    pub(crate) advertise_at: AgreedTime,
}

impl Nat {
    /// A translation without flows, with the default options.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        Self::with(config, Options::default())
    }

    /// A translation without flows.
    pub fn with(config: Config, options: Options) -> Result<Self, ConfigError> {
        let settings = Arc::new(Settings::with(config, options)?);
        Ok(Self {
            gateway: Gateway::new(settings.config()).with_mtu(settings.options().mtu_bytes),
            table: Table::of(&settings),
            fragments: Fragments::new(settings.config().flows_max, settings.seed()),
            chosen: chosen::Chosen::default(),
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

    fn counted(&mut self, translated: Result<Translated, Discard>) -> Translated {
        match translated {
            Ok(translated) => {
                self.counters.to_guest += 1;
                translated
            }
            Err(discard) => {
                self.counters.dropped_inbound.count(discard.reason());
                discard.into()
            }
        }
    }

    /// Translates an Ethernet frame that the guest sent. The gateway's answers, and packets to its own external
    /// addresses, are in `guest`; they enter with the next entry.
    pub fn outbound(&mut self, frame: &[u8], now: AgreedTime) -> Translated {
        self.pass(now);
        let translated = self.route_frame(frame).unwrap_or_else(Translated::from);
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
        for side in self.fragments.expire(self.now) {
            let drops = match side {
                Side::World => &mut self.counters.dropped_inbound,
                Side::Guest => &mut self.counters.dropped_outbound,
            };
            drops.count(DropReason::Fragment);
        }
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
        let mut none = Fragments::new(self.settings.config().flows_max, self.settings.seed());
        none.follow(&self.fragments);
        self.fragments = none;
    }

    /// Counters of forwarded and dropped packets since the log began.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The flows, by id.
    pub fn flows(&self) -> impl Iterator<Item = &Flow> {
        self.table.flows()
    }

    /// The flows with this id or a higher one.
    pub fn flows_from(&self, id: u64) -> impl Iterator<Item = &Flow> {
        self.table.flows_from(id)
    }

    /// The settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    fn revision(&self) -> Revision {
        self.settings.options().revision
    }

    /// Makes both ends of a connection keep to the MTU, also a guest that does not ask the gateway for it.
    fn clamp(&self, packet: &mut [u8], datagram: &Datagram) {
        let mtu_bytes = self.settings.options().mtu_bytes;
        if usize::from(mtu_bytes) < MTU_BYTES {
            tcp::clamp_mss(packet, datagram, mtu_bytes);
        }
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
}

#[cfg(test)]
mod test;
