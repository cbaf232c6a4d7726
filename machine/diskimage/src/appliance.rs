//! A summary of the description in an OVA.

use crate::{Description, ImageError};

/// The machine that an OVA describes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Appliance {
    /// Its memory in MiB.
    pub ram_mb: Option<u64>,
    /// Its processors.
    pub cpus: Option<u64>,
    /// Its NICs.
    pub nics: usize,
    /// It boots by UEFI.
    pub has_uefi: bool,
    /// The files of its disks, in the guest's order.
    pub disks: Vec<String>,
    /// How many further disks have no file.
    pub blank_disks: usize,
}

impl Appliance {
    /// Reads an `.ovf` file.
    ///
    /// # Errors
    /// It is damaged, or describes several machines.
    pub fn parse(text: &str) -> Result<Appliance, ImageError> {
        Description::of_ovf(text).map(|it| Appliance::of(&it))
    }

    pub(crate) fn of(description: &Description) -> Appliance {
        let disks = || description.drives.iter().filter(|drive| !drive.is_cd);
        Appliance {
            ram_mb: description.ram_mb,
            cpus: description.cpus,
            nics: description.nics.len(),
            has_uefi: description.has_uefi,
            disks: disks().filter_map(|disk| disk.files.first().cloned()).collect(),
            blank_disks: disks().filter(|disk| disk.files.is_empty()).count(),
        }
    }
}
