//! A split virtqueue (virtio 1.2 2.7) as the device sees it.
//!
//! The rings are in the driver's memory and may contain anything, so every value is checked here when it is read. The guest
//! does not execute while a device works, so nothing changes between a check and its use.
//!
//! Invariant: while `ready`, the size is a power of two and at most the device's, and all three rings are aligned and end
//! before 2^64.

use super::chain::{Chain, Segment};
use super::error::QueueError;
use crate::cpu::GuestMemory;
use serde::{Deserialize, Serialize};

/// Descriptor flags (virtio 1.2 2.7.5).
const DESC_NEXT: u16 = 1;
const DESC_WRITE: u16 = 2;
const DESC_INDIRECT: u16 = 4;
const DESC_BYTES: u64 = 16;
/// The longest chain in an indirect table, as in QEMU. Windows' drivers go beyond the queue's size.
const INDIRECT_MAX: u16 = 1024;
/// Available ring (virtio 1.2 2.7.6): flags, index, entries of 2 bytes, and then the used event.
const AVAIL_NO_INTERRUPT: u16 = 1;
const AVAIL_INDEX: u64 = 2;
const AVAIL_RING: u64 = 4;
/// Used ring (virtio 1.2 2.7.8): flags, index, entries of 8 bytes, and then the available event.
const USED_NO_NOTIFY: u16 = 1;
const USED_INDEX: u64 = 2;
const USED_RING: u64 = 4;

/// A virtqueue's registers and positions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Queue {
    /// QueueNum, as the driver wrote it.
    pub(super) size: u32,
    /// QueueReady.
    pub(super) ready: bool,
    /// Descriptor area.
    pub(super) descriptors: u64,
    /// Driver area: the available ring.
    pub(super) driver: u64,
    /// Device area: the used ring.
    pub(super) device: u64,
    /// Buffers may wait that the pace did not allow to serve yet.
    pub(super) stalled: bool,
    next_available: u16,
    next_used: u16,
}

impl Queue {
    /// The driver says that the queue is set up; `max` is the largest size.
    pub(super) fn enable(&mut self, max: u16) -> Result<(), QueueError> {
        self.check(max)?;
        self.ready = true;
        self.stalled = false;
        self.next_available = 0;
        self.next_used = 0;
        Ok(())
    }

    /// Whether the registers describe a queue (virtio 1.2 2.7).
    pub(super) fn check(&self, max: u16) -> Result<(), QueueError> {
        let size = self.size;
        if !size.is_power_of_two() || size > u32::from(max) {
            return Err(QueueError::Size { size, max });
        }
        let entries = u64::from(size);
        for (address, align, bytes) in [
            (self.descriptors, 16, DESC_BYTES * entries),
            (self.driver, 2, AVAIL_RING + 2 * entries + 2),
            (self.device, 4, USED_RING + 8 * entries + 2),
        ] {
            if !address.is_multiple_of(align) || address.checked_add(bytes).is_none() {
                return Err(QueueError::Ring { address, align });
            }
        }
        Ok(())
    }

    /// Where the next chain goes in the used ring.
    pub(super) fn next_used(&self) -> u16 {
        self.next_used
    }

    /// How many chains wait.
    pub(super) fn waiting(&self, memory: &dyn GuestMemory) -> Result<u16, QueueError> {
        let index = read_u16(memory, self.driver + AVAIL_INDEX)?;
        let (next, size) = (self.next_available, self.size());
        let waiting = index.wrapping_sub(next);
        if waiting > size {
            return Err(QueueError::Available { index, next, size });
        }
        Ok(waiting)
    }

    /// Takes as many of the `waiting` chains, at least one, as have room for `room` bytes together. Returns how many; `None`: all
    /// of them are too few, and stay. `indirect`: the driver may use indirect tables.
    pub(super) fn take(
        &mut self,
        memory: &dyn GuestMemory,
        chain: &mut Chain,
        waiting: u16,
        room: u64,
        indirect: bool,
    ) -> Result<Option<u16>, QueueError> {
        let first = self.next_available;
        chain.clear();
        for taken in 1..=waiting {
            self.take_one(memory, chain, indirect)?;
            if chain.writable_bytes() >= room {
                return Ok(Some(taken));
            }
        }
        self.next_available = first;
        Ok(None)
    }

    fn take_one(&mut self, memory: &dyn GuestMemory, chain: &mut Chain, indirect: bool) -> Result<(), QueueError> {
        let entry = u64::from(self.next_available & (self.size() - 1));
        let head = read_u16(memory, self.driver + AVAIL_RING + 2 * entry)?;
        chain.begin(head);
        if let Some(Segment { address, length }) = walk(memory, (self.descriptors, self.size()), head, chain)? {
            let size = (u64::from(length) / DESC_BYTES).min(INDIRECT_MAX.into()) as u16;
            let is_table = u64::from(length).is_multiple_of(DESC_BYTES) && address.checked_add(length.into()).is_some();
            if !indirect || !is_table || size == 0 || walk(memory, (address, size), 0, chain)?.is_some() {
                return Err(QueueError::Indirect);
            }
        }
        self.next_available = self.next_available.wrapping_add(1);
        Ok(())
    }

    /// Gives a chain back; the driver sees it after [`Queue::publish`].
    pub(super) fn give_back(
        &mut self,
        memory: &mut dyn GuestMemory,
        head: u16,
        written: u32,
    ) -> Result<(), QueueError> {
        let entry = u64::from(self.next_used & (self.size() - 1));
        let element = u64::from(head) | u64::from(written) << 32;
        memory.write_memory(self.device + USED_RING + 8 * entry, &element.to_le_bytes())?;
        self.next_used = self.next_used.wrapping_add(1);
        Ok(())
    }

    /// Shows the driver all chains given back since the used ring's index was `before`. True: it wants an interrupt
    /// (virtio 1.2 2.7.7).
    pub(super) fn publish(
        &self,
        memory: &mut dyn GuestMemory,
        before: u16,
        event_idx: bool,
    ) -> Result<bool, QueueError> {
        write_u16(memory, self.device + USED_INDEX, self.next_used)?;
        if !event_idx {
            return Ok(read_u16(memory, self.driver)? & AVAIL_NO_INTERRUPT == 0);
        }
        let event = read_u16(memory, self.driver + AVAIL_RING + 2 * u64::from(self.size()))?;
        Ok(passes(event, before, self.next_used))
    }

    /// Tells the driver whether to notify of new chains (virtio 1.2 2.7.10), after `known` ones that wait.
    pub(super) fn ask_for_notifications(
        &self,
        memory: &mut dyn GuestMemory,
        wanted: bool,
        known: u16,
        event_idx: bool,
    ) -> Result<(), QueueError> {
        if !event_idx {
            return write_u16(memory, self.device, if wanted { 0 } else { USED_NO_NOTIFY });
        }
        // Behind the next one, the event is 65,535 chains away.
        let event = self.next_available.wrapping_add(known).wrapping_sub(u16::from(!wanted));
        write_u16(memory, self.device + USED_RING + 8 * u64::from(self.size()), event)
    }

    fn size(&self) -> u16 {
        u16::try_from(self.size).expect("checked when the queue became ready")
    }
}

/// Appends the descriptors of a table of `size`, from `index` on. An indirect one ends that: the result is the table that it names.
fn walk(
    memory: &dyn GuestMemory,
    (table, size): (u64, u16),
    mut index: u16,
    chain: &mut Chain,
) -> Result<Option<Segment>, QueueError> {
    for _ in 0..size {
        if index >= size {
            return Err(QueueError::Descriptor { index, size });
        }
        let mut bytes = [0; DESC_BYTES as usize];
        memory.read_memory(table + DESC_BYTES * u64::from(index), &mut bytes)?;
        // le64 address, le32 length, le16 flags, le16 next
        let word = u128::from_le_bytes(bytes);
        let flags = (word >> 96) as u16;
        let segment = Segment {
            address: word as u64,
            length: (word >> 64) as u32,
        };
        if flags & DESC_INDIRECT != 0 {
            return Ok(Some(segment));
        }
        chain.append(segment, flags & DESC_WRITE != 0)?;
        if flags & DESC_NEXT == 0 {
            return Ok(None);
        }
        index = (word >> 112) as u16;
    }
    Err(QueueError::Loop)
}

/// Whether going from index `before` to `after` passes the `event` the other side waits for (virtio 1.2 2.7.7.2,
/// vring_need_event).
fn passes(event: u16, before: u16, after: u16) -> bool {
    after.wrapping_sub(event).wrapping_sub(1) < after.wrapping_sub(before)
}

fn read_u16(memory: &dyn GuestMemory, address: u64) -> Result<u16, QueueError> {
    let mut bytes = [0; 2];
    memory.read_memory(address, &mut bytes)?;
    Ok(u16::from_le_bytes(bytes))
}

fn write_u16(memory: &mut dyn GuestMemory, address: u64, value: u16) -> Result<(), QueueError> {
    Ok(memory.write_memory(address, &value.to_le_bytes())?)
}
