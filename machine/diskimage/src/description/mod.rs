//! What other hypervisors write down of a machine. Each format is a file here, and all give a [`Description`].
//!
//! Each parser uses an element, knows that the guest does without it, or names it in [`Description::unused`]. None opens a file.

mod incus;
mod libvirt;
mod ovf;
mod proxmox;
mod vmx;
mod xml;

use std::borrow::Cow;

use crate::contents::start;
use crate::{Contents, ImageError};

/// A description is read into memory.
pub(crate) const TEXT_BYTES_MAX: u64 = 16 << 20;
/// Of one that is no XML. Real ones have some hundred.
const LINES_MAX: usize = 20_000;
/// Each is looked up in the whole description.
const DRIVES_MAX: usize = 256;
const TOO_MANY_DRIVES: ImageError = ImageError::Damaged("its description has more than 256 disks");
const UNCLEAR: ImageError = ImageError::Damaged("its description has an unclear amount of memory or of processors");
const SECURE_BOOT: &str = "Secure Boot";
const UNPLUGGED: &str = "a NIC that is disconnected";
const TRANSIENT: &str = "a disk that forgets its writes";
const NETWORK_BOOT: &str = "booting from the network";
const TPM: &str = "a TPM";

/// A machine. All its texts may be a stranger's.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Description {
    /// Its memory in MiB.
    pub ram_mb: Option<u64>,
    /// Its processors.
    pub cpus: Option<u64>,
    /// It boots by UEFI.
    pub has_uefi: bool,
    /// Its real-time clock is in local time.
    pub has_local_time: bool,
    /// Its UUID in SMBIOS, in the byte order of its text.
    pub uuid: Option<[u8; 16]>,
    /// Its disks and CDs, in the guest's order.
    pub drives: Vec<Drive>,
    /// Its NICs, likewise.
    pub nics: Vec<Nic>,
    /// It is the kind that only a host's administrator writes, so it may name any file of the host.
    pub is_of_host: bool,
    /// All else that it has.
    pub unused: Vec<String>,
}

/// A disk, or a CD in its drive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Drive {
    /// Where its image may be; the first is how the description says it. An empty disk has none.
    pub files: Vec<String>,
    /// The images that this one is based on, the nearest first.
    pub backing: Vec<String>,
    /// It holds only what differs from a disk that cannot be put below it.
    pub needs_parent: bool,
    /// It is a CD.
    pub is_cd: bool,
    /// The file's bytes are the disk, whatever they look like.
    pub is_raw: bool,
    /// The guest cannot write to it.
    pub is_read_only: bool,
    /// Its capacity.
    pub bytes: Option<u64>,
    /// What it is attached to.
    pub controller: Controller,
    /// Its place in the boot order; the lowest is tried first.
    pub boot: Option<u64>,
}

/// What a drive is attached to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Controller {
    /// The description does not say.
    #[default]
    Unknown,
    /// It is a virtio block device.
    Virtio,
    /// AHCI.
    Sata,
    /// A kind that no board has, such as "SCSI".
    Other(&'static str),
}

/// A NIC.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Nic {
    /// Its MAC address.
    pub mac: Option<[u8; 6]>,
    /// Its model in lower case. Those that a board has are `virtio` and `e1000`.
    pub model: Option<String>,
}

impl Description {
    /// What `file` describes; `None`: it is no description.
    ///
    /// # Errors
    /// It is a damaged one.
    pub fn read(file: &dyn Contents) -> Result<Option<Description>, ImageError> {
        if file.bytes() > TEXT_BYTES_MAX || decode(&start(file)?).contains('\0') {
            return Ok(None);
        }
        Description::parse(&text(file)?)
    }

    /// The same for a `text`.
    ///
    /// # Errors
    /// See [`Description::read`].
    pub fn parse(text: &str) -> Result<Option<Description>, ImageError> {
        let read = match xml::root(text) {
            Some("Envelope") => ovf::parse(text)?,
            Some("domain") => libvirt::parse(text)?,
            Some(_) => return Ok(None),
            None if text.lines().count() > LINES_MAX => return Ok(None),
            None if vmx::is_one(text) => vmx::parse(text)?,
            None if proxmox::is_one(text) => proxmox::parse(text)?,
            None if incus::is_one(text) => incus::parse(text)?,
            None => return Ok(None),
        };
        if read.drives.len() > DRIVES_MAX {
            return Err(TOO_MANY_DRIVES);
        }
        Ok(Some(read))
    }

    pub(crate) fn of_ovf(text: &str) -> Result<Description, ImageError> {
        ovf::parse(text)
    }

    fn leave_out(&mut self, what: impl Into<String>) {
        self.unused.push(what.into());
    }
}

impl Drive {
    /// A disk with this image.
    pub fn of(file: &str) -> Drive {
        Drive {
            files: vec![file.to_owned()],
            ..Drive::default()
        }
    }

    /// Whether only its image can tell what kind it is.
    pub fn is_bare(&self) -> bool {
        self.bytes.is_none() && self.controller == Controller::Unknown
    }
}

impl Nic {
    fn new(mac: Option<&str>, model: Option<&str>) -> Nic {
        let model = model.map(str::to_ascii_lowercase).map(|model| match model.as_str() {
            "82540em" | "e1000-82540em" => "e1000".to_owned(),
            virtio if virtio.starts_with("virtio") => "virtio".to_owned(),
            _ => model,
        });
        let mac = mac
            .and_then(hexadecimal)
            .filter(|mac: &[u8; 6]| mac[0] & 1 == 0 && *mac != [0; 6]);
        Nic { mac, model }
    }
}

/// All of a short file.
pub(crate) fn text(file: &dyn Contents) -> std::io::Result<String> {
    let mut bytes = vec![0; file.bytes().min(TEXT_BYTES_MAX) as usize];
    file.read(0, &mut bytes)?;
    Ok(decode(&bytes).trim_start_matches('\u{feff}').to_owned())
}

/// Windows' tools write UTF-16, and VMware's the system's code page.
fn decode(bytes: &[u8]) -> Cow<'_, str> {
    let wide = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&bytes.as_chunks().0.iter().map(|it| unit(*it)).collect::<Vec<_>>())
    };
    match (bytes, str::from_utf8(bytes)) {
        ([0xff, 0xfe, ..], _) => wide(u16::from_le_bytes).into(),
        ([0xfe, 0xff, ..], _) => wide(u16::from_be_bytes).into(),
        (_, Ok(text)) => text.into(),
        _ => bytes.iter().map(|byte| char::from(*byte)).collect(),
    }
}

/// Reads a MAC address or a UUID, with any punctuation.
fn hexadecimal<const N: usize>(text: &str) -> Option<[u8; N]> {
    let digits = text.chars().filter(|it| it.is_alphanumeric()).map(|it| it.to_digit(16));
    let digits = digits
        .collect::<Option<Vec<u32>>>()
        .filter(|digits| digits.len() == 2 * N)?;
    Some(std::array::from_fn(|at| {
        (digits[2 * at] << 4 | digits[2 * at + 1]) as u8
    }))
}

/// So many of a `unit`, in bytes. Only libvirt and Incus mean thousands by kB.
fn bytes(count: u64, unit: &str, has_thousands: bool) -> Option<u64> {
    let unit = unit.to_ascii_lowercase().replace(' ', "");
    if let Some(bits) = unit.strip_prefix("byte*2^") {
        return count.checked_mul(1_u64.checked_shl(bits.parse().ok()?)?);
    }
    let power = "bkmgt"
        .find(unit.chars().next().unwrap_or('b'))
        .filter(|_| !unit.contains('*'))? as u32;
    let base: u64 = if has_thousands && unit.len() == 2 { 1000 } else { 1024 };
    count.checked_mul(base.pow(power))
}

/// The same for a text like `32G`.
fn size(text: &str, has_thousands: bool) -> Option<u64> {
    let (count, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len()));
    bytes(count.parse().ok()?, unit, has_thousands)
}

/// Splits `scsi12` into `scsi` and 12.
fn numbered(name: &str) -> Option<(&str, u64)> {
    let kind = name.trim_end_matches(|it: char| it.is_ascii_digit());
    Some((kind, name[kind.len()..].parse().ok()?))
}

/// Whether `name` is among the `words`. One that ends in a star stands for all names that begin so.
fn is_among(name: &str, words: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_it = |word: &str| {
        word.strip_suffix('*')
            .map_or(name == word, |start| name.starts_with(start))
    };
    words.split_ascii_whitespace().any(is_it)
}
