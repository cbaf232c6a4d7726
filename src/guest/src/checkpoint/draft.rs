//! A draft: the state at an index, copied while the guest is paused. It contains only the changes since the last stored
//! draft. What the guest wrote to its disks and is not in memory is not copied, but lent.

use std::borrow::Cow;

use machine::disk::{Contents, Lent};
use machine::state::parts::{BLOCK_BYTES, Block, Mark, REMOVED_BLOCK, REMOVED_CONTENTS, Space};
use quorate_protocol::log::{AgreedTime, Index, StateDigest};
use quorate_store::{Frame, Place, ReadableState, Serial, space_number};
use serde_json::Value;

use super::has_contents;
use crate::state::Guest;

/// Serial output that waits for a checkpoint, at most: further bytes are not kept for people (the console has them).
const SERIAL_BYTES_MAX: usize = 1 << 20;
/// Frames that wait for a checkpoint, each way; older ones are dropped.
const FRAMES_MAX: usize = 64;

/// A block's name in a store.
#[must_use]
pub fn place(space: Space, number: u64, hash: [u8; 32]) -> Place {
    Place {
        space: space_number(space),
        number: number.cast_signed(),
        hash,
    }
}

/// Output that waits for the next checkpoint, on every node.
#[derive(Debug, Default)]
pub struct Record {
    serial: Vec<Serial>,
    serial_bytes: usize,
    frames: Vec<Frame>,
    /// The buffers of frames that were not kept.
    spare: Vec<Vec<u8>>,
}

impl Record {
    /// The guest printed `bytes` in the entry at `index`.
    pub fn print(&mut self, index: Index, at: AgreedTime, port: u8, bytes: &[u8]) {
        if self.serial_bytes + bytes.len() > SERIAL_BYTES_MAX {
            return;
        }
        self.serial_bytes += bytes.len();
        let text = String::from_utf8_lossy(bytes).replace('\0', "\u{fffd}");
        match self
            .serial
            .iter_mut()
            .rev()
            .take_while(|line| line.index == index)
            .find(|line| line.port == port)
        {
            Some(line) => line.text.push_str(&text),
            None => self.serial.push(Serial {
                index,
                at_ns: at.0,
                port,
                text,
            }),
        }
    }

    /// A frame of network card `nic` crossed the edge in the entry at `index`.
    pub fn frame(&mut self, index: Index, at: AgreedTime, received: bool, (nic, frame): (u8, &[u8])) {
        if self.frames.len() >= 4 * FRAMES_MAX {
            self.shorten();
        }
        let mut bytes = self.spare.pop().unwrap_or_default();
        frame.clone_into(&mut bytes);
        self.frames.push(Frame {
            index,
            at_ns: at.0,
            nic,
            received,
            bytes,
        });
    }

    /// Keep the last frames each way only.
    fn shorten(&mut self) {
        let mut left = [FRAMES_MAX; 2];
        let mut kept: Vec<Frame> = Vec::with_capacity(4 * FRAMES_MAX);
        for frame in self.frames.drain(..).rev() {
            let left = &mut left[usize::from(frame.received)];
            if *left > 0 {
                *left -= 1;
                kept.push(frame);
            } else {
                self.spare.push(frame.bytes);
            }
        }
        kept.reverse();
        self.frames = kept;
    }

    /// Data up to `index` is stored and need not be kept.
    pub fn forget(&mut self, index: Index) {
        self.serial.retain(|line| line.index > index);
        self.serial_bytes = self.serial.iter().map(|line| line.text.len()).sum();
        self.frames.retain(|frame| frame.index > index);
    }
}

/// The state at an index, without the parts that an earlier checkpoint already contains.
#[derive(Debug, Clone)]
pub struct Draft {
    /// At the end of this entry.
    pub index: Index,
    /// Agreed time there, ns.
    pub at_ns: u64,
    /// Digest of everything replicated.
    pub digest: [u8; 32],
    /// The checkpoint that holds the rest; `None`: the snapshot contains everything.
    pub base: Option<Index>,
    /// Everything but the blocks.
    pub description: Vec<u8>,
    /// The blocks that changed, except those in `lent`.
    pub places: Vec<Place>,
    /// Contents of those of them that are neither zero nor removed, in their order, [`BLOCK_BYTES`] each.
    pub contents: Vec<u8>,
    /// Other blocks that changed, none zero: their contents are in a file.
    pub lent: Vec<(Place, Lent)>,
    /// The same for people.
    pub readable: ReadableState,
    /// Bytes of the log since the newest checkpoint that counted then.
    pub log_bytes: u64,
}

impl Draft {
    /// Takes a draft of `guest`, whose digest was just computed; `base`: a checkpoint and the mark that was taken there.
    #[must_use]
    pub fn take(guest: &Guest, digest: StateDigest, base: Option<(Index, &Mark)>, record: &mut Record) -> Draft {
        let ((base, mark), StateDigest { index, digest }) = (base.unzip(), digest);
        let mut draft = Draft {
            index,
            digest,
            ..Draft::outline(guest, base, record)
        };
        draft.add(guest.changed_since(mark));
        draft
    }

    pub(crate) fn add<'a>(&mut self, blocks: impl Iterator<Item = Block<'a>>) {
        let Draft {
            places, contents, lent, ..
        } = self;
        for block in blocks {
            let place = place(block.space, block.number, block.hash);
            match block.contents {
                Some(Contents::Scratch(slot)) => lent.push((place, slot.lend())),
                Some(Contents::Memory(bytes)) => {
                    places.push(place);
                    contents.extend_from_slice(bytes);
                }
                None => places.push(place),
            }
        }
    }

    /// It lacks its blocks and its digest.
    pub fn outline(guest: &Guest, base: Option<Index>, record: &mut Record) -> Draft {
        record.shorten();
        Draft {
            index: guest.applied(),
            at_ns: guest.time().0,
            digest: [0; 32],
            base,
            description: guest.describe(),
            places: Vec::new(),
            contents: Vec::new(),
            lent: Vec::new(),
            readable: ReadableState {
                registers: registers(guest),
                devices: devices(guest),
                serial: record.serial.clone(),
                frames: record.frames.clone(),
            },
            log_bytes: guest.cluster_state().uncovered_bytes(),
        }
    }

    /// All blocks that changed.
    pub fn places(&self) -> impl Iterator<Item = &Place> {
        self.places.iter().chain(self.lent.iter().map(|(place, _)| place))
    }

    /// Those that are not zero.
    pub fn blocks(&self) -> impl Iterator<Item = (&Place, Filled<'_>)> {
        let filled = self.places.iter().filter(|place| has_contents(place));
        let removed = self.places.iter().filter(|place| place.hash == REMOVED_BLOCK);
        let removed = removed.map(|place| (place, Filled::Copied(&REMOVED_CONTENTS)));
        let (blocks, _) = self.contents.as_chunks::<BLOCK_BYTES>();
        let copied = filled.zip(blocks.iter().map(|block| Filled::Copied(block)));
        copied
            .chain(removed)
            .chain(self.lent.iter().map(|(place, lent)| (place, Filled::Lent(lent))))
    }

    /// Length of what they hold.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        (self.contents.len() + self.lent.len() * BLOCK_BYTES) as u64
    }

    /// How much of the disks has changed.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        let on_disks = self.places().filter(|place| place.space != space_number(Space::Memory));
        (on_disks.count() * BLOCK_BYTES) as u64
    }
}

/// What a block of a snapshot holds.
#[derive(Debug, Clone, Copy)]
pub enum Filled<'a> {
    /// This.
    Copied(&'a [u8]),
    /// It must be read.
    Lent(&'a Lent),
}

impl<'a> Filled<'a> {
    /// The bytes.
    #[must_use]
    pub fn bytes(self) -> Cow<'a, [u8]> {
        match self {
            Filled::Copied(bytes) => bytes.into(),
            Filled::Lent(lent) => lent.read().to_vec().into(),
        }
    }
}

fn registers(guest: &Guest) -> Vec<(String, String)> {
    let registers = guest.machine().all_registers().into_iter();
    registers.map(|(name, value)| (name, format!("0x{value:x}"))).collect()
}

fn devices(guest: &Guest) -> Vec<(String, Value)> {
    let devices = guest.machine().devices().into_iter();
    devices.map(|(name, state)| (name.to_owned(), state)).collect()
}
