//! The commands: what a write means depends on the writes before it, and what a read gives on the last command.

use super::query::{self, BUFFER_BYTES_LOG2};
use super::{BLOCK_BYTES, BYTES};
use crate::AgreedTime;
use crate::disk::Overlay;
use serde::{Deserialize, Serialize};

/// Reads give the contents.
pub const READ_ARRAY: u8 = 0xff;
/// Reads give the manufacturer and the chip.
pub const READ_IDENTITY: u8 = 0x90;
/// Reads give the table that describes the chips.
pub const QUERY: u8 = 0x98;
/// Reads give the status.
pub(crate) const READ_STATUS: u8 = 0x70;
/// Forgets errors; reads give the contents.
pub(crate) const CLEAR_STATUS: u8 = 0x50;
/// The next write is data.
pub const PROGRAM: u8 = 0x40;
/// The same.
pub(crate) const PROGRAM_TOO: u8 = 0x10;
/// The next writes are: words less one, so many words, and [`CONFIRM`].
pub const PROGRAM_BUFFER: u8 = 0xe8;
/// [`CONFIRM`] follows, and sets all bits of the block.
pub const ERASE: u8 = 0x20;
/// [`CONFIRM`] or 0x01 follows.
pub const LOCK: u8 = 0x60;
/// Carries out what was prepared.
pub const CONFIRM: u8 = 0xd0;
/// [`READ_ARRAY`] of AMD's command set: drivers that do not know the chips yet write both.
const READ_ARRAY_AMD: u8 = 0xf0;

/// Status: no operation is under way.
pub const READY: u8 = 0x80;
/// Status: the commands were out of order.
pub(crate) const SEQUENCE_ERROR: u8 = 0x30;

/// Manufacturer and device of QEMU's chips.
const IDENTITY: [u8; 2] = [0x89, 0x18];
/// Words of 32 bits that both write buffers take together.
const BUFFER_WORDS_MAX: usize = 1 << (BUFFER_BYTES_LOG2 - 1);
/// Agreed time that a block takes to erase. Short for a chip, but long beside what it costs the host.
pub const ERASE_NS: u64 = 100_000;

/// What reads give.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Mode {
    #[default]
    Array,
    Status,
    Identity,
    Query,
}

/// What the next write is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Next {
    #[default]
    Command,
    Data,
    /// How many words follow, less one.
    Count,
    /// A word for the buffer, and so many more after it.
    Word {
        more: u16,
    },
    ConfirmBuffer,
    ConfirmErasure,
    Lock,
}

/// Every field is state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Commands {
    mode: Mode,
    next: Next,
    /// Errors in the status.
    errors: u8,
    /// Until then a block is being erased.
    busy_until: AgreedTime,
    /// The write buffer: offsets and words.
    buffer: Vec<(u32, u32)>,
    guest_errors: u64,
}

impl Commands {
    pub(super) fn read(&self, offset: u32, size: u8, now: AgreedTime, contents: &Overlay) -> u32 {
        let of_chip = match self.mode {
            Mode::Array => return !stored(contents, offset, size) & mask(size),
            Mode::Status if now < self.busy_until => 0,
            Mode::Status => READY | self.errors,
            Mode::Identity => IDENTITY.get((offset / 4 % 256) as usize).copied().unwrap_or(0),
            Mode::Query => query::byte(offset / 4),
        };
        let both = u32::from(of_chip) * 0x1_0001;
        both >> (8 * (offset % 4)) & mask(size)
    }

    pub(super) fn write(&mut self, offset: u32, size: u8, value: u32, now: AgreedTime, contents: &mut Overlay) {
        if now < self.busy_until {
            self.guest_errors = self.guest_errors.saturating_add(1);
            return;
        }
        match (std::mem::take(&mut self.next), value as u8) {
            (Next::Command, command) => self.begin(command),
            (Next::Data, _) => program(contents, word(offset, size, value)),
            (Next::Count, _) if (value as u16 as usize) < BUFFER_WORDS_MAX => {
                self.next = Next::Word { more: value as u16 };
            }
            (Next::Word { more }, _) => {
                self.buffer.push(word(offset, size, value));
                self.next = match more {
                    0 => Next::ConfirmBuffer,
                    _ => Next::Word { more: more - 1 },
                };
            }
            (Next::ConfirmBuffer, CONFIRM) => {
                for word in self.buffer.drain(..) {
                    program(contents, word);
                }
            }
            (Next::ConfirmErasure, CONFIRM) => {
                let block = u64::from(offset) / BLOCK_BYTES * BLOCK_BYTES;
                let erased = contents.write_zeroes(block, BLOCK_BYTES);
                erased.expect("the bank is whole blocks, and has no quota");
                self.busy_until = AgreedTime(now.0.saturating_add(ERASE_NS));
            }
            (Next::Lock, CONFIRM | 0x01) => {}
            (_, READ_ARRAY) => self.reset(),
            _ => {
                self.buffer.clear();
                self.errors = SEQUENCE_ERROR;
                self.guest_errors = self.guest_errors.saturating_add(1);
            }
        }
    }

    fn begin(&mut self, command: u8) {
        self.mode = match command {
            READ_IDENTITY => Mode::Identity,
            QUERY => Mode::Query,
            READ_STATUS | PROGRAM | PROGRAM_TOO | PROGRAM_BUFFER | ERASE | LOCK => Mode::Status,
            _ => Mode::Array,
        };
        self.next = match command {
            PROGRAM | PROGRAM_TOO => Next::Data,
            PROGRAM_BUFFER => Next::Count,
            ERASE => Next::ConfirmErasure,
            LOCK => Next::Lock,
            _ => Next::Command,
        };
        match command {
            CLEAR_STATUS => self.errors = 0,
            READ_ARRAY | READ_ARRAY_AMD => {}
            _ if self.mode == Mode::Array => self.guest_errors = self.guest_errors.saturating_add(1),
            _ => {}
        }
    }

    /// What is half done is forgotten.
    pub(super) fn reset(&mut self) {
        *self = Commands {
            guest_errors: self.guest_errors,
            ..Commands::default()
        };
    }

    /// Whether commands can lead to this.
    pub(super) fn is_sound(&self) -> bool {
        let more = match self.next {
            Next::Word { more } => usize::from(more) + 1,
            Next::ConfirmBuffer => 0,
            _ => return self.buffer.is_empty(),
        };
        let mut words = self.buffer.iter();
        self.buffer.len() + more <= BUFFER_WORDS_MAX
            && words.all(|(offset, _)| offset.is_multiple_of(4) && u64::from(*offset) < BYTES)
    }
}

/// The bits of an access of so many bytes.
fn mask(size: u8) -> u32 {
    u32::MAX >> (32 - 8 * u32::from(size))
}

/// The whole word that a write of a part of it programs, and where it is: ones change nothing.
fn word(offset: u32, size: u8, value: u32) -> (u32, u32) {
    let shift = 8 * (offset % 4);
    (offset & !3, !((!value & mask(size)) << shift))
}

/// Clears the bits that are zero in the word: only erasing sets them.
fn program(contents: &mut Overlay, (offset, word): (u32, u32)) {
    let zeroes = stored(contents, offset, 4) | !word;
    let written = contents.write(u64::from(offset), &zeroes.to_le_bytes());
    written.expect("accesses are inside the bank, which has no quota");
}

/// What the overlay holds: the bits that were cleared.
fn stored(contents: &Overlay, offset: u32, size: u8) -> u32 {
    let mut bytes = [0; 4];
    let read = contents.read(u64::from(offset), &mut bytes[..usize::from(size)]);
    read.expect("accesses are inside the bank");
    u32::from_le_bytes(bytes)
}
