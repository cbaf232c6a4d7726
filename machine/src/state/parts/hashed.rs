//! Computes a machine's digest from its description and the hashes of its blocks. That takes a hundredth of the machine's memory.

use super::{Assembly, BLOCK_BYTES, REMOVED_BLOCK, Space, ZERO_BLOCK};
use crate::disk::Overlay;
use crate::machine::Machine;
use crate::state::{StateError, digest_of};
use crate::{Digest, ram};

/// What stands for the blocks of an [`Assembly`]. Its machine must not run.
#[derive(Default)]
pub struct Hashed {
    pages: Vec<(usize, Digest)>,
    /// Blocks of the `last` one's disk that the assembly lacks.
    group: Vec<(u64, Digest)>,
    last: Option<(Space, u64)>,
}

impl Hashed {
    /// Adds the next block.
    ///
    /// # Errors
    /// There is no such block, or it does not follow the one before.
    pub fn put(&mut self, to: &mut Assembly, (space, number): (Space, u64), hash: Digest) -> Result<(), StateError> {
        if self.last >= Some((space, number)) {
            return Err(StateError::Impossible(format!("block {number} is out of order")));
        }
        if self
            .last
            .is_some_and(|last| last.0 != space || !Overlay::are_hashed_together(last.1, number))
        {
            self.flush(to)?;
        }
        self.last = Some((space, number));
        match (space, hash) {
            (_, REMOVED_BLOCK) | (Space::Memory, ZERO_BLOCK) => {}
            (Space::Memory, _) => self.pages.push((number as usize, hash)),
            (Space::Disk(_), _) => self.group.push((number, hash)),
        }
        Ok(())
    }

    /// Call this before [`Assembly::finish`].
    ///
    /// # Errors
    /// See [`Hashed::put`].
    pub fn flush(&mut self, to: &mut Assembly) -> Result<(), StateError> {
        if let (Some((Space::Disk(disk), _)), Some((last, _))) = (self.last, self.group.last()) {
            to.on_disk(disk, *last, |disk, last| disk.put_hashed(last, &self.group))?;
        }
        self.group.clear();
        Ok(())
    }

    /// The digest that the assembly's `machine` would have with these blocks.
    ///
    /// # Errors
    /// A page is outside of its memory.
    pub fn digest(mut self, machine: &Machine) -> Result<Digest, StateError> {
        let (engine, mut roots) = (machine.cpu.engine(), Vec::new());
        for (block, (_, memory)) in engine.blocks().filter(|block| block.writable).zip(engine.writable()) {
            let [first, end] = [block.base, block.base + block.bytes].map(|at| (at / BLOCK_BYTES as u64) as usize);
            let [from, to] = [first, end].map(|number| self.pages.partition_point(|page| page.0 < number));
            self.pages[from..to].iter_mut().for_each(|page| page.0 -= first);
            roots.push(ram::root_of(memory, self.pages.drain(from..to).as_slice()));
        }
        match self.pages.first() {
            Some((number, _)) => Err(StateError::Impossible(format!("memory block {number}"))),
            None => Ok(digest_of(&machine.description(), roots.into_iter())),
        }
    }
}
