//! The reference model, with a copy of the HAL's contents that is taken while the guest is at rest. Saving and digesting
//! read this copy, as they read the engine's memory. Nothing is ever executed in the copy, and the model never reads it.

use super::{Hal, Processor};
use crate::cpu::cortex_m0::CortexM0;
use crate::cpu::{MProfile, MemoryBlock, Region, SAVED_REGISTERS};
use crate::ram::PAGE_BYTES;
use std::collections::BTreeMap;

/// A model and its copy.
///
/// Invariant: the copy is what the HAL held after `copied` writes.
pub(crate) struct Observed {
    /// What runs.
    pub model: Processor,
    /// What is looked at.
    pub copy: CortexM0,
    copied: Option<u64>,
}

impl Observed {
    /// A CPU in front of `memory` and `regions`, with `hal` behind it; see [`Processor::new`].
    pub(crate) fn new(memory: &[MemoryBlock], regions: &[Region], hal: Box<dyn Hal>) -> Self {
        Observed {
            model: Processor::new(memory, regions, hal),
            copy: CortexM0::new(memory, regions, None),
            copied: None,
        }
    }

    /// Puts into the HAL what was put into the copy: memory, and registers.
    pub(crate) fn fill(&mut self) {
        self.copied = None;
        let engine = self.copy.engine();
        for (index, block) in engine.blocks().enumerate() {
            let before = self.model.contents(block.base as u32, block.bytes as u32);
            let mut words: BTreeMap<_, _> = before.into_iter().map(|(address, _)| (address, 0)).collect();
            for (number, page) in engine.nonzero_pages(index) {
                let first = block.base as u32 + (number * PAGE_BYTES) as u32;
                let filled = page.as_chunks::<4>().0.iter().map(|word| u32::from_le_bytes(*word));
                let placed = filled.enumerate().map(|(place, word)| (first + 4 * place as u32, word));
                words.extend(placed.filter(|&(_, word)| word != 0));
            }
            self.model.fill(&words.into_iter().collect::<Vec<_>>());
        }
        for register in SAVED_REGISTERS {
            self.model.set_register(register, self.copy.register(register));
        }
    }

    /// Takes the copy again, if something was written: registers, and memory the guest may write.
    pub(crate) fn copy(&mut self) {
        let writes = Some(self.model.accesses().writes);
        if self.copied == writes {
            return;
        }
        self.copied = writes;
        let engine = self.copy.engine_mut();
        let blocks: Vec<MemoryBlock> = engine.blocks().copied().collect();
        for (index, block) in blocks.iter().enumerate().filter(|(_, block)| block.writable) {
            let memory = engine.ram_mut(index);
            memory.clear();
            for (address, word) in self.model.contents(block.base as u32, block.bytes as u32) {
                let offset = (address - block.base as u32) as usize;
                memory.write(offset, &word.to_le_bytes());
            }
        }
        for register in SAVED_REGISTERS {
            self.copy.set_register(register, self.model.register_at_rest(register));
        }
    }
}
