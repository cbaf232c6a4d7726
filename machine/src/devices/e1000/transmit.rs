//! Frames from the guest (3.3 to 3.6). What the driver wants cut into TCP segments leaves as one large segment.

use super::registers::*;
use crate::devices::Context;
use crate::devices::pace::Pace;
use crate::devices::tso::{self, Mtu};
use crate::{AgreedTime, FRAME_BYTES};
use serde::{Deserialize, Serialize};

/// A descriptor's command.
const LAST: u8 = 1 << 0;
/// TSE, or in a legacy descriptor IC.
const OFFLOADED: u8 = 1 << 2;
const REPORTS: u8 = 0b11 << 3;
const EXTENDED: u8 = 1 << 5;
const TAGGED: u8 = 1 << 6;
/// The options of a data descriptor, and where a context describes each checksum.
const IP_SUM: (u8, usize) = (1 << 0, 0);
const TRANSPORT_SUM: (u8, usize) = (1 << 1, 4);
const IPV6_HEADER_BYTES: usize = 40;
/// What a descriptor or a frame costs a host besides its bytes, in bytes moved.
const DESCRIPTOR_WORK_BYTES: u64 = 512;

/// ICR: TXDW and TXQE.
const REPORTED: u32 = 1 << 0;
const RING_EMPTY: u32 = 1 << 1;

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct Descriptor([u8; DESCRIPTOR_BYTES]);

impl Descriptor {
    fn has(self, command: u8) -> bool {
        self.0[11] & command != 0
    }

    fn is_context(self) -> bool {
        self.has(EXTENDED) && self.0[10] >> 4 == 0
    }

    fn word(self, at: usize) -> u16 {
        u16::from_le_bytes([self.0[at], self.0[at + 1]])
    }

    /// The address and length of its data.
    fn buffer(self) -> (u64, usize) {
        let high = if self.has(EXTENDED) { self.0[10] & 0xf } else { 0 };
        (
            u128::from_le_bytes(self.0) as u64,
            usize::from(high) << 16 | usize::from(self.word(8)),
        )
    }

    /// The options of a data descriptor; where a legacy one begins its checksum.
    fn options(self) -> u8 {
        self.0[13]
    }

    /// The VLAN tag; the segment size of a context.
    fn special(self) -> [u8; 2] {
        self.word(14).to_be_bytes()
    }
}

/// Every field is state.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Transmitter {
    /// The last contexts without and with segmentation.
    contexts: [Descriptor; 2],
    /// The first descriptor of the frame that is being gathered, and its bytes so far.
    first: Option<Descriptor>,
    frame: Vec<u8>,
    /// It is too long, or not in memory, and will be dropped.
    is_broken: bool,
    pace: Pace,
}

fn has_work(registers: &Registers) -> bool {
    registers.available(TX) != 0 && registers.has(TCTL, ENABLED)
}

impl Transmitter {
    /// A reset forgives no work.
    pub(crate) fn after_reset(&self) -> Self {
        Transmitter {
            pace: self.pace,
            ..Transmitter::default()
        }
    }

    pub(super) fn next_event(&self, registers: &Registers) -> Option<AgreedTime> {
        has_work(registers).then(|| self.pace.opens_at())
    }

    /// Works through the ring as far as the pace allows.
    pub(super) fn run(&mut self, registers: &mut Registers, mtu: Mtu, cx: &mut Context<'_>) {
        while has_work(registers) && self.pace.is_open(cx.at()) {
            let (address, mut descriptor) = (registers.take(TX), Descriptor::default());
            self.is_broken |= cx.memory().read_memory(address, &mut descriptor.0).is_err();
            self.pace.charge(cx.at(), DESCRIPTOR_WORK_BYTES, 1);
            if descriptor.is_context() {
                self.contexts[usize::from(descriptor.has(OFFLOADED))] = descriptor;
            } else {
                self.gather(descriptor, registers, mtu, cx);
            }
            if descriptor.has(REPORTS) {
                let _ = cx.memory().write_memory(address + STATUS_AT as u64, &[DONE]); // ROM stays as it is
                registers.interrupt(REPORTED);
            }
            if registers.available(TX) == 0 {
                registers.interrupt(RING_EMPTY);
            }
        }
    }

    fn gather(&mut self, descriptor: Descriptor, registers: &mut Registers, mtu: Mtu, cx: &mut Context<'_>) {
        let ((address, length), before) = (descriptor.buffer(), self.frame.len());
        let first = *self.first.get_or_insert(descriptor);
        self.is_broken |= before + length > tso::FRAME_BYTES_MAX;
        if !self.is_broken && length != 0 {
            self.frame.resize(before + length, 0);
            self.is_broken = cx.memory().read_memory(address, &mut self.frame[before..]).is_err();
            self.pace.charge(cx.at(), length as u64, 0);
        }
        if !descriptor.has(LAST) {
            return;
        }
        let frame = std::mem::take(&mut self.frame);
        self.first = None;
        if std::mem::take(&mut self.is_broken) || frame.len() < *FRAME_BYTES.start() {
            return;
        }
        for frame in self
            .finish(frame, [first, descriptor], registers, mtu)
            .unwrap_or_default()
        {
            self.pace.charge(cx.at(), DESCRIPTOR_WORK_BYTES, 0);
            registers.count(SENT, frame.len());
            cx.send_frame(frame);
        }
    }

    /// The frames that leave for `frame`; `None`: its descriptors do not fit it.
    fn finish(
        &self,
        mut frame: Vec<u8>,
        [first, last]: [Descriptor; 2],
        registers: &Registers,
        mtu: Mtu,
    ) -> Option<Vec<Vec<u8>>> {
        let is_cut = first.has(EXTENDED) && first.has(OFFLOADED);
        if is_cut {
            make_large(&mut frame, self.contexts[1])?;
        } else if first.has(EXTENDED) {
            for (_, at) in [TRANSPORT_SUM, IP_SUM]
                .into_iter()
                .filter(|(option, _)| first.options() & option != 0)
            {
                let context = self.contexts[0];
                insert_sum(&mut frame, context.0[at], context.0[at + 1], context.word(at + 2));
            }
        } else if last.has(OFFLOADED) {
            insert_sum(&mut frame, last.options(), last.0[10], 0);
        }
        if last.has(TAGGED) && registers.has(CTRL, HANDLES_TAGS) {
            frame.splice(
                TAG_AT..TAG_AT,
                [(registers.get(VET) as u16).to_be_bytes(), last.special()].concat(),
            );
        }
        match is_cut {
            true if mtu.large_segment(&frame).is_some() => Some(vec![frame]),
            true => Some(mtu.any_segment(&frame)?.parts(&frame).collect()),
            false if mtu.frame_bytes().contains(&frame.len()) => Some(vec![mtu.leaving(frame)?]),
            false => None,
        }
    }
}

/// Puts the checksum of the bytes from `first` to `last`, or (0) to the end, at `place`, if that is among them.
fn insert_sum(frame: &mut [u8], first: u8, place: u8, last: u16) -> Option<()> {
    let end = if last == 0 {
        frame.len()
    } else {
        frame.len().min(usize::from(last) + 1)
    };
    tso::complete(&mut frame[..end], first.into(), place.checked_sub(first)?.into())
}

/// Fills in the length and the checksum of the IP header, which drivers leave out, and the size of the parts.
fn make_large(frame: &mut [u8], context: Descriptor) -> Option<()> {
    let put = |bytes: &mut [u8], at: usize, word: [u8; 2]| {
        bytes.get_mut(at..at + 2).map(|place| place.copy_from_slice(&word))
    };
    put(
        frame,
        usize::from(context.0[TRANSPORT_SUM.1]) + tso::CHECKSUM_AT,
        context.special(),
    )?;
    let packet = frame.get_mut(context.0[IP_SUM.1].into()..)?;
    let (first, length) = (*packet.first()?, packet.len());
    if first >> 4 == 6 {
        return put(
            packet,
            4,
            u16::try_from(length.checked_sub(IPV6_HEADER_BYTES)?)
                .ok()?
                .to_be_bytes(),
        );
    }
    put(packet, 2, u16::try_from(length).ok()?.to_be_bytes())?;
    put(packet, 10, [0; 2])?;
    tso::complete(packet.get_mut(..4 * usize::from(first & 0xf))?, 0, 10)
}
