//! A firmware for arm64 as it is in flash: UEFI (QEMU_EFI.fd), or U-Boot (u-boot.bin). It begins with its first instruction, and
//! finds the device tree at the start of RAM, as on QEMU's `-M virt`. Memory is otherwise as the last run left it.

use super::Loaded;
use super::device_tree::{self, Chosen, DtDevice, Region};
use super::elf::Segment;
use crate::cpu::MemoryBlock;
use crate::ram::PAGE_BYTES;
use std::borrow::Cow;

/// Files that are not a flash image, although they hold a firmware: how they begin, and what to tell.
const LOOKALIKES: [(&[u8], &str); 3] = [
    (b"\x7fELF", "it is an ELF file: take the raw image (objcopy -O binary)"),
    (
        b"QFI\xfb",
        "it is a qcow2 image: only if you trust it, convert it (qemu-img convert -O raw)",
    ),
    (b"MZ", "it is a UEFI application, not UEFI firmware: put it on a disk"),
];

/// Why an image was refused.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum ImageError {
    /// There is nothing in it.
    #[error("the firmware is empty")]
    Empty,
    /// It is longer than the flash.
    #[error("the firmware has {bytes} bytes, the flash {bytes_max}")]
    TooLarge {
        /// Length of the image.
        bytes: usize,
        /// Length of the flash.
        bytes_max: u64,
    },
    /// It is something else.
    #[error("the firmware is not a flash image: {0}")]
    Lookalike(&'static str),
}

/// What `firmware` puts into flash, and into RAM at each start. `memory` begins with flash and ends with RAM; `devices` are what the
/// device tree describes besides CPU and memory, and the guest's first random numbers are derived from `seed`.
///
/// # Errors
/// It is no image of such a flash.
pub fn place<'a>(
    firmware: &'a [u8],
    memory: &[MemoryBlock],
    devices: &[DtDevice],
    seed: &[u8; 32],
) -> Result<(Segment<'a>, Loaded<'static>), ImageError> {
    let [flash, .., ram] = memory else {
        unreachable!("a board that takes such a firmware has flash and RAM");
    };
    if let Some((_, reason)) = LOOKALIKES.iter().find(|(start, _)| firmware.starts_with(start)) {
        return Err(ImageError::Lookalike(reason));
    }
    if firmware.len() as u64 > flash.bytes {
        return Err(ImageError::TooLarge {
            bytes: firmware.len(),
            bytes_max: flash.bytes,
        });
    }
    // Some images are padded to the length of QEMU's flash. The host need not have memory for that.
    let mut pages = firmware.chunks(PAGE_BYTES);
    let last = pages.rposition(|page| page.iter().any(|byte| *byte != 0));
    let end = (last.ok_or(ImageError::Empty)? + 1) * PAGE_BYTES;
    let segment = Segment {
        block: 0,
        offset: 0,
        bytes: &firmware[..end.min(firmware.len())],
    };
    let chosen = Chosen {
        command_line: "",
        initramfs: None,
        seed,
        kaslr: false,
    };
    let (base, bytes) = (ram.base, ram.bytes);
    let tree = device_tree::build(Region { base, bytes }, devices, &chosen);
    let loaded = Loaded {
        pieces: vec![(base, Cow::Owned(tree))],
        entry: flash.base,
        device_tree: base,
    };
    Ok((segment, loaded))
}
