//! Hardware versions 3 and 4 of `pc-x86-64`, and what they leave open.

use serde::{Deserialize, Serialize};

pub(crate) const NAME: &str = "pc-x86-64,hardware=";

/// The number of the guest agent's serial port in inputs and outputs. It leaves room for further UARTs.
#[doc(hidden)]
pub const AGENT_PORT: u8 = 8;

/// A PC that has all of version 2, and what drivers of other systems than Linux expect.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Version3 {
    /// It also has a port for the guest agent and AES in each processor model, and its real-time clock runs on through pauses of the log.
    pub is_version_4: bool,
    /// It has no RNG.
    pub lacks_rng: bool,
    /// Its real-time clock starts so far ahead of UTC.
    pub rtc_offset_minutes: i16,
    /// The EFI program for which UEFI has a boot entry from the start, as in `\EFI\debian\shimx64.efi`.
    pub boot_loader: Option<String>,
}

impl Version3 {
    /// Stands for the built-in CD drive in a boot order.
    pub const CD_DRIVE: u8 = u8::MAX;

    /// The board as digests have it. As in QEMU's `-M`, the choices follow its name: `pc-x86-64,hardware=3,rng=off`.
    pub fn board(&self) -> String {
        let choices = [
            self.lacks_rng.then(|| ",rng=off".to_owned()),
            (self.rtc_offset_minutes != 0).then(|| format!(",rtc={}", self.rtc_offset_minutes)),
            self.boot_loader.as_ref().map(|path| format!(",loader={path}")),
        ];
        let name = format!("{NAME}{}", if self.is_version_4 { 4 } else { 3 });
        choices.into_iter().flatten().fold(name, |text, choice| text + &choice)
    }

    /// Whether `path` can be the boot loader.
    pub fn is_boot_loader(path: &str) -> bool {
        let is_allowed = |byte: u8| (b' '..=b'~').contains(&byte) && byte != b',';
        path.starts_with('\\') && path.len() < 256 && path.bytes().all(is_allowed)
    }
}
