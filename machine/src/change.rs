//! Changes the definition of a machine between two entries: more network cards, more disks, longer disks, higher quotas, another CD.
//!
//! A device that is added takes the first free slot, so no other device moves. [`Definition::added`] records the order, and a machine
//! that is made from the changed definition has the same slots. The guest gets no interrupt for a new device: it finds the device when
//! it scans its bus again, or when it boots.

use crate::Definition;
use crate::construction::{self, DefinitionError};
use crate::defined::Defined;
use crate::disk::Disk;
use crate::{Added, Machine};

impl Machine {
    /// The same as [`Machine::change`], with the `cd` of a built-in drive.
    pub fn change(&mut self, macs: &[[u8; 6]], disks: &[Disk], cd: Option<&Disk>) -> Result<(), DefinitionError> {
        let Defined { board, boot, .. } = &self.defined;
        let before = &self.defined.definition;
        let mut after = Definition {
            macs: macs.to_vec(),
            disks: disks.to_vec(),
            cd: cd.cloned(),
            ..before.clone()
        };
        let (old, new) = (&before.disks, &after.disks);
        let are_kept = old.iter().zip(new).all(|(old, new)| old.can_become(new));
        if !macs.starts_with(&before.macs) || new.len() < old.len() || !are_kept {
            return Err(DefinitionError::Change);
        }
        let added = Added::in_order(before.macs.len()..macs.len(), old.len()..new.len());
        after.added.extend(added);
        construction::check_devices(board, &after)?;
        self.system.bus.change(before, &after);
        self.system.core.set_lines(self.system.bus.lines());
        self.defined = Defined::of(board, after, boot.clone());
        self.keep_for_snapshots();
        Ok(())
    }

    /// The devices that were added after it was first switched on.
    pub fn added(&self) -> &[Added] {
        &self.defined.definition.added
    }
}
