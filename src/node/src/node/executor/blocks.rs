//! Lists of blocks, with their contents in the tail of their frame.

use std::io;

use machine::disk::BLOCK_BYTES;
use quorate_store::Place;

use super::frames::invalid;
use super::messages::{Block, Held};

/// A list is full with so many blocks, or with so many bytes of contents.
const BLOCKS_MAX: usize = 1024;
const BYTES_MAX: usize = 256 << 10;

/// A list that is being made.
#[derive(Default)]
pub(super) struct Batch {
    pub blocks: Vec<Block>,
    pub tail: Vec<u8>,
}

impl Batch {
    pub(super) fn add(&mut self, place: Place, contents: Option<&[u8]>) {
        let held = contents.map_or(Held::Nowhere, |_| Held::InTail);
        self.blocks.push(Block { place, held });
        self.tail.extend_from_slice(contents.unwrap_or_default());
    }

    pub(super) fn add_slot(&mut self, place: Place, (number, sum): (u32, u32)) {
        let held = Held::InSlot { number, sum };
        self.blocks.push(Block { place, held });
    }

    pub(super) fn is_full(&self) -> bool {
        self.blocks.len() >= BLOCKS_MAX || self.tail.len() >= BYTES_MAX
    }
}

/// Takes the contents of the next block that is [`Held::InTail`] from `tail`.
pub(super) fn take_contents<'a>(tail: &mut &'a [u8]) -> io::Result<&'a [u8; BLOCK_BYTES]> {
    let (contents, rest) = tail.split_first_chunk().ok_or_else(|| invalid("a truncated block"))?;
    *tail = rest;
    Ok(contents)
}
