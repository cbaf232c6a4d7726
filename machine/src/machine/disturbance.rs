//! For tests: what differs between hosts, and must not show in any digest.

use super::Machine;
use crate::cpu::Engine;
use crate::processor::Processor;

/// What a [`Disturbance`] makes the engine forget at some of its stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flush {
    /// The engine only stops.
    Nothing,
    /// All translated code.
    Translations,
    /// The TLB, too. A guest that changes page tables without an invalidation may see that.
    TranslationsAndTlb,
}

/// A disturbance of the engine that must not show in any digest. For tests.
#[derive(Debug, Clone, Copy)]
pub struct Disturbance {
    /// Seed of the random choices.
    pub seed: u64,
    /// The engine runs at most this many instructions at a time; the length is chosen anew each time.
    pub stop_every: u64,
    /// What is flushed at some of the stops.
    pub flush: Flush,
}

impl Machine {
    /// Makes the engine's direct blocks those of a host without x86-64-v3. A [`Disturbance`] does so at half of its stops.
    pub fn use_narrow_blocks(&mut self) {
        self.cpu.flush(|engine| engine.set_narrow(true));
    }

    /// Makes the engine translate as it does on a host without direct blocks. A [`Disturbance`] does so at half of its stops.
    pub fn use_portable_code(&mut self) {
        self.cpu.flush(|engine| engine.set_portable(true));
    }

    /// How many blocks the first vCPU has not translated in that way.
    pub fn direct_blocks(&self) -> u64 {
        self.cpu.engine().direct_blocks()
    }

    /// Makes the engine form regions of blocks that are not hot. A [`Disturbance`] does so at half of its stops.
    pub fn make_regions_eagerly(&mut self) {
        self.cpu.flush(|engine| engine.set_eager(true));
    }

    /// How many regions the first vCPU has made.
    pub fn direct_regions(&self) -> u64 {
        self.cpu.engine().direct_regions()
    }

    /// Disturbs the engine from now on, or no longer.
    pub fn disturb(&mut self, disturbance: Option<Disturbance>) {
        self.disturbance = disturbance;
        self.system.stop_at = u64::MAX;
    }

    pub(super) fn disturb_now(&mut self) {
        let Some(disturbance) = &mut self.disturbance else {
            return;
        };
        // Several processors stop too often by themselves for a flush at each seventh stop.
        let ahead = self.system.stop_at.saturating_sub(self.cpu.control().position());
        if matches!(self.cpu, Processor::Several(_)) && (1..=disturbance.stop_every).contains(&ahead) {
            return;
        }
        // xorshift64* (Vigna): a seeded choice is all a test needs here.
        let mut random = disturbance.seed | 1;
        random ^= random >> 12;
        random ^= random << 25;
        random ^= random >> 27;
        disturbance.seed = random;
        let random = random.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 32;
        self.system.stop_at = self.cpu.control().position() + 1 + random % disturbance.stop_every;
        self.cpu.flush(|engine| engine.set_portable(random >> 31 == 0));
        self.cpu.flush(|engine| engine.set_eager(random >> 30 & 1 == 0));
        self.cpu.flush(|engine| engine.set_narrow(random >> 29 & 1 == 0));
        if disturbance.flush != Flush::Nothing && random % 7 == 0 {
            self.cpu.flush(Engine::flush_translations);
        }
        if disturbance.flush == Flush::TranslationsAndTlb && random % 5 == 0 {
            self.cpu.flush(Engine::flush_tlb);
        }
        if random % 11 == 0 {
            self.hash_some(usize::MAX);
            self.begin_updates(crate::ram::Part::ALL);
            self.hash_some(random as usize % 64);
        }
    }

    /// A disturbed machine hashes its written pages at some of its stops. This compares the result with a full scan.
    pub(crate) fn check_tracking(&self) {
        let engine = self.cpu.engine();
        for ((block, tree), (_, ram)) in engine
            .trees()
            .iter()
            .zip(engine.writable())
            .filter(|_| self.disturbance.is_some())
        {
            assert_eq!(tree.untracked(ram), None, "a write to block {block} was not reported");
        }
    }
}
