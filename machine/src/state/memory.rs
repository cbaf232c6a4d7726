//! Digests that are computed in slices between later entries. No guest can tell when that happens.

use super::digest_of;
use crate::ram::{LateHash, PAGE_BYTES, Part, SAMPLE_EVERY};
use crate::{Digest, Machine};

/// The samples of 64 MiB, which a core hashes in about 50 ms.
const SAMPLES_PER_VOTE: usize = (64 << 20) / PAGE_BYTES / SAMPLE_EVERY;

/// A digest of one moment, which [`Machine::hash_some`] completes.
#[derive(Clone)]
pub struct LateDigest {
    description: Vec<u8>,
    memory: Vec<LateHash>,
}

impl LateDigest {
    /// `None`: it is not complete.
    pub fn get(&self) -> Option<Digest> {
        let memory: Option<Vec<Digest>> = self.memory.iter().map(|hash| hash.get().copied()).collect();
        Some(digest_of(&self.description, memory?.into_iter()))
    }
}

/// Decides how much of the memory each vote covers. Machines that get one at the same entry, and ask at the same entries, get the same
/// answers.
pub struct Turns {
    /// The samples that have changed beyond what the votes could afford.
    debt: usize,
}

impl Turns {
    /// A vote covers all memory of `machine` now.
    pub fn new(machine: &mut Machine) -> Turns {
        machine.sample();
        Turns { debt: 0 }
    }

    /// The part for the vote with this `number`.
    pub fn next(&mut self, machine: &mut Machine, number: u64) -> Part {
        let [changed, used] = machine.sample();
        self.debt = (self.debt + changed).min(used).saturating_sub(SAMPLES_PER_VOTE);
        // With powers of two, each leaf keeps its turn while the memory fills.
        let of = if self.debt == 0 {
            1
        } else {
            used.div_ceil(SAMPLES_PER_VOTE).next_power_of_two()
        };
        Part {
            number: (number % of as u64) as usize,
            of,
        }
    }
}

impl Machine {
    fn sample(&mut self) -> [usize; 2] {
        let all = self
            .cpu
            .engine_mut()
            .trees_mut()
            .map(|(_, tree, (_, ram))| tree.written.sample(ram));
        all.fold([0; 2], |sum, one| [sum[0] + one[0], sum[1] + one[1]])
    }

    pub(super) fn collect_written(&mut self, part: Part) {
        let trees = self.cpu.engine_mut().trees_mut();
        let written = Vec::from_iter(trees.map(|(block, tree, (_, ram))| (block, tree.written.collect(ram, part))));
        self.cpu.flush(|engine| {
            written
                .iter()
                .for_each(|(block, pages)| engine.await_writes(*block, pages))
        });
    }

    pub(crate) fn begin_updates(&mut self, part: Part) -> Vec<LateHash> {
        self.collect_written(part);
        self.cpu
            .engine_mut()
            .trees_mut()
            .map(|(_, tree, (_, ram))| tree.begin_update(ram, part))
            .collect()
    }

    /// The digest of the machine as it is now. Of the memory, it covers only this `part`.
    pub fn begin_digest(&mut self, part: Part) -> LateDigest {
        LateDigest {
            description: self.description(),
            memory: self.begin_updates(part),
        }
    }

    /// Hashes about so many `pages` for the digests that have begun.
    pub fn hash_some(&mut self, pages: usize) {
        self.cpu.engine_mut().hash_some(pages);
    }

    /// Hashes about so many written `blocks` of disks and snapshots, so that the next digest need not.
    pub fn hash_disks_ahead(&mut self, mut blocks: usize) {
        self.system
            .bus
            .disks_mut()
            .for_each(|(_, disk)| disk.hash_ahead(&mut blocks));
        self.layers_mut().for_each(|(_, layer)| layer.hash_ahead(&mut blocks));
    }

    /// Moves about so many `blocks` of snapshots out of memory, so that the next step of a snapshot need not.
    pub fn spill_snapshots(&mut self, mut blocks: usize) {
        self.snapshots
            .memory
            .values_mut()
            .for_each(|layer| layer.spill_ahead(&mut blocks));
    }

    /// The bytes of memory that were written since the last mark: for the first time, and again. They depend on the host.
    pub fn memory_written_bytes(&mut self) -> [u64; 2] {
        let all = self
            .cpu
            .engine_mut()
            .trees_mut()
            .map(|(_, tree, (_, ram))| tree.written.since_mark(ram));
        all.fold([0; 2], |sum, one| [sum[0] + one[0], sum[1] + one[1]])
            .map(|pages| pages * PAGE_BYTES as u64)
    }

    /// Reads all pages that are not zero again.
    pub fn scrub_all_memory(&mut self) {
        for (_, tree, (_, ram)) in self.cpu.engine_mut().trees_mut() {
            tree.scrub(ram, 0); // it begins anew
            tree.scrub(ram, usize::MAX);
        }
    }

    /// Reads about so many `pages` again, each in its turn. If a bit has flipped in one, the next digest that covers it shows that.
    pub fn scrub_memory(&mut self, pages: u64) {
        let used = self.ram_used_bytes().max(1);
        for (_, tree, (_, ram)) in self.cpu.engine_mut().trees_mut() {
            tree.scrub(ram, (pages * tree.used_bytes()).div_ceil(used) as usize);
        }
    }
}
