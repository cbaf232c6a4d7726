//! Gives a guest zeroes for the blocks that no host has, and notices when it reads one.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use machine::disk::{BLOCK_BYTES, Contents, Image, Overlay, Scratch};

use crate::files::scratch::ScratchFile;

const BLOCK: u64 = BLOCK_BYTES as u64;
const SEARCHED_AT_ONCE: u64 = 1 << 20;

#[derive(Default)]
pub(super) struct Watch {
    /// Those of the lost blocks that the guest had written.
    pub slots: OnceLock<BTreeSet<u32>>,
    is_read: AtomicBool,
}

impl Watch {
    pub(super) fn is_read(&self) -> bool {
        self.is_read.load(Ordering::Relaxed)
    }

    fn has_any(&self, first: u32, count: u32) -> bool {
        self.slots
            .get()
            .is_some_and(|it| it.range(first..first + count).next().is_some())
    }

    pub(super) fn is_lost(&self, contents: Option<Contents<'_>>) -> bool {
        matches!(contents, Some(Contents::Scratch(slot)) if self.has_any(slot.number(), 1))
    }
}

pub(super) struct Watched<T: ?Sized>(pub Arc<T>, pub Arc<Watch>);

impl Scratch for Watched<ScratchFile> {
    fn read(&self, first: u32, buffer: &mut [u8]) {
        self.1.is_read.fetch_or(
            self.1.has_any(first, (buffer.len() / BLOCK_BYTES) as u32),
            Ordering::Relaxed,
        );
        self.0.read(first, buffer);
    }

    fn write(&self, first: u32, contents: &[u8]) {
        self.0.write(first, contents);
    }
}

impl Image for Watched<dyn Image> {
    fn bytes(&self) -> u64 {
        self.0.bytes()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) {
        self.1
            .is_read
            .fetch_or(!read_around(&*self.0, offset, buffer).is_empty(), Ordering::Relaxed);
    }

    fn try_read(&self, offset: u64, buffer: &mut [u8]) -> bool {
        self.0.try_read(offset, buffer)
    }

    fn zeroes(&self, offset: u64) -> u64 {
        self.0.zeroes(offset)
    }
}

/// Returns the blocks for which `buffer` has got zeroes.
fn read_around(image: &dyn Image, offset: u64, buffer: &mut [u8]) -> Vec<u32> {
    let mut lost = Vec::new();
    if !image.try_read(offset, buffer) {
        for (at, block) in (offset..).step_by(BLOCK_BYTES).zip(buffer.chunks_mut(BLOCK_BYTES)) {
            if !image.try_read(at, block) {
                block.fill(0);
                lost.push((at / BLOCK) as u32);
            }
        }
    }
    lost
}

/// The blocks of its image that `disk` needs, and that cannot be read.
pub(super) fn lost_in_image(disk: &Overlay) -> Vec<u32> {
    let (image, mut buffer) = (&*disk.disk().image, vec![0; SEARCHED_AT_ONCE as usize]);
    let (mut offset, mut lost) = (0, Vec::new());
    while offset < disk.bytes() {
        let length = SEARCHED_AT_ONCE.min(disk.bytes() - offset);
        lost.extend(read_around(image, offset, &mut buffer[..length as usize]));
        offset += length.max(image.zeroes(offset) / BLOCK * BLOCK);
    }
    lost.retain(|number| disk.block_hash(*number).is_none());
    lost
}
