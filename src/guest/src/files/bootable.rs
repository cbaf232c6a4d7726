//! Whether a PC's firmware finds something to start. A doubt is no error: an installer may fill a disk, and UEFI may have boot entries.

use std::io;
use std::path::Path;

use diskimage::{Contents, Loader, inspect};
use machine::PcChoices;
use machine::disk::Disk;

use super::programs::{VARIABLE_STORE, is_bios, is_variable_store};
use crate::settings::{Boot, BootDisk, Guest};

/// A warning about `guest` with these `disks`. Only of a machine that `is_new` do the images show what the writable ones hold.
pub(super) fn doubt(guest: &Guest, firmware: &[u8], disks: &[&Disk], is_new: bool) -> Option<String> {
    if let Boot::Firmware { firmware } = &guest.boot
        && is_for_secure_boot(firmware)
    {
        return Some(format!(
            "{} is a firmware for Secure Boot, which needs SMM and starts no boot loader on this board; use OVMF without it",
            firmware.display()
        ));
    }
    if is_variable_store(firmware, firmware.len() as u64) {
        return Some(format!(
            "guest.firmware {VARIABLE_STORE}, so no boot loader starts; use OVMF_CODE_4M.fd"
        ));
    }
    let has_entry = guest.choices.boot_loader.is_some();
    let (wanted, name) = match is_bios(firmware.len() as u64) {
        true if has_entry => {
            return Some("guest.firmware is a BIOS, and only UEFI starts the boot loader of guest.boot_loader".into());
        }
        true => (Loader::Bios, "a BIOS"),
        false => (Loader::EfiX86, "UEFI"),
    };
    let loaders = |disk: &&Disk| inspect(&Image(disk)).ok().map(|found| found.loaders);
    let (first, is_in_drive) = match guest.boot_order.first() {
        Some(BootDisk(PcChoices::CD_DRIVE)) => (guest.cd().map(|_| disks.len() - 1), true),
        first => (first.map(|disk| usize::from(disk.0)), false),
    };
    if let Some(first) = first.filter(|first| disks[*first].read_only)
        && let found = inspect(&Image(disks[first])).ok()?
        && !if is_in_drive { found.cd_loaders } else { found.loaders }.contains(&wanted)
    {
        let image = guest.disks[first].image.display();
        return Some(format!(
            "{image} is first in the boot order, but has no boot loader for {name}"
        ));
    }
    let found: Vec<Loader> = disks
        .iter()
        .filter(|_| is_new && !has_entry)
        .filter_map(loaders)
        .flatten()
        .collect();
    (!found.is_empty() && !found.contains(&wanted)).then(|| {
        format!(
            "guest.firmware is {name}, and no disk has a boot loader for that; `quorate import` chooses one that fits"
        )
    })
}

/// OVMF's modules are compressed, so this goes by the name. Debian's other names for it are symbolic links.
fn is_for_secure_boot(firmware: &Path) -> bool {
    let file = firmware.canonicalize().unwrap_or_default();
    file.file_name()
        .is_some_and(|name| name.to_string_lossy().contains(".secboot."))
}

struct Image<'a>(&'a Disk);

impl Contents for Image<'_> {
    fn bytes(&self) -> u64 {
        self.0.image.bytes()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        if offset.saturating_add(buffer.len() as u64) > self.bytes() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.0.image.read(offset, buffer);
        Ok(())
    }
}
