//! Descriptors of the resources that a device uses (ACPI 6.5, 6.4), for `_CRS` and its like.

use super::aml;
use crate::cpu::Region;

/// An interrupt is high or low while it is raised, and may be shared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// Active high edges, not shared: the devices of an ISA bus.
    Edge,
    /// Active low levels, shared: a PCI bus.
    SharedLevel,
    /// Active high levels, not shared: the devices of an arm64 board.
    Level,
}

/// The kinds of addresses that a bridge passes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Window {
    /// Memory; not cached.
    Memory,
    /// Ports, all of them.
    Ports,
    /// Numbers of PCI buses.
    Buses,
}

/// A template of these descriptors, as a buffer.
pub(crate) fn template(descriptors: &[Vec<u8>]) -> Vec<u8> {
    const END: [u8; 2] = [0x79, 0]; // without a checksum
    aml::buffer(&[&descriptors.concat()[..], &END].concat())
}

/// `count` ports from `first` on.
pub(crate) fn ports(first: u16, count: u8) -> Vec<u8> {
    const ALL_16_BITS: u8 = 1;
    let [low, high] = first.to_le_bytes();
    vec![0x47, ALL_16_BITS, low, high, low, high, 1, count]
}

/// One of these lines of a PC's interrupt controllers.
pub(crate) fn lines(lines: &[u8], trigger: Trigger) -> Vec<u8> {
    let mask = lines.iter().fold(0, |mask, line| mask | 1u16 << line);
    let [low, high] = mask.to_le_bytes();
    let flags = match trigger {
        Trigger::Edge => 0x01,
        Trigger::SharedLevel => 0x18,
        Trigger::Level => 0x00,
    };
    vec![0x23, low, high, flags]
}

/// An interrupt by its number in the whole system.
pub(crate) fn interrupt(number: u32, trigger: Trigger) -> Vec<u8> {
    const CONSUMER: u8 = 1 << 0;
    let flags = match trigger {
        Trigger::Edge => 0x02,
        Trigger::SharedLevel => 0x0c,
        Trigger::Level => 0x00,
    };
    [&[0x89, 6, 0, CONSUMER | flags, 1], &number.to_le_bytes()[..]].concat()
}

/// Registers below 4 GiB.
pub(crate) fn memory(registers: Region) -> Vec<u8> {
    const WRITABLE: u8 = 1;
    let [base, bytes] = [registers.base, registers.bytes].map(|value| u32::try_from(value).expect("below 4 GiB"));
    [&[0x86, 9, 0, WRITABLE], &base.to_le_bytes()[..], &bytes.to_le_bytes()].concat()
}

/// What a bridge passes on to the bus behind it: the addresses from `first` to `last` there, which are `translation` more before the
/// bridge.
pub(crate) fn window(window: Window, first: u64, last: u64, translation: u64) -> Vec<u8> {
    const FIXED: u8 = 0b1100; // both ends
    let numbers = [0, first, last, translation, last - first + 1];
    let (kind, flags, width_min) = match window {
        Window::Memory => (0, 1, 4), // writable
        Window::Ports => (1, 3, 2),  // all of them
        Window::Buses => (2, 0, 2),
    };
    let (descriptor, width) = match numbers.iter().max() {
        Some(0..=0xffff) if width_min == 2 => (0x88, 2),
        Some(0..=0xffff_ffff) => (0x87, 4),
        _ => (0x8a, 8),
    };
    let length = 3 + 5 * width as u8;
    let numbers = numbers.iter().flat_map(|number| number.to_le_bytes()[..width].to_vec());
    [
        &[descriptor, length, 0, kind, FIXED, flags],
        &numbers.collect::<Vec<u8>>()[..],
    ]
    .concat()
}

/// An interrupt when pin `pin` of the GPIO called `gpio` rises; it wakes nobody.
pub(crate) fn rising_pin(pin: u16, gpio: &str) -> Vec<u8> {
    const PINS_AT: u8 = 23;
    const NAME_AT: u8 = PINS_AT + 2;
    let name_end = NAME_AT + gpio.len() as u8 + 1;
    let [low, high] = pin.to_le_bytes();
    [
        &[0x8c, name_end - 3, 0, 1, 0][..], // revision 1, an interrupt
        &[1, 0, 1, 0, 0],                   // a consumer, an edge from low to high, the pin as it is
        &[0, 0, 0, 0],                      // no drive strength, not debounced
        &[PINS_AT, 0, 0, NAME_AT, 0, name_end, 0, 0, 0],
        &[low, high],
        gpio.as_bytes(),
        &[0],
    ]
    .concat()
}
