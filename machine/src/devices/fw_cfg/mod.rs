//! The firmware configuration device of QEMU's boards (QEMU docs/specs/fw_cfg.rst): firmware reads from it what the board has, and
//! finds the ACPI tables there.
//!
//! [`Items`] is what can be read. It follows from the definition, so only what is selected and how far it was read is state. A
//! guest reads a byte at a time, or lets the device copy to memory. Both views of the registers have the same parts:
//!
//! ```text
//!                     selector   data   address of a DMA request
//! View::Ports         0          1      4 .. 12
//! View::Memory        8          0      16 .. 24
//! ```
//!
//! A DMA request takes agreed time, so that a guest cannot keep its host busy with it. Guests wait until the device has cleared the
//! request's first word. Nothing can be written to the device.

pub(crate) mod by_cpus;
mod items;

#[cfg(test)]
mod test;

pub(crate) use items::Items;

use super::{Context, Device, DeviceStateError, decode_state, encode_state, name_state};
use crate::AgreedTime;
use serde::{Deserialize, Serialize};

/// Longest item.
pub(crate) const ITEM_BYTES_MAX: usize = 256 << 10;
/// How long a DMA request takes: more than a host needs to copy the longest item.
pub(crate) const REQUEST_NS: u64 = 50_000;

/// What the register for DMA addresses reads as.
const DMA_SIGNATURE: [u8; 8] = *b"QEMU CFG";
/// Offsets of a request's control word, length and address; all big-endian.
const REQUEST_BYTES: usize = 16;
/// Control: the request failed.
const FAILED: u32 = 1 << 0;
/// Control: copy to memory.
const READ: u32 = 1 << 1;
/// Control: move on in the item.
const SKIP: u32 = 1 << 2;
/// Control: select the item that the upper half names first.
const SELECT: u32 = 1 << 3;
/// Control: copy from memory.
const WRITE: u32 = 1 << 4;
/// Version 1: all fields of [`Registers`] in order.
const VERSION: u8 = 1;

/// How a guest reaches the registers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum View {
    /// By ports, with a little-endian selector.
    Ports,
    /// By memory accesses, with a big-endian selector.
    Memory,
}

/// A register, and the offset inside.
enum Register {
    Selector,
    Data,
    Dma(u32),
}

impl View {
    fn register(self, offset: u32) -> Option<Register> {
        match (self, offset) {
            (View::Ports, 0) | (View::Memory, 8) => Some(Register::Selector),
            (View::Ports, 1) | (View::Memory, 0..8) => Some(Register::Data),
            (View::Ports, 4..12) => Some(Register::Dma(offset - 4)),
            (View::Memory, 16..24) => Some(Register::Dma(offset - 16)),
            _ => None,
        }
    }
}

/// The device: 12 bytes of ports or 24 of memory, without interrupts.
#[derive(Debug)]
pub(crate) struct FwCfg {
    view: View,
    items: Items,
    registers: Registers,
}

/// Every field is state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Registers {
    selector: u16,
    /// How much of the item was read.
    offset: u32,
    /// The upper half of the next request's address.
    address_high: u32,
    /// The request under way: when it is done, and its address.
    request: Option<(AgreedTime, u64)>,
}

impl FwCfg {
    /// A device with `items`, after power on.
    pub(crate) fn new(view: View, items: Items) -> Self {
        FwCfg {
            view,
            items,
            registers: Registers::default(),
        }
    }

    fn select(&mut self, selector: u16) {
        self.registers.selector = selector;
        self.registers.offset = 0;
    }

    fn skip(&mut self, length: u32) {
        self.registers.offset = self.registers.offset.saturating_add(length);
    }

    /// The next bytes of the item; zeroes after its end.
    fn take(&mut self, bytes: &mut [u8]) {
        let item = self.items.get(self.registers.selector);
        let rest = item.get(self.registers.offset as usize..).unwrap_or(&[]);
        let length = rest.len().min(bytes.len());
        bytes[..length].copy_from_slice(&rest[..length]);
        bytes[length..].fill(0);
        self.skip(bytes.len() as u32);
    }

    fn write_address(&mut self, offset: u32, value: u32, now: AgreedTime) {
        if offset == 0 {
            self.registers.address_high = value.swap_bytes();
            return;
        }
        let high = std::mem::take(&mut self.registers.address_high);
        let address = u64::from(high) << 32 | u64::from(value.swap_bytes());
        let done = AgreedTime(now.0.saturating_add(REQUEST_NS));
        self.registers.request = Some((done, address));
    }

    /// Carries out the request at `address`. One that is not in memory cannot be answered.
    fn serve(&mut self, address: u64, cx: &mut Context<'_>) {
        let mut request = [0; REQUEST_BYTES];
        if cx.memory().read_memory(address, &mut request).is_err() {
            return;
        }
        let word = |number: usize| u32::from_be_bytes(request[4 * number..][..4].try_into().expect("four bytes"));
        let (control, length, target) = (word(0), word(1), u64::from(word(2)) << 32 | u64::from(word(3)));
        if control & SELECT != 0 {
            self.select((control >> 16) as u16);
        }
        let done = if control & READ != 0 {
            self.copy(length, target, cx)
        } else if control & WRITE != 0 {
            false
        } else {
            if control & SKIP != 0 {
                self.skip(length);
            }
            true
        };
        let answer = if done { 0 } else { FAILED };
        // It was read there just now; in ROM it stays as it is.
        let _ = cx.memory().write_memory(address, &u32::to_be_bytes(answer));
    }

    fn copy(&mut self, length: u32, target: u64, cx: &mut Context<'_>) -> bool {
        if length as usize > ITEM_BYTES_MAX {
            return false;
        }
        let mut bytes = vec![0; length as usize];
        self.take(&mut bytes);
        cx.memory().write_memory(target, &bytes).is_ok()
    }
}

impl Device for FwCfg {
    fn read(&mut self, offset: u32, size: u8, _cx: &mut Context<'_>) -> u32 {
        let mut bytes = [0; 4];
        match self.view.register(offset) {
            Some(Register::Data) => self.take(&mut bytes[..size.into()]),
            Some(Register::Dma(offset)) => {
                let place = offset as usize;
                bytes[..size.into()].copy_from_slice(&DMA_SIGNATURE[place..][..size.into()]);
            }
            Some(Register::Selector) | None => {}
        }
        u32::from_le_bytes(bytes)
    }

    fn write(&mut self, offset: u32, size: u8, value: u32, cx: &mut Context<'_>) {
        match (self.view.register(offset), size) {
            (Some(Register::Selector), 2) => self.select(match self.view {
                View::Ports => value as u16,
                View::Memory => (value as u16).swap_bytes(),
            }),
            (Some(Register::Dma(offset)), 4) => self.write_address(offset, value, cx.at()),
            _ => {}
        }
    }

    fn next_event(&self) -> Option<AgreedTime> {
        self.registers.request.map(|(done, _)| done)
    }

    fn run_events(&mut self, cx: &mut Context<'_>) {
        if let Some((_, address)) = self.registers.request.take() {
            self.serve(address, cx);
        }
    }

    fn reset(&mut self) {
        self.registers = Registers::default();
    }

    fn save(&self) -> Vec<u8> {
        encode_state(VERSION, &self.registers)
    }

    fn describe(&self) -> serde_json::Value {
        name_state(&self.registers)
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        self.registers = decode_state(VERSION, saved)?;
        Ok(())
    }
}
