//! The revision of a PC's processor. Both compute the same results, but count them differently, so all nodes must have the same one.

use crate::Machine;

/// When a PC's processor reads its page tables. Other boards have only the first.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Revision {
    /// That of release 0.2.0, and of each state that names none.
    #[default]
    First = 1,
    /// The TLB has a second level, with entries for large pages (patch `x86-second-tlb`).
    Second = 2,
}

impl Machine {
    /// A PC goes on with `revision`. A new machine has the latest one.
    #[doc(hidden)]
    pub fn set_revision(&mut self, revision: Revision) {
        if self.revision != revision && self.cpu.is_x86() {
            self.revision = revision;
            self.cpu.flush(|engine| engine.set_revision(revision));
        }
    }

    /// The one that it has.
    #[doc(hidden)]
    pub fn revision(&self) -> Revision {
        self.revision
    }
}
