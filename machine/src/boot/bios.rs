//! A PC's firmware: ends at 4 GiB, in ROM, and its last 128 KiB also end at 1 MiB, where a chipset shows them until the
//! firmware makes that memory writable. UEFI firmware has flash for its variables before it: together they fill a power of two.

use super::{Loaded, Segment};
use crate::cpu::{MemoryBlock, Region};
use std::borrow::Cow;

/// A chipset shows so much below 1 MiB.
const SHOWN_BYTES: usize = 128 << 10;
const SHOWN_END: u64 = 1 << 20;
/// The CPU begins 16 bytes before the end.
const ENTRY: u64 = 0xffff_fff0;
/// An image is made of such pieces; other files are something else.
const STEP_BYTES: usize = 16 << 10;
/// Longer ones are for UEFI.
const BIOS_BYTES_MAX: u64 = 256 << 10;
/// What such a firmware needs for them.
const VARIABLES_BYTES_MIN: u64 = 128 << 10;
const ROM_END: u64 = 4 << 30;

/// Why a firmware was refused.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum BiosError {
    /// It is no image of a ROM, or too long.
    #[error(
        "the firmware has {found} bytes, the board takes a multiple of {STEP_BYTES} up to {max} (bios-256k.bin, OVMF_CODE.fd)"
    )]
    Length {
        /// Its length.
        found: usize,
        /// The ROM's.
        max: u64,
    },
}

/// The ROM for a firmware of this length; one that is refused gets the longest, which the refusal names.
pub(crate) fn rom(length: usize, bytes_max: u64) -> MemoryBlock {
    let is_rom = length > 0 && length.is_multiple_of(STEP_BYTES);
    let bytes = if is_rom {
        bytes_max.min(length as u64)
    } else {
        bytes_max
    };
    MemoryBlock {
        base: ROM_END - bytes,
        bytes,
        writable: false,
    }
}

/// Where a firmware of this length has its variables, if it is for UEFI. One that fills a power of two by itself keeps them in RAM.
pub(crate) fn variables(length: usize, bytes_max: u64) -> Option<Region> {
    let length = Some(length as u64).filter(|length| length.is_multiple_of(STEP_BYTES as u64))?;
    let all = length.next_power_of_two();
    let bytes = all - length;
    ((BIOS_BYTES_MAX + 1..=bytes_max).contains(&length) && bytes >= VARIABLES_BYTES_MIN).then_some(Region {
        base: ROM_END - all,
        bytes,
    })
}

/// The places of `firmware` in `memory`, of which the first block is the ROM: once in it, and what is written below 1 MiB
/// before each start.
pub fn bios<'a>(firmware: &'a [u8], memory: &[MemoryBlock]) -> Result<(Segment<'a>, Loaded<'static>), BiosError> {
    let found = firmware.len();
    let rom = memory.first().expect("a board has memory").bytes;
    if firmware.is_empty() || !found.is_multiple_of(STEP_BYTES) || found as u64 > rom {
        return Err(BiosError::Length { found, max: rom });
    }
    let shown = &firmware[found.saturating_sub(SHOWN_BYTES)..];
    let segment = Segment {
        block: 0,
        offset: rom as usize - found,
        bytes: firmware,
    };
    let loaded = Loaded {
        pieces: vec![(SHOWN_END - shown.len() as u64, Cow::Owned(shown.to_vec()))],
        entry: ENTRY,
        device_tree: 0,
    };
    Ok((segment, loaded))
}

#[cfg(test)]
mod test {
    use super::*;

    fn block(base: u64, bytes: u64) -> MemoryBlock {
        MemoryBlock {
            base,
            bytes,
            writable: base == 0,
        }
    }

    #[test]
    fn it_ends_where_the_cpu_begins() {
        let memory = [block(0xfffc_0000, 0x4_0000), block(0, 64 << 20)];
        let mut firmware = vec![1; 192 << 10];
        firmware[64 << 10..].fill(2);
        let (segment, loaded) = bios(&firmware, &memory).unwrap();
        assert_eq!((segment.block, segment.offset), (0, 64 << 10));
        assert_eq!(loaded.pieces, [(0xe_0000, Cow::Owned(vec![2; SHOWN_BYTES]))]);
        for length in [0, 1, STEP_BYTES + 1, 272 << 10] {
            let error = BiosError::Length {
                found: length,
                max: 0x4_0000,
            };
            assert_eq!(bios(&vec![0; length], &memory).unwrap_err(), error);
        }
    }
}
