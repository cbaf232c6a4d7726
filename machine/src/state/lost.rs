//! The patterns of the disks' lost sectors (`disk::overlay::lost`), as a part of the description.

use super::StateError;
use crate::disk::{DiskError, Pattern};
use crate::{Digest, Machine};

impl Machine {
    /// Makes a block of one of its [disks](Machine::disks) unreadable. `pattern` must be random. The snapshots keep only their disks,
    /// because their devices know the former contents.
    ///
    /// # Errors
    /// The disk is read-only, or has used up its quota.
    pub fn lose(&mut self, (disk, number): (usize, u32), pattern: Pattern) -> Result<(), DiskError> {
        let mut listed = self.snapshots.listed.take();
        for snapshot in listed
            .iter_mut()
            .flat_map(|it| &mut it.all)
            .filter(|it| !it.description.is_empty())
        {
            snapshot.hardware = Digest::default();
            self.snapshots.forget_memory(snapshot.id);
        }
        self.snapshots.listed = listed;
        let (wanted, reason) = (self.disks().nth(disk).map(std::ptr::from_ref), "there is no such disk");
        let found = self
            .system
            .bus
            .disks_mut()
            .find(|(_, it)| Some(&raw const **it) == wanted);
        found
            .ok_or(DiskError::Impossible { number, reason })?
            .1
            .lose(number, pattern)
    }

    /// `None`: no disk has ever had a lost sector.
    pub(super) fn save_patterns(&self) -> Option<Vec<u8>> {
        let patterns = Vec::from_iter(self.system.bus.disks().map(|disk| disk.lost));
        patterns
            .iter()
            .any(Option::is_some)
            .then(|| postcard::to_stdvec(&patterns).expect("a vector takes every byte"))
    }

    pub(super) fn load_patterns(&mut self, saved: &[u8]) -> Result<(), StateError> {
        let patterns: Vec<Option<Pattern>> = postcard::from_bytes(saved).unwrap_or_default();
        for ((_, disk), pattern) in self.system.bus.disks_mut().zip(patterns) {
            disk.lost = pattern;
        }
        match self.save_patterns().as_deref() == Some(saved) {
            true => Ok(()),
            false => Err(StateError::Impossible("the lost sectors belong to other disks".into())),
        }
    }
}
