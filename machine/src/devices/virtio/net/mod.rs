//! The network card (virtio 1.2 5.1).
//!
//! It has an address, a link that is always up, and a maximum of 1500 bytes a packet. It computes checksums for the driver,
//! and a whole [large segment](crate::devices::tso) passes as one frame. For a driver that takes none, it is cut. What leaves
//! is complete, or a large segment.
//!
//! A frame from the guest leaves during its notification. A frame for the guest goes into the next buffer of the receive
//! queue at once. If there is no buffer, the frame waits, as in a switch's port; if too many frames wait, the newest is
//! lost. While no frame waits, the driver is told not to announce new buffers.
//!
//! It has no address filters, and its offloads cannot be switched off, so a Linux guest cannot use native XDP programs on it. The NIC of
//! hardware version 3 adds both, and jumbo frames (`control`).

mod control;
mod filter;
mod header;
mod state;

#[cfg(test)]
mod test;

pub(crate) use control::Controlled;

use super::chain::Chain;
use super::error::QueueError;
use super::{Served, VirtioDevice};
use crate::FRAME_BYTES;
use crate::devices::nic::{Losses, Offered, Queue};
use crate::devices::tso::{self, LargeSegment, Mtu};
use crate::devices::{Context, DeviceInput, DeviceStateError, name_state};
use header::{HEADER_BYTES, Wish};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Feature bits (virtio 1.2 5.1.3).
const FEATURE_CSUM: u64 = 1 << 0;
const FEATURE_GUEST_CSUM: u64 = 1 << 1;
const FEATURE_GUEST_TSO4: u64 = 1 << 7;
const FEATURE_GUEST_TSO6: u64 = 1 << 8;
const FEATURE_GUEST_ECN: u64 = 1 << 9;
const FEATURE_HOST_TSO4: u64 = 1 << 11;
const FEATURE_HOST_TSO6: u64 = 1 << 12;
const FEATURE_HOST_ECN: u64 = 1 << 13;
const FEATURE_MRG_RXBUF: u64 = 1 << 15;
const OFFLOADS: u64 = FEATURE_CSUM
    | FEATURE_GUEST_CSUM
    | FEATURE_GUEST_TSO4
    | FEATURE_GUEST_TSO6
    | FEATURE_GUEST_ECN
    | FEATURE_HOST_TSO4
    | FEATURE_HOST_TSO6
    | FEATURE_HOST_ECN
    | FEATURE_MRG_RXBUF;
const FEATURE_MTU: u64 = 1 << 3;
const FEATURE_MAC: u64 = 1 << 5;
const FEATURE_STATUS: u64 = 1 << 16;
/// struct virtio_net_config (virtio 1.2 5.1.4): address, status, max_virtqueue_pairs, mtu.
const CONFIG_BYTES: usize = 12;
const STATUS_LINK_UP: u16 = 1;
const MTU: u16 = 1500;

/// The receive queue.
pub(crate) const RECEIVE: usize = 0;
/// The transmit queue.
pub(crate) const TRANSMIT: usize = 1;
/// Most frames that wait for a buffer: as many as the receive queue has, so that a burst twice that long is not lost.
pub(crate) const WAITING_FRAMES_MAX: usize = 256;
/// Most bytes that wait: two windows of a fast connection.
const WAITING_BYTES_MAX: usize = 4 << 20;

/// A network card.
#[derive(Debug)]
pub struct Net {
    config: [u8; CONFIG_BYTES],
    mtu: Mtu,
    nic: Nic,
    /// Frames that waited at a reset. It is no state.
    cleared: u64,
}

/// What changes. Every field is state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Nic {
    /// Frames that wait for a buffer, the oldest first.
    waiting: VecDeque<Vec<u8>>,
    counters: Counters,
}

impl Nic {
    /// Lets a frame wait for a buffer; false: there is no room, and it is lost.
    fn queue(&mut self, frame: Vec<u8>) -> bool {
        let bytes: usize = self.waiting.iter().map(Vec::len).sum();
        let fits = self.waiting.len() < WAITING_FRAMES_MAX && bytes + frame.len() <= WAITING_BYTES_MAX;
        if fits {
            self.waiting.push_back(frame);
        } else {
            self.counters.rx_full = self.counters.rx_full.saturating_add(1);
        }
        fits
    }
}

/// Whether a driver with these features takes this large segment.
fn takes(segment: &LargeSegment, features: u64) -> bool {
    let version = if segment.ipv6 {
        FEATURE_GUEST_TSO6
    } else {
        FEATURE_GUEST_TSO4
    };
    let reduced = if segment.reduced { FEATURE_GUEST_ECN } else { 0 };
    let needed = version | reduced | FEATURE_GUEST_CSUM | FEATURE_MRG_RXBUF;
    features & needed == needed
}

/// Whether a driver with these features may ask for that.
fn may_wish(wish: Wish, features: u64) -> bool {
    let needed = match wish {
        Wish::Nothing => 0,
        Wish::Checksum { .. } => FEATURE_CSUM,
        Wish::Segments { ipv6, reduced, .. } => {
            let version = if ipv6 { FEATURE_HOST_TSO6 } else { FEATURE_HOST_TSO4 };
            FEATURE_CSUM | version | if reduced { FEATURE_HOST_ECN } else { 0 }
        }
    };
    features & needed == needed
}

/// The frames that leave for one of the driver's; `None`: its header does not fit it.
fn prepare(mut frame: Vec<u8>, wish: Wish, mtu: Mtu) -> Option<Vec<Vec<u8>>> {
    match wish {
        Wish::Nothing => {}
        Wish::Checksum { start, offset } => tso::complete(&mut frame, start, offset)?,
        Wish::Segments {
            ipv6,
            start,
            part_bytes,
            ..
        } => {
            let at = start + tso::CHECKSUM_AT;
            frame.get_mut(at..at + 2)?.copy_from_slice(&part_bytes.to_be_bytes());
            let segment = mtu.any_segment(&frame)?;
            if (segment.ipv6, segment.header_at) != (ipv6, start) {
                return None;
            }
            if mtu.large_segment(&frame).is_none() {
                return Some(segment.parts(&frame).collect()); // not longer than others, and yet several
            }
            return Some(vec![frame]);
        }
    }
    Some(vec![mtu.leaving(frame)?])
}

/// Frames lost. For people, not for the guest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// For the guest, while no driver used the card.
    pub rx_down: u64,
    /// For the guest, while too many waited already.
    pub rx_full: u64,
    /// For the guest, into a buffer that was too small.
    pub rx_buffer: u64,
    /// From the guest: too long or too short, header included.
    pub tx_length: u64,
    /// From the guest: with a header that asks for an offload.
    pub tx_offload: u64,
}

impl Net {
    /// A card with the station address `mac`.
    pub fn new(mac: [u8; 6]) -> Self {
        let mut config = [0; CONFIG_BYTES];
        config[..6].copy_from_slice(&mac);
        config[6..8].copy_from_slice(&STATUS_LINK_UP.to_le_bytes());
        config[10..].copy_from_slice(&MTU.to_le_bytes());
        Net {
            config,
            mtu: Mtu::Standard,
            nic: Nic::default(),
            cleared: 0,
        }
    }

    /// Frames lost.
    pub fn counters(&self) -> Counters {
        self.nic.counters
    }

    fn transmit(&mut self, chain: &Chain, features: u64, cx: &mut Context<'_>) -> Result<Served, QueueError> {
        let counters = &mut self.nic.counters;
        let header_bytes = header::length(features);
        let length = chain.readable_bytes().checked_sub(header_bytes as u64);
        let length = length.and_then(|length| usize::try_from(length).ok());
        let Some(length) = length.filter(|length| length >= FRAME_BYTES.start()) else {
            counters.tx_length = counters.tx_length.saturating_add(1);
            return Ok(Served::default());
        };
        let mut reader = chain.reader();
        let mut header = [0; HEADER_BYTES];
        reader.read(cx.memory(), &mut header[..header_bytes])?;
        let wish = Wish::parse(&header).filter(|wish| may_wish(*wish, features));
        let longest = match wish {
            Some(Wish::Segments { .. }) => tso::FRAME_BYTES_MAX,
            _ => *self.mtu.frame_bytes().end(),
        };
        if length > longest {
            counters.tx_length = counters.tx_length.saturating_add(1);
            return Ok(Served::default());
        }
        let mut frame = vec![0; length];
        reader.read(cx.memory(), &mut frame)?;
        let Some(frames) = wish.and_then(|wish| prepare(frame, wish, self.mtu)) else {
            counters.tx_offload = counters.tx_offload.saturating_add(1);
            let moved = length as u64; // it was copied
            return Ok(Served { written: 0, moved });
        };
        let mut moved = 0;
        for frame in frames {
            moved += frame.len() as u64;
            cx.send_frame(frame);
        }
        Ok(Served { written: 0, moved })
    }

    /// Lets `frame` wait for a driver with these `features`.
    fn queue(&mut self, frame: &[u8], features: u64) {
        match self.mtu.large_segment(frame) {
            Some(segment) if !takes(&segment, features) && !segment.has_one_part(frame) => {
                // What finds no room is not even cut.
                let _ = segment.parts(frame).all(|part| self.nic.queue(tso::as_one_part(part)));
            }
            _ => drop(self.nic.queue(frame.to_vec())),
        }
    }

    /// Called only while a frame waits.
    fn receive(&mut self, chain: &Chain, features: u64, cx: &mut Context<'_>) -> Result<Served, QueueError> {
        let Some(mut frame) = self.nic.waiting.pop_front() else {
            return Ok(Served::default());
        };
        let header_bytes = header::length(features);
        let length = header_bytes + frame.len();
        if chain.writable_bytes() < length as u64 {
            let counters = &mut self.nic.counters;
            counters.rx_buffer = counters.rx_buffer.saturating_add(1);
            return Ok(Served::default());
        }
        let mut segment = self.mtu.large_segment(&frame);
        if let Some(jumbo) = segment.take_if(|segment| segment.has_one_part(&frame)) {
            frame = jumbo.parts(&frame).collect::<Vec<_>>().concat();
        }
        if let Some(segment) = &segment {
            let at = segment.header_at + tso::CHECKSUM_AT;
            let sum = segment.pseudo_header(&frame);
            frame[at..at + 2].copy_from_slice(&sum);
        }
        let is_right = segment.is_none() && features & FEATURE_GUEST_CSUM != 0 && tso::is_right(&frame);
        let header = header::received(segment.as_ref(), is_right, chain.chains());
        let mut writer = chain.writer();
        writer.write(cx.memory(), &header[..header_bytes])?;
        writer.write(cx.memory(), &frame)?;
        Ok(Served {
            written: length as u32,
            moved: length as u64,
        })
    }
}

impl VirtioDevice for Net {
    const ID: u32 = 1;
    const QUEUES: &'static [u16] = &[256, 256];

    fn features(&self) -> u64 {
        FEATURE_MTU | FEATURE_MAC | FEATURE_STATUS | OFFLOADS
    }

    fn config(&self) -> &[u8] {
        &self.config
    }

    fn wants(&self, queue: usize) -> bool {
        queue == TRANSMIT || !self.nic.waiting.is_empty()
    }

    fn room_wanted(&self, queue: usize, features: u64) -> u64 {
        let merges = queue == RECEIVE && features & FEATURE_MRG_RXBUF != 0;
        let next = self.nic.waiting.front().filter(|_| merges);
        next.map_or(0, |frame| (HEADER_BYTES + frame.len()) as u64)
    }

    fn serve(
        &mut self,
        queue: usize,
        chain: &Chain,
        features: u64,
        cx: &mut Context<'_>,
    ) -> Result<Served, QueueError> {
        if queue == TRANSMIT {
            self.transmit(chain, features, cx)
        } else {
            self.receive(chain, features, cx)
        }
    }

    fn accept(&mut self, input: DeviceInput<'_>, features: Option<u64>) -> Option<usize> {
        let DeviceInput::Frame(frame) = input else {
            return None;
        };
        match features {
            Some(features) => self.queue(frame, features),
            None => self.nic.counters.rx_down = self.nic.counters.rx_down.saturating_add(1),
        }
        Some(RECEIVE)
    }

    fn room_for(&self, frames: Offered<'_, '_>, features: u64) -> usize {
        let queue = Queue {
            waiting: &self.nic.waiting,
            frames_max: WAITING_FRAMES_MAX,
            bytes_max: WAITING_BYTES_MAX,
            mtu: self.mtu,
        };
        queue.room_for(frames, |segment| !takes(segment, features))
    }

    fn losses(&self) -> Losses {
        let counted = self.nic.counters;
        let down = counted.rx_down.saturating_add(self.cleared);
        let unsendable = counted.tx_length.saturating_add(counted.tx_offload);
        [down, counted.rx_full, 0, counted.rx_buffer, unsendable]
    }

    fn reset(&mut self) {
        self.cleared += self.nic.waiting.len() as u64;
        self.nic.waiting.clear();
    }

    fn save(&self) -> Vec<u8> {
        state::save(&self.nic)
    }

    fn describe(&self) -> serde_json::Value {
        name_state(&self.nic)
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        self.nic = state::restore(saved, self.mtu)?;
        Ok(())
    }
}
