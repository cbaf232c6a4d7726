//! Configuration spaces (PCI Local Bus Specification 3.0, 6) as bytes, with a mask of those that can be written.
//!
//! A virtio device has one region of memory. Where its parts are, a driver learns from capabilities (virtio 1.2 4.1.4), which
//! are drawn in [`crate::devices::virtio::pci`].

use super::header::{Bar, CONFIG_SPACE, Header, bar};
use super::msi;
use crate::devices::virtio::pci::{
    COMMON, CONFIG, ISR, LEGACY_CONFIG, LEGACY_PORTS, LEGACY_VECTORS, MODERN_BAR, NOTIFY, NOTIFY_STEP, REGION_BYTES,
};
use std::ops::Range;

/// Bytes of a configuration space.
pub(crate) const CONFIG_BYTES: usize = 256;

const COMMAND: usize = 0x04;
/// COMMAND: the device answers at ports.
const COMMAND_PORTS: u16 = 1 << 0;
/// COMMAND: the device answers in memory.
const COMMAND_MEMORY: u16 = 1 << 1;
const COMMAND_MASTER: u16 = 1 << 2;
/// COMMAND: it raises no interrupts.
const COMMAND_NO_INTERRUPT: u16 = 1 << 10;
const STATUS: usize = 0x06;
/// STATUS: there is a list of capabilities.
const STATUS_CAPABILITIES: u16 = 1 << 4;
const CLASS: usize = 0x08;
const CACHE_LINE: usize = 0x0c;
const HEADER: usize = 0x0e;
/// HEADER: the device has more functions than this.
const HEADER_FUNCTIONS: u8 = 0x80;
const BASE: usize = 0x10;
const BAR_PORTS: u8 = 1 << 0;
const BAR_PREFETCHABLE: u8 = 1 << 3;
const SUBSYSTEM: usize = 0x2c;
const CAPABILITIES: usize = 0x34;
const INTERRUPT_LINE: usize = 0x3c;
const INTERRUPT_PIN: usize = 0x3d;
/// From here on registers are the device's own.
const OWN: usize = 0x40;

const INTEL: u32 = 0x8086;
/// The vendor of virtio devices, and QEMU's subsystems.
const RED_HAT: u32 = 0x1af4;

/// The power management's PMBA and PMREGMISC: where its ports are, and whether.
const PORTS_BASE: usize = 0x40;
const PORTS_ENABLE: usize = 0x80;
/// DEVACTB: writes to port 0xb2 raise an SMI. There is none; firmware that finds this set does not wait for the first one.
const ACTIVITY: usize = 0x58;
const ACTIVITY_SMI: u32 = 1 << 25;

/// Red Hat's other number, for QEMU's bridges.
const RED_HAT_BRIDGES: u32 = 0x1b36;

/// The capability through which the region can be reached without memory accesses, at its place in the list.
const ACCESS: usize = 0x84;
const ACCESS_OFFSET: usize = ACCESS + 8;
const ACCESS_DATA: usize = ACCESS + 16;

/// Types of virtio devices, and their transitional device IDs.
const TRANSITIONAL: [(u32, u16); 4] = [(1, 0x1000), (2, 0x1001), (4, 0x1005), (8, 0x1004)];
const TRANSITIONAL_BARS: &[Bar] = &[
    Bar::Ports(LEGACY_PORTS),
    Bar::Registers(msi::TABLE_BYTES),
    Bar::Registers(REGION_BYTES),
];

/// What a virtio device says of itself.
#[derive(Debug, Clone, Copy)]
pub struct Function {
    /// Type of virtio device.
    pub id: u32,
    /// PCI's class of it, in 24 bits.
    pub class: u32,
}

/// A configuration space.
#[derive(Debug, Clone)]
pub struct Config {
    bytes: [u8; CONFIG_BYTES],
    initial: [u8; CONFIG_BYTES],
    writable: [u8; CONFIG_BYTES],
    bars: &'static [Bar],
    /// See [`Header::own`].
    own: Range<u8>,
}

impl Config {
    fn new(vendor: u32, device: u32, class: u32, subsystem: u32) -> Self {
        let mut config = Config {
            bytes: [0; CONFIG_BYTES],
            initial: [0; CONFIG_BYTES],
            writable: [0; CONFIG_BYTES],
            bars: &[],
            own: 0..0,
        };
        config.set(0, &(vendor | device << 16).to_le_bytes());
        config.set(CLASS, &class.to_le_bytes());
        config.set(SUBSYSTEM, &(RED_HAT | subsystem << 16).to_le_bytes());
        config
    }

    /// An Intel 440FX, as QEMU's.
    pub(crate) fn host_bridge() -> Self {
        let mut config = Self::new(INTEL, 0x1237, 0x0600_0002, 0x1100);
        config.set(COMMAND, &(COMMAND_MEMORY | COMMAND_MASTER).to_le_bytes());
        config.allow(OWN, &[0xff; CONFIG_BYTES - OWN]);
        config.started()
    }

    /// A host bridge without registers of its own, as QEMU's for PCI Express.
    pub(crate) fn plain_host_bridge() -> Self {
        let mut config = Self::new(RED_HAT_BRIDGES, 0x0008, 0x0600_0000, 0x1100);
        config.allow(COMMAND, &[0x07, 0x05]);
        config.allow(CACHE_LINE, &[0xff]);
        config.allow(INTERRUPT_LINE, &[0xff]);
        config.allow(OWN, &[0xff; CONFIG_BYTES - OWN]);
        config.started()
    }

    /// An Intel 82371SB, function 0, as QEMU's.
    pub(crate) fn isa_bridge() -> Self {
        let mut config = Self::new(INTEL, 0x7000, 0x0601_0000, 0x1100);
        config.set(
            COMMAND,
            &(COMMAND_PORTS | COMMAND_MEMORY | COMMAND_MASTER).to_le_bytes(),
        );
        config.set(HEADER, &[HEADER_FUNCTIONS]);
        config.set(super::ROUTES, &[super::ROUTE_OFF; 4]);
        config.allow(OWN, &[0xff; CONFIG_BYTES - OWN]);
        config.allow(super::ROUTES, &[0x8f; 4]);
        config.started()
    }

    /// An Intel 82371AB, function 3, as QEMU's. The ports answer wherever firmware puts them ([`crate::board`]). There is no SMBus.
    pub(crate) fn power_management() -> Self {
        let mut config = Self::new(INTEL, 0x7113, 0x0680_0003, 0x1100);
        config.set(PORTS_BASE, &[1]);
        config.set(ACTIVITY, &ACTIVITY_SMI.to_le_bytes());
        config.allow(COMMAND, &COMMAND_PORTS.to_le_bytes());
        config.allow(PORTS_BASE, &[0xc0, 0xff]);
        config.allow(PORTS_ENABLE, &[1]);
        config.allow(INTERRUPT_LINE, &[0xff]);
        config.started()
    }

    /// A virtio device (virtio 1.2 4.1.2).
    pub fn virtio(function: &Function) -> Self {
        let mut config = Self::new(RED_HAT, 0x1040 + function.id, function.class << 8 | 1, 0x1100);
        config.set(STATUS, &STATUS_CAPABILITIES.to_le_bytes());
        config.set(INTERRUPT_PIN, &[1]);
        let command = COMMAND_MEMORY | COMMAND_MASTER | COMMAND_NO_INTERRUPT;
        config.allow(COMMAND, &command.to_le_bytes());
        config.set_bars(&[Bar::Registers(REGION_BYTES)]);
        config.allow(INTERRUPT_LINE, &[0xff]);
        config.set(CAPABILITIES, &[OWN as u8]);
        // Types 1 to 5 (virtio 1.2 4.1.4); the fourth has a place less for the step between notifications, and the last none.
        for (place, next, kind, offset, length) in [
            (OWN, 0x50, 1, COMMON, 0x38),
            (0x50, 0x60, 3, ISR, 1),
            (0x60, 0x70, 4, CONFIG, 0x1000),
            (0x70, ACCESS, 2, NOTIFY, 0x1000),
            (ACCESS, 0, 5, 0, 0),
        ] {
            let bytes = match kind {
                2 | 5 => 20,
                _ => 16,
            };
            config.set(place, &[0x09, next as u8, bytes, kind, 0, 0, 0, 0]);
            config.set(place + 8, &u32::to_le_bytes(offset));
            config.set(place + 12, &u32::to_le_bytes(length));
        }
        config.set(0x80, &NOTIFY_STEP.to_le_bytes());
        config.allow(ACCESS_OFFSET, &[0xff; 8]);
        config.started()
    }

    /// The same with MSI-X.
    pub(crate) fn virtio_with_messages(function: &Function) -> Self {
        let mut config = Self::virtio(function);
        config.set_bars(&[Bar::Registers(REGION_BYTES), Bar::Registers(msi::TABLE_BYTES)]);
        config.set(ACCESS + 1, &[msi::CAPABILITY as u8]);
        config.add_msi_x();
        config.started()
    }

    /// The same in a PC's slot. With `has_transitional`, NICs, disks, the RNG and SCSI controllers are transitional (virtio 1.2 4.1.2.3).
    pub(crate) fn of_slot(function: &Function, has_transitional: bool) -> Self {
        let mut config = Self::virtio_with_messages(function);
        let Some((_, device)) = TRANSITIONAL
            .iter()
            .find(|(id, _)| has_transitional && *id == function.id)
        else {
            return config;
        };
        config.set(2, &device.to_le_bytes());
        config.set(CLASS, &[0]); // the revision
        config.set(SUBSYSTEM + 2, &(function.id as u16).to_le_bytes());
        config.allow(COMMAND, &[(COMMAND_PORTS | COMMAND_MEMORY | COMMAND_MASTER) as u8]);
        config.set_bars(TRANSITIONAL_BARS);
        for capability in [OWN, 0x50, 0x60, 0x70] {
            config.set(capability + 4, &[MODERN_BAR as u8]);
        }
        config.allow(ACCESS + 4, &[0xff]);
        config.started()
    }

    /// Any other device.
    pub(crate) fn of(header: &Header) -> Self {
        let class = header.class << 8 | u32::from(header.revision);
        let mut config = Self::new(header.vendor.into(), header.device.into(), class, 0x1100);
        let command = COMMAND_PORTS | COMMAND_MEMORY | COMMAND_MASTER | COMMAND_NO_INTERRUPT;
        config.allow(COMMAND, &command.to_le_bytes());
        config.allow(CACHE_LINE, &[0xff]);
        config.allow(INTERRUPT_LINE, &[0xff]);
        config.set(INTERRUPT_PIN, &[header.interrupt.into()]);
        config.set_bars(header.bars);
        config.own = header.own.clone();
        if header.msi {
            config.set(STATUS, &STATUS_CAPABILITIES.to_le_bytes());
            config.set(CAPABILITIES, &[msi::CAPABILITY as u8]);
            config.add_msi();
        }
        config.started()
    }

    /// An empty slot.
    pub(crate) fn absent() -> Self {
        Config {
            bytes: [0xff; CONFIG_BYTES],
            ..Self::new(0, 0, 0, 0)
        }
        .started()
    }

    pub(super) fn is_absent(&self) -> bool {
        self.read(0, 4) == u32::MAX
    }

    fn set_bars(&mut self, bars: &'static [Bar]) {
        self.bars = bars;
        for (place, bar) in (BASE..).step_by(4).zip(bars) {
            let (kind, bytes) = match *bar {
                Bar::Unused => continue,
                Bar::Registers(bytes) => (0, bytes),
                Bar::Ports(count) => (BAR_PORTS, count),
                Bar::Memory(bytes) => (BAR_PREFETCHABLE, bytes),
            };
            self.set(place, &[kind]);
            self.allow(place, &(!(bytes - 1)).to_le_bytes());
        }
    }

    fn started(mut self) -> Self {
        self.initial = self.bytes;
        self
    }

    pub(super) fn set(&mut self, place: usize, bytes: &[u8]) {
        self.bytes[place..][..bytes.len()].copy_from_slice(bytes);
    }

    pub(super) fn allow(&mut self, place: usize, mask: &[u8]) {
        self.writable[place..][..mask.len()].copy_from_slice(mask);
    }

    /// Reads `size` bytes; the access does not cross a word.
    pub fn read(&self, register: usize, size: u8) -> u32 {
        let bytes = &self.bytes[register..][..size.into()];
        bytes.iter().rev().fold(0, |value, byte| value << 8 | u32::from(*byte))
    }

    /// Writes what can be written.
    pub fn write(&mut self, register: usize, size: u8, value: u32) {
        for (place, value) in (register..).zip(value.to_le_bytes()).take(size.into()) {
            let mask = self.writable[place];
            self.bytes[place] = self.bytes[place] & !mask | value & mask;
        }
    }

    /// Everything as after power on.
    pub fn reset(&mut self) {
        self.bytes = self.initial;
    }

    /// A register of one byte.
    pub fn byte(&self, register: usize) -> u8 {
        self.bytes[register]
    }

    /// All of it.
    pub fn bytes(&self) -> &[u8; CONFIG_BYTES] {
        &self.bytes
    }

    fn command(&self) -> u16 {
        self.read(COMMAND, 2) as u16
    }

    /// Whether the device's interrupt reaches the bus.
    pub(crate) fn raises_interrupts(&self) -> bool {
        self.command() & COMMAND_NO_INTERRUPT == 0 && !self.sends_messages()
    }

    pub(super) fn is_master(&self) -> bool {
        self.command() & COMMAND_MASTER != 0
    }

    /// The BARs with their numbers and values, if this bit of the command enables them.
    fn enabled(&self, bit: u16) -> impl Iterator<Item = (u32, Bar, u32)> {
        let bars = (0..).zip(self.bars).filter(move |_| self.command() & bit != 0);
        bars.map(|(number, bar)| (number, *bar, self.read(BASE + 4 * number as usize, 4)))
    }

    /// Where `address` is in the device's region, if it answers there.
    pub fn decode(&self, address: u32) -> Option<u32> {
        self.enabled(COMMAND_MEMORY).find_map(|(number, kind, base)| {
            let offset = address.checked_sub(base)?;
            matches!(kind, Bar::Registers(bytes) if offset < bytes).then(|| bar(number) + offset)
        })
    }

    /// The same for a port.
    pub(super) fn decode_port(&self, port: u32) -> Option<u32> {
        let offset = self.enabled(COMMAND_PORTS).find_map(|(number, kind, base)| {
            let offset = port.checked_sub(base & !u32::from(BAR_PORTS))?;
            matches!(kind, Bar::Ports(count) if offset < count).then(|| bar(number) + offset)
        })?;
        let lacks_vectors = offset >= LEGACY_VECTORS && self.bars == TRANSITIONAL_BARS && !self.sends_messages();
        Some(
            offset
                + if lacks_vectors {
                    LEGACY_CONFIG - LEGACY_VECTORS
                } else {
                    0
                },
        )
    }

    /// Where the device's memory is, if it has some and answers there.
    pub(super) fn aperture(&self) -> Option<u32> {
        let memory = self
            .enabled(COMMAND_MEMORY)
            .find(|(_, kind, _)| matches!(kind, Bar::Memory(_)));
        memory.map(|(.., base)| base & !u32::from(BAR_PREFETCHABLE))
    }

    /// Where in the region an access to this register goes, if it is the one for that (virtio 1.2 4.1.4.9).
    pub fn window(&self, register: usize) -> Option<u32> {
        if self.own.contains(&(register as u8)) {
            return Some(CONFIG_SPACE + register as u32);
        }
        let is_virtio = self.read(0, 2) == RED_HAT;
        let offset = self
            .read(ACCESS_OFFSET, 4)
            .checked_add((register.checked_sub(ACCESS_DATA)?) as u32)?;
        let region = if self.bars == TRANSITIONAL_BARS {
            bar(MODERN_BAR)
        } else {
            0
        };
        (is_virtio && register < ACCESS_DATA + 4 && offset < REGION_BYTES).then(|| region + offset)
    }

    /// Takes over a saved space; false: it is another device's.
    pub fn restore(&mut self, saved: &[u8]) -> bool {
        let Ok(saved) = <[u8; CONFIG_BYTES]>::try_from(saved) else {
            return false;
        };
        let fixed = |bytes: &[u8; CONFIG_BYTES]| {
            std::array::from_fn::<u8, CONFIG_BYTES, _>(|place| bytes[place] & !self.writable[place])
        };
        if fixed(&saved) != fixed(&self.initial) {
            return false;
        }
        self.bytes = saved;
        true
    }
}
