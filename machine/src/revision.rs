//! The revision of a PC's processor. Both compute the same results, but count them differently, so all nodes must have the same one.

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
