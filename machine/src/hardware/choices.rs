//! What the later hardware versions of `pc-x86-64` leave open.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Capability, HardwareVersion};

/// What a PC with [`Capability::Choices`] has chosen. Every other machine has the default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PcChoices {
    /// It has no RNG.
    pub lacks_rng: bool,
    /// Its real-time clock starts so far ahead of UTC.
    pub rtc_offset_minutes: i16,
    /// The EFI program for which UEFI has a boot entry from the start, as in `\EFI\debian\shimx64.efi`.
    pub boot_loader: Option<String>,
    /// With [`Capability::ScsiDisks`]: a bit for each disk that is on virtio-scsi.
    pub scsi: u8,
    /// With [`Capability::ChosenIdentity`]: the serial numbers of some disks, by the disks' numbers.
    pub serials: BTreeMap<u8, String>,
    /// With [`Capability::ChosenIdentity`]: the strings of [`PcChoices::SMBIOS_KEYS`], where they differ from the board's.
    pub smbios: [Option<String>; 6],
}

impl PcChoices {
    /// Stands for the built-in CD drive in a boot order.
    pub const CD_DRIVE: u8 = u8::MAX;
    /// The strings of the system (SMBIOS 2.8, 7.2), in their order there.
    pub const SMBIOS_KEYS: [&str; 6] = ["manufacturer", "product", "version", "serial", "sku", "family"];
    /// Of one such string.
    pub const SMBIOS_BYTES_MAX: usize = 64;

    /// The `board` as digests have it. As in QEMU's `-M`, the choices follow its name: `pc-x86-64,hardware=3,rng=off`.
    pub fn digested_board(&self, board: &str, version: HardwareVersion) -> String {
        if !version.has(Capability::Choices) {
            return board.to_owned();
        }
        let choices = [
            self.lacks_rng.then(|| ",rng=off".to_owned()),
            (self.rtc_offset_minutes != 0).then(|| format!(",rtc={}", self.rtc_offset_minutes)),
            self.boot_loader.as_ref().map(|path| format!(",loader={path}")),
            (self.scsi != 0).then(|| format!(",scsi={}", self.scsi)),
        ];
        let quoted = |key: &str, text: &str| format!(",{key}={}", text.replace('%', "%25").replace(',', "%2C"));
        let serials = self.serials.iter().map(|(disk, it)| quoted(&format!("disk{disk}"), it));
        let strings = self.smbios_strings().map(|(key, it)| quoted(key, it));
        let name = format!("{board},hardware={version}");
        let all = choices.into_iter().flatten().chain(serials).chain(strings);
        all.fold(name, |text, choice| text + &choice)
    }

    /// The strings of SMBIOS that it has chosen, with their keys.
    pub fn smbios_strings(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let all = Self::SMBIOS_KEYS.into_iter().zip(&self.smbios);
        all.filter_map(|(key, text)| Some((key, text.as_deref()?)))
    }

    /// Whether disk `number` is on virtio-scsi.
    pub fn is_scsi(&self, number: usize) -> bool {
        number < u8::BITS as usize && self.scsi >> number & 1 != 0
    }

    /// The longest serial number of a disk that `is_scsi`, or is on virtio or AHCI.
    pub fn serial_bytes_max(is_scsi: bool) -> usize {
        if is_scsi { 36 } else { 20 }
    }

    /// Whether `text` can be the serial number of such a disk.
    pub fn is_serial(text: &str, is_scsi: bool) -> bool {
        (1..=Self::serial_bytes_max(is_scsi)).contains(&text.len())
            && text.bytes().all(|it| (b' '..=b'~').contains(&it))
    }

    /// Whether `text` can be a string of SMBIOS.
    pub fn is_smbios_string(text: &str) -> bool {
        (1..=Self::SMBIOS_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
    }

    /// Whether `version` has the buses and the identity that are chosen, and all texts fit.
    pub(crate) fn is_sound(&self, version: HardwareVersion) -> bool {
        let has_identity = !self.serials.is_empty() || self.smbios_strings().next().is_some();
        let fits = |(disk, text): (&u8, &String)| Self::is_serial(text, self.is_scsi((*disk).into()));
        (self.scsi == 0 || version.has(Capability::ScsiDisks))
            && (!has_identity || version.has(Capability::ChosenIdentity))
            && self.serials.iter().all(fits)
            && self.smbios_strings().all(|(_, text)| Self::is_smbios_string(text))
    }

    /// Whether `path` can be the boot loader.
    pub fn is_boot_loader(path: &str) -> bool {
        let is_allowed = |byte: u8| (b' '..=b'~').contains(&byte) && byte != b',';
        path.starts_with('\\') && path.len() < 256 && path.bytes().all(is_allowed)
    }
}
