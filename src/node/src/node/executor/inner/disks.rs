//! The guest's disks in an executor. The node reads and checks their images, and writes their blocks.

use std::sync::{Arc, Mutex, PoisonError};

use machine::Definition;
use machine::disk::{Hashed, Image};
use quorate_guest::copy::lending::{Borrowed, Owner};
use quorate_guest::state::NetworkConfig;

use super::line::Line;
use crate::node::executor::messages::{Ask, News};
use crate::node::executor::supply::Supply;

/// A read that continues the last one brings the image up to the next multiple of this. That is a cluster of qcow2, so it seldom touches
/// damage that the guest would not have met.
const AHEAD_BYTES: u64 = 64 << 10;
/// In one answer.
pub(in crate::node::executor) const READ_BYTES_MAX: usize = 1 << 20;

/// The slots of the node's copy.
pub(super) fn borrow(line: &Arc<Line>) -> Borrowed {
    let file = line.ask_for_file(Ask::BlocksFile);
    Borrowed::new(file.expect("a guest that is built has a copy"), Arc::clone(line) as _)
}

pub(super) fn open(supply: Supply, line: &Arc<Line>, borrowed: &Borrowed) -> (Definition, Vec<NetworkConfig>) {
    supply.open(&borrowed.slots, |number, bytes| {
        Arc::new(NodesImage {
            line: Arc::clone(line),
            number,
            bytes,
            ahead: Mutex::default(),
        })
    })
}

impl Owner for Line {
    fn store(&self, blocks: &[Hashed<'_>]) -> Vec<(u32, u32)> {
        let contents = Vec::from_iter(blocks.iter().map(|(_, contents)| &contents[..]));
        let hashes = blocks.iter().map(|(hash, _)| *hash).collect();
        match blocks {
            [] => Vec::new(),
            _ => self.ask(Ask::Store(hashes), &contents.concat(), &mut []),
        }
    }

    fn give_back(&self, number: u32) {
        Line::give_back(self, number);
    }

    fn read(&self, first: u32, buffer: &mut [u8]) {
        for (first, block) in (first..).zip(buffer.chunks_mut(machine::disk::BLOCK_BYTES)) {
            self.ask::<()>(Ask::Slot(first), &[], block);
        }
    }
}

struct NodesImage {
    line: Arc<Line>,
    number: u32,
    bytes: u64,
    /// Where the last answer began, and its bytes.
    ahead: Mutex<(u64, Vec<u8>)>,
}

impl Drop for NodesImage {
    fn drop(&mut self) {
        self.line.tell(&News::DropsImage(self.number), &[]);
    }
}

impl Image for NodesImage {
    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn read(&self, mut offset: u64, mut rest: &mut [u8]) {
        let (start, known) = &mut *self.ahead.lock().unwrap_or_else(PoisonError::into_inner);
        while !rest.is_empty() {
            let known_end = *start + known.len() as u64;
            if !(*start..known_end).contains(&offset) {
                let unit = if offset == known_end { AHEAD_BYTES } else { 1 };
                let end = (offset + rest.len() as u64).next_multiple_of(unit).min(self.bytes);
                known.resize(((end - offset) as usize).min(READ_BYTES_MAX), 0);
                let (image, bytes) = (self.number, known.len() as u32);
                self.line.ask::<()>(Ask::Image { image, offset, bytes }, &[], known);
                *start = offset;
            }
            let known = &known[(offset - *start) as usize..];
            let (now, later) = rest.split_at_mut(known.len().min(rest.len()));
            now.copy_from_slice(&known[..now.len()]);
            (offset, rest) = (offset + now.len() as u64, later);
        }
    }
}
