//! `[[guest.disk]]` and `cdrom`: images, and the drives that hold them.

use std::ops::Range;
use std::path::{Path, PathBuf};

use machine::disk::IMAGE_BYTES_MAX;
use machine::{Capability, HardwareVersion};
use serde::{Deserialize, Serialize};
use toml::Spanned;

use crate::settings::error::Source;
use crate::settings::several::{self, OneOrMore};
use crate::settings::values::{Blake3, Bounded};
use crate::settings::{ConfigError, paths};

/// No image is longer.
const DISK_MB_MAX: u64 = IMAGE_BYTES_MAX >> 20;

/// A disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Disk {
    /// The initial contents: an image in one of the formats of [`diskimage::Format`]. An empty path: the disk has only zeroes.
    #[serde(skip_serializing_if = "is_empty", serialize_with = "paths::serialize")]
    pub image: PathBuf,
    /// The images that it is based on, the nearest first. What the image says about them is not followed: a stranger may have
    /// made it.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "paths::serialize_all")]
    pub backing: Vec<PathBuf>,
    /// Which file of an archive it is; `None`: the only image there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The file's bytes are the disk, whatever they look like.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub raw: bool,
    /// `None`: virtio for a disk, and for a CD drive what its PC has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bus: Option<Bus>,
    /// `None`: `quorate-` and its number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub serial: Option<String>,
    /// `None`: a disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub media: Option<Media>,
    /// The guest cannot write it.
    pub read_only: bool,
    /// Its length in MiB; `None`: that of its image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_mb: Option<u64>,
    /// The most that it may hold of what the guest wrote, in MiB; `None`: everything. That is the default, because a guest that
    /// writes to a disk with free space expects no error, and the host's disk has more room than its memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written_max_mb: Option<u64>,
    /// BLAKE3 of the only contents accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blake3: Option<Blake3>,
}

fn is_empty(path: &Path) -> bool {
    path.as_os_str().is_empty()
}

/// How a disk is attached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Bus {
    /// As a virtio block device.
    Virtio,
    /// By SATA, to an AHCI controller of its own.
    Ahci,
    /// To a virtio-scsi controller of its own.
    #[serde(rename = "virtio-scsi")]
    VirtioScsi,
}

/// What kind of drive holds an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Media {
    /// A hard disk.
    Disk,
    /// A CD drive.
    Cdrom,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DiskTable {
    image: Option<PathBuf>,
    backing: Option<Spanned<OneOrMore<PathBuf>>>,
    member: Option<String>,
    pub bus: Option<Spanned<Bus>>,
    pub serial: Option<Spanned<String>>,
    pub media: Option<Spanned<Media>>,
    #[serde(default)]
    raw: bool,
    #[serde(default)]
    read_only: bool,
    size_mb: Option<Bounded<1, DISK_MB_MAX>>,
    #[serde(alias = "write_quota_mb")]
    written_max_mb: Option<Bounded<1, DISK_MB_MAX>>,
    blake3: Option<Blake3>,
}

impl DiskTable {
    pub(super) fn is_cdrom(&self) -> bool {
        self.media.as_ref().map(Spanned::get_ref) == Some(&Media::Cdrom)
    }

    /// Whether it is in the built-in drive, if it is the last disk of hardware version 3.
    pub(super) fn can_change(&self) -> bool {
        self.is_cdrom() && self.bus.is_none()
    }

    /// Where it asks for virtio-scsi.
    pub(super) fn scsi_place(&self) -> Option<Range<usize>> {
        self.bus
            .as_ref()
            .filter(|it| *it.get_ref() == Bus::VirtioScsi)
            .map(Spanned::span)
    }

    pub(super) fn is_sata_disk(&self) -> bool {
        self.bus.as_ref().map(Spanned::get_ref) == Some(&Bus::Ahci) && !self.is_cdrom()
    }
}

pub(super) fn resolve(
    source: &Source,
    disk: Spanned<DiskTable>,
    version: HardwareVersion,
) -> Result<Disk, ConfigError> {
    let keys = disk.get_ref();
    if keys.image.is_none()
        && (keys.size_mb.is_none() || keys.is_cdrom() || keys.member.is_some() || keys.backing.is_some())
    {
        let fix = "add it; an empty disk needs only size_mb";
        return Err(source.wrong(&disk, "guest.disk", "missing field `image`", fix));
    }
    let mut disk = disk.into_inner();
    let is_on_ahci =
        disk.is_sata_disk() || version.has(Capability::BuiltInCdDrive) && disk.is_cdrom() && disk.bus.is_some();
    let backing = disk.backing.take().map(several::all).into_iter().flatten();
    Ok(Disk {
        image: disk
            .image
            .as_ref()
            .map(|image| source.relative(image))
            .unwrap_or_default(),
        backing: backing.map(|path| source.relative(path.get_ref())).collect(),
        bus: disk
            .scsi_place()
            .map(|_| Bus::VirtioScsi)
            .or(is_on_ahci.then_some(Bus::Ahci)),
        serial: disk.serial.take().map(Spanned::into_inner),
        media: disk.is_cdrom().then_some(Media::Cdrom),
        read_only: disk.read_only || disk.is_cdrom(),
        member: disk.member,
        raw: disk.raw,
        size_mb: disk.size_mb.map(Bounded::get),
        written_max_mb: disk.written_max_mb.map(Bounded::get),
        blake3: disk.blake3,
    })
}

/// A board without CD drives shows a CD as a disk.
pub(super) fn cdrom(image: Spanned<PathBuf>, has_drive: bool) -> Spanned<DiskTable> {
    let span = image.span();
    let disk = DiskTable {
        image: Some(image.into_inner()),
        media: has_drive.then(|| Spanned::new(span.clone(), Media::Cdrom)),
        read_only: true,
        ..DiskTable::default()
    };
    Spanned::new(span, disk)
}
