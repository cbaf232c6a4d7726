//! Tells a firmware which disk to boot from: the file `bootorder` of fw_cfg, with a path of Open Firmware on each line.

use super::slots::Occupant;
use super::{Architecture, Board, Kind};
use crate::devices::fw_cfg::Items;
use crate::devices::pci::{FIRST_DEVICE, ecam};
use crate::{Capability, Definition, PcChoices};

const CD_DRIVE: usize = PcChoices::CD_DRIVE as usize;

/// `items` with the boot order of `definition`, if it has one. UEFI forgets disks that are not listed, so the others follow.
pub(super) fn with_boot_order(items: Items, board: &Board, definition: &Definition) -> Items {
    let named = definition.options.boot_order.into_iter().flatten();
    let mut order: Vec<usize> = named.map(usize::from).collect();
    // SeaBIOS tries only one hard disk, and by itself takes one on AHCI before one on virtio.
    let is_bios_with_ahci =
        definition.options.pc.is_some_and(|pc| pc.ahci != 0) && super::firmware_variables(definition).is_none();
    // By itself, UEFI would start a CD that somebody has left in the built-in drive.
    if order.is_empty() && !is_bios_with_ahci && !definition.has(Capability::BuiltInCdDrive) {
        return items;
    }
    let disks = definition.disks.len();
    let mut others: Vec<usize> = (0..disks)
        .chain([CD_DRIVE])
        .filter(|disk| !order.contains(disk))
        .collect();
    // After an installation the disk boots, also if the CD has the lower number.
    others.sort_by_key(|disk| *disk == CD_DRIVE || definition.options.pc.is_some_and(|pc| pc.cdroms >> disk & 1 != 0));
    // A disk that is added later must not change what a running firmware reads.
    let first_disks = disks - crate::Added::Disk.count(&definition.added);
    order.extend(others);
    order.retain(|disk| *disk < first_disks || *disk == CD_DRIVE);
    let first_device = match board.architecture {
        Architecture::X86_64 => FIRST_DEVICE,
        _ => ecam::FIRST,
    };
    let path = |disk: usize| {
        let occupant = if disk == CD_DRIVE {
            Occupant::CdDrive
        } else {
            Occupant::Disk(disk)
        };
        let mut placements = board.placements(definition.options);
        let placement = placements.find(|it| it.kind.occupant(definition) == Some(occupant))?;
        Some(match placement.kind {
            Kind::VirtioPci { slot } if occupant.model(definition).is_some() => format!(
                "/pci@i0cf8/pci8086,2922@{:x}/drive@0/disk@0",
                first_device + usize::from(slot)
            ),
            Kind::VirtioPci { slot } if disk == CD_DRIVE || definition.is_scsi(disk) => {
                format!(
                    "/pci@i0cf8/scsi@{:x}/channel@0/disk@0,0",
                    first_device + usize::from(slot)
                )
            }
            Kind::VirtioPci { slot } => format!("/pci@i0cf8/scsi@{:x}/disk@0,0", first_device + usize::from(slot)),
            _ => format!("/virtio-mmio@{:016x}/disk@0,0", placement.base),
        })
    };
    let lines: Vec<String> = order.into_iter().filter_map(path).collect();
    items.with_file("bootorder", (lines.join("\n") + "\0").into_bytes())
}
