//! A guest with all that an executor needs beside it. It can pass from a shadow to an executor, and from one executor to the next.

use std::collections::BTreeMap;
use std::thread::JoinHandle;

use machine::state::parts::Mark;

use super::confine_this_thread;
use crate::guest::{Guest, helpers};
use crate::log::Index;

/// Snapshots that are remembered until a later one is stored.
const MARKS_MAX: usize = 16;

/// A guest that is ready to run.
pub struct Warm {
    /// The guest.
    pub guest: Guest,
    /// Where memory and disks were at snapshots that a later one may build on.
    pub(super) marks: BTreeMap<Index, Mark>,
    /// The threads of its further processors.
    pub(super) helpers: Vec<JoinHandle<()>>,
}

impl Warm {
    /// Call this on a thread that is not confined.
    #[must_use]
    pub fn new(mut guest: Guest) -> Warm {
        // The first digest reads all memory: now, not while a client waits. A guest from a checkpoint is what is stored.
        let start = guest.current_digest().index;
        let marks = BTreeMap::from([(start, guest.mark())]);
        let helpers = helpers::start(guest.machine(), confine_this_thread);
        Warm { guest, marks, helpers }
    }

    /// The last entry asked for a snapshot, and the digest after it is computed.
    pub fn mark(&mut self) {
        self.marks.insert(self.guest.applied(), self.guest.mark());
        let stored = self.guest.roll().stored();
        while self.marks.len() > MARKS_MAX {
            let oldest = self.marks.keys().copied().find(|index| Some(*index) != stored);
            self.marks.remove(&oldest.expect("more than one"));
        }
    }

    /// The checkpoint at `stored` counts.
    pub fn forget_before(&mut self, stored: Index) {
        self.marks.retain(|index, _| *index >= stored);
    }
}
