//! Lets a machine go on in another log, without saving it: its disks may be far larger than the host's memory.

use super::parts::Space;
use super::{StateError, read_description};
use crate::Definition;
use crate::Machine;

impl Machine {
    /// What [`Machine::resume`] makes of this machine's saved state. It takes over the disks and snapshots, and leaves this one of no use.
    /// `definition` may have further disks and NICs, as for [`Machine::change`].
    ///
    /// # Errors
    /// `definition` has other hardware.
    pub fn transplant(&mut self, definition: &Definition) -> Result<Machine, StateError> {
        self.change(&definition.macs, &definition.disks, definition.cd.as_ref())?;
        self.settle();
        self.current_digest();
        let (mut next, description) = (Machine::new(definition)?, read_description(&self.description())?);
        next.check_description(&description)?;
        next.clear_memory();
        for block in self.changed_since(None).filter(|block| block.space == Space::Memory) {
            if let Some(contents) = block.contents {
                next.load_page(block.number * super::parts::BLOCK_BYTES as u64, &contents.bytes()[..])?;
            }
        }
        for ((_, old), (_, new)) in self.system.bus.disks_mut().zip(next.system.bus.disks_mut()) {
            old.enlarge(new.disk());
            std::mem::swap(old, new);
        }
        std::mem::swap(&mut self.snapshots, &mut next.snapshots);
        next.snapshots.knows_uncopied = false;
        next.load_whole_description(description)?;
        next.catch_up(definition.start);
        next.renew_generation(next.generation(), &definition.seed);
        Ok(next)
    }
}
