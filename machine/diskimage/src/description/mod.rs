//! What other hypervisors write down of a machine. Each format is a file here, and all give a [`Description`].
//!
//! Each reader consumes what it understands of a tree of parts, and lists what makes no difference to the guest. All other parts
//! become notes in [`Description::unused`]. No reader opens a file.

mod incus;
mod libvirt;
mod ovf;
mod part;
mod proxmox;
pub(crate) mod vagrant;
mod vmx;
mod xml;

use std::borrow::Cow;
use std::collections::BTreeMap;

use encoding_rs::{Encoding, UTF_8};

use self::part::Part;
use crate::contents::start;
use crate::{Contents, ImageError};

/// A description is read into memory.
pub(crate) const TEXT_BYTES_MAX: u64 = 16 << 20;
/// Of one that is no XML. Real ones have some hundred.
const LINES_MAX: usize = 20_000;
/// Each is looked up in the whole description.
const DRIVES_MAX: usize = 256;
/// People read so many notes, with so many characters each.
const NOTES_MAX: usize = 32;
const NOTE_CHARS_MAX: usize = 80;
const TOO_MANY_DRIVES: ImageError = ImageError::Damaged("its description has more than 256 disks");
const UNCLEAR: ImageError = ImageError::Damaged("its description has an unclear amount of memory or of processors");
const SECURE_BOOT: &str = "Secure Boot";
const UNPLUGGED: &str = "a NIC that is disconnected";
const TRANSIENT: &str = "a disk that forgets its writes";
const NETWORK_BOOT: &str = "booting from the network";
const TPM: &str = "a TPM";
/// As QEMU names them, and with it libvirt and Proxmox.
const SMBIOS_KEYS: [&str; 6] = ["manufacturer", "product", "version", "serial", "sku", "family"];

/// A machine. All its texts may be a stranger's.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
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
    /// The system's other strings there, by QEMU's names.
    pub smbios: BTreeMap<&'static str, String>,
    /// Its system is said to be Windows.
    pub is_windows: bool,
    /// Its disks and CDs, in the guest's order.
    pub drives: Vec<Drive>,
    /// Its NICs, likewise.
    pub nics: Vec<Nic>,
    /// All else that it has.
    pub unused: Vec<String>,
}

/// A disk, or a CD in its drive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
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
    /// Its serial number.
    pub serial: Option<String>,
    /// What it is attached to.
    pub controller: Controller,
    /// Its place in the boot order; the lowest is tried first.
    pub boot: Option<u64>,
}

/// What a drive is attached to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Controller {
    /// The description does not say.
    #[default]
    Unknown,
    /// It is a virtio block device.
    Virtio,
    /// A virtio-scsi controller.
    VirtioScsi,
    /// AHCI.
    Sata,
    /// A kind that no board has, such as "SCSI".
    Other(&'static str),
}

/// A NIC.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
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
            None if incus::is_one(text) => incus::parse(text)?,
            None if vmx::is_one(text) => vmx::parse(text)?,
            None if proxmox::is_one(text) => proxmox::parse(text)?,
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

    /// Reverses the bytes of the UUID's first three numbers.
    fn swap_uuid(&mut self) {
        if let Some(bytes) = &mut self.uuid {
            [0..4, 4..6, 6..8]
                .into_iter()
                .for_each(|number| bytes[number].reverse());
        }
    }

    fn leave_out(&mut self, what: impl Into<String>) {
        self.unused.push(short(&what.into()));
    }

    fn leave_out_if(&mut self, is_there: bool, what: &str) {
        self.unused.extend(is_there.then(|| short(what)));
    }

    /// Adds a note for all that is left of `root`. Every reader ends with this.
    fn finish(mut self, root: &Part, harmless: &str) -> Description {
        self.unused.extend(root.unconsumed(harmless).iter().map(|it| short(it)));
        let mut seen = std::collections::BTreeSet::new();
        self.unused.retain(|note| seen.insert(note.clone()));
        let more = self.unused.len().saturating_sub(NOTES_MAX);
        self.unused.truncate(NOTES_MAX);
        self.leave_out_if(more > 0, &format!("{more} further parts"));
        self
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
    fn new(mac: Option<[u8; 6]>, model: Option<&str>) -> Nic {
        let model = model.map(str::to_ascii_lowercase).map(|model| match model.as_str() {
            "82540em" | "e1000-82540em" => "e1000".to_owned(),
            virtio if virtio.starts_with("virtio") => "virtio".to_owned(),
            _ => model,
        });
        Nic { mac, model }
    }
}

fn mac(text: &str) -> Option<[u8; 6]> {
    hexadecimal(text).filter(|mac: &[u8; 6]| mac[0] & 1 == 0 && *mac != [0; 6])
}

fn in_order<K: Ord + Copy, T>(mut devices: Vec<(K, T)>) -> Vec<T> {
    devices.sort_by_key(|(place, _)| *place);
    devices.into_iter().map(|(_, device)| device).collect()
}

fn short(text: &str) -> String {
    text.chars().take(NOTE_CHARS_MAX).collect()
}

/// All of a short file.
pub(crate) fn text(file: &dyn Contents) -> std::io::Result<String> {
    let mut bytes = vec![0; file.bytes().min(TEXT_BYTES_MAX) as usize];
    file.read(0, &mut bytes)?;
    Ok(decode(&bytes).into_owned())
}

/// A byte order mark counts first, as Windows' tools write one for UTF-16. VMware's tools declare the system's code page.
fn decode(bytes: &[u8]) -> Cow<'_, str> {
    declared_encoding(bytes).unwrap_or(UTF_8).decode(bytes).0
}

/// The encoding that a `.vmx`, a VMDK's descriptor or an XML declaration names.
fn declared_encoding(bytes: &[u8]) -> Option<&'static Encoding> {
    bytes.split(|byte| *byte == b'\n').take(LINES_MAX).find_map(|line| {
        let line = String::from_utf8_lossy(line.split(|byte| *byte == b'>').next()?).to_ascii_lowercase();
        let (before, rest) = line.trim_start().split_once("encoding")?;
        let rest = rest
            .trim_start()
            .strip_prefix('=')
            .filter(|_| matches!(before, "" | ".") || before.starts_with("<?xml"))?;
        let label = rest.split(['"', '\'', ' ']).find(|it| !it.is_empty())?;
        // The web's list of labels lacks these code pages of Windows.
        let label = match label
            .trim_start_matches("windows-")
            .trim_start_matches("cp")
            .split('-')
            .next()?
        {
            "932" => "shift_jis",
            "936" => "gbk",
            "949" => "euc-kr",
            "950" => "big5",
            _ => label,
        };
        Encoding::for_label(label.as_bytes()).filter(|it| it.is_ascii_compatible())
    })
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
    if let Some((base, power)) = unit.strip_prefix("byte*").and_then(|it| it.split_once('^')) {
        return count.checked_mul(base.parse::<u64>().ok()?.checked_pow(power.parse().ok()?)?);
    }
    let prefix = ["bytes", "byte", "ib", "b", ""]
        .iter()
        .find_map(|it| unit.strip_suffix(it))?;
    let prefixes = [
        ["", "", ""],
        ["k", "kilo", "kibi"],
        ["m", "mega", "mebi"],
        ["g", "giga", "gibi"],
        ["t", "tera", "tebi"],
    ];
    let power = prefixes.iter().position(|it| it.contains(&prefix))? as u32;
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
pub(crate) fn is_among(name: &str, words: &str) -> bool {
    let is_it = |word: &str| {
        word.strip_suffix('*').map_or(name.eq_ignore_ascii_case(word), |start| {
            name.get(..start.len()).is_some_and(|it| it.eq_ignore_ascii_case(start))
        })
    };
    words.split_ascii_whitespace().any(is_it)
}

#[cfg(test)]
mod test;
