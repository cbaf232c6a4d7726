//! Where written blocks lie that are not in memory.
//!
//! The caller provides a [`Scratch`]: usually a file. [`Slots`] says which part of it is in use. What a [`Slot`] holds never
//! changes, so a checkpoint borrows it ([`Lent`]) instead of copying it, and reads it later on another thread. A [`Hold`] keeps
//! all slots of one moment: a file that outlives the process then still has that moment after a power cut.
//!
//! Which blocks are in memory, and which slots the others have, depends on the host. So neither may ever show in a digest, in a
//! saved machine, or to the guest.

mod loans;

use super::BLOCK_BYTES;
use crate::Digest;
use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

pub use loans::{Lender, Loans};

/// A block's hash and contents.
pub type Hashed<'a> = (Digest, &'a [u8; BLOCK_BYTES]);

/// Blocks of a disk that are in memory at most, unless the caller chooses otherwise: 64 MiB. Few guests write more than that all
/// the time.
pub const IN_MEMORY_MAX: usize = 16 * 1024;

/// The guest may wait for the lock meanwhile.
const COLLECTED_AT_ONCE: usize = 16 * 1024;

/// Room for blocks outside of this process's memory.
///
/// Neither operation can fail, because without the contents this machine cannot go on like those of the other nodes. If the host
/// fails, an implementation must end the process. It must not panic: the machine would take that for a failure of its own.
pub trait Scratch: Send + Sync {
    /// Reads what was written to the blocks from `first` on. `buffer` is a whole number of blocks.
    fn read(&self, first: u32, buffer: &mut [u8]);

    /// Writes the blocks from `first` on. Nobody reads them meanwhile.
    fn write(&self, first: u32, contents: &[u8]);
}

/// Room in memory: for tests, and for images that are in memory themselves.
impl Scratch for Mutex<Vec<[u8; BLOCK_BYTES]>> {
    fn read(&self, first: u32, buffer: &mut [u8]) {
        let blocks = self.lock().unwrap_or_else(PoisonError::into_inner);
        let (pieces, _) = buffer.as_chunks_mut();
        pieces.copy_from_slice(&blocks[first as usize..][..pieces.len()]);
    }

    fn write(&self, first: u32, contents: &[u8]) {
        let mut blocks = self.lock().unwrap_or_else(PoisonError::into_inner);
        let (first, (pieces, _)) = (first as usize, contents.as_chunks());
        let length = blocks.len().max(first + pieces.len());
        blocks.resize(length, [0; BLOCK_BYTES]);
        blocks[first..][..pieces.len()].copy_from_slice(pieces);
    }
}

/// The blocks of a [`Scratch`]. All machines made from one definition share them.
pub struct Slots {
    scratch: Box<dyn Scratch>,
    in_memory_max: usize,
    room: Mutex<Room>,
    /// By the first byte of their hashes, so that nobody has a lock for long.
    offered: Vec<Mutex<Offered>>,
    /// If there is one, it has the room, and writes the blocks.
    lender: Option<Box<dyn Lender>>,
}

/// See [`Slots::offer`]. Those that are free again are removed when there are twice as many as after the last time.
#[derive(Default)]
struct Offered {
    slots: BTreeMap<Digest, Weak<Use>>,
    count_max: usize,
}

/// A thread that only reads what it borrowed does not lock it: it may have a low priority, and must not hold up a machine.
#[derive(Default)]
struct Room {
    /// Blocks from here on were never used.
    end: u32,
    /// Free ones before. The lowest is taken first: the file stays short, and what is written in order lies in order.
    free: BinaryHeap<Reverse<u32>>,
    /// Further free ones, which take no room on the host: see [`Slots::shrink`].
    holes: BinaryHeap<Reverse<u32>>,
    /// How many holds were made. That is the number of the next one.
    holds_made: u32,
    /// Those that may still exist, ascending.
    holds: Vec<Held>,
}

/// What the room knows of a [`Hold`].
struct Held {
    number: u32,
    exists: Weak<()>,
    /// Blocks that were given back, and that no later hold needs.
    blocks: Vec<Use>,
}

/// One use of a block.
#[derive(Debug, Clone, Copy)]
struct Use {
    number: u32,
    /// The first hold that needs it.
    first_hold: u32,
}

/// While it exists, no slot that was in use when it was made is written again.
#[derive(Debug)]
pub struct Hold {
    _exists: Arc<()>,
}

impl Slots {
    /// `in_memory_max`: how many blocks each disk keeps in memory before it uses `scratch`.
    pub fn new(scratch: Box<dyn Scratch>, in_memory_max: usize) -> Arc<Slots> {
        Slots::over(scratch, in_memory_max, None)
    }

    /// Slots that `lender` fills and frees. They only read `scratch`.
    pub fn borrowed(scratch: Box<dyn Scratch>, in_memory_max: usize, lender: Box<dyn Lender>) -> Arc<Slots> {
        Slots::over(scratch, in_memory_max, Some(lender))
    }

    fn over(scratch: Box<dyn Scratch>, in_memory_max: usize, lender: Option<Box<dyn Lender>>) -> Arc<Slots> {
        Arc::new(Slots {
            scratch,
            in_memory_max,
            room: Mutex::default(),
            offered: (0..=u8::MAX).map(|_| Mutex::default()).collect(),
            lender,
        })
    }

    /// The same for a scratch that holds something already, in the blocks that are `used`. Each of these needs an owner: see
    /// [`Slots::adopt`].
    pub fn with_used(scratch: Box<dyn Scratch>, in_memory_max: usize, used: &[bool]) -> Arc<Slots> {
        let slots = Slots::new(scratch, in_memory_max);
        let free = (0..).zip(used).filter(|(_, used)| !**used);
        *slots.room() = Room {
            end: u32::try_from(used.len()).expect("blocks have numbers of 32 bits"),
            free: free.map(|(number, _)| Reverse(number)).collect(),
            ..Room::default()
        };
        slots
    }

    /// Free blocks, which the caller writes itself. Each of them needs an owner: see [`Slots::adopt`].
    pub fn reserve(&self, count: usize) -> Vec<u32> {
        self.room().take(count)
    }

    /// The owner of a block that is in use and has none. The block is free again when the owner is dropped.
    pub fn adopt(self: &Arc<Slots>, number: u32) -> Slot {
        let first_hold = self.room().holds_made;
        Slot(Lent {
            slots: Arc::clone(self),
            used: Some(Arc::new(Use { number, first_hold })),
        })
    }

    /// While such a slot is in use, the next block of a disk with that hash shares it, and is not written.
    pub fn offer<'a>(&self, slots: impl Iterator<Item = (Digest, &'a Slot)>) {
        for (hash, slot) in slots {
            let mut offered = self.offered(&hash);
            offered
                .slots
                .extend(slot.0.used.as_ref().map(|used| (hash, Arc::downgrade(used))));
            if offered.slots.len() > offered.count_max {
                offered.slots.retain(|_, used| used.strong_count() > 0);
                offered.count_max = 2 * offered.slots.len();
            }
        }
    }

    fn offered(&self, hash: &Digest) -> MutexGuard<'_, Offered> {
        self.offered[usize::from(hash[0])]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn take_offered(self: &Arc<Slots>, hash: &Digest) -> Option<Slot> {
        let (used, slots) = (
            Some(self.offered(hash).slots.remove(hash)?.upgrade()?),
            Arc::clone(self),
        );
        Some(Slot(Lent { slots, used }))
    }

    /// Keeps what all slots hold now.
    pub fn hold(&self) -> Hold {
        let (exists, mut room) = (Arc::new(()), self.room());
        let number = room.holds_made;
        room.holds.push(Held {
            number,
            exists: Arc::downgrade(&exists),
            blocks: Vec::new(),
        });
        room.holds_made += 1;
        Hold { _exists: exists }
    }

    /// Passes at most `count` free blocks to `discard`, ascending, each once until it is used again. It leaves `spare` for the next writes.
    pub fn shrink(&self, spare: usize, count: usize, discard: impl FnOnce(&[u32])) {
        while self.room().collect(COLLECTED_AT_ONCE) {}
        let mut room = self.room();
        let count = count.min(room.free.len().saturating_sub(spare));
        let mut free = std::mem::take(&mut room.free).into_vec();
        if count < free.len() {
            free.select_nth_unstable(count); // the highest ones, which lie together
        }
        let mut numbers: Vec<u32> = free.drain(..count).map(|Reverse(number)| number).collect();
        room.free = free.into();
        drop(room);
        numbers.sort_unstable();
        discard(&numbers);
        self.room().holes.extend(numbers.into_iter().map(Reverse));
    }

    /// Everything in memory.
    pub fn in_memory() -> Arc<Slots> {
        Slots::new(Box::new(Mutex::new(Vec::new())), IN_MEMORY_MAX)
    }

    /// How many blocks each disk keeps in memory.
    pub(super) fn in_memory_max(&self) -> usize {
        self.in_memory_max
    }

    /// A slot for each of these `blocks`: one that was [offered](Slots::offer), or a free one.
    pub fn store(self: &Arc<Slots>, blocks: &[Hashed<'_>]) -> Vec<Slot> {
        if let Some(lender) = &self.lender {
            return lender.store(blocks).into_iter().map(|it| self.adopt(it)).collect();
        }
        let offered = Vec::from_iter(blocks.iter().map(|(hash, _)| self.take_offered(hash)));
        let others = blocks.iter().zip(&offered).filter(|(_, slot)| slot.is_none());
        let mut written = self.write(&Vec::from_iter(others.map(|(it, _)| &it.1[..]))).into_iter();
        let slots = offered.into_iter().filter_map(|slot| slot.or_else(|| written.next()));
        slots.collect()
    }

    /// Writes each block to a free slot, together where the slots follow each other: that takes half the time.
    fn write(self: &Arc<Slots>, blocks: &[&[u8]]) -> Vec<Slot> {
        let numbers = self.room().take(blocks.len());
        let mut rest = blocks;
        for run in numbers.chunk_by(|number, next| number + 1 == *next) {
            let (blocks, later) = rest.split_at(run.len());
            self.scratch.write(run[0], &blocks.concat());
            rest = later;
        }
        numbers.into_iter().map(|number| self.adopt(number)).collect()
    }

    /// Reads slots that follow each other.
    pub(super) fn read(&self, first: u32, buffer: &mut [u8]) {
        self.scratch.read(first, buffer);
    }

    fn give_back(&self, used: Use) {
        if let Some(lender) = &self.lender {
            return lender.give_back(used.number);
        }
        let mut room = self.room();
        let until = room.holds_made;
        room.give_back(used, until);
    }

    fn room(&self) -> MutexGuard<'_, Room> {
        self.room.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Room {
    /// Nobody owns or borrows this block any more; holds from number `until` on were made later.
    fn give_back(&mut self, used: Use, until: u32) {
        let before = self.holds.partition_point(|hold| hold.number < until);
        match self.holds[..before]
            .last_mut()
            .filter(|hold| hold.number >= used.first_hold)
        {
            Some(hold) => hold.blocks.push(used),
            None => self.free.push(Reverse(used.number)),
        }
    }

    /// Frees at most `count` blocks that are not held any more. Returns whether there are more.
    fn collect(&mut self, mut count: usize) -> bool {
        while let Some(at) = self.holds.iter().position(|hold| hold.exists.strong_count() == 0) {
            match (count, self.holds[at].blocks.last().copied()) {
                (_, None) => drop(self.holds.remove(at)),
                (0, _) => return true,
                (_, Some(used)) => {
                    self.holds[at].blocks.pop();
                    self.give_back(used, self.holds[at].number);
                    count -= 1;
                }
            }
        }
        false
    }

    fn take(&mut self, count: usize) -> Vec<u32> {
        self.collect(count + COLLECTED_AT_ONCE);
        let mut take_one = || match self.free.pop().or_else(|| self.holes.pop()) {
            Some(Reverse(number)) => number,
            None => {
                self.end += 1;
                self.end - 1
            }
        };
        (0..count).map(|_| take_one()).collect()
    }
}

/// A written block that is in a [`Scratch`].
pub struct Slot(Lent);

impl Slot {
    /// Its contents, for as long as they are needed: they stay, whatever the guest writes.
    pub fn lend(&self) -> Lent {
        self.0.clone()
    }

    /// Another owner of the same contents.
    #[must_use]
    pub fn share(&self) -> Slot {
        Slot(self.lend())
    }

    /// Which block of the scratch it is.
    pub fn number(&self) -> u32 {
        self.0.number()
    }
}

/// What a [`Slot`] held when it was lent.
#[derive(Clone)]
pub struct Lent {
    slots: Arc<Slots>,
    /// `None` only while it is dropped.
    used: Option<Arc<Use>>,
}

impl Drop for Lent {
    fn drop(&mut self) {
        if let Some(used) = self.used.take().and_then(Arc::into_inner) {
            self.slots.give_back(used);
        }
    }
}

impl Lent {
    fn number(&self) -> u32 {
        self.used.as_ref().expect("it is not being dropped").number
    }

    /// Another owner of the same contents.
    #[must_use]
    pub fn share(&self) -> Slot {
        Slot(self.clone())
    }

    /// The bytes.
    pub fn read(&self) -> [u8; BLOCK_BYTES] {
        let mut bytes = [0; BLOCK_BYTES];
        self.slots.read(self.number(), &mut bytes);
        bytes
    }

    /// Which block of `slots` it is; `None`: it is of other slots.
    pub fn number_in(&self, slots: &Arc<Slots>) -> Option<u32> {
        Arc::ptr_eq(&self.slots, slots).then_some(self.number())
    }
}

impl fmt::Debug for Lent {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Lent").field(&self.number()).finish()
    }
}

/// What a written block holds that is not all zero.
#[derive(Clone, Copy)]
pub enum Contents<'a> {
    /// It is in memory.
    Memory(&'a [u8; BLOCK_BYTES]),
    /// It is in the scratch.
    Scratch(&'a Slot),
}

impl<'a> Contents<'a> {
    /// The bytes.
    pub fn bytes(self) -> Cow<'a, [u8; BLOCK_BYTES]> {
        match self {
            Contents::Memory(bytes) => Cow::Borrowed(bytes),
            Contents::Scratch(slot) => Cow::Owned(slot.lend().read()),
        }
    }
}
