//! The common configuration (virtio 1.2 4.1.4.3), as a view of the registers behind it.

use crate::devices::virtio::mmio::registers::{self as mmio, Identity, Registers, half};

/// Length of the structure.
const BYTES: usize = 0x38;
/// Where the driver chooses the MSI-X vector of the configuration, and of the selected queue.
pub(super) const CONFIG_VECTOR: u32 = 0x10;
pub(super) const QUEUE_VECTOR: u32 = 0x1a;
pub(super) const QUEUE_SELECT: u32 = 0x16;
/// The device status, which is 0 after a reset.
pub(super) const STATUS: u32 = 0x14;
/// What the vectors are without MSI-X.
pub(super) const NO_VECTOR: u16 = 0xffff;

/// Reads `size` bytes at `offset`; zeroes behind the structure.
pub(super) fn read((registers, identity): (&Registers, &Identity), generation: u32, offset: u32, size: u8) -> u32 {
    let bytes = structure(registers, identity, generation as u8);
    let byte = |place: u32| bytes.get(place as usize).copied().unwrap_or(0);
    (0..u32::from(size)).fold(0, |value, place| value | u32::from(byte(offset + place)) << (8 * place))
}

fn structure(registers: &Registers, identity: &Identity, generation: u8) -> [u8; BYTES] {
    let selected = usize::try_from(registers.queue_sel).unwrap_or(usize::MAX);
    let queue = registers.queues.get(selected).copied().unwrap_or_default();
    let size = match queue.size {
        0 => identity.queues.get(selected).copied().unwrap_or(0),
        size => size as u16,
    };
    let mut bytes = [0; BYTES];
    let mut put = |place: usize, value: &[u8]| bytes[place..][..value.len()].copy_from_slice(value);
    let wide = [
        registers.device_features_sel,
        half(identity.features, registers.device_features_sel),
        registers.driver_features_sel,
        half(registers.driver_features, registers.driver_features_sel),
    ];
    for (place, value) in (0..).step_by(4).zip(wide) {
        put(place, &value.to_le_bytes());
    }
    put(0x10, &NO_VECTOR.to_le_bytes());
    put(0x12, &(registers.queues.len() as u16).to_le_bytes());
    put(0x14, &[registers.status, generation]);
    put(0x16, &(registers.queue_sel as u16).to_le_bytes());
    put(0x18, &size.to_le_bytes());
    put(0x1a, &NO_VECTOR.to_le_bytes());
    put(0x1c, &u16::from(queue.ready).to_le_bytes());
    put(0x1e, &(registers.queue_sel as u16).to_le_bytes()); // queue_notify_off
    for (place, value) in [(0x20, queue.descriptors), (0x28, queue.driver), (0x30, queue.device)] {
        put(place, &value.to_le_bytes());
    }
    bytes
}

/// The writes to registers that one to the structure stands for: none where the driver uses another width than the field's.
pub(super) fn writes(
    (registers, identity): (&Registers, &Identity),
    offset: u32,
    size: u8,
    value: u32,
) -> impl Iterator<Item = (u32, u32)> + use<> {
    let selected = usize::try_from(registers.queue_sel).unwrap_or(usize::MAX);
    // A driver that takes the largest size does not write it.
    let unset = registers.queues.get(selected).is_some_and(|queue| queue.size == 0);
    let largest = identity
        .queues
        .get(selected)
        .map(|&max| (mmio::QUEUE_NUM, u32::from(max)));
    let mut before = None;
    let register = match (offset, size) {
        (0x00, 4) => Some(mmio::DEVICE_FEATURES_SEL),
        (0x08, 4) => Some(mmio::DRIVER_FEATURES_SEL),
        (0x0c, 4) => Some(mmio::DRIVER_FEATURES),
        (STATUS, 1) => Some(mmio::STATUS),
        (QUEUE_SELECT, 2) => Some(mmio::QUEUE_SEL),
        (0x18, 2) => Some(mmio::QUEUE_NUM),
        (0x1c, 2) if value == 1 => {
            before = largest.filter(|_| unset);
            Some(mmio::QUEUE_READY)
        }
        (0x20 | 0x24, 4) => Some(mmio::QUEUE_DESC_LOW + offset - 0x20),
        (0x28 | 0x2c, 4) => Some(mmio::QUEUE_DRIVER_LOW + offset - 0x28),
        (0x30 | 0x34, 4) => Some(mmio::QUEUE_DEVICE_LOW + offset - 0x30),
        _ => None,
    };
    before.into_iter().chain(register.map(|register| (register, value)))
}
