//! What checkpoints must know of a machine's former hardware. None of it is state: it depends on when the host has loaded the machine.

use std::collections::BTreeMap;

/// Blocks that are numbered together: memory (`None`) or a space of checkpoints, and the upper half of their numbers.
pub(crate) type Area = (Option<u8>, u32);

/// The times at which a machine got other hardware.
#[derive(Debug, Default)]
pub(crate) struct Rebuilds {
    /// How many there were.
    pub count: u32,
    /// For each number of a disk, the last one that gave it other contents.
    pub replaced: BTreeMap<usize, u32>,
    /// The last one that emptied each area, and the blocks that earlier checkpoints may have there, ascending.
    pub emptied: BTreeMap<Area, (u32, Vec<u32>)>,
    /// The changes of the disks that it has lost.
    pub disk_changes: u64,
}

impl Rebuilds {
    /// Whether the disk of this `number` is the one that the machine had after so many `rebuilds`.
    pub(crate) fn has_kept(&self, number: usize, rebuilds: u32) -> bool {
        self.replaced.get(&number).is_none_or(|at| *at <= rebuilds)
    }
}
