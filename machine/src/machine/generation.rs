//! When a PC of hardware version 4 gets a new VM generation ID: at a revert, in another log, and when its log has lost entries.

use crate::Machine;
use crate::core::Core;
use crate::x86::chipset::Generation;

impl Machine {
    /// The next entry is of this `era` of the log. Another era than before says that the machine has gone back in time: it gets a new
    /// generation ID, which depends on the `entropy`.
    pub fn enter_era(&mut self, era: u64, entropy: &[u8; 32]) {
        if let Some(mut present) = self.generation().filter(|it| it.era != era) {
            present.era = era;
            self.renew_generation(Some(present), entropy);
        }
    }

    pub(crate) fn generation(&self) -> Option<Generation> {
        match &self.system.core {
            Core::Pc(chipset) => chipset.generation,
            _ => None,
        }
    }

    pub(crate) fn set_generation(&mut self, generation: Option<Generation>) {
        if let (Core::Pc(chipset), Some(generation)) = (&mut self.system.core, generation) {
            chipset.set_generation(generation);
        }
    }

    /// It gets the generation that follows `last`, and the guest is told.
    pub(crate) fn renew_generation(&mut self, last: Option<Generation>, entropy: &[u8]) {
        self.set_generation(last.map(|it| it.renewed(entropy)));
    }
}
