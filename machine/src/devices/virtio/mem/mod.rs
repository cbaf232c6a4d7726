//! The memory device (virtio 1.2 5.15): RAM that is plugged and unplugged in blocks while the guest runs.
//!
//! An input says how much memory the guest should have. The driver then asks to plug blocks of the device's region, or empties some
//! and unplugs them. The whole region is guest memory from power on, because pages of zeroes cost neither a host nor a checkpoint
//! anything. So plugging is bookkeeping, and a guest that breaks the rules gets the region and no more.
//!
//! The device **wipes** unplugged blocks with zeroes, by ordinary DMA, so translated code, digests and checkpoints follow by themselves.
//! Hosts take pages of zeroes back when they compute a digest. One request can unplug gigabytes, so blocks are wiped afterwards, one
//! at a time. A block that is plugged again before that keeps its contents, which are the same guest's.
//!
//! Invariants: `plugged_bytes` and `config` follow from the state; `wipe_at` is set while a block is stale.

#[cfg(test)]
mod test;

use super::chain::Chain;
use super::error::QueueError;
use super::{Served, VirtioDevice};
use crate::cpu::{GuestMemory, MemoryBlock, NoMemory};
use crate::devices::{Context, DeviceInput, DeviceStateError, decode_state, encode_state};
use crate::ram::{PAGE_BYTES, is_zero};
use crate::{AgreedTime, RamSize};
use serde::{Deserialize, Serialize};
use std::ops::Range;

const STATE_VERSION: u8 = 1;
/// Memory is plugged in blocks of this size: the smallest that Linux with pages of 4 KiB handles (a pageblock).
pub const BLOCK_BYTES: u64 = 2 << 20;
/// Linux uses only whole sections of a region.
const SECTION_BYTES: u64 = 128 << 20;
/// The pause after a block was wiped, which takes a host about a millisecond. A GiB takes four seconds.
const WIPE_EVERY_NS: u64 = 8_000_000;
/// What a request costs for each block of the region, in bytes moved: it may look at all of them.
const WORK_PER_BLOCK: u64 = 16;

/// Types of requests (virtio 1.2 5.15.6).
const PLUG: u16 = 0;
const UNPLUG: u16 = 1;
const UNPLUG_ALL: u16 = 2;
const STATE: u16 = 3;
/// Types of responses.
const ACK: u8 = 0;
const NACK: u8 = 1;
const ERROR: u8 = 3;
/// Answers to [`STATE`].
const PLUGGED: u8 = 0;
const UNPLUGGED: u8 = 1;
const MIXED: u8 = 2;

/// Where the device's memory is, and how much there can be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Layout {
    /// First address of the region.
    pub base: u64,
    /// The machine's RAM without the device.
    pub boot_bytes: u64,
    /// The same with all that can be plugged: whole blocks more.
    pub max_bytes: u64,
}

impl Layout {
    /// The region.
    pub fn region(&self) -> MemoryBlock {
        MemoryBlock {
            base: self.base,
            bytes: (self.max_bytes - self.boot_bytes).next_multiple_of(SECTION_BYTES),
            writable: true,
        }
    }

    /// Whether so much can be plugged.
    fn takes(&self, bytes: u64) -> bool {
        bytes <= self.max_bytes - self.boot_bytes && bytes.is_multiple_of(BLOCK_BYTES)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Block {
    Unplugged,
    Plugged,
    /// Unplugged, and not wiped yet.
    Stale,
}

#[derive(Debug, Serialize, Deserialize)]
struct State {
    blocks: Vec<Block>,
    requested_bytes: u64,
    generation: u32,
    wipe_at: Option<AgreedTime>,
}

/// A memory device.
#[derive(Debug)]
pub struct Mem {
    layout: Layout,
    state: State,
    plugged_bytes: u64,
    config: [[u8; 8]; 7],
}

impl Mem {
    /// A device of which nothing is plugged or requested.
    pub fn new(layout: Layout) -> Self {
        let state = State {
            blocks: vec![Block::Unplugged; (layout.region().bytes / BLOCK_BYTES) as usize],
            requested_bytes: 0,
            generation: 0,
            wipe_at: None,
        };
        let mut device = Mem {
            layout,
            state,
            plugged_bytes: 0,
            config: Default::default(),
        };
        device.derive();
        device
    }

    /// Carries out a request: the type of the response, and the state of the blocks if that was asked for.
    fn answer(&mut self, kind: u16, address: u64, count: u16, now: AgreedTime) -> (u8, u8) {
        if kind == UNPLUG_ALL {
            self.unplug(0..self.state.blocks.len(), now);
            return (ACK, 0);
        }
        let Some(range) = self.range(address, count) else {
            return (ERROR, 0);
        };
        let state = match plugged(&self.state.blocks[range.clone()]) {
            0 => UNPLUGGED,
            all if all == range.len() => PLUGGED,
            _ => MIXED,
        };
        let is_wanted = self.plugged_bytes + u64::from(count) * BLOCK_BYTES <= self.state.requested_bytes;
        match (kind, state) {
            (PLUG, UNPLUGGED) if is_wanted => {
                self.state.blocks[range].fill(Block::Plugged);
                self.changed();
            }
            (PLUG, UNPLUGGED) => return (NACK, 0),
            (UNPLUG, PLUGGED) => self.unplug(range, now),
            (STATE, _) => return (ACK, state),
            _ => return (ERROR, 0),
        }
        (ACK, 0)
    }

    /// The blocks that a request names, if the region has them.
    fn range(&self, address: u64, count: u16) -> Option<Range<usize>> {
        let offset = address.checked_sub(self.layout.base)?;
        let first = usize::try_from(offset / BLOCK_BYTES).ok()?;
        let end = first.checked_add(count.into())?;
        (count > 0 && offset.is_multiple_of(BLOCK_BYTES) && end <= self.state.blocks.len()).then_some(first..end)
    }

    fn unplug(&mut self, range: Range<usize>, now: AgreedTime) {
        for block in &mut self.state.blocks[range] {
            if *block == Block::Plugged {
                *block = Block::Stale;
                self.state.wipe_at.get_or_insert(after_a_pause(now));
            }
        }
        self.changed();
    }

    fn changed(&mut self) {
        self.state.generation = self.state.generation.wrapping_add(1);
        self.derive();
    }

    fn derive(&mut self) {
        self.plugged_bytes = plugged(&self.state.blocks) as u64 * BLOCK_BYTES;
        let MemoryBlock { base, bytes, .. } = self.layout.region();
        // virtio 1.2 5.15.4. There is no NUMA node, and all of the region is usable.
        let (plugged, requested) = (self.plugged_bytes, self.state.requested_bytes);
        self.config = [BLOCK_BYTES, 0, base, bytes, bytes, plugged, requested].map(u64::to_le_bytes);
    }
}

fn plugged(blocks: &[Block]) -> usize {
    blocks.iter().filter(|block| **block == Block::Plugged).count()
}

fn after_a_pause(now: AgreedTime) -> AgreedTime {
    AgreedTime(now.0.saturating_add(WIPE_EVERY_NS))
}

/// Sets the block at `base` to zero. It writes only pages that hold something: a host would have to allocate the others.
fn wipe(memory: &mut dyn GuestMemory, base: u64) -> Result<(), NoMemory> {
    let mut page = [0; PAGE_BYTES];
    for address in (base..base + BLOCK_BYTES).step_by(PAGE_BYTES) {
        memory.read_memory(address, &mut page)?;
        if !is_zero(&page) {
            memory.write_memory(address, &[0; PAGE_BYTES])?;
        }
    }
    Ok(())
}

impl VirtioDevice for Mem {
    const ID: u32 = 24;
    const QUEUES: &'static [u16] = &[16];

    fn features(&self) -> u64 {
        0
    }

    fn config(&self) -> &[u8] {
        self.config.as_flattened()
    }

    fn generation(&self) -> u32 {
        self.state.generation
    }

    fn serve(&mut self, _: usize, chain: &Chain, _: u64, cx: &mut Context<'_>) -> Result<Served, QueueError> {
        let (mut request, mut response) = ([[0; 8]; 3], [0; 10]);
        chain.reader().read(cx.memory(), request.as_flattened_mut())?;
        // Type and count have 16 bits, and padding.
        let [kind, address, count] = request.map(u64::from_le_bytes);
        // Nothing may happen of which the driver cannot be told.
        chain.writer().write(cx.memory(), &response)?;
        (response[0], response[8]) = self.answer(kind as u16, address, count as u16, cx.at());
        chain.writer().write(cx.memory(), &response)?;
        Ok(Served {
            written: response.len() as u32,
            moved: self.state.blocks.len() as u64 * WORK_PER_BLOCK,
        })
    }

    fn accept(&mut self, input: DeviceInput<'_>, _: Option<u64>) -> Option<usize> {
        let DeviceInput::Memory(bytes) = input else { return None };
        let requested = bytes.checked_sub(self.layout.boot_bytes);
        self.state.requested_bytes = requested.filter(|bytes| self.layout.takes(*bytes))?;
        self.changed();
        Some(0)
    }

    fn next_event(&self) -> Option<AgreedTime> {
        self.state.wipe_at
    }

    fn run_event(&mut self, cx: &mut Context<'_>) {
        let stale = self.state.blocks.iter().position(|block| *block == Block::Stale);
        self.state.wipe_at = stale.map(|_| after_a_pause(cx.at()));
        if let Some(number) = stale {
            wipe(cx.memory(), self.layout.base + number as u64 * BLOCK_BYTES).expect("the region is memory");
            self.state.blocks[number] = Block::Unplugged;
        }
    }

    /// Blocks stay as they are when the driver resets the device (virtio 1.2 5.15.5.2).
    fn reset(&mut self) {}

    /// What is requested stays: the guest gets its memory again when its driver is back.
    fn restart(&mut self) {
        self.unplug(0..self.state.blocks.len(), AgreedTime(0));
    }

    fn ram_size(&self) -> Option<RamSize> {
        let Layout {
            boot_bytes, max_bytes, ..
        } = self.layout;
        Some(RamSize {
            bytes: boot_bytes + self.plugged_bytes,
            wanted_bytes: boot_bytes + self.state.requested_bytes,
            boot_bytes,
            max_bytes,
        })
    }

    fn save(&self) -> Vec<u8> {
        encode_state(STATE_VERSION, &self.state)
    }

    fn describe(&self) -> serde_json::Value {
        let runs = self.state.blocks.chunk_by(|one, next| one == next);
        serde_json::json!({
            "blocks": runs.map(|run| (run.len(), run[0])).collect::<Vec<_>>(),
            "requested_bytes": self.state.requested_bytes,
            "generation": self.state.generation,
            "wipe_at": self.state.wipe_at,
        })
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let state: State = decode_state(STATE_VERSION, saved)?;
        let (blocks, requested) = (state.blocks.len(), state.requested_bytes);
        if blocks != self.state.blocks.len() || !self.layout.takes(requested) {
            let what = format!("{requested} bytes requested of {blocks} blocks");
            return Err(DeviceStateError::Impossible(what));
        }
        if state.wipe_at.is_none() && state.blocks.contains(&Block::Stale) {
            return Err(DeviceStateError::Impossible("blocks that are never wiped".into()));
        }
        self.state = state;
        self.derive();
        Ok(())
    }
}
