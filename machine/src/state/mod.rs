//! A machine as bytes: saving, restoring, digesting. For the parts that a checkpoint stores separately see [`parts`].
//!
//! ```text
//!  0  8  magic "QUORATEM"
//!  8  4  version, little endian (as all numbers here)
//! 12 32  identity of the CPU engine
//! 44  8  length of the body
//! 52  8  length of the disks
//! 60 32  BLAKE3 of the body
//! 92  .  body:  4  length of the description
//!               .  description: postcard of `Description`; from version 5 on also of the added devices; from 6 on also
//!                  of the snapshots; in 8 it ends with a byte for the revision of the processor
//!               .  pages, ascending, none all zero:  8 address, 4096 contents
//!     .  disks, of each device that has one:  8 length   what `Overlay::save` writes
//!     .  shelves of the snapshots:  1 snapshot   2 shelf   8 length   the same
//! ```
//!
//! The disks are outside of the body: the state of a device with a disk has the disk's digest.
//!
//! Only memory that the guest can write is included. Flash follows from the definition, whose digest is in the description.

mod lost;
mod memory;
pub mod old;
pub mod parts;
mod rebuild;
mod resume;
mod snapshots;
mod transplant;

pub use {
    crate::ram::Part,
    memory::{LateDigest, Turns},
};

use crate::Definition;
use crate::construction::DefinitionError;
use crate::core::Core;
use crate::cpu::{ENGINE_ID, Engine, MProfile, MemoryBlock, Register};
use crate::devices::DeviceStateError;
use crate::disk::{DiskError, Overlay};
use crate::machine::{Counters, Machine};
use crate::processor::Processor;
use crate::ram::{PAGE_BYTES, is_zero};
use crate::snapshots::Listed;
use crate::strict::Hal;
use crate::time::TIME_MAX;
use crate::{Added, AgreedTime, Capability, Digest, Revision, State};
use serde::{Deserialize, Serialize};

const MAGIC: [u8; 8] = *b"QUORATEM";
/// Version of this layout, of everything in the description, and of the engine's registers and known code.
pub const STATE_VERSION: u32 = 8;
/// Only a PC with the second revision or a hypervisor needs that. Other machines keep the earlier version in which releases have
/// stored them: this is that of a PC with only a chipset.
const STATE_VERSION_CHIPSET: u32 = 7;
/// That of another machine.
const STATE_VERSION_SNAPSHOTS: u32 = 6;
/// That of a machine that has never had a snapshot.
const STATE_VERSION_ADDED: u32 = 5;
/// That of one without added devices, too.
const STATE_VERSION_PLAIN: u32 = 4;
/// That of a machine whose disks have had lost sectors.
const STATE_VERSION_LOST: u32 = 9;
/// That of a PC with the third revision.
const STATE_VERSION_THIRD: u32 = 10;
/// The versions that are read.
const STATE_VERSIONS: std::ops::RangeInclusive<u32> = 4..=STATE_VERSION_THIRD;
const HEADER_BYTES: usize = 92;
const PAGE_RECORD_BYTES: usize = 8 + PAGE_BYTES;
/// Begins what a machine's digest is made from, so that no other hash of ours is over the same bytes.
const DIGEST_TAG: &[u8] = b"quorate machine 2";
/// Stands for the device in an error about a snapshot's blocks.
const SNAPSHOT: &str = "a snapshot";
/// xPSR's exception number.
const XPSR_EXCEPTION: u32 = 0x3f;

/// Everything but memory.
#[derive(Debug, Serialize, Deserialize)]
struct Description {
    definition: [u8; 32],
    /// Digest of the definition without seed and start.
    hardware: [u8; 32],
    now: AgreedTime,
    counters: Counters,
    registers: Vec<u64>,
    core: Core,
    /// One for each device. In version 9, the patterns of lost sectors follow them.
    devices: Vec<Vec<u8>>,
    /// They follow the rest, if there are any. The digests of the definition cover them.
    #[serde(skip)]
    added: Vec<Added>,
    /// They follow those, with the digest of their blocks, if the machine has ever had one.
    #[serde(skip)]
    snapshots: Option<(Listed, Digest)>,
    /// Its number is the last byte, unless it is the first one.
    #[serde(skip)]
    revision: Revision,
}

/// Why a saved machine was refused.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum StateError {
    /// The definition does not make a machine.
    #[error(transparent)]
    Definition(#[from] DefinitionError),
    /// It does not begin as a saved machine does.
    #[error("not a saved machine ({length} bytes)")]
    NotAState {
        /// Length of what was given.
        length: usize,
    },
    /// Saved by another version.
    #[error("saved in format {found}, this program reads {STATE_VERSIONS:?}")]
    Version {
        /// What the state says.
        found: u32,
    },
    /// Saved with another CPU engine: it would not go on in the same way.
    #[error("saved with CPU engine {found}, this program has {ENGINE_ID}")]
    Engine {
        /// What the state says.
        found: String,
    },
    /// Cut off, or something is appended.
    #[error("body and disks have {found} bytes, the header says {expected}")]
    Length {
        /// What is there.
        found: usize,
        /// What the header says.
        expected: u64,
    },
    /// Damaged.
    #[error("the checksum does not match the body")]
    Checksum,
    /// The checksum fits, but the body does not decode.
    #[error("the body does not decode: {0}")]
    Malformed(String),
    /// It decodes, but to something that can never be.
    #[error("impossible state: {0}")]
    Impossible(String),
    /// Saved from a machine of another definition.
    #[error("saved from a machine with another definition")]
    OtherDefinition,
    /// A disk refused its part.
    #[error("{device}: {error}")]
    Disk {
        /// The device the disk is behind.
        device: &'static str,
        /// Why.
        error: DiskError,
    },
    /// A device refused its part.
    #[error("{device}: {error}")]
    Device {
        /// The device.
        device: &'static str,
        /// Why.
        error: DeviceStateError,
    },
}

impl Machine {
    /// BLAKE3 over all that decides what the machine does next: registers, timers, devices with their queues, memory.
    /// Machines that applied the same entries have equal digests.
    ///
    /// Reads all memory; [`Machine::current_digest`] gives the same at a fraction of that.
    pub fn digest(&self) -> Digest {
        self.check_tracking();
        digest_of(&self.description(), self.cpu.engine().memory_hashes())
    }

    /// The machine between two entries.
    pub fn save(&mut self) -> State {
        // A restored machine starts without cached address translations; so does the one that goes on.
        self.cpu.flush(Engine::flush_tlb);
        let mut bytes = vec![0; HEADER_BYTES];
        self.write_body(&mut |part| bytes.extend_from_slice(part));
        let length = (bytes.len() - HEADER_BYTES) as u64;
        let digest = blake3::hash(&bytes[HEADER_BYTES..]);
        self.system.bus.disks().for_each(|disk| save_overlay(disk, &mut bytes));
        for ((id, number), layer) in self.filled_layers() {
            bytes.push(id);
            bytes.extend_from_slice(&number.to_le_bytes());
            save_overlay(layer, &mut bytes);
        }
        let disks = (bytes.len() - HEADER_BYTES) as u64 - length;
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&self.state_version().to_le_bytes());
        bytes[12..44].copy_from_slice(&engine_identity());
        bytes[44..52].copy_from_slice(&length.to_le_bytes());
        bytes[52..60].copy_from_slice(&disks.to_le_bytes());
        bytes[60..92].copy_from_slice(digest.as_bytes());
        State(bytes)
    }

    /// The machine that [`Machine::save`] described. `state` may be anything: it is checked.
    pub fn restore(definition: &Definition, state: &State) -> Result<Self, StateError> {
        let (machine, saved_from) = Machine::load(definition, state)?;
        check_engine(state)?;
        if saved_from == machine.defined.digest {
            Ok(machine)
        } else {
            Err(StateError::OtherDefinition)
        }
    }

    /// The same, in strict mode; see [`Machine::strict`].
    pub fn strict_from(definition: &Definition, state: &State, hal: Box<dyn Hal>) -> Result<Self, StateError> {
        let (machine, saved_from) = Machine::load_into(Machine::strict(definition, hal)?, state)?;
        check_engine(state)?;
        if saved_from == machine.defined.digest {
            Ok(machine)
        } else {
            Err(StateError::OtherDefinition)
        }
    }

    /// Checks whether `state` is complete and from a machine with `definition`'s hardware, without creating a machine. Only
    /// [`Machine::restore`] and [`Machine::resume`] detect errors in the devices' parts. A state of [format 3](old) is converted for this.
    ///
    /// # Errors
    /// `state` is incomplete or from different hardware.
    pub fn check(definition: &Definition, state: &State) -> Result<(), StateError> {
        definition.check()?;
        if old::is_old(&state.0) {
            return old::resume(definition, &state.0).map(drop);
        }
        let (description, _) = split_body(checked_parts(&state.0)?.0)?;
        if description.hardware == definition.hardware_digest() {
            Ok(())
        } else {
            Err(StateError::OtherDefinition)
        }
    }

    /// The devices that were added to the saved machine: a definition must name them to [resume](Machine::resume) it. There are none
    /// in a `state` that cannot be read, which [`Machine::check`] finds.
    pub fn added_in(state: &State) -> Vec<Added> {
        let read = |body: &[u8]| {
            let (length, rest) = body.split_first_chunk::<4>()?;
            read_description(rest.get(..u32::from_le_bytes(*length) as usize)?).ok()
        };
        let description = state.0.get(HEADER_BYTES..).and_then(read);
        description.map(|description| description.added).unwrap_or_default()
    }

    /// The machine that `state` describes, and the digest of the definition it was saved from; both have the same hardware.
    fn load(definition: &Definition, state: &State) -> Result<(Self, [u8; 32]), StateError> {
        Self::load_into(Machine::new(definition)?, state)
    }

    /// The same, into a machine that was just switched on.
    fn load_into(mut machine: Machine, state: &State) -> Result<(Self, [u8; 32]), StateError> {
        let (body, disks) = checked_parts(&state.0)?;
        let (description, pages) = split_body(body)?;
        let definition = machine.check_description(&description)?;
        machine.clear_memory();
        machine.load_pages(pages)?;
        machine.load_disks(disks)?;
        machine.load_whole_description(description)?;
        Ok((machine, definition))
    }

    /// Whether `description` can be of this machine's hardware; the digest of the definition it was saved from.
    fn check_description(&self, description: &Description) -> Result<[u8; 32], StateError> {
        if description.hardware != self.defined.hardware {
            return Err(StateError::OtherDefinition);
        }
        if description.revision != Revision::First && !self.cpu.is_x86() {
            return Err(StateError::Impossible("a revision that only a PC has".into()));
        }
        if description.now > TIME_MAX {
            return Err(StateError::Impossible(format!("agreed time {} ns", description.now.0)));
        }
        let devices = self.system.bus.count();
        if !(devices..=devices + 1).contains(&description.devices.len()) {
            let found = description.devices.len();
            return Err(StateError::Impossible(format!(
                "{found} devices on a board of {devices}"
            )));
        }
        Ok(description.definition)
    }

    /// All but the blocks of memory, disks and snapshots, which are loaded already.
    fn load_whole_description(&mut self, mut description: Description) -> Result<(), StateError> {
        let (listed, digest) = description.snapshots.take().unzip();
        let is_whole = digest.map_or(self.filled_layers().next().is_none(), |it| it == self.layers_digest());
        if !is_whole || listed.as_ref().is_some_and(|listed| !listed.is_sound()) {
            return Err(StateError::Impossible(
                "the snapshots differ from their description".into(),
            ));
        }
        if let Some(patterns) = description.devices.get(self.system.bus.count()) {
            self.load_patterns(patterns)?;
        }
        self.snapshots.listed = listed;
        self.set_revision(description.revision);
        self.keep_for_snapshots();
        self.load_description(description)
    }

    /// The same without the snapshots and the patterns of lost sectors.
    fn load_description(&mut self, mut description: Description) -> Result<(), StateError> {
        description.devices.truncate(self.system.bus.count());
        self.system
            .bus
            .restore(&description.devices)
            .map_err(|(device, error)| StateError::Device { device, error })?;
        self.now = description.now;
        self.load_core(description.core, &description.registers)?;
        if let Processor::Several(all) = &mut self.cpu {
            all.follow(&mut self.system.core);
        }
        self.system.place_vga(self.cpu.control_mut());
        self.counters = description.counters;
        // As the saved one did.
        self.cpu.flush(Engine::flush_tlb);
        self.cpu.filled().map_err(StateError::Impossible)
    }

    /// Everything but memory and disks, as bytes.
    fn description(&self) -> Vec<u8> {
        let mut registers = self.cpu.save_registers();
        registers.extend(self.system.core.shared_registers());
        let description = Description {
            definition: self.defined.digest,
            hardware: self.defined.hardware,
            now: self.now,
            counters: self.counters,
            registers,
            core: self.system.core.clone(),
            devices: self.system.bus.save().into_iter().chain(self.save_patterns()).collect(),
            added: Vec::new(),
            snapshots: None,
            revision: self.revision,
        };
        let is_first = self.revision == Revision::First;
        let bytes = match (self.added(), &self.snapshots.listed) {
            ([], None) if is_first => postcard::to_stdvec(&description),
            (added, None) => postcard::to_stdvec(&(description, added)),
            (added, Some(listed)) => postcard::to_stdvec(&(description, added, listed, self.layers_digest())),
        };
        let mut bytes = bytes.expect("plain data: postcard cannot refuse it");
        bytes.extend((!is_first).then_some(self.revision as u8));
        bytes
    }

    fn state_version(&self) -> u32 {
        match (self.added(), &self.snapshots.listed) {
            _ if self.revision == Revision::Third => STATE_VERSION_THIRD,
            _ if self.save_patterns().is_some() => STATE_VERSION_LOST,
            _ if self.revision != Revision::First || self.has(Capability::Hypervisor) => STATE_VERSION,
            _ if self.has(Capability::Chipset) => STATE_VERSION_CHIPSET,
            ([], None) => STATE_VERSION_PLAIN,
            (_, None) => STATE_VERSION_ADDED,
            (_, Some(_)) => STATE_VERSION_SNAPSHOTS,
        }
    }

    fn write_body(&self, write: &mut dyn FnMut(&[u8])) {
        let description = self.description();
        write(&(description.len() as u32).to_le_bytes());
        write(&description);
        let engine = self.cpu.engine();
        for (index, block) in engine.blocks().enumerate().filter(|(_, block)| block.writable) {
            for (number, page) in engine.nonzero_pages(index) {
                write(&(block.base + (number * PAGE_BYTES) as u64).to_le_bytes());
                write(page);
            }
        }
    }

    /// Zeroes in all memory that the guest may write.
    fn clear_memory(&mut self) {
        // What the firmware put into RAM at power on is not necessarily there any more.
        let engine = self.cpu.engine_mut();
        let blocks: Vec<MemoryBlock> = engine.blocks().copied().collect();
        for index in (0..blocks.len()).filter(|&index| blocks[index].writable) {
            engine.ram_mut(index).clear();
        }
    }

    /// `pages` is a whole number of records; memory is clear.
    fn load_pages(&mut self, pages: &[u8]) -> Result<(), StateError> {
        let mut previous = None;
        for record in pages.as_chunks::<PAGE_RECORD_BYTES>().0 {
            let (address, page) = record.split_first_chunk::<8>().expect("a record is longer");
            let address = u64::from_le_bytes(*address);
            if previous.is_some_and(|previous| previous >= address) || is_zero(page) {
                return Err(StateError::Impossible(format!(
                    "the page at {address:#010x} is out of order or zero"
                )));
            }
            self.load_page(address, page)?;
            previous = Some(address);
        }
        Ok(())
    }

    /// Puts `page` at `address`.
    fn load_page(&mut self, address: u64, page: &[u8]) -> Result<(), StateError> {
        let engine = self.cpu.engine_mut();
        let place = engine.blocks().enumerate().find_map(|(index, block)| {
            let offset = address.checked_sub(block.base)?;
            let inside = block.writable && offset < block.bytes && offset.is_multiple_of(PAGE_BYTES as u64);
            inside.then_some((index, offset as usize))
        });
        let Some((index, offset)) = place else {
            return Err(StateError::Impossible(format!("a page at {address:#010x}")));
        };
        engine.ram_mut(index).write(offset, page);
        Ok(())
    }

    fn load_disks(&mut self, mut saved: &[u8]) -> Result<(), StateError> {
        for (device, disk) in self.system.bus.disks_mut() {
            saved = load_overlay(device, disk, saved)?;
        }
        while let [id, low, high, rest @ ..] = saved {
            saved = load_overlay(SNAPSHOT, self.layer((*id, u16::from_le_bytes([*low, *high])))?, rest)?;
        }
        if saved.is_empty() {
            Ok(())
        } else {
            Err(StateError::Malformed("bytes after the disks".into()))
        }
    }

    /// The devices are restored already, and so is the time.
    fn load_core(&mut self, saved: Core, registers: &[u64]) -> Result<(), StateError> {
        let impossible = |what: String| StateError::Impossible(what);
        let registers = self.system.core.restore_shared_registers(registers);
        self.cpu.restore_registers(registers).map_err(impossible)?;
        let executing = match &self.cpu {
            Processor::CortexM0(cpu) => cpu.register(Register::Xpsr) & XPSR_EXCEPTION,
            Processor::Strict(cpu) => cpu.copy.register(Register::Xpsr) & XPSR_EXCEPTION,
            Processor::CortexA53(_) | Processor::X86_64(_) | Processor::Several(_) => 0,
        };
        let lines = self.system.bus.lines();
        self.system
            .core
            .restore(saved, lines, executing, self.now)
            .map_err(impossible)
    }
}

fn save_overlay(overlay: &Overlay, bytes: &mut Vec<u8>) {
    bytes.extend_from_slice(&overlay.saved_bytes().to_le_bytes());
    overlay.save(&mut |part| bytes.extend_from_slice(part));
}

/// Restores `overlay` from the beginning of `saved`, and returns the rest.
fn load_overlay<'a>(device: &'static str, overlay: &mut Overlay, saved: &'a [u8]) -> Result<&'a [u8], StateError> {
    let malformed = || StateError::Malformed("a disk is cut off".into());
    let (length, rest) = saved.split_first_chunk::<8>().ok_or_else(malformed)?;
    let length = usize::try_from(u64::from_le_bytes(*length)).map_err(|_| malformed())?;
    let (own, rest) = rest.split_at_checked(length).ok_or_else(malformed)?;
    overlay
        .restore(own)
        .map_err(|error| StateError::Disk { device, error })?;
    Ok(rest)
}

/// Whether a known engine saved `state`, whose header is complete.
fn check_engine(state: &State) -> Result<(), StateError> {
    let engine = &state.0[12..44];
    if is_known_engine(engine) {
        return Ok(());
    }
    let found = engine.iter().map(|byte| format!("{byte:02x}")).collect();
    Err(StateError::Engine { found })
}

/// Body and disks; the body is what was saved.
fn checked_parts(bytes: &[u8]) -> Result<(&[u8], &[u8]), StateError> {
    let length = bytes.len();
    if length < HEADER_BYTES || bytes[..8] != MAGIC {
        return Err(StateError::NotAState { length });
    }
    let (header, rest) = bytes.split_at(HEADER_BYTES);
    let version = u32::from_le_bytes(header[8..12].try_into().expect("four bytes"));
    if !STATE_VERSIONS.contains(&version) {
        return Err(StateError::Version { found: version });
    }
    let [body, disks] = [44, 52].map(|at| u64::from_le_bytes(header[at..at + 8].try_into().expect("eight bytes")));
    let expected = body.saturating_add(disks);
    if expected != rest.len() as u64 {
        return Err(StateError::Length {
            found: rest.len(),
            expected,
        });
    }
    let (body, disks) = rest.split_at(body as usize);
    if header[60..92] != *blake3::hash(body).as_bytes() {
        return Err(StateError::Checksum);
    }
    Ok((body, disks))
}

/// The digest of a machine: BLAKE3 over the tag, the length of the description (8 bytes), the description, and the hash of
/// each block of memory that the guest may write, in the order of the map. The disks' are in the description.
fn digest_of(description: &[u8], memory: impl Iterator<Item = Digest>) -> Digest {
    let mut hasher = blake3::Hasher::new();
    hasher.update(DIGEST_TAG);
    hasher.update(&(description.len() as u64).to_le_bytes());
    hasher.update(description);
    memory.for_each(|hash| {
        hasher.update(&hash);
    });
    hasher.finalize().into()
}

fn split_body(body: &[u8]) -> Result<(Description, &[u8]), StateError> {
    let malformed = |reason: &str| StateError::Malformed(reason.to_owned());
    let (length, rest) = body
        .split_first_chunk::<4>()
        .ok_or_else(|| malformed("no description"))?;
    let length = u32::from_le_bytes(*length) as usize;
    let (description, pages) = rest
        .split_at_checked(length)
        .ok_or_else(|| malformed("the description is cut off"))?;
    let description = read_description(description)?;
    if !pages.len().is_multiple_of(PAGE_RECORD_BYTES) {
        return Err(malformed("a page is cut off"));
    }
    Ok((description, pages))
}

fn read_description(bytes: &[u8]) -> Result<Description, StateError> {
    let malformed = |error: postcard::Error| StateError::Malformed(error.to_string());
    let (description, rest) = postcard::take_from_bytes::<Description>(bytes).map_err(malformed)?;
    if rest.is_empty() {
        return Ok(description);
    }
    let further = || StateError::Malformed("bytes after the description".into());
    let (added, rest) = postcard::take_from_bytes::<Vec<Added>>(rest).map_err(|_| further())?;
    let (snapshots, rest) = postcard::take_from_bytes(rest).map_or((None, rest), |(listed, rest)| (Some(listed), rest));
    let revision = match rest {
        [] if !added.is_empty() || snapshots.is_some() => Revision::First,
        [number] if *number == Revision::Second as u8 => Revision::Second,
        [number] if *number == Revision::Third as u8 => Revision::Third,
        _ => return Err(further()),
    };
    Ok(Description {
        added,
        snapshots,
        revision,
        ..description
    })
}

/// The engine of commit d552e9f.
const FORMER_ENGINE_ID: &str = "1e59bda7ede58ae0b6a34e2f287c2445733c79596c8e2edf36ccc406b4069e38";

fn is_known_engine(engine: &[u8]) -> bool {
    engine == engine_identity() || engine == identity(FORMER_ENGINE_ID)
}

/// The engine's identity as bytes.
fn engine_identity() -> [u8; 32] {
    identity(ENGINE_ID)
}

fn identity(id: &str) -> [u8; 32] {
    let digit = |place: usize| (id.as_bytes()[place] as char).to_digit(16).expect("hexadecimal digits") as u8;
    std::array::from_fn(|index| digit(2 * index) << 4 | digit(2 * index + 1))
}
