//! What a drive says of itself (ATA8-ACS 7.16, 7.17), and the settings, which show there and have no other effect.

use super::registers::SLOTS;
use crate::disk::SECTOR_BYTES;
use serde::{Deserialize, Serialize};

pub(super) type Sector = [u8; SECTOR_BYTES as usize];
type Words = [u16; SECTOR_BYTES as usize / 2];

// Subcommands of SET FEATURES.
const WRITE_CACHE_ON: u8 = 0x02;
const TRANSFER_MODE: u8 = 0x03;
const LOOK_AHEAD_OFF: u8 = 0x55;
const KEEP_SETTINGS: u8 = 0x66;
const WRITE_CACHE_OFF: u8 = 0x82;
const LOOK_AHEAD_ON: u8 = 0xaa;

// Kinds of transfer mode. The lowest three bits of a mode are its number.
const PIO_DEFAULT: u8 = 0x00;
const PIO: u8 = 0x08;
const MULTIWORD_DMA: u8 = 0x20;
const ULTRA_DMA: u8 = 0x40;

const MULTIPLE_SECTORS_MAX: u8 = 16;
const LBA28_SECTORS_MAX: u64 = 0x0fff_ffff;
/// The geometry that a BIOS starts from.
const CYLINDERS_MAX: u64 = 16383;
const HEADS: u16 = 16;
const SECTORS_PER_TRACK: u16 = 63;
/// Marks a word whose other bits have a meaning.
const VALID: u16 = 1 << 14;
/// Features in words 82 and 85.
const POWER_MANAGEMENT: u16 = 1 << 3;
const WRITE_CACHE: u16 = 1 << 5;
const LOOK_AHEAD: u16 = 1 << 6;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Settings {
    dma_mode: u8,
    multiple_sectors: u8,
    /// Word 85 of a disk.
    features: u16,
}

impl Settings {
    pub(crate) const POWER_ON: Settings = Settings {
        dma_mode: ULTRA_DMA | 5,
        multiple_sectors: MULTIPLE_SECTORS_MAX,
        features: POWER_MANAGEMENT | WRITE_CACHE | LOOK_AHEAD,
    };

    /// `None`: the drive has no such feature or value.
    pub(crate) fn set_feature(&mut self, feature: u8, value: u8) -> Option<()> {
        match feature {
            WRITE_CACHE_ON => self.features |= WRITE_CACHE,
            WRITE_CACHE_OFF => self.features &= !WRITE_CACHE,
            LOOK_AHEAD_ON => self.features |= LOOK_AHEAD,
            LOOK_AHEAD_OFF => self.features &= !LOOK_AHEAD,
            KEEP_SETTINGS => {}
            TRANSFER_MODE => match (value & !7, value & 7) {
                (PIO_DEFAULT, 0..=1) | (PIO, 0..=4) => {}
                (MULTIWORD_DMA, 0..=2) | (ULTRA_DMA, 0..=5) => self.dma_mode = value,
                _ => return None,
            },
            _ => return None,
        }
        Some(())
    }

    /// `None`: a block cannot have so many sectors.
    pub(crate) fn set_multiple(&mut self, sectors: u8) -> Option<()> {
        (sectors.count_ones() <= 1 && sectors <= MULTIPLE_SECTORS_MAX).then(|| self.multiple_sectors = sectors)
    }

    /// The bit of the selected DMA mode, if it is of this kind.
    fn selected(self, kind: u8) -> u16 {
        u16::from(self.dma_mode & !7 == kind) << (8 + (self.dma_mode & 7))
    }
}

/// The answer to IDENTIFY DEVICE.
pub(super) fn disk(serial: &str, settings: Settings, sectors: u64) -> Sector {
    let mut words = common(serial, settings, "quorate disk");
    words[0] = 1 << 6; // not removable
    words[1] = (sectors / u64::from(HEADS * SECTORS_PER_TRACK)).clamp(1, CYLINDERS_MAX) as u16;
    words[3] = HEADS;
    words[6] = SECTORS_PER_TRACK;
    words[47] = 0x8000 | u16::from(MULTIPLE_SECTORS_MAX);
    words[59] = 0x0100 | u16::from(settings.multiple_sectors);
    put_number(&mut words[60..62], sectors.min(LBA28_SECTORS_MAX));
    words[75] = SLOTS as u16 - 1; // queue depth
    words[76] |= 1 << 8; // NCQ
    words[82] = Settings::POWER_ON.features;
    words[83] |= 1 << 13 | 1 << 12 | 1 << 10; // both flushes, LBA48
    words[84] |= 1 << 6 | 1 << 5; // FUA, logs
    words[85] = settings.features;
    put_number(&mut words[100..104], sectors);
    words[105] = 1; // sectors of ranges in a TRIM
    words[106] = VALID; // physical sectors of 512 bytes, as most imported systems were installed on
    words[169] = 1; // TRIM
    words[217] = 1; // does not rotate
    finish(words)
}

/// The answer to IDENTIFY PACKET DEVICE.
pub(super) fn cdrom(serial: &str, settings: Settings) -> Sector {
    let mut words = common(serial, settings, "quorate DVD-ROM");
    words[0] = 0x85c0; // ATAPI, MMC, removable, takes a packet of 12 bytes at once
    words[82] = 1 << 9 | 1 << 4 | POWER_MANAGEMENT; // DEVICE RESET, PACKET
    words[85] = words[82];
    finish(words)
}

fn common(serial: &str, settings: Settings, model: &str) -> Words {
    let mut words: Words = [0; _];
    put_text(&mut words[10..20], serial);
    put_text(&mut words[23..27], "1"); // firmware revision
    put_text(&mut words[27..47], model);
    words[49] = 0x0f00; // IORDY, LBA, DMA
    words[50] = VALID;
    words[53] = 0b110; // words 64 to 70 and 88 are valid
    words[63] = 0b111 | settings.selected(MULTIWORD_DMA);
    words[64] = 0b11; // PIO modes 3 and 4
    words[65..69].fill(120); // cycle times in ns
    words[76] = 1 << 1; // SATA at 1.5 Gb/s
    words[80] = 0x01f0; // ATA-4 to ATA8-ACS
    words[83..85].fill(VALID);
    words[88] = 0b11_1111 | settings.selected(ULTRA_DMA);
    words[222] = 0x101f; // SATA up to 2.6
    words
}

fn finish(mut words: Words) -> Sector {
    // These features are always enabled.
    (words[86], words[87]) = (words[83] & !VALID, words[84]);
    words[255] = 0xa5; // a checksum follows
    let mut sector = std::array::from_fn(|index| words[index / 2].to_le_bytes()[index % 2]);
    add_checksum(&mut sector);
    sector
}

/// Sets the last byte so that all add up to zero.
pub(super) fn add_checksum([bytes @ .., last]: &mut Sector) {
    *last = bytes.iter().fold(0, |sum, byte| sum.wrapping_sub(*byte));
}

fn put_number(words: &mut [u16], number: u64) {
    for (index, word) in words.iter_mut().enumerate() {
        *word = (number >> (16 * index)) as u16;
    }
}

fn put_text(words: &mut [u16], text: &str) {
    let mut bytes = text.bytes();
    let mut next = || bytes.next().unwrap_or(b' ');
    words.fill_with(|| u16::from_be_bytes([next(), next()]));
}
