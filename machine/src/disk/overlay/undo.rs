//! A disk's part in snapshots: what its blocks held before they were overwritten.
//!
//! The snapshots of a machine form a chain by their age. The [`Undo`] of the newest one leads from the disk as it is to that snapshot,
//! and each older one leads further back. So taking a snapshot costs nothing, and the first write to a block afterwards moves its old
//! contents aside.
//!
//! Invariants:
//! 1. No block is in both halves of an [`Undo`].
//! 2. A block that leaves an overlay is remembered, because checkpoints have it: see [`Overlay::removed_since`].

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use super::{Block, GROUP_BLOCKS, Held, Mark, Overlay, changed_blocks, in_group};
use crate::Digest;
use crate::disk::{BLOCK_BYTES, Disk, IMAGE_BYTES_MAX, Slots};

/// Freeing so many takes about half a millisecond.
const FREED_GROUPS: usize = 32;

/// What an overlay has beside its blocks.
#[derive(Default)]
pub(super) struct Past {
    /// By the ids of the snapshots. That of a deleted one stays, without blocks.
    undos: BTreeMap<u8, Undo>,
    /// The newest snapshot.
    newest: Option<u8>,
    /// By groups: when a block was last removed, and a bit for each block that was. Not state.
    removed: BTreeMap<u32, (Mark, [u64; 4])>,
    /// The groups that [`Overlay::remove_all`] has removed last. They keep their slots until [`Overlay::free_some`] comes to them.
    garbage: Vec<Arc<Vec<Block>>>,
}

/// The blocks in which a snapshot differs from the next newer state.
struct Undo {
    /// Those that had been written.
    written: Overlay,
    /// Those that had not, as blocks of zeroes.
    unwritten: Overlay,
}

/// What a block holds, and its hash if that is known.
type Taken = (Option<Held>, OnceLock<Digest>);

impl Undo {
    fn has(&self, number: u32) -> bool {
        self.written.block(number).is_some() || self.unwritten.block(number).is_some()
    }

    fn put(&mut self, number: u32, block: Option<Taken>) {
        match block {
            Some(block) => self.written.put_block(number, block),
            None => self.unwritten.put_block(number, (None, OnceLock::new())),
        }
    }

    fn numbers(&self) -> Vec<u32> {
        let all = self.written.blocks().chain(self.unwritten.blocks());
        all.map(|(number, _)| number).collect()
    }

    fn take(&mut self, number: u32) -> Option<Taken> {
        self.unwritten.take_block(number);
        self.written.take_block(number)
    }
}

impl Overlay {
    /// An overlay that is no disk, but only holds blocks of a snapshot.
    pub(crate) fn layer(slots: &Arc<Slots>) -> Overlay {
        let blank = Disk {
            image: Arc::new(Vec::new()),
            digest: [0; 32],
            read_only: false,
            written_bytes_max: u64::MAX,
            slots: Arc::clone(slots),
        };
        Overlay::new(&blank.with_length(IMAGE_BYTES_MAX)).expect("that length is allowed")
    }

    /// From now on, old contents are kept for snapshot `newest`, in `slots`.
    pub(crate) fn keep_for(&mut self, newest: Option<u8>, slots: &Arc<Slots>) {
        self.past.newest = newest;
        if let Some(id) = newest {
            self.undo_layers(id, slots);
        }
    }

    /// The written and the unwritten blocks of snapshot `id`.
    pub(crate) fn undo_layers(&mut self, id: u8, slots: &Arc<Slots>) -> [&mut Overlay; 2] {
        let undo = self.past.undos.entry(id).or_insert_with(|| Undo {
            written: Overlay::layer(slots),
            unwritten: Overlay::layer(slots),
        });
        [&mut undo.written, &mut undo.unwritten]
    }

    /// The same of all snapshots.
    pub(crate) fn undos(&self) -> impl Iterator<Item = (u8, [&Overlay; 2])> {
        let undos = self.past.undos.iter();
        undos.map(|(id, undo)| (*id, [&undo.written, &undo.unwritten]))
    }

    /// The same, to change them.
    pub(crate) fn undos_mut(&mut self) -> impl Iterator<Item = (u8, [&mut Overlay; 2])> {
        let undos = self.past.undos.iter_mut();
        undos.map(|(id, undo)| (*id, [&mut undo.written, &mut undo.unwritten]))
    }

    /// Gives the disk the contents of the last snapshot in `chain`, which begins with the newest one. All snapshots stay as they are.
    pub(crate) fn revert(&mut self, chain: &[u8]) {
        for id in chain {
            let numbers = self.past.undos.get(id).map(Undo::numbers).unwrap_or_default();
            for number in numbers {
                let undo = self.past.undos.get_mut(id).expect("it has blocks");
                let block = match self.past.newest == Some(*id) {
                    true => undo.take(number),
                    false => {
                        let block = undo.written.copy_block(number);
                        self.keep(number, true);
                        block
                    }
                };
                match block {
                    Some(block) => self.put_block(number, block),
                    None => drop(self.take_block(number)),
                }
            }
        }
    }

    /// Snapshot `id` is deleted. The next `older` one gets the blocks that it has shared with it.
    pub(crate) fn forget(&mut self, id: u8, older: Option<u8>) {
        let Some(mut undo) = self.past.undos.remove(&id) else {
            return;
        };
        if let Some(older) = older {
            self.undo_layers(older, &undo.written.disk.slots);
            let older = self.past.undos.get_mut(&older).expect("it was just made");
            for number in undo.numbers() {
                if !older.has(number) {
                    older.put(
                        number,
                        undo.written.block(number).map(|it| (it.held.clone(), it.hash.clone())),
                    );
                }
            }
        }
        undo.written.remove_all();
        undo.unwritten.remove_all();
        self.past.undos.insert(id, undo);
    }

    /// The blocks that were removed after `mark` and are not there now; also some that were removed earlier.
    pub(crate) fn removed_since(&self, mark: Mark) -> impl Iterator<Item = u32> {
        let groups = self.past.removed.iter().filter(move |(_, (at, _))| *at >= mark);
        let numbers = groups.flat_map(|(high, (_, bits))| {
            let lows = (0..GROUP_BLOCKS).filter(|low| bits[*low as usize / 64] >> (low % 64) & 1 != 0);
            lows.map(move |low| high * GROUP_BLOCKS + low)
        });
        numbers.filter(|number| self.block(*number).is_none())
    }

    /// Removes a block, whether it is there or not.
    pub(crate) fn remove(&mut self, number: u32) {
        if self.take_block(number).is_none() {
            self.note_removed(number / GROUP_BLOCKS, [in_group(number)]);
        }
    }

    pub(crate) fn remove_all(&mut self) {
        self.past.garbage.clear();
        for (high, group) in std::mem::take(&mut self.groups) {
            match group.blocks.len() as u32 {
                GROUP_BLOCKS => drop(self.past.removed.insert(high, (self.now, [u64::MAX; 4]))),
                _ => self.note_removed(high, group.blocks.iter().map(|block| block.number)),
            }
            self.past.garbage.push(group.blocks);
        }
        self.clear();
    }

    pub(crate) fn free_all(&mut self) {
        self.past.garbage.clear();
    }

    pub(crate) fn free_some(&mut self) {
        self.past
            .garbage
            .truncate(self.past.garbage.len().saturating_sub(FREED_GROUPS));
    }

    /// Stores `contents`, which are not all zero and have this `hash`.
    pub(crate) fn put_page(&mut self, number: u32, contents: &[u8; BLOCK_BYTES], hash: Digest) {
        self.put_block(number, (Some(Held::Memory(Box::new(*contents))), hash.into()));
    }

    /// Spends `work`, in blocks, on moving contents out of memory that nobody reads soon.
    pub(crate) fn spill_ahead(&mut self, work: &mut usize) {
        let count = self.recent.len().min(*work);
        self.spill_down_to(self.recent.len() - count);
        *work -= count;
    }

    /// A block is about to change. If it `is_replaced` as a whole, its contents need no copy.
    pub(super) fn keep(&mut self, number: u32, is_replaced: bool) {
        let Some(id) = self.past.newest.filter(|id| !self.past.undos[id].has(number)) else {
            return;
        };
        let block = match is_replaced {
            true => self.take_block(number),
            false => self.copy_block(number),
        };
        self.past
            .undos
            .get_mut(&id)
            .expect("it was found above")
            .put(number, block);
    }

    /// Spares [`Overlay::removed_since`] a block that is there again.
    pub(super) fn note_back(&mut self, number: u32) {
        let group = number / GROUP_BLOCKS;
        if let Some((_, bits)) = self.past.removed.get_mut(&group) {
            bits[usize::from(in_group(number)) / 64] &= !(1 << (number % 64));
            if *bits == [0; 4] {
                self.past.removed.remove(&group);
            }
        }
    }

    fn copy_block(&self, number: u32) -> Option<Taken> {
        let block = self.block(number)?;
        let held = block.contents().map(|it| Held::Memory(Box::new(*it.bytes())));
        Some((held, block.hash.clone()))
    }

    fn take_block(&mut self, number: u32) -> Option<Taken> {
        self.block(number)?;
        let blocks = changed_blocks((&mut self.groups, &mut self.unhashed), number, self.now);
        let block = blocks.remove(blocks.partition_point(|block| block.number < in_group(number)));
        if blocks.is_empty() {
            self.groups.remove(&(number / GROUP_BLOCKS));
        }
        self.written -= block.counts();
        self.note_removed(number / GROUP_BLOCKS, [in_group(number)]);
        Some((block.held, block.hash))
    }

    fn note_removed(&mut self, group: u32, blocks: impl IntoIterator<Item = u8>) {
        let (at, bits) = self.past.removed.entry(group).or_insert((self.now, [0; 4]));
        *at = self.now;
        blocks
            .into_iter()
            .for_each(|low| bits[usize::from(low) / 64] |= 1 << (low % 64));
    }

    fn put_block(&mut self, number: u32, (held, hash): Taken) {
        self.take_block(number);
        self.note_back(number);
        let held = held.map(|held| match held {
            Held::Scratch(slot) if slot.lend().number_in(&self.disk.slots).is_none() => {
                Held::Memory(Box::new(slot.lend().read()))
            }
            held => held,
        });
        let block = Block {
            number: in_group(number),
            held,
            written: self.now,
            hash,
        };
        self.written += block.counts();
        self.recent.extend(block.is_in_memory().then_some(number));
        let blocks = changed_blocks((&mut self.groups, &mut self.unhashed), number, self.now);
        blocks.insert(blocks.partition_point(|other| other.number < block.number), block);
        self.spill_down_to(self.disk.slots.in_memory_max());
    }
}
