//! Reads machines of format 3, which commit 9885944 wrote into checkpoints and into files.
//!
//! The description has the layout of format 4, and so have the registers and the state of each device. These things differ:
//! - A disk image was known by the BLAKE3 of all its bytes. That digest is part of the hardware's digest and of the disk's.
//! - `virt-arm64` had fewer devices. The new ones are as after power on: the guest's device tree does not name them.
//! - The engine had no known code. A converted machine knows none, so its first instructions cost more.

use std::io::Read;

use super::parts::{BLOCK_BYTES, Space};
use super::{Description, HEADER_BYTES, MAGIC, PAGE_RECORD_BYTES, StateError, digest_of, read_description};
use crate::Definition;
use crate::Digest;
use crate::cpu::KNOWN_CODE_BASE;
use crate::disk::{Disk, DiskError, Overlay};
use crate::machine::Machine;

const VERSION: u32 = 3;
/// The devices that the boards have got since.
const NEW_DEVICES: [&str; 2] = ["pl061", "flash1"];
/// A description is some ten kilobytes long, and some megabytes with full queues in eight network cards.
const DESCRIPTION_BYTES_MAX: u64 = 64 << 20;
/// Bytes of an image that are hashed at once.
const PIECE_BYTES: u64 = 1 << 20;

/// Whether `state` begins as a saved machine of format 3.
pub(super) fn is_old(state: &[u8]) -> bool {
    state.starts_with(&MAGIC) && state.get(8..12) == Some(&VERSION.to_le_bytes())
}

/// A machine of format 3 on its way from its parts.
pub struct OldAssembly {
    machine: Machine,
    /// The digests of the disk images, as format 3 has them.
    images: Vec<Digest>,
    description: Description,
    encoded: Vec<u8>,
}

/// A machine that was made from one of format 3.
pub struct Converted {
    /// It is switched on at the start of its definition.
    pub machine: Machine,
    /// Why it boots from its disks; `None`: it has the memory, the registers and the devices of the old one.
    pub boots: Option<StateError>,
}

impl OldAssembly {
    /// Begins with the `description` of a checkpoint. This reads all disk images.
    ///
    /// # Errors
    /// `description` is none of format 3, or it is of other hardware than `definition`.
    pub fn new(definition: &Definition, description: &[u8]) -> Result<Self, StateError> {
        let length = description.len();
        let after_engine = description.get(32..).and_then(<[u8]>::split_first_chunk::<4>);
        let (version, encoded) = after_engine.ok_or(StateError::NotAState { length })?;
        match u32::from_le_bytes(*version) {
            VERSION => Self::begin(definition, encoded),
            found => Err(StateError::Version { found }),
        }
    }

    /// Reads a whole saved machine of `length` bytes, a block at a time.
    ///
    /// # Errors
    /// It is incomplete or damaged, or it is of other hardware than `definition`.
    pub fn read(definition: &Definition, mut saved: impl Read, length: u64) -> Result<Self, StateError> {
        let header: [u8; HEADER_BYTES] = array(&mut saved)?;
        if !is_old(&header) {
            let length = length as usize;
            return Err(StateError::NotAState { length });
        }
        let [body, disks] = [44, 52].map(|at| u64::from_le_bytes(header[at..at + 8].try_into().expect("eight bytes")));
        let (found, expected) = (length.saturating_sub(HEADER_BYTES as u64), body.saturating_add(disks));
        if found != expected {
            let found = found as usize;
            return Err(StateError::Length { found, expected });
        }
        let described: [u8; 4] = array(&mut saved)?;
        let encoded_bytes = u64::from(u32::from_le_bytes(described));
        let pages = body.checked_sub(4 + encoded_bytes);
        let Some(pages) = pages.filter(|_| encoded_bytes <= DESCRIPTION_BYTES_MAX) else {
            return Err(StateError::Checksum);
        };
        let mut encoded = vec![0; encoded_bytes as usize];
        saved.read_exact(&mut encoded).map_err(cut_off)?;
        let mut checksum = blake3::Hasher::new();
        checksum.update(&described).update(&encoded);
        // Damage explains every other error, so these wait for the checksum.
        let mut assembly = Self::begin(definition, &encoded);
        for _ in 0..pages / PAGE_RECORD_BYTES as u64 {
            let record: [u8; PAGE_RECORD_BYTES] = array(&mut saved)?;
            checksum.update(&record);
            let (address, page) = record.split_first_chunk::<8>().expect("a record is longer");
            if let Ok(begun) = &mut assembly
                && let Err(error) = begun.machine.load_page(u64::from_le_bytes(*address), page)
            {
                assembly = Err(error);
            }
        }
        if header[60..] != *checksum.finalize().as_bytes() {
            return Err(StateError::Checksum);
        }
        let mut assembly = assembly?;
        assembly.read_disks(&mut saved)?;
        Ok(assembly)
    }

    fn begin(definition: &Definition, encoded: &[u8]) -> Result<Self, StateError> {
        let description = read_description(encoded)?;
        let mut machine = Machine::new(definition)?;
        let mut old = definition.clone();
        old.disks.iter_mut().for_each(|disk| disk.digest = image_digest(disk));
        if old.hardware_digest() != description.hardware {
            return Err(StateError::OtherDefinition);
        }
        machine.clear_memory();
        Ok(OldAssembly {
            machine,
            images: old.disks.iter().map(|disk| disk.digest).collect(),
            description,
            encoded: encoded.to_vec(),
        })
    }

    /// The digests of the disks cover all that is read here.
    fn read_disks(&mut self, saved: &mut impl Read) -> Result<(), StateError> {
        for disk in 0..self.images.len() as u8 {
            let _lengths_and_image: [u8; 48] = array(saved)?;
            for _ in 0..u32::from_le_bytes(array(saved)?) {
                let number = u32::from_le_bytes(array(saved)?);
                let contents = match array(saved)? {
                    [0] => None,
                    _ => Some(array(saved)?),
                };
                self.put(Space::Disk(disk), number.into(), contents.as_ref())?;
            }
        }
        Ok(())
    }

    /// Stores a block at its place; call this once for each block. `contents`: `None` for zeroes.
    ///
    /// # Errors
    /// There is no such block.
    pub fn put(&mut self, space: Space, number: u64, contents: Option<&[u8; BLOCK_BYTES]>) -> Result<(), StateError> {
        let impossible = || StateError::Impossible(format!("block {number} of {space:?}"));
        match (space, contents) {
            (Space::Memory, None) => Ok(()),
            (Space::Memory, Some(contents)) => {
                let address = number.checked_mul(BLOCK_BYTES as u64).ok_or_else(impossible)?;
                self.machine.load_page(address, contents)
            }
            (Space::Disk(disk), contents) => {
                let place = self.machine.system.bus.disks_mut().nth(disk.into());
                let (device, overlay) = place.ok_or_else(impossible)?;
                let put = overlay.set_block(u32::try_from(number).map_err(|_| impossible())?, contents);
                put.map_err(|error| StateError::Disk { device, error })
            }
        }
    }

    /// The digest that the old program computes of the description and the memory. [`OldAssembly::finish`] checks the disks.
    pub fn digest(&self) -> Digest {
        let engine = self.machine.cpu.engine();
        let blocks = engine.blocks().filter(|block| block.writable);
        let hashes = blocks.zip(engine.memory_hashes());
        let visible = hashes.filter(|(block, _)| block.base < KNOWN_CODE_BASE);
        digest_of(&self.encoded, visible.map(|(_, hash)| hash))
    }

    /// The machine, once all blocks are put. If its registers or devices cannot be taken over, it boots from its disks.
    ///
    /// # Errors
    /// A disk does not hold what it held in the old machine.
    pub fn finish(mut self, definition: &Definition) -> Result<Converted, StateError> {
        self.description.devices = self.devices()?;
        self.description.hardware = self.machine.defined.hardware;
        let OldAssembly {
            mut machine,
            description,
            ..
        } = self;
        let checked = machine.check_description(&description);
        if let Err(error) = checked.and_then(|_| machine.load_description(description)) {
            let (machine, boots) = (machine.booting(definition)?, Some(error));
            return Ok(Converted { machine, boots });
        }
        machine.catch_up(definition.start);
        Ok(Converted { machine, boots: None })
    }

    /// The state of each device of today's board. That of a disk's device ends with the disk's digest, which is checked and replaced.
    fn devices(&mut self) -> Result<Vec<Vec<u8>>, StateError> {
        let bus = &mut self.machine.system.bus;
        let (mut devices, mut old) = (bus.save(), self.description.devices.iter());
        let names: Vec<&str> = (0..devices.len()).map(|slot| bus.name(slot)).collect();
        for (name, device) in names.iter().zip(&mut devices) {
            if !NEW_DEVICES.contains(name) {
                let missing = || StateError::Impossible(format!("there is no state of {name}"));
                device.clone_from(old.next().ok_or_else(missing)?);
            }
        }
        for ((device, overlay), image) in bus.disks_mut().zip(&self.images) {
            let slot = names.iter().position(|name| *name == device);
            match devices[slot.expect("a disk is behind a device")].last_chunk_mut::<32>() {
                Some(digest) if *digest == disk_digest(overlay, image) => *digest = overlay.digest(),
                _ => {
                    let error = DiskError::Malformed;
                    return Err(StateError::Disk { device, error });
                }
            }
        }
        Ok(devices)
    }
}

impl Machine {
    /// A machine of `definition` that was just switched on, with the disks of this one. Both have the same hardware.
    ///
    /// # Errors
    /// This machine has other hardware, or the host has no memory for another one.
    pub fn booting(mut self, definition: &Definition) -> Result<Machine, StateError> {
        let mut fresh = Machine::new(definition)?;
        if fresh.defined.hardware != self.defined.hardware {
            return Err(StateError::OtherDefinition);
        }
        for ((_, empty), (_, written)) in fresh.system.bus.disks_mut().zip(self.system.bus.disks_mut()) {
            std::mem::swap(empty, written);
        }
        Ok(fresh)
    }
}

/// [`Machine::resume`] for format 3. It never boots: whoever names a saved machine expects that it goes on.
pub(super) fn resume(definition: &Definition, state: &[u8]) -> Result<Machine, StateError> {
    let Converted { machine, boots } = OldAssembly::read(definition, state, state.len() as u64)?.finish(definition)?;
    boots.map_or(Ok(machine), Err)
}

fn array<const BYTES: usize>(from: &mut impl Read) -> Result<[u8; BYTES], StateError> {
    let mut bytes = [0; BYTES];
    from.read_exact(&mut bytes).map_err(cut_off)?;
    Ok(bytes)
}

fn cut_off(error: std::io::Error) -> StateError {
    StateError::Malformed(error.to_string())
}

fn image_digest(disk: &Disk) -> Digest {
    let (mut hasher, mut buffer) = (blake3::Hasher::new(), vec![0; PIECE_BYTES as usize]);
    let bytes = disk.image.bytes();
    for offset in (0..bytes).step_by(PIECE_BYTES as usize) {
        let piece = &mut buffer[..(bytes - offset).min(PIECE_BYTES) as usize];
        disk.image.read(offset, piece);
        hasher.update(piece);
    }
    hasher.finalize().into()
}

/// What [`Overlay::digest`] was in format 3: a hash over the hashes of groups of 256 blocks.
fn disk_digest(overlay: &Overlay, image: &Digest) -> Digest {
    let mut hasher = blake3::Hasher::new();
    hasher.update(b"quorate disk 1").update(image);
    hasher.update(&overlay.bytes().to_le_bytes());
    hasher.update(&[u8::from(overlay.disk().read_only)]);
    let mut numbers = overlay.blocks().map(|(number, _)| number).peekable();
    while let Some(group) = numbers.peek().map(|number| number >> 8) {
        let mut blocks = blake3::Hasher::new();
        while let Some(number) = numbers.next_if(|number| number >> 8 == group) {
            blocks.update(&[number as u8]);
            blocks.update(overlay.block_hash(number).expect("it was written"));
        }
        hasher.update(&group.to_le_bytes()).update(blocks.finalize().as_bytes());
    }
    hasher.finalize().into()
}
