//! `boot_order` of `[guest]`.

use machine::board::{Architecture, Board};
use machine::{Capability, HardwareVersion, PcChoices};
use serde::Serialize;

use super::GuestTable;
use crate::settings::ConfigError;
use crate::settings::error::Source;

/// A disk in a boot order, by its number. The highest one is the built-in CD drive of hardware version 3.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BootDisk(pub u8);

impl std::fmt::Display for BootDisk {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            PcChoices::CD_DRIVE => to.write_str("cdrom"),
            number => write!(to, "disk{number}"),
        }
    }
}

impl Serialize for BootDisk {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

/// The key `cdrom` is not among the disks of `table` yet.
pub(super) fn resolve(
    source: &Source,
    table: &GuestTable,
    version: HardwareVersion,
) -> Result<Vec<BootDisk>, ConfigError> {
    let Some(names) = table.boot_order.as_ref().filter(|names| !names.get_ref().is_empty()) else {
        return Ok(Vec::new());
    };
    let wrong = |what: String, fix: String| source.wrong(names, "guest.boot_order", what, fix);
    let is_pc = Board::find(&table.board).is_none_or(|board| board.architecture == Architecture::X86_64);
    if !is_pc && !table.acpi {
        let what = "only a PC's firmware, or UEFI with acpi = true, reads a boot order".into();
        return Err(wrong(what, "remove it, and list the disk to boot from first".into()));
    }
    let known = known(table, version);
    let mut order = Vec::new();
    for name in names.get_ref() {
        match known.iter().find(|(known, _)| known == name) {
            Some((_, disk)) if !order.contains(disk) => order.push(*disk),
            Some(_) => return Err(wrong(format!("{name:?} is listed twice"), "remove one".into())),
            None if name == "cdrom" => {} // the drive is empty
            None => {
                let known: Vec<&String> = known.iter().map(|(name, _)| name).collect();
                return Err(wrong(
                    format!("the guest has no {name:?}"),
                    format!("use one of {known:?}"),
                ));
            }
        }
    }
    Ok(order)
}

/// The names that a boot order can have.
fn known(table: &GuestTable, version: HardwareVersion) -> Vec<(String, BootDisk)> {
    let count = table.disks.len().min(PcChoices::CD_DRIVE.into()) as u8;
    let mut known: Vec<_> = (0..count)
        .map(|number| (format!("disk{number}"), BootDisk(number)))
        .collect();
    let is_cd_last = table.cdrom.is_none() && table.disks.last().is_some_and(|disk| disk.get_ref().can_change());
    if !version.has(Capability::BuiltInCdDrive) {
        known.extend(table.cdrom.iter().map(|_| ("cdrom".to_owned(), BootDisk(count))));
    } else {
        if let Some((_, last)) = known.last_mut().filter(|_| is_cd_last) {
            *last = BootDisk(PcChoices::CD_DRIVE);
        }
        known.push(("cdrom".to_owned(), BootDisk(PcChoices::CD_DRIVE)));
    }
    known
}
