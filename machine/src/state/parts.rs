//! A machine in parts: the pieces that a checkpoint stores, and from which a machine is restored.
//!
//! The parts are a description (registers, core, devices: some ten kilobytes) and blocks of 4 KiB of memory and disks, each
//! known by its hash. Between two checkpoints few of them change; [`Machine::changed_since`] gives those.
//!
//! The order of calls at one index is [`Machine::current_digest`], [`Machine::changed_since`] with the mark of an earlier
//! index, [`Machine::mark`].

mod frozen;
mod hashed;

pub use {
    crate::ram::FrozenPage,
    frozen::{FrozenDisks, FrozenMemory},
    hashed::Hashed,
};

use super::{SNAPSHOT, StateError, engine_identity, read_description};
use crate::Definition;
use crate::Digest;
use crate::cpu::{Engine, MemoryBlock};
use crate::disk::{self, Contents, Overlay, Slot};
use crate::machine::Machine;
use crate::ram::{self, PAGE_BYTES};
use crate::snapshots::{DISK_LAYERS, LayerId, SNAPSHOTS_MAX};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Length of every block.
pub const BLOCK_BYTES: usize = PAGE_BYTES;
const _: () = assert!(BLOCK_BYTES == disk::BLOCK_BYTES);

/// A description begins with the engine's identity and the version of its layout.
const ENGINE_BYTES: usize = 32;

/// Stands for the hash of a block of zeroes, which has no contents.
pub const ZERO_BLOCK: Digest = [0; 32];

/// Stands for the hash of a block that an earlier checkpoint has, and the machine has no longer. It is the BLAKE3 of [`REMOVED_CONTENTS`],
/// so a store keeps it like any other block; no other block has it, because zeroes have [`ZERO_BLOCK`].
pub const REMOVED_BLOCK: Digest = [
    0xb6, 0xfb, 0x73, 0xfc, 0x46, 0x93, 0x8c, 0x98, 0x1e, 0x2b, 0x0b, 0x4b, 0x1e, 0xf2, 0x82, 0xad, 0xcf, 0xc8, 0x98,
    0x54, 0xd0, 0x1b, 0xfe, 0x39, 0x72, 0xfd, 0xc4, 0x78, 0x5b, 0x41, 0xb2, 0xc7,
];
/// What [`Assembly::put`] takes for such a block.
pub static REMOVED_CONTENTS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// The first [`Space::Disk`] that is a snapshot.
pub(super) const SNAPSHOT_SPACES: u8 = 128;

/// What a block is part of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    /// Memory: a block's number is its physical address in units of [`BLOCK_BYTES`].
    Memory,
    /// The disk of this number, from 0, in the order of the board's devices, and then of those that were added: what was written to it.
    /// From 128 on, it is a snapshot.
    Disk(u8),
}

/// One block.
#[derive(Clone, Copy)]
pub struct Block<'a> {
    /// What it is part of.
    pub space: Space,
    /// Which one there.
    pub number: u64,
    /// BLAKE3 of the contents; [`ZERO_BLOCK`] for zeroes, or [`REMOVED_BLOCK`].
    pub hash: Digest,
    /// What it holds; `None`: zeroes, or it was removed.
    pub contents: Option<Contents<'a>>,
}

/// A point in a machine's history: see [`Machine::mark`].
#[derive(Debug, Clone)]
pub struct Mark {
    memory: Vec<ram::Mark>,
    disks: Vec<disk::Mark>,
    layers: BTreeMap<LayerId, disk::Mark>,
    disk_changes: u64,
    rebuilds: u32,
}

impl Mark {
    /// [`Machine::disk_changes`] at this point.
    pub fn disk_changes(&self) -> u64 {
        self.disk_changes
    }
}

impl Machine {
    /// The digest, as [`Machine::digest`] gives it, at the cost of what changed since the last call. The first call reads
    /// all memory.
    pub fn current_digest(&mut self) -> Digest {
        let digest = self.begin_digest(ram::Part::ALL);
        self.hash_some(usize::MAX);
        digest.get().expect("all is hashed")
    }

    /// A mark of the current moment. Call [`Machine::current_digest`] after the last entry first. A mark is only valid for
    /// this machine, not for another or a restored one.
    pub fn mark(&mut self) -> Mark {
        self.begin_updates(ram::Part::ALL);
        let memory = self
            .cpu
            .engine_mut()
            .trees_mut()
            .map(|(_, tree, _)| tree.mark())
            .collect();
        let disk_changes = self.disk_changes();
        let layers = self.layers_mut().map(|(key, layer)| (key, layer.mark())).collect();
        let disks = self.system.bus.disks_mut();
        Mark {
            rebuilds: self.rebuilds.count,
            layers,
            memory,
            disk_changes,
            disks: disks.map(|(_, disk)| disk.mark()).collect(),
        }
    }

    /// How many blocks the guest has written to its disks, each counted once between two marks.
    pub fn disk_changes(&self) -> u64 {
        self.rebuilds.disk_changes + self.system.bus.drives().map(Overlay::changes).sum::<u64>()
    }

    /// How much the disks hold beyond their images.
    pub fn disks_written_bytes(&self) -> u64 {
        self.system.bus.drives().map(Overlay::written_bytes).sum()
    }

    /// The disk of this number, for tests that write to it without a driver.
    pub fn disk_mut(&mut self, number: u8) -> Option<&mut Overlay> {
        self.system.bus.disk_mut(number.into()).map(|(_, disk)| disk)
    }

    /// Moves all that was written to disks with these `slots` out of memory, into the slots.
    pub fn spill_to(&mut self, slots: &Arc<disk::Slots>) {
        let disks = self.system.bus.disks_mut().map(|(_, disk)| disk);
        let disks = disks.filter(|disk| Arc::ptr_eq(&disk.disk().slots, slots));
        disks.for_each(Overlay::spill_all);
        if Arc::ptr_eq(&self.snapshots.slots, slots) {
            self.layers_mut().for_each(|(_, layer)| layer.spill_all());
        }
    }

    /// The blocks that changed after `mark`, as of the last [`Machine::current_digest`]; some may have the same contents as
    /// before. Without a mark: all blocks that differ from their state at power on.
    ///
    /// This includes each memory block that became zero, and each block that was [removed](REMOVED_BLOCK).
    pub fn changed_since(&self, mark: Option<&Mark>) -> impl Iterator<Item = Block<'_>> {
        let rebuilds = mark.map_or(0, |mark| mark.rebuilds);
        let lost = self.lost_since(rebuilds, self.present_since(mark));
        self.present_since(mark).chain(lost)
    }

    /// The blocks that a checkpoint at any earlier mark may have: also the pages that have become zero since.
    pub(super) fn ever_held(&self) -> impl Iterator<Item = Block<'_>> {
        let first = Mark {
            memory: vec![ram::Mark::FIRST; self.cpu.engine().blocks().count()],
            disks: Vec::new(),
            layers: BTreeMap::new(),
            disk_changes: 0,
            rebuilds: self.rebuilds.count,
        };
        let changed = self.present_since(Some(&first));
        let zeroed: Vec<_> = changed.filter(|block| block.hash == ZERO_BLOCK).collect();
        self.present_since(None).chain(zeroed)
    }

    /// [`Machine::changed_since`] without the blocks of former hardware.
    fn present_since(&self, mark: Option<&Mark>) -> impl Iterator<Item = Block<'_>> {
        self.memory_since(mark)
            .chain(self.overlays_since(mark).flat_map(changed_in))
    }

    fn memory_since(&self, mark: Option<&Mark>) -> impl Iterator<Item = Block<'_>> {
        let of_memory = mark.filter(|mark| mark.rebuilds == self.rebuilds.count);
        let engine = self.cpu.engine();
        let blocks: Vec<MemoryBlock> = engine.blocks().copied().collect();
        engine
            .trees()
            .iter()
            .enumerate()
            .flat_map(move |(tree_number, (index, tree))| {
                let first = blocks[*index].base / BLOCK_BYTES as u64;
                let changed = tree.changed_since(of_memory.map(|mark| mark.memory[tree_number]));
                changed.map(move |(page, hash)| Block {
                    space: Space::Memory,
                    number: first + page as u64,
                    hash: hash.copied().unwrap_or(ZERO_BLOCK),
                    contents: hash.map(|_| Contents::Memory(engine.page(*index, page))),
                })
            })
    }

    fn overlays_since(&self, mark: Option<&Mark>) -> impl Iterator<Item = Changes<'_>> {
        let of_disk = move |number: usize| mark.filter(|mark| self.rebuilds.has_kept(number, mark.rebuilds));
        let disks = (0..).zip(self.system.bus.disks()).map(move |(number, disk)| {
            let marked = of_disk(number.into()).and_then(|mark| mark.disks.get(usize::from(number))); // not one that was added since
            (disk, (number, 0), marked.copied().unwrap_or(disk::Mark::START))
        });
        let snapshots = self.layers().map(move |((id, number), layer)| {
            let disk = number.checked_sub(DISK_LAYERS).map(|layer| usize::from(layer / 2));
            let marked = disk
                .map_or(mark, of_disk)
                .and_then(|mark| mark.layers.get(&(id, number)));
            (
                layer,
                (SNAPSHOT_SPACES + id, u64::from(number) << 32),
                marked.copied().unwrap_or(disk::Mark::START),
            )
        });
        disks.chain(snapshots)
    }

    /// Registers, core and devices, with the engine's identity; the blocks are apart.
    pub fn describe(&self) -> Vec<u8> {
        let mut bytes = engine_identity().to_vec();
        bytes.extend_from_slice(&self.state_version().to_le_bytes());
        bytes.extend_from_slice(&self.description());
        bytes
    }

    /// Drops cached address translations, because a machine that is restored from its parts has none. Every node calls this
    /// at every index at which a checkpoint may be taken.
    pub fn settle(&mut self) {
        self.cpu.flush(Engine::flush_tlb);
    }
}

/// An overlay, its space and the number of its first block there, and the mark after which its changes are wanted.
type Changes<'a> = (&'a Overlay, (u8, u64), disk::Mark);

fn changed_in((overlay, (space, first), since): Changes<'_>) -> impl Iterator<Item = Block<'_>> {
    let removed = overlay.removed_since(since).map(|number| (number, None));
    overlay
        .written_since(since)
        .chain(removed)
        .map(move |(number, contents)| Block {
            space: Space::Disk(space),
            number: first + u64::from(number),
            hash: overlay.block_hash(number).copied().unwrap_or(REMOVED_BLOCK),
            contents,
        })
}

/// Whether the engine of commit d552e9f computed the machine that [`Machine::describe`] described. Such a machine is restored with the
/// same digest, but does not go on as it would with that engine.
#[must_use]
pub fn is_of_former_engine(description: &[u8]) -> bool {
    description.starts_with(&super::identity(super::FORMER_ENGINE_ID))
}

/// A machine on its way from its parts.
pub struct Assembly {
    machine: Machine,
    any_engine: bool,
}

impl Assembly {
    /// A machine whose memory is zero and whose disks are as at power on.
    ///
    /// # Errors
    /// `definition` is invalid.
    pub fn new(definition: &Definition) -> Result<Self, StateError> {
        let mut machine = Machine::new(definition)?;
        machine.clear_memory();
        let any_engine = false;
        Ok(Assembly { machine, any_engine })
    }

    /// The same for parts that another engine may have computed. The machine may not go on as it would with that engine.
    ///
    /// # Errors
    /// `definition` is invalid.
    pub fn of_any_engine(definition: &Definition) -> Result<Self, StateError> {
        let any_engine = true;
        Ok(Assembly {
            any_engine,
            ..Assembly::new(definition)?
        })
    }

    /// Stores a block at its place; call this once for each block. `contents`: `None` for zeroes.
    ///
    /// # Errors
    /// There is no such block.
    pub fn put(&mut self, space: Space, number: u64, contents: Option<&[u8; BLOCK_BYTES]>) -> Result<(), StateError> {
        match (space, contents) {
            (Space::Memory, None) => Ok(()),
            (Space::Memory, Some(contents)) => {
                let address = number.checked_mul(BLOCK_BYTES as u64);
                let address = address.ok_or_else(|| StateError::Impossible(format!("memory block {number}")))?;
                self.machine.load_page(address, contents)
            }
            (Space::Disk(disk), Some(contents)) if *contents == REMOVED_CONTENTS => {
                // The disk itself may have been removed.
                let _ = self.on_disk(disk, number, |disk, number| {
                    disk.remove(number);
                    Ok(())
                });
                Ok(())
            }
            (Space::Disk(disk), contents) => {
                self.on_disk(disk, number, |disk, number| disk.set_block(number, contents))
            }
        }
    }

    /// The spaces of the disks that have these `slots`: [`Assembly::adopt`] takes their blocks.
    pub fn disks_in(&self, slots: &Arc<disk::Slots>) -> Vec<u8> {
        let disks = (0..).zip(self.machine.system.bus.disks());
        let theirs = disks.filter(|(_, disk)| Arc::ptr_eq(&disk.disk().slots, slots));
        let snapshots = SNAPSHOT_SPACES..SNAPSHOT_SPACES + SNAPSHOTS_MAX as u8;
        let snapshots = snapshots.filter(|_| Arc::ptr_eq(&self.machine.snapshots.slots, slots));
        theirs.map(|(number, _)| number).chain(snapshots).collect()
    }

    /// Like [`Assembly::put`], for a block that is in a slot of its disk already: see [`Overlay::adopt_block`].
    ///
    /// # Errors
    /// There is no such block.
    pub fn adopt(&mut self, disk: u8, number: u64, hash: Digest, slot: Slot) -> Result<(), StateError> {
        self.on_disk(disk, number, |disk, number| disk.adopt_block(number, hash, slot))
    }

    fn on_disk(
        &mut self,
        disk: u8,
        number: u64,
        put: impl FnOnce(&mut Overlay, u32) -> Result<(), disk::DiskError>,
    ) -> Result<(), StateError> {
        if let (Some(id), Ok(layer)) = (disk.checked_sub(SNAPSHOT_SPACES), u16::try_from(number >> 32)) {
            let (device, layer) = (SNAPSHOT, self.machine.layer((id, layer))?);
            return put(layer, number as u32).map_err(|error| StateError::Disk { device, error });
        }
        let place = self.machine.system.bus.disk_mut(usize::from(disk));
        let (Some((device, overlay)), Ok(number)) = (place, u32::try_from(number)) else {
            return Err(StateError::Impossible(format!("block {number} of disk {disk}")));
        };
        put(overlay, number).map_err(|error| StateError::Disk { device, error })
    }

    /// The machine, once all blocks are put: `description` is what [`Machine::describe`] gave.
    ///
    /// # Errors
    /// The parts are incomplete, or from another definition, engine or version. The machine's digest shows whether the
    /// state is correct.
    pub fn finish(mut self, description: &[u8]) -> Result<Machine, StateError> {
        let length = description.len();
        let malformed = || StateError::NotAState { length };
        let (engine, rest) = description.split_first_chunk::<ENGINE_BYTES>().ok_or_else(malformed)?;
        let (version, rest) = rest.split_first_chunk::<4>().ok_or_else(malformed)?;
        let found = u32::from_le_bytes(*version);
        if !super::STATE_VERSIONS.contains(&found) {
            return Err(StateError::Version { found });
        }
        if !super::is_known_engine(engine) && !self.any_engine {
            let found = engine.iter().map(|byte| format!("{byte:02x}")).collect();
            return Err(StateError::Engine { found });
        }
        let description = read_description(rest)?;
        if self.machine.check_description(&description)? != self.machine.defined.digest {
            return Err(StateError::OtherDefinition);
        }
        self.machine.load_whole_description(description)?;
        Ok(self.machine)
    }
}
