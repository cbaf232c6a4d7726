//! The disk as the guest sees it: written blocks over the base image.
//!
//! Invariants:
//! 1. A written block stays in the overlay, whatever is written to it later. Only snapshots remove blocks (`undo`).
//! 2. A block of zeroes is kept as that fact, not as bytes: equal contents are kept, saved and digested equally.
//! 3. The bytes of the last block beyond the disk's end are zero.
//! 4. A stored hash always matches the contents. Marks and hashes are never part of a digest or a saved state.
//! 5. Each block whose contents are in memory is in `recent`. So their number is bounded; the others are in the disk's slots.
//! 6. `written` is what all blocks together count, and at most the disk's `written_bytes_max`.

pub(crate) mod frozen;
mod hashed;
pub(crate) mod lost;
mod undo;

use super::scratch::{Contents, Slot};
use super::{BLOCK_BYTES, Disk, DiskError};
use crate::Digest;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

/// Blocks that share a hash: a digest hashes the hashes of the groups, so this balances how many there are (1,024 on a
/// disk of 1 GiB) against what one write makes to be hashed again (8 KiB of hashes).
const GROUP_BLOCKS: u32 = 256;
/// Blocks that leave memory together.
const SPILLED_AT_ONCE: usize = 64;
/// Stands for the hash of a block of zeroes.
const ZERO_HASH: Digest = [0; 32];
/// What a block counts that holds something, and one of zeroes: about as much as it takes.
const FILLED_COUNTS: u64 = BLOCK_BYTES as u64;
const ZEROES_COUNT: u64 = 64;

pub(super) static ZEROES: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// A point in an overlay's history: see [`Overlay::mark`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark(u64);

impl Mark {
    /// Before anything was written.
    pub const START: Mark = Mark(0);
}

/// A disk and what was written to it.
pub struct Overlay {
    disk: Disk,
    bytes: u64,
    groups: BTreeMap<u32, Group>,
    /// Those that may lack their hash.
    unhashed: BTreeSet<u32>,
    /// What blocks written now are marked with.
    now: Mark,
    written: u64,
    /// See [`Overlay::changes`].
    changes: u64,
    /// Blocks that got contents in memory, the oldest first. Some may have lost them since, or be here twice.
    recent: VecDeque<u32>,
    past: undo::Past,
    /// See [`Overlay::traffic`].
    pub(super) traffic: [AtomicU64; 2],
    /// The machine's description has it.
    pub(crate) lost: Option<lost::Pattern>,
}

/// Written blocks whose numbers differ in the lowest 8 bits only.
struct Group {
    /// Ascending by number. A view shares them until one changes.
    blocks: Arc<Vec<Block>>,
    /// The latest of its blocks' marks.
    written: Mark,
    hash: OnceLock<Digest>,
}

#[derive(Clone)]
struct Block {
    /// The lowest 8 bits.
    number: u8,
    /// None: all zero.
    held: Option<Held>,
    written: Mark,
    hash: OnceLock<Digest>,
}

enum Held {
    Memory(Box<[u8; BLOCK_BYTES]>),
    Scratch(Slot),
}

impl Overlay {
    /// The disk as it is before anything was written.
    pub fn new(disk: &Disk) -> Result<Self, DiskError> {
        disk.check()?;
        Ok(Overlay {
            disk: disk.clone(),
            bytes: disk.image.bytes(),
            groups: BTreeMap::new(),
            unhashed: BTreeSet::new(),
            now: Mark::START,
            written: 0,
            changes: 0,
            recent: VecDeque::new(),
            past: undo::Past::default(),
            traffic: Default::default(),
            lost: None,
        })
    }

    /// Goes on over `disk`, with all that was written.
    ///
    /// # Panics
    /// Its own disk cannot [become](Disk::can_become) that one.
    pub(crate) fn enlarge(&mut self, disk: &Disk) {
        assert!(self.disk.can_become(disk), "the caller compares");
        // What was written lies in the slots that it has.
        let slots = Arc::clone(&self.disk.slots);
        (self.disk, self.bytes) = (Disk { slots, ..disk.clone() }, disk.image.bytes());
    }

    /// Length of the disk.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The definition's part.
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// What the written blocks count, in bytes: blocks of zeroes next to nothing.
    pub fn written_bytes(&self) -> u64 {
        self.written
    }

    /// What they may count: the disk's quota, or as much as it can hold.
    pub fn written_bytes_max(&self) -> u64 {
        match self.disk.read_only {
            true => 0,
            false => self
                .bytes
                .next_multiple_of(FILLED_COUNTS)
                .min(self.disk.written_bytes_max),
        }
    }

    /// Whether `length` bytes at `offset` are on the disk.
    pub fn check(&self, offset: u64, length: u64) -> Result<(), DiskError> {
        match offset.checked_add(length) {
            Some(end) if end <= self.bytes => Ok(()),
            _ => Err(DiskError::Outside {
                offset,
                length,
                bytes: self.bytes,
            }),
        }
    }

    /// Whether [`Overlay::write`] takes `length` bytes at `offset`. Each block that holds nothing yet must have room, whatever the
    /// bytes are.
    pub(crate) fn check_write(&self, offset: u64, length: u64) -> Result<(), DiskError> {
        self.check_room(offset, length, |_, block| match block {
            Some(block) => FILLED_COUNTS - block.counts(),
            None => FILLED_COUNTS,
        })
    }

    fn read_stored(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.check(offset, buffer.len() as u64)?;
        let (mut offset, mut rest) = (offset, buffer);
        while !rest.is_empty() {
            let (number, start) = place(offset);
            let group = self.groups.get(&(number / GROUP_BLOCKS));
            let written = group.and_then(|group| group.from(number));
            let piece = match (group, written) {
                (_, Some([block, ..])) if start != 0 || rest.len() < BLOCK_BYTES => {
                    let piece = rest.len().min(BLOCK_BYTES - start);
                    block.read(start, &mut rest[..piece]);
                    piece
                }
                (_, Some(blocks)) => self.read_blocks(blocks, rest),
                // Nothing of the group is written: the base gives all of it at once.
                (None, _) => self.read_base(offset, group_end(number) - offset, rest),
                (Some(_), None) => self.read_base(offset, (BLOCK_BYTES - start) as u64, rest),
            };
            offset += piece as u64;
            rest = &mut rest[piece..];
        }
        Ok(())
    }

    /// Writes `bytes` at `offset`; after an error nothing is written.
    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.check_write(offset, bytes.len() as u64)?;
        let mut rest = bytes;
        for (number, start, length) in pieces(offset, bytes.len() as u64) {
            let (now, later) = rest.split_at(length);
            self.write_block(number, start, now);
            rest = later;
        }
        Ok(())
    }

    /// Writes zeroes; otherwise as [`Overlay::write`].
    pub(crate) fn write_zeroes(&mut self, offset: u64, length: u64) -> Result<(), DiskError> {
        self.check_room(offset, length, |bytes, block| match (block, bytes) {
            (Some(_), _) => 0,
            (None, BLOCK_BYTES) => ZEROES_COUNT,
            (None, _) => FILLED_COUNTS,
        })?;
        for (number, start, bytes) in pieces(offset, length) {
            self.write_block(number, start, &ZEROES[..bytes]);
        }
        Ok(())
    }

    /// Forgets the contents of what was written: it becomes zero, and counts next to nothing. What was not written stays as the
    /// base has it, because remembering more would only take room.
    pub fn discard(&mut self, offset: u64, length: u64) -> Result<(), DiskError> {
        self.check_room(offset, length, |_, _| 0)?;
        for (number, start, bytes) in pieces(offset, length) {
            if self.block(number).is_some() {
                self.write_block(number, start, &ZEROES[..bytes]);
            }
        }
        Ok(())
    }

    /// A mark of the current moment: [`Overlay::written_since`] returns the blocks written after it. A mark is only valid
    /// for this overlay, and not after [`Overlay::restore`].
    pub fn mark(&mut self) -> Mark {
        self.now.0 += 1;
        self.now
    }

    /// The blocks written after `mark`, ascending: number, and contents or `None` for zeroes. Some may have the same
    /// contents as before. The last block of a disk may extend beyond its end.
    pub(crate) fn written_since(&self, mark: Mark) -> impl Iterator<Item = (u32, Option<Contents<'_>>)> {
        let groups = self.groups.iter().filter(move |(_, group)| group.written >= mark);
        groups.flat_map(move |(&high, group)| {
            let blocks = group.blocks.iter().filter(move |block| block.written >= mark);
            blocks.map(move |block| (high * GROUP_BLOCKS + u32::from(block.number), block.contents()))
        })
    }

    /// How many blocks were written so far, each counted once between two marks. It depends on the host, like the marks.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The hash of a block that was written, zeroes if it holds zeroes; `None` if it was not.
    pub fn block_hash(&self, number: u32) -> Option<&Digest> {
        self.block(number).map(Block::hash)
    }

    /// The lowest number of a written block that is `first` or more.
    pub(crate) fn first_block_from(&self, first: u32) -> Option<u32> {
        self.groups.range(first / GROUP_BLOCKS..).find_map(|(high, group)| {
            let number = |block: &Block| high * GROUP_BLOCKS + u32::from(block.number);
            group
                .blocks
                .get(group.blocks.partition_point(|block| number(block) < first))
                .map(number)
        })
    }

    /// All blocks written ever; otherwise as [`Overlay::written_since`].
    pub fn blocks(&self) -> impl Iterator<Item = (u32, Option<Contents<'_>>)> {
        self.written_since(Mark::START)
    }

    /// Puts a block as [`Overlay::blocks`] gave it in place of what is there; checks it.
    pub(crate) fn set_block(&mut self, number: u32, contents: Option<&[u8; BLOCK_BYTES]>) -> Result<(), DiskError> {
        let impossible = |reason| Err(DiskError::Impossible { number, reason });
        let start = u64::from(number) * BLOCK_BYTES as u64;
        self.check_block(number, contents.map_or(ZEROES_COUNT, |_| FILLED_COUNTS))?;
        if let Some(contents) = contents {
            let inside = (self.bytes - start).min(BLOCK_BYTES as u64) as usize;
            if is_zero(contents) {
                return impossible("zeroes kept as bytes");
            }
            if !is_zero(&contents[inside..]) {
                return impossible("something beyond the end");
            }
        }
        self.write_block(number, 0, contents.unwrap_or(&ZEROES));
        Ok(())
    }

    /// Adds a block whose contents are in `slot`, one of the disk's, and have this `hash`. They are not read. Blocks come in ascending
    /// order.
    pub(crate) fn adopt_block(&mut self, number: u32, hash: Digest, slot: Slot) -> Result<(), DiskError> {
        self.check_block(number, FILLED_COUNTS)?;
        let blocks = changed_blocks((&mut self.groups, &mut self.unhashed), number, self.now);
        if blocks.last().is_some_and(|last| last.number >= in_group(number)) {
            let reason = "out of order";
            return Err(DiskError::Impossible { number, reason });
        }
        blocks.push(Block {
            number: in_group(number),
            held: Some(Held::Scratch(slot)),
            written: self.now,
            hash: hash.into(),
        });
        self.written += FILLED_COUNTS;
        Ok(())
    }

    /// Moves all contents that are in memory to the disk's slots.
    pub(crate) fn spill_all(&mut self) {
        self.spill_down_to(0);
    }

    /// Whether the disk can have this block, if it `counts` so much.
    fn check_block(&self, number: u32, counts: u64) -> Result<(), DiskError> {
        if self.disk.read_only {
            return Err(DiskError::ReadOnly);
        }
        if u64::from(number) * BLOCK_BYTES as u64 >= self.bytes {
            let reason = "beyond the end";
            return Err(DiskError::Impossible { number, reason });
        }
        let others = self.written - self.block(number).map_or(0, Block::counts);
        match others + counts > self.disk.written_bytes_max {
            true => Err(self.full()),
            false => Ok(()),
        }
    }

    /// Forgets all that was written.
    pub(super) fn clear(&mut self) {
        self.groups.clear();
        self.recent.clear();
        self.written = 0;
    }

    fn block(&self, number: u32) -> Option<&Block> {
        let group = self.groups.get(&(number / GROUP_BLOCKS))?;
        group.from(number)?.first()
    }

    /// Whether the disk takes a write that makes the blocks of this range count `more`: that is told how many bytes are written to
    /// a block, and what there is.
    fn check_room(
        &self,
        offset: u64,
        length: u64,
        more: impl Fn(usize, Option<&Block>) -> u64,
    ) -> Result<(), DiskError> {
        if self.disk.read_only {
            return Err(DiskError::ReadOnly);
        }
        self.check(offset, length)?;
        let left = self.disk.written_bytes_max - self.written;
        if length.saturating_add(2 * FILLED_COUNTS) <= left {
            return Ok(()); // whatever is there
        }
        let needed = pieces(offset, length).map(|(number, _, bytes)| more(bytes, self.block(number)));
        if needed.sum::<u64>() > left {
            return Err(self.full());
        }
        Ok(())
    }

    fn full(&self) -> DiskError {
        let bytes_max = self.disk.written_bytes_max;
        DiskError::Full { bytes_max }
    }

    /// Reads whole blocks that follow each other, the first of `blocks` first, as far as that is possible at once; returns how much.
    fn read_blocks(&self, blocks: &[Block], buffer: &mut [u8]) -> usize {
        let Some(Held::Scratch(first)) = &blocks[0].held else {
            blocks[0].read(0, &mut buffer[..BLOCK_BYTES]);
            return BLOCK_BYTES;
        };
        let is_next = |(place, block): &(usize, &Block)| {
            let follows = usize::from(block.number) == usize::from(blocks[0].number) + place;
            follows
                && matches!(&block.held, Some(Held::Scratch(slot)) if slot.number() as usize == first.number() as usize + place)
        };
        let blocks = blocks.iter().take(buffer.len() / BLOCK_BYTES).enumerate();
        let bytes = blocks.take_while(is_next).count() * BLOCK_BYTES;
        self.disk.slots.read(first.number(), &mut buffer[..bytes]);
        bytes
    }

    /// Reads at most `length` bytes of the base; returns how many.
    fn read_base(&self, offset: u64, length: u64, buffer: &mut [u8]) -> usize {
        let piece = usize::try_from(length).map_or(buffer.len(), |length| length.min(buffer.len()));
        self.disk.image.read(offset, &mut buffer[..piece]);
        piece
    }

    /// Writes inside one block.
    fn write_block(&mut self, number: u32, start: usize, bytes: &[u8]) {
        self.keep(number, bytes.len() == BLOCK_BYTES);
        self.note_back(number);
        let now = self.now;
        let blocks = changed_blocks((&mut self.groups, &mut self.unhashed), number, now);
        let found = blocks.binary_search_by_key(&in_group(number), |block| block.number);
        let before = found.ok().map(|place| &blocks[place]);
        self.written -= before.map_or(0, Block::counts);
        self.changes += u64::from(before.is_none_or(|block| block.written < now));
        let was_in_memory = before.is_some_and(Block::is_in_memory);
        let place = found.unwrap_or_else(|place| {
            let base = (bytes.len() < BLOCK_BYTES).then(|| base_block(&self.disk, self.bytes, number));
            let block = Block {
                number: in_group(number),
                held: base.map(Held::Memory),
                written: now,
                hash: OnceLock::new(),
            };
            blocks.insert(place, block);
            place
        });
        let block = &mut blocks[place];
        block.written = now;
        block.hash = OnceLock::new();
        block.write(start, bytes);
        self.written += block.counts();
        if block.is_in_memory() && !was_in_memory {
            self.recent.push_back(number);
        }
        self.spill_down_to(self.disk.slots.in_memory_max());
    }

    /// Moves contents out of memory, the oldest first, while there are more than `count`.
    fn spill_down_to(&mut self, count: usize) {
        while self.recent.len() > count {
            self.spill_some();
        }
    }

    fn spill_some(&mut self) {
        let (mut numbers, mut contents) = (Vec::new(), Vec::new());
        for number in self.recent.drain(..SPILLED_AT_ONCE.min(self.recent.len())) {
            let Some(block) = block_mut(&mut self.groups, number) else {
                continue;
            };
            // The hash is computed while the bytes are at hand.
            let hash = block.is_in_memory().then(|| *block.hash());
            match (hash, block.held.take()) {
                (Some(hash), Some(Held::Memory(bytes))) => {
                    numbers.push(number);
                    contents.push((hash, bytes));
                }
                (_, other) => block.held = other,
            }
        }
        let blocks = Vec::from_iter(contents.iter().map(|(hash, bytes)| (*hash, &**bytes)));
        for (number, slot) in numbers.into_iter().zip(self.disk.slots.store(&blocks)) {
            block_mut(&mut self.groups, number).expect("it was just there").held = Some(Held::Scratch(slot));
        }
    }
}

/// The group of a block that changes `now`.
fn changed_group(groups: &mut BTreeMap<u32, Group>, number: u32, now: Mark) -> &mut Group {
    let group = groups.entry(number / GROUP_BLOCKS).or_insert_with(|| Group {
        blocks: Arc::default(),
        written: now,
        hash: OnceLock::new(),
    });
    (group.written, group.hash) = (now, OnceLock::new());
    group
}

/// The blocks of that group.
fn changed_blocks<'a>(
    (groups, unhashed): (&'a mut BTreeMap<u32, Group>, &mut BTreeSet<u32>),
    number: u32,
    now: Mark,
) -> &'a mut Vec<Block> {
    unhashed.insert(number / GROUP_BLOCKS);
    Arc::make_mut(&mut changed_group(groups, number, now).blocks)
}

fn block_mut(groups: &mut BTreeMap<u32, Group>, number: u32) -> Option<&mut Block> {
    let blocks = Arc::make_mut(&mut groups.get_mut(&(number / GROUP_BLOCKS))?.blocks);
    let place = blocks.binary_search_by_key(&in_group(number), |block| block.number);
    Some(&mut blocks[place.ok()?])
}

impl Group {
    /// The block of this number and those after it; `None`: it was not written.
    fn from(&self, number: u32) -> Option<&[Block]> {
        let place = self
            .blocks
            .binary_search_by_key(&in_group(number), |block| block.number);
        Some(&self.blocks[place.ok()?..])
    }

    fn hash(&self) -> &Digest {
        self.hash
            .get_or_init(|| hashed::of_group(self.blocks.iter().map(|block| (block.number, block.hash()))))
    }
}

impl Block {
    fn contents(&self) -> Option<Contents<'_>> {
        self.held.as_ref().map(|held| match held {
            Held::Memory(bytes) => Contents::Memory(bytes),
            Held::Scratch(slot) => Contents::Scratch(slot),
        })
    }

    fn is_in_memory(&self) -> bool {
        matches!(self.held, Some(Held::Memory(_)))
    }

    fn counts(&self) -> u64 {
        if self.held.is_some() {
            FILLED_COUNTS
        } else {
            ZEROES_COUNT
        }
    }

    fn hash(&self) -> &Digest {
        match self.contents() {
            Some(contents) => self.hash.get_or_init(|| blake3::hash(&contents.bytes()[..]).into()),
            None => &ZERO_HASH,
        }
    }

    fn read(&self, start: usize, buffer: &mut [u8]) {
        match self.contents() {
            Some(contents) => buffer.copy_from_slice(&contents.bytes()[start..start + buffer.len()]),
            None => buffer.fill(0),
        }
    }

    fn write(&mut self, start: usize, bytes: &[u8]) {
        let mut contents = match self.held.take() {
            None if is_zero(bytes) => return,
            Some(Held::Memory(contents)) => contents,
            Some(Held::Scratch(slot)) if bytes.len() < BLOCK_BYTES => Box::new(slot.lend().read()),
            _ => Box::new(ZEROES),
        };
        contents[start..start + bytes.len()].copy_from_slice(bytes);
        if !is_zero(bytes) || !is_zero(&contents[..]) {
            self.held = Some(Held::Memory(contents));
        }
    }
}

/// A block of the base, zero beyond its end.
fn base_block(disk: &Disk, length: u64, number: u32) -> Box<[u8; BLOCK_BYTES]> {
    let start = u64::from(number) * BLOCK_BYTES as u64;
    let inside = (length - start).min(BLOCK_BYTES as u64) as usize;
    let mut contents = Box::new(ZEROES);
    disk.image.read(start, &mut contents[..inside]);
    contents
}

/// Block and place in it of a byte on the disk.
fn place(offset: u64) -> (u32, usize) {
    let number = offset / BLOCK_BYTES as u64;
    let number = u32::try_from(number).expect("no disk is longer than IMAGE_BYTES_MAX");
    (number, (offset % BLOCK_BYTES as u64) as usize)
}

/// The blocks of a range on a disk: number, first byte in it, and how many.
fn pieces(offset: u64, length: u64) -> impl Iterator<Item = (u32, usize, usize)> {
    let (mut offset, end) = (offset, offset + length);
    std::iter::from_fn(move || {
        let left = end - offset;
        (left != 0).then(|| {
            let (number, start) = place(offset);
            let bytes = usize::try_from(left).map_or(BLOCK_BYTES, |left| left.min(BLOCK_BYTES - start));
            offset += bytes as u64;
            (number, start, bytes)
        })
    })
}

fn in_group(number: u32) -> u8 {
    (number % GROUP_BLOCKS) as u8
}

/// First byte after a block's group.
fn group_end(number: u32) -> u64 {
    (u64::from(number / GROUP_BLOCKS) + 1) * u64::from(GROUP_BLOCKS) * BLOCK_BYTES as u64
}

pub(super) fn is_zero(bytes: &[u8]) -> bool {
    let (chunks, rest) = bytes.as_chunks::<32>();
    chunks.iter().all(|chunk| *chunk == [0; 32]) && rest.iter().all(|byte| *byte == 0)
}
