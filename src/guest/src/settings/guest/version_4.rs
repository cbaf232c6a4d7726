//! The keys of hardware version 4: disks on virtio-scsi, their serial numbers, and `[guest.smbios]`.

use std::ops::Range;

use machine::PcChoices;
use serde::Deserialize;
use toml::Spanned;

use super::GuestTable;
use super::disk::DiskTable;
use crate::settings::ConfigError;
use crate::settings::error::Source;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SmbiosTable {
    manufacturer: Option<Spanned<String>>,
    product: Option<Spanned<String>>,
    version: Option<Spanned<String>>,
    serial: Option<Spanned<String>>,
    sku: Option<Spanned<String>>,
    family: Option<Spanned<String>>,
}

/// The strings that are written, with their places in [`PcChoices::SMBIOS_KEYS`].
fn strings(table: &GuestTable) -> impl Iterator<Item = (usize, &Spanned<String>)> {
    let all = table.smbios.iter();
    let all = all.flat_map(|it| {
        [
            &it.manufacturer,
            &it.product,
            &it.version,
            &it.serial,
            &it.sku,
            &it.family,
        ]
    });
    all.enumerate()
        .filter_map(|(place, text)| Some((place, text.as_ref()?)))
}

/// The first key that asks for it.
pub(super) fn first_key(table: &GuestTable) -> Option<(&'static str, Range<usize>)> {
    let disks = || table.disks.iter().map(Spanned::get_ref);
    let keys = [
        ("guest.disk.bus", disks().find_map(DiskTable::scsi_place)),
        (
            "guest.disk.serial",
            disks().find_map(|it| it.serial.as_ref().map(Spanned::span)),
        ),
        ("guest.smbios", strings(table).next().map(|(_, text)| text.span())),
    ];
    keys.into_iter().find_map(|(key, place)| Some((key, place?)))
}

/// Adds what they say to the `chosen`. There are few enough disks.
pub(super) fn choose(source: &Source, table: &GuestTable, chosen: &mut PcChoices) -> Result<(), ConfigError> {
    for (number, disk) in (0_u8..).zip(table.disks.iter().map(Spanned::get_ref)) {
        let is_scsi = disk.scsi_place().is_some();
        chosen.scsi |= u8::from(is_scsi) << number;
        let Some(serial) = &disk.serial else { continue };
        let (key, text) = ("guest.disk.serial", serial.get_ref());
        if disk.is_cdrom() {
            return Err(source.wrong(serial, key, "a CD has no serial number", "remove it"));
        }
        if !PcChoices::is_serial(text, is_scsi) {
            let fix = format!(
                "write 1 to {} printable ASCII characters",
                PcChoices::serial_bytes_max(is_scsi)
            );
            return Err(source.wrong(
                serial,
                key,
                format!("{text:?} cannot be this disk's serial number"),
                fix,
            ));
        }
        if chosen.serials.values().any(|other| other == text) {
            let fix = "give each disk its own, or the guest may take two disks for one";
            return Err(source.wrong(serial, key, format!("two disks have the serial number {text:?}"), fix));
        }
        chosen.serials.insert(number, text.clone());
    }
    for (place, text) in strings(table) {
        if !PcChoices::is_smbios_string(text.get_ref()) {
            let key = format!("guest.smbios.{}", PcChoices::SMBIOS_KEYS[place]);
            let fix = format!(
                "write 1 to {} bytes without control characters, or remove it",
                PcChoices::SMBIOS_BYTES_MAX
            );
            return Err(source.wrong(
                text,
                &key,
                format!("{:?} cannot be a string of SMBIOS", text.get_ref()),
                fix,
            ));
        }
        chosen.smbios[place] = Some(text.get_ref().clone());
    }
    Ok(())
}
