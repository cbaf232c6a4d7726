//! A PC's hardware version, and the keys that version 1 lacks.
//!
//! Settings without `hardware` mean the lowest version that has all their keys and values. So a new version does not change them.

use std::ops::Range;

use machine::board::{Architecture, Board, RAM_BYTES_MAX};
use machine::{Capability, CpuModel, HardwareVersion, Pc, ScreenDevice, Screens};
use toml::Spanned;
use uuid::Uuid;

use super::disk::{Bus, DiskTable, Media};
use super::{GuestTable, version_3, version_4};
use crate::settings::ConfigError;
use crate::settings::error::Source;
use crate::settings::values::NicModel;

/// The hardware version of a new PC.
pub const PC_HARDWARE: u8 = HardwareVersion::V4 as u8;
/// The model of its vCPUs.
pub const PC_CPU: CpuModel = CpuModel::V3;

/// Where in the file `key` is, if it has this `value`.
fn place_of<T: PartialEq>(key: &Option<Spanned<T>>, value: T) -> Option<Range<usize>> {
    key.as_ref().filter(|key| *key.get_ref() == value).map(Spanned::span)
}

/// The first key that asks for a device of version 2.
fn device_key(table: &GuestTable, nics: &[Option<Spanned<NicModel>>]) -> Option<(&'static str, Range<usize>)> {
    let disks = || table.disks.iter().map(Spanned::get_ref);
    let screen = table.screen.as_ref().filter(|screen| screen.get_ref().names_vga());
    let keys = [
        ("guest.uuid", table.uuid.as_ref().map(Spanned::span)),
        ("guest.screen.device", screen.map(Spanned::span)),
        ("guest.vga_bios", table.vga_bios.as_ref().map(Spanned::span)),
        ("guest.nic_model", place_of(&table.nic_model, NicModel::E1000)),
        ("guest.disk.bus", disks().find_map(|it| place_of(&it.bus, Bus::Ahci))),
        (
            "guest.disk.media",
            disks().find_map(|it| place_of(&it.media, Media::Cdrom)),
        ),
        (
            "network.model",
            nics.iter().find_map(|it| place_of(it, NicModel::E1000)),
        ),
    ];
    keys.into_iter().find_map(|(key, place)| Some((key, place?)))
}

/// The first key that asks for more than version 1 of `board` has.
fn size_key(table: &GuestTable, board: &Board) -> Option<&'static str> {
    let keys = [
        ("guest.cpus", table.cpus.as_ref().map(|it| it.get_ref().get()), 1),
        (
            "guest.cpus_max",
            table.cpus_max.as_ref().map(|it| it.get_ref().get()),
            1,
        ),
        (
            "guest.ram_mb",
            table.ram_mb.map(|it| it.get()),
            board.ram_bytes.end() >> 20,
        ),
        (
            "guest.ram_max_mb",
            table.ram_max_mb.as_ref().map(|it| it.get_ref().get()),
            RAM_BYTES_MAX >> 20,
        ),
    ];
    keys.into_iter()
        .find(|(_, value, max)| *value > Some(*max))
        .map(|(key, ..)| key)
}

/// The model that `cpu` names: also as `x86_64_v3`, `amd64v3` or `V3`.
fn cpu(source: &Source, table: &GuestTable) -> Result<CpuModel, ConfigError> {
    let Some(written) = &table.cpu else {
        return Ok(CpuModel::V2);
    };
    let value = written.get_ref();
    let mut word = value.as_str().unwrap_or_default().to_ascii_lowercase();
    word.retain(|letter| letter.is_ascii_alphanumeric());
    let fix = match word.trim_start_matches("x8664").trim_start_matches("amd64") {
        "v2" => return Ok(CpuModel::V2),
        "v3" => return Ok(CpuModel::V3),
        _ if value.is_integer() => "the number of vCPUs is cpus",
        _ => "write \"x86-64-v2\" or \"x86-64-v3\"",
    };
    Err(source.wrong(written, "guest.cpu", format!("{value} is not a model of vCPU"), fix))
}

/// The guest's hardware version, which is 1 on other boards. `nics`: the key `model` of each network.
pub(super) fn version(
    source: &Source,
    table: &GuestTable,
    nics: &[Option<Spanned<NicModel>>],
) -> Result<HardwareVersion, ConfigError> {
    let (Some(board), device) = (Board::find(&table.board), device_key(table, nics)) else {
        return Ok(HardwareVersion::V1);
    };
    let later = [
        (HardwareVersion::V4, version_4::first_key(table)),
        (HardwareVersion::V3, version_3::first_key(table)),
    ];
    let newest = later.into_iter().find_map(|(version, key)| Some((version, key?)));
    let model = (cpu(source, table)? != CpuModel::V2).then_some("guest.cpu");
    if board.architecture != Architecture::X86_64 {
        let version = table.hardware.as_ref().map(|it| ("guest.hardware", it.span()));
        let cpu = table.cpu.as_ref().map(|it| ("guest.cpu", it.span()));
        let newest = newest.map(|(_, key)| key);
        return version
            .or(cpu)
            .or(device)
            .or(newest)
            .map_or(Ok(HardwareVersion::V1), |(key, place)| {
                let what = format!("this is for the board pc-x86-64, not for {}", board.name);
                Err(source.wrong(&Spanned::new(place, ()), key, what, "remove it"))
            });
    }
    let key = device.map(|(key, _)| key).or(model).or(size_key(table, board));
    let needed = newest
        .map(|(version, (key, _))| (version, key))
        .or(key.map(|key| (HardwareVersion::V2, key)));
    let numbered = |number: u64| HardwareVersion::numbered(number as u8).expect("the key's bounds are versions");
    let written = table.hardware.as_ref().map(|it| (it, numbered(it.get_ref().get())));
    match (written, needed) {
        (Some((place, version)), Some((needed, key))) if version < needed => {
            let what = format!("version {version} does not have what {key} asks for");
            let fix = format!("write hardware = {PC_HARDWARE}, or change {key}");
            Err(source.wrong(place, "guest.hardware", what, fix))
        }
        (Some((_, version)), _) | (None, Some((version, _))) => Ok(version),
        (None, None) => Ok(HardwareVersion::V1),
    }
}

/// What a PC of this `version`, 2 or later, has. The CD is among the disks of `table`.
pub(super) fn resolve(
    source: &Source,
    table: &GuestTable,
    (machine, version): (&str, HardwareVersion),
    nics: &[Option<Spanned<NicModel>>],
) -> Result<Pc, ConfigError> {
    let disks = || table.disks.iter().map(Spanned::get_ref);
    if let Some(place) = disks()
        .filter(|it| it.is_cdrom())
        .find_map(|it| place_of(&it.bus, Bus::Virtio).or(it.scsi_place()))
    {
        let (what, fix) = match version.has(Capability::BuiltInCdDrive) {
            false => (
                "virtio has no CD drives",
                "remove it, or replace media with read_only = true",
            ),
            true => (
                "only the built-in CD drive can be on virtio",
                "remove it, and list this CD last",
            ),
        };
        return Err(source.wrong(&Spanned::new(place, ()), "guest.disk.bus", what, fix));
    }
    let models = nics
        .iter()
        .map(|model| model.as_ref().or(table.nic_model.as_ref()).map(Spanned::get_ref));
    let has_cd = version.has(Capability::BuiltInCdDrive) && disks().next_back().is_some_and(DiskTable::can_change);
    Ok(Pc {
        version,
        cpu: cpu(source, table)?,
        ahci: bits(disks().map(DiskTable::is_sata_disk)),
        cdroms: bits(
            disks()
                .take(table.disks.len() - usize::from(has_cd))
                .map(DiskTable::is_cdrom),
        ),
        e1000: bits(models.map(|model| model == Some(&NicModel::E1000))),
        uuid: uuid(source, table.uuid.as_ref(), machine)?.into_bytes(),
    })
}

fn bits(flags: impl DoubleEndedIterator<Item = bool>) -> u8 {
    flags.rfold(0, |set, is_set| set << 1 | u8::from(is_set))
}

/// The derived one has the form of a random one (RFC 9562 5.4), and is the same for the same name for ever.
fn uuid(source: &Source, given: Option<&Spanned<String>>, machine: &str) -> Result<Uuid, ConfigError> {
    let Some(text) = given else {
        let hash = blake3::derive_key("quorate system uuid 1", machine.as_bytes());
        return Ok(uuid::Builder::from_random_bytes(std::array::from_fn(|at| hash[at])).into_uuid());
    };
    // SMBIOS 3.0 7.2.1: all zeroes and all ones say that there is none.
    let parsed = Uuid::try_parse(text.get_ref().trim()).ok();
    parsed.filter(|uuid| !uuid.is_nil() && !uuid.is_max()).ok_or_else(|| {
        let what = format!("{:?} is not a system's UUID", text.get_ref());
        source.wrong(
            text,
            "guest.uuid",
            what,
            "write one as `uuidgen` prints it, or remove it",
        )
    })
}

/// Checks the keys that go with VGA against the guest's `screens`.
pub(super) fn check_vga(source: &Source, table: &GuestTable, screens: Option<Screens>) -> Result<(), ConfigError> {
    match (
        screens.filter(|it| it.device == ScreenDevice::Vga),
        &table.screen,
        &table.vga_bios,
    ) {
        (Some(Screens { seats: 2.., .. }), Some(screen), _) => {
            let fix = "remove it, or use device = \"virtio-gpu\"";
            Err(source.wrong(screen, "guest.screen.seats", "VGA has only one seat", fix))
        }
        (None, _, Some(file)) if Board::find(&table.board).is_some() => {
            let fix = "remove it, or write [guest.screen] with device = \"vga\"";
            Err(source.wrong(file, "guest.vga_bios", "the guest has no VGA screen", fix))
        }
        _ => Ok(()),
    }
}
