//! Where a loader puts a guest together: in its own process, or in an executor's.

use std::sync::Arc;

use machine::Definition;
use machine::disk::{BLOCK_BYTES, Slot};
use machine::state::parts::Space;

use super::LocalCopy;
use crate::checkpoint::Built;
use crate::state::{Guest, GuestAssembly, GuestError, NetworkConfig};

/// What a guest is put together from, besides its blocks.
#[derive(Clone, Copy)]
pub struct Plan<'a> {
    /// As the settings have it.
    pub definition: &'a Definition,
    /// The same.
    pub networks: &'a [NetworkConfig],
    /// See [`Guest::describe`].
    pub description: &'a [u8],
    /// See [`GuestAssembly::of_any_version`].
    pub is_of_any_version: bool,
}

impl Plan<'_> {
    /// Begins the guest in this process.
    ///
    /// # Errors
    /// Those of [`GuestAssembly::new`].
    pub fn assembly(self) -> Result<GuestAssembly, GuestError> {
        match self.is_of_any_version {
            true => GuestAssembly::of_any_version(self.definition, self.networks, self.description),
            false => GuestAssembly::new(self.definition, self.networks, self.description),
        }
    }
}

/// It begins guests.
pub trait Builder {
    /// What it makes.
    type Guest: Built;

    /// The guest of `plan` without its blocks. Its disks write into `copy`.
    ///
    /// # Errors
    /// Those of [`GuestAssembly::new`].
    fn begin(&self, copy: &Arc<LocalCopy>, plan: Plan<'_>) -> Result<impl Assembling<Self::Guest>, GuestError>;
}

/// A guest that gets its blocks. The error of a block may come with a later call.
#[allow(clippy::missing_errors_doc)] // those of `GuestAssembly`
pub trait Assembling<G> {
    /// Whether the blocks of this disk can stay in the copy's file.
    fn adopts(&self, disk: u8) -> bool;

    /// See [`GuestAssembly::put`].
    fn put(&mut self, space: Space, number: u64, contents: Option<&[u8; BLOCK_BYTES]>) -> Result<(), GuestError>;

    /// The same for a block of such a disk.
    fn adopt(&mut self, disk: u8, number: u64, hash: [u8; 32], slot: Slot) -> Result<(), GuestError>;

    /// See [`GuestAssembly::finish`].
    fn finish(self) -> Result<G, GuestError>;
}

/// Builds in the caller's process.
pub struct Here;

impl Builder for Here {
    type Guest = Guest;

    fn begin(&self, copy: &Arc<LocalCopy>, plan: Plan<'_>) -> Result<impl Assembling<Guest>, GuestError> {
        let definition = &copy.fitted(plan.definition);
        let mut assembly = Plan { definition, ..plan }.assembly()?;
        let in_file = assembly.machine().disks_in(&copy.slots);
        Ok(Local { assembly, in_file })
    }
}

struct Local {
    assembly: GuestAssembly,
    in_file: Vec<u8>,
}

impl Assembling<Guest> for Local {
    fn adopts(&self, disk: u8) -> bool {
        self.in_file.contains(&disk)
    }

    fn put(&mut self, space: Space, number: u64, contents: Option<&[u8; BLOCK_BYTES]>) -> Result<(), GuestError> {
        self.assembly.put(space, number, contents)
    }

    fn adopt(&mut self, disk: u8, number: u64, hash: [u8; 32], slot: Slot) -> Result<(), GuestError> {
        Ok(self.assembly.machine().adopt(disk, number, hash, slot)?)
    }

    fn finish(self) -> Result<Guest, GuestError> {
        self.assembly.finish()
    }
}
