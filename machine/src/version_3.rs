//! Hardware version 3 of `pc-x86-64`, and what it leaves open.
//!
//! Others can build a [`Definition`], so it cannot get a field. As in QEMU's `-M`, these choices follow the board's name:
//! `pc-x86-64,hardware=3,rng=off`. So they are in all digests.

use crate::Definition;
use crate::devices::tso::Mtu;
use crate::disk::Disk;

const NAME: &str = "pc-x86-64,hardware=3";

/// A PC that has all of version 2, and what drivers of other systems than Linux expect.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Version3 {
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

    /// The text for [`Definition::board`].
    pub fn board(&self) -> String {
        let choices = [
            self.lacks_rng.then(|| ",rng=off".to_owned()),
            (self.rtc_offset_minutes != 0).then(|| format!(",rtc={}", self.rtc_offset_minutes)),
            self.boot_loader.as_ref().map(|path| format!(",loader={path}")),
        ];
        choices
            .into_iter()
            .flatten()
            .fold(NAME.to_owned(), |text, choice| text + &choice)
    }

    /// The reverse. `None`: `board` is another one, or is not written as [`Version3::board`] does.
    pub fn of(board: &str) -> Option<Version3> {
        let mut read = Version3::default();
        for choice in board.strip_prefix(NAME)?.split(',').skip(1) {
            match choice.split_once('=')? {
                ("rng", _) => read.lacks_rng = true,
                ("rtc", minutes) => read.rtc_offset_minutes = minutes.parse().ok()?,
                ("loader", path) if Version3::is_boot_loader(path) => read.boot_loader = Some(path.to_owned()),
                _ => return None,
            }
        }
        (read.board() == board).then_some(read)
    }

    /// Whether `path` can be the boot loader.
    pub fn is_boot_loader(path: &str) -> bool {
        let is_allowed = |byte: u8| (b' '..=b'~').contains(&byte) && byte != b',';
        path.starts_with('\\') && path.len() < 256 && path.bytes().all(is_allowed)
    }
}

impl Definition {
    pub(crate) fn version_3(&self) -> Option<Version3> {
        Version3::of(&self.board)
    }

    pub(crate) fn is_version_3(&self) -> bool {
        self.board.starts_with(NAME)
    }

    pub(crate) fn mtu(&self) -> Mtu {
        if self.is_version_3() { Mtu::Jumbo } else { Mtu::Standard }
    }

    /// What is in the built-in CD drive: the last of its disks, if that [is a CD](Disk::into_cd).
    pub(crate) fn cd(&self) -> Option<&Disk> {
        self.disks.last().filter(|disk| self.is_version_3() && disk.is_cd())
    }

    /// Its disks without that one. Only these have numbers, and are a part of its hardware.
    pub(crate) fn fixed_disks(&self) -> &[Disk] {
        &self.disks[..self.disks.len() - usize::from(self.cd().is_some())]
    }
}

#[cfg(test)]
mod test {
    use super::*;

    #[test]
    fn each_machine_has_one_name() {
        let all = Version3 {
            lacks_rng: true,
            rtc_offset_minutes: -330,
            boot_loader: Some("\\EFI\\a=b\\c.efi".into()),
        };
        assert_eq!(
            all.board(),
            "pc-x86-64,hardware=3,rng=off,rtc=-330,loader=\\EFI\\a=b\\c.efi"
        );
        for it in [all, Version3::default()] {
            assert_eq!(Version3::of(&it.board()), Some(it));
        }
        for rest in ["0", ",", ",rng=on", ",rtc=0", ",rtc=1,rng=off", ",loader=x", ",usb=on"] {
            assert_eq!(Version3::of(&format!("{NAME}{rest}")), None, "{rest}");
        }
    }
}
