//! The registers that only hold a value (13.4), by the names of the manual, and the two rings that they describe.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) const CTRL: u32 = 0x0000;
pub(super) const STATUS: u32 = 0x0008;
pub(crate) const EECD: u32 = 0x0010;
pub(crate) const EERD: u32 = 0x0014;
pub(crate) const MDIC: u32 = 0x0020;
pub(crate) const VET: u32 = 0x0038;
pub(super) const ICR: u32 = 0x00c0;
pub(crate) const ICS: u32 = 0x00c8;
pub(crate) const IMS: u32 = 0x00d0;
pub(crate) const IMC: u32 = 0x00d8;
pub(crate) const RCTL: u32 = 0x0100;
pub(crate) const TCTL: u32 = 0x0400;
const LEDCTL: u32 = 0x0e00;
const PBA: u32 = 0x1000;
pub(crate) const RXCSUM: u32 = 0x5000;
pub(crate) const MTA: u32 = 0x5200;
pub(super) const RA: u32 = 0x5400;
pub(crate) const VFTA: u32 = 0x5600;

/// A read clears each of these (13.7).
pub(crate) const STATISTICS: std::ops::Range<u32> = 0x4000..0x4100;
pub(crate) const MISSED: u32 = 0x4010;
/// Good and all frames, then good and all bytes.
pub(super) const RECEIVED: [u32; 4] = [0x4074, 0x40d0, 0x4088, 0x40c0];
pub(crate) const SENT: [u32; 4] = [0x4080, 0x40d4, 0x4090, 0x40c8];

/// CTRL: the NIC inserts and strips VLAN tags.
pub(crate) const HANDLES_TAGS: u32 = 1 << 30;
/// RCTL and TCTL.
pub(crate) const ENABLED: u32 = 1 << 1;
/// The upper word of a receive address.
pub(crate) const ADDRESS_VALID: u32 = 1 << 31;

pub(crate) const DESCRIPTOR_BYTES: usize = 16;
/// Where a descriptor has its status, and the bit that gives it back.
pub(crate) const STATUS_AT: usize = 12;
pub(super) const DONE: u8 = 1;
/// Where a frame has its VLAN tag.
pub(crate) const TAG_AT: usize = 12;
pub(crate) const FCS_BYTES: usize = 4;

/// The first registers of the rings, which have their addresses, and the offsets of the others.
pub(crate) const RX: u32 = 0x2800;
pub(crate) const TX: u32 = 0x3800;
pub(super) const LENGTH: u32 = 0x08;
pub(super) const HEAD: u32 = 0x10;
pub(super) const TAIL: u32 = 0x18;

/// Those that are not zero, by their offsets.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Registers(BTreeMap<u32, u32>);

/// The bits that a driver can write. Those for flow control, interrupt delays and wake-up have no effect.
fn writable(offset: u32) -> u32 {
    match offset {
        RX..0x2830 | TX..0x3830 => match offset & 0xff {
            LENGTH => 0xf_ff80,
            HEAD | TAIL => 0xffff,
            _ => u32::MAX,
        },
        CTRL | RCTL | TCTL | LEDCTL | PBA | RXCSUM | MTA..0x5480 | VFTA..0x5800 => u32::MAX,
        0x18 | 0x28..=VET | 0xc4 | 0x170 | 0x410 | 0x458 | 0x2160 | 0x2168 | 0x2c00 | 0x5800 | 0x5808 | 0x5820 => {
            u32::MAX
        }
        _ => 0,
    }
}

impl Registers {
    /// After a reset. The link is always up, with 1 Gbit/s in full duplex.
    pub(super) fn new([a, b, c, d, e, f]: [u8; 6]) -> Self {
        Registers(BTreeMap::from([
            (CTRL, 0x0014_0240),
            (STATUS, 0x8008_0783),
            (VET, 0x8100),
            (LEDCTL, 0x602),
            (PBA, 0x0010_0030),
            (RA, u32::from_le_bytes([a, b, c, d])),
            (RA + 4, u32::from_le_bytes([e, f, 0, 0]) | ADDRESS_VALID),
        ]))
    }

    pub(super) fn get(&self, offset: u32) -> u32 {
        self.0.get(&offset).copied().unwrap_or(0)
    }

    pub(super) fn has(&self, offset: u32, bits: u32) -> bool {
        self.get(offset) & bits != 0
    }

    /// Two registers as one.
    pub(super) fn wide(&self, offset: u32) -> u64 {
        u64::from(self.get(offset + 4)) << 32 | u64::from(self.get(offset))
    }

    /// Returns the value before.
    pub(super) fn set(&mut self, offset: u32, value: u32) -> u32 {
        let before = match value {
            0 => self.0.remove(&offset),
            _ => self.0.insert(offset, value),
        };
        before.unwrap_or(0)
    }

    /// A driver writes.
    pub(super) fn write(&mut self, offset: u32, value: u32) {
        self.set(offset, self.get(offset) & !writable(offset) | value & writable(offset));
    }

    pub(super) fn interrupt(&mut self, causes: u32) {
        self.set(ICR, self.get(ICR) | causes);
    }

    pub(super) fn add(&mut self, counter: u32, count: usize) {
        self.set(counter, self.get(counter).saturating_add(count as u32));
    }

    /// Counts a frame of so many `bytes` without its FCS.
    pub(super) fn count(&mut self, counters: [u32; 4], bytes: usize) {
        for (counter, count) in counters.into_iter().zip([1, 1, bytes + FCS_BYTES, bytes + FCS_BYTES]) {
            self.add(counter, count);
        }
    }

    /// How many descriptors `ring` has.
    pub(super) fn size(&self, ring: u32) -> u32 {
        self.get(ring + LENGTH) / DESCRIPTOR_BYTES as u32
    }

    /// How many of them the NIC may use. It leaves a ring alone whose head or tail is outside.
    pub(super) fn available(&self, ring: u32) -> u32 {
        let (size, head, tail) = (self.size(ring), self.get(ring + HEAD), self.get(ring + TAIL));
        if head < size && tail <= size {
            (tail + size - head) % size
        } else {
            0
        }
    }

    /// Takes one that is available, and returns its address.
    pub(super) fn take(&mut self, ring: u32) -> u64 {
        let head = self.set(ring + HEAD, (self.get(ring + HEAD) + 1) % self.size(ring));
        (self.wide(ring) & !15).wrapping_add(u64::from(head) * DESCRIPTOR_BYTES as u64)
    }
}
