//! The keys of hardware version 3.

use machine::board::{Architecture, Board};
use std::collections::BTreeMap;
use std::ops::Range;

use machine::{Capability, PcChoices};
use serde::ser::{SerializeMap, Serializer};
use toml::Spanned;

use super::{Disk, Guest, GuestTable, Media, version_4};
use crate::settings::ConfigError;
use crate::settings::error::Source;

/// The first key that asks for it.
pub(super) fn first_key(table: &GuestTable) -> Option<(&'static str, Range<usize>)> {
    let keys = [
        (
            "guest.rng",
            table.rng.as_ref().filter(|it| !*it.get_ref()).map(Spanned::span),
        ),
        (
            "guest.rtc_offset",
            table
                .rtc_offset
                .as_ref()
                .filter(|it| minutes(it.get_ref()) != Some(0))
                .map(Spanned::span),
        ),
        ("guest.boot_loader", table.boot_loader.as_ref().map(Spanned::span)),
    ];
    keys.into_iter().find_map(|(key, place)| Some((key, place?)))
}

pub(super) fn choices(source: &Source, table: &GuestTable) -> Result<PcChoices, ConfigError> {
    let mut chosen = PcChoices {
        lacks_rng: table.rng.as_ref().is_some_and(|it| !*it.get_ref()),
        ..PcChoices::default()
    };
    if let Some(text) = &table.rtc_offset {
        let what = format!("{:?} is not an offset from UTC", text.get_ref());
        let wrong = || {
            source.wrong(
                text,
                "guest.rtc_offset",
                what,
                "write it as `date +%:z` does, such as \"+01:00\"",
            )
        };
        chosen.rtc_offset_minutes = minutes(text.get_ref()).ok_or_else(wrong)?;
    }
    if let Some(text) = &table.boot_loader {
        let path = format!("\\{}", text.get_ref().replace('/', "\\").trim_start_matches('\\'));
        if !PcChoices::is_boot_loader(&path) || !path.to_ascii_lowercase().ends_with(".efi") {
            let what = format!("{:?} is not the path of an EFI program", text.get_ref());
            let fix = "write its path on the EFI system partition, in ASCII, such as \"/EFI/debian/shimx64.efi\"";
            return Err(source.wrong(text, "guest.boot_loader", what, fix));
        }
        chosen.boot_loader = Some(path);
    }
    version_4::choose(source, table, &mut chosen)?;
    Ok(chosen)
}

/// Reads `+01:00`, `-0330` or `+1`.
fn minutes(text: &str) -> Option<i16> {
    let (sign, rest) = text.trim().split_at_checked(1)?;
    let (hours, minutes) = rest
        .split_once(':')
        .or(rest.split_at_checked(2).filter(|_| rest.len() == 4))
        .unwrap_or((rest, "0"));
    let number = |digits: &str, max| {
        digits
            .parse::<i16>()
            .ok()
            .filter(|it| digits.bytes().all(|it| it.is_ascii_digit()) && *it <= max)
    };
    let minutes = 60 * number(hours, 14_i16)? + number(minutes, 59)?;
    match sign {
        "+" => Some(minutes),
        "-" => Some(-minutes),
        _ => None,
    }
}

/// Writes the keys of the file.
pub(super) fn serialize<S: Serializer>(chosen: &PcChoices, to: S) -> Result<S::Ok, S::Error> {
    let mut keys = to.serialize_map(None)?;
    if chosen.lacks_rng {
        keys.serialize_entry("rng", &false)?;
    }
    if let minutes @ 1.. = chosen.rtc_offset_minutes.unsigned_abs() {
        let sign = if chosen.rtc_offset_minutes < 0 { '-' } else { '+' };
        keys.serialize_entry("rtc_offset", &format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60))?;
    }
    if let Some(path) = &chosen.boot_loader {
        keys.serialize_entry("boot_loader", &path.replace('\\', "/"))?;
    }
    let smbios = BTreeMap::from_iter(chosen.smbios_strings());
    if !smbios.is_empty() {
        keys.serialize_entry("smbios", &smbios)?;
    }
    keys.end()
}

impl Guest {
    /// Whether its board is a PC, of any hardware version.
    #[must_use]
    pub fn is_pc(&self) -> bool {
        Board::find(&self.board).is_some_and(|it| it.architecture == Architecture::X86_64)
    }

    /// What is in its built-in CD drive. That is the last of its `disks`, but has no number in the machine.
    #[must_use]
    pub fn cd(&self) -> Option<&Disk> {
        let can_change = |disk: &&Disk| disk.media == Some(Media::Cdrom) && disk.bus.is_none();
        self.disks
            .last()
            .filter(can_change)
            .filter(|_| self.has(Capability::BuiltInCdDrive))
    }
}
