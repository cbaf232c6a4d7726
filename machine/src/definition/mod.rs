//! What a machine is made of.

#[cfg(test)]
mod test;

use crate::devices::default_serial;
use crate::devices::tso::Mtu;
use crate::disk::Disk;
use crate::{Added, AgreedTime, BoardOptions, Boot, Capability, PcChoices};

/// Everything that must be equal on every node before the first entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    /// Name of a board in the board table, e.g. `mps2-an385`.
    pub board: String,
    /// What a PC has chosen of what its [hardware version](BoardOptions::version) leaves open.
    pub choices: PcChoices,
    /// What the CPU starts.
    pub boot: Boot,
    /// Size of the board's RAM; 0: what the board has by default.
    pub ram_bytes: u64,
    /// The MAC address of each NIC.
    pub macs: Vec<[u8; 6]>,
    /// Disks, in the guest's order.
    pub disks: Vec<Disk>,
    /// What is in the [built-in drive](Capability::BuiltInCdDrive). It is read-only, and no part of the hardware.
    pub cd: Option<Disk>,
    /// So many of the last NICs and disks were [added](crate::Machine::change) to the running machine, in this order.
    pub added: Vec<Added>,
    /// The seed of the guest's random numbers.
    pub seed: [u8; 32],
    /// Agreed time at which the machine is switched on.
    pub start: AgreedTime,
    /// What the board leaves open.
    pub options: BoardOptions,
}

impl Definition {
    pub(crate) fn has(&self, capability: Capability) -> bool {
        self.options.version().has(capability)
    }

    pub(crate) fn is_scsi(&self, disk: usize) -> bool {
        self.choices.is_scsi(disk)
    }

    pub(crate) fn serial(&self, disk: usize) -> String {
        let chosen = self.choices.serials.get(&(disk as u8));
        chosen.cloned().unwrap_or_else(|| default_serial(disk as u8))
    }

    pub(crate) fn mtu(&self) -> Mtu {
        if self.has(Capability::JumboFrames) {
            Mtu::Jumbo
        } else {
            Mtu::Standard
        }
    }

    /// Its disks, and then its CD.
    pub(crate) fn media(&self) -> impl Iterator<Item = &Disk> {
        self.disks.iter().chain(&self.cd)
    }

    /// Its disks, and then its CD.
    pub fn media_mut(&mut self) -> impl Iterator<Item = &mut Disk> {
        self.disks.iter_mut().chain(&mut self.cd)
    }

    /// Its board as digests have it.
    pub(crate) fn digested_board(&self) -> String {
        self.choices.digested_board(&self.board, self.options.version())
    }
}
