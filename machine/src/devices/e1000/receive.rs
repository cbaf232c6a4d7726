//! Frames for the guest (3.2). If the ring has no buffer, they wait, as in a switch's port; if too many wait, the newest is lost.

use super::registers::*;
use crate::devices::Context;
use crate::devices::nic::{Loss, Offered, Queue};
use crate::devices::tso::{self, Mtu};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// They fill the window of a fast connection.
pub(super) const WAITING_MAX: usize = 2048;
const PADDED_BYTES: usize = 60;

/// RCTL.
const ALL_UNICASTS: u32 = 1 << 3;
const ALL_MULTICASTS: u32 = 1 << 4;
const LONG_PACKETS: u32 = 1 << 5;
const BROADCASTS: u32 = 1 << 15;
const FILTERS_TAGS: u32 = 1 << 18;
const LARGE_BUFFERS: u32 = 1 << 25;
const STRIPS_FCS: u32 = 1 << 26;
/// RXCSUM.
const CHECKS_TRANSPORT: u32 = 1 << 9;

/// A descriptor's status.
const LAST: u8 = 1 << 1;
const UNCHECKED: u8 = 1 << 2;
const TAGGED: u8 = 1 << 3;
const CHECKED: u8 = 1 << 5;

/// ICR: RXDMT0, RXO and RXT0.
const FEW_BUFFERS: u32 = 1 << 4;
const OVERRUN: u32 = 1 << 6;
const FRAME_ARRIVED: u32 = 1 << 7;

/// Every field is state.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Receiver {
    waiting: VecDeque<Vec<u8>>,
}

impl Receiver {
    pub(super) fn is_sound(&self, mtu: Mtu) -> bool {
        self.waiting.len() <= WAITING_MAX
            && self
                .waiting
                .iter()
                .all(|frame| mtu.frame_bytes().contains(&frame.len()))
    }

    pub(super) fn waiting(&self) -> u64 {
        self.waiting.len() as u64
    }

    /// See [`Device::room_for`](crate::devices::Device::room_for).
    pub(super) fn room_for(&self, frames: Offered<'_, '_>, mtu: Mtu, registers: &Registers) -> usize {
        let queue = Queue {
            waiting: &self.waiting,
            frames_max: WAITING_MAX,
            bytes_max: usize::MAX,
            mtu,
        };
        match registers.has(RCTL, ENABLED) {
            true => queue.room_for(frames, |_| true),
            false => frames.count(),
        }
    }

    /// A frame or a large segment arrives. Returns why it is lost, if it is.
    pub(super) fn queue(&mut self, frame: &[u8], mtu: Mtu, registers: &mut Registers) -> Option<Loss> {
        if !registers.has(RCTL, ENABLED) {
            return Some(Loss::Down);
        }
        if !is_wanted(frame, registers) {
            return Some(Loss::Filtered);
        }
        if !registers.has(RCTL, LONG_PACKETS) && !Mtu::Standard.carries(frame) {
            return Some(Loss::Unfit);
        }
        let mut push = |frame| {
            (self.waiting.len() < WAITING_MAX)
                .then(|| self.waiting.push_back(frame))
                .is_some()
        };
        let has_room = match mtu.large_segment(frame) {
            Some(segment) => segment.parts(frame).all(push),
            None => push(frame.to_vec()),
        };
        if !has_room {
            registers.add(MISSED, 1);
            registers.interrupt(OVERRUN);
        }
        (!has_room).then_some(Loss::Full)
    }

    /// Gives the guest the frames for which it has buffers.
    pub(super) fn run(&mut self, registers: &mut Registers, cx: &mut Context<'_>) {
        let control = registers.get(RCTL);
        let buffer_bytes = if control & LARGE_BUFFERS == 0 { 2048 } else { 32_768 } >> (control >> 16 & 3);
        while let Some(frame) = self
            .waiting
            .pop_front_if(|frame| frame.len() + FCS_BYTES <= registers.available(RX) as usize * buffer_bytes)
        {
            store(frame, buffer_bytes, registers, cx);
            let are_few = registers.available(RX) <= registers.size(RX) >> 1 >> (control >> 8 & 3);
            registers.interrupt(FRAME_ARRIVED | if are_few { FEW_BUFFERS } else { 0 });
        }
    }
}

fn tag(frame: &[u8], registers: &Registers) -> Option<u16> {
    let tag = u32::from_be_bytes(*frame[TAG_AT..].first_chunk()?);
    (tag >> 16 == registers.get(VET)).then_some(tag as u16)
}

/// The filters (3.2.1).
fn is_wanted(frame: &[u8], registers: &Registers) -> bool {
    let is_in = |table: u32, bit: u32| registers.has(table + 4 * (bit / 32 % 128), 1 << (bit % 32));
    let control = registers.get(RCTL);
    if control & FILTERS_TAGS != 0 && tag(frame, registers).is_some_and(|tag| !is_in(VFTA, tag.into())) {
        return false;
    }
    let to = frame[..6]
        .iter()
        .rev()
        .fold(0, |address, byte| address << 8 | u64::from(*byte));
    let hash = to >> [36, 35, 34, 32][control as usize >> 12 & 3];
    let passes = match to {
        0xffff_ffff_ffff if control & BROADCASTS != 0 => true,
        _ if to & 1 != 0 => control & ALL_MULTICASTS != 0 || is_in(MTA, hash as u32),
        _ => control & ALL_UNICASTS != 0,
    };
    passes || (0..16).any(|number| registers.wide(RA + 8 * number) == u64::from(ADDRESS_VALID) << 32 | to)
}

/// The ring has room for `frame`. What goes where there is no memory is lost, as on a bus.
fn store(mut frame: Vec<u8>, buffer_bytes: usize, registers: &mut Registers, cx: &mut Context<'_>) {
    let is_right = registers.has(RXCSUM, CHECKS_TRANSPORT) && tso::is_right(&frame);
    let mut last_status = DONE | LAST | if is_right { CHECKED } else { UNCHECKED };
    frame.resize(frame.len().max(PADDED_BYTES), 0);
    registers.count(RECEIVED, frame.len());
    if !registers.has(RCTL, STRIPS_FCS) {
        frame.extend(crc32fast::hash(&frame).to_le_bytes());
    }
    let tag = tag(&frame, registers).filter(|_| registers.has(CTRL, HANDLES_TAGS));
    if tag.is_some() {
        frame.drain(TAG_AT..TAG_AT + 4);
        last_status |= TAGGED;
    }
    let mut parts = frame.chunks(buffer_bytes);
    while let Some(part) = parts.next() {
        let (descriptor, mut buffer) = (registers.take(RX), [0; 8]);
        if cx.memory().read_memory(descriptor, &mut buffer).is_err() {
            continue;
        }
        if buffer != [0; 8] {
            let _ = cx.memory().write_memory(u64::from_le_bytes(buffer), part);
        }
        let status = if parts.len() == 0 { last_status } else { DONE };
        let result = [part.len() as u16, 0, status.into(), tag.unwrap_or(0)].map(u16::to_le_bytes);
        let _ = cx.memory().write_memory(descriptor + 8, result.as_flattened());
    }
}
