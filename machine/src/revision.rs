//! The revision of a PC's processor. All compute the same results, but count them differently, so all nodes must have the same one.

use crate::{Capability, HardwareVersion};

/// What a PC's processor counts, and when it reads its page tables. Other boards have only the first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Revision {
    /// That of release 0.2.0, and of each state that names none.
    #[default]
    First = 1,
    /// The TLB has a second level, ticks follow the host's time, and a page fault does not block a vCPU (the patches `x86-second-tlb`,
    /// `x86-even-costs` and `x86-faults-in-phases`).
    Second = 2,
    /// Translations outlast a switch of address spaces, most writes to CR8 do not block a vCPU, flat 32-bit code counts as 64-bit code
    /// does, and a debugger can step from branch to branch (the patches `x86-spaces`, `x86-cr8-in-phases`, `x86-flat` and
    /// `x86-branch-steps`).
    Third = 3,
}

impl Revision {
    /// That of a new log, whose machine has this hardware `version`.
    #[must_use]
    pub fn of_new(version: HardwareVersion) -> Revision {
        if version.has(Capability::ThirdRevision) {
            Revision::Third
        } else {
            Revision::Second
        }
    }
}
