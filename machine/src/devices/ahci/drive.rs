//! The ATA commands of the drive (ATA8-ACS, chapter 7). Sectors have logical addresses only.

use super::dma::{Dma, Failure};
use super::fis::{self, Answer, Command, error};
use super::identify::{self, Sector, Settings};
use crate::cpu::NoMemory;
use crate::devices::mmc::{Cdrom, Packet, Reply};
use crate::disk::{BLOCK_BYTES, Overlay, SECTOR_BYTES};
use serde::{Deserialize, Serialize};

/// In the serial number of the built-in CD drive. No disk has it.
pub(super) const BUILT_IN_NUMBER: u8 = 9;

pub(super) const DATA_SET_MANAGEMENT: u8 = 0x06;
pub(super) const DEVICE_RESET: u8 = 0x08;
pub(super) const READ_SECTORS: u8 = 0x20;
pub(super) const READ_SECTORS_EXT: u8 = 0x24;
pub(super) const READ_DMA_EXT: u8 = 0x25;
pub(super) const READ_MULTIPLE_EXT: u8 = 0x29;
pub(super) const READ_LOG_EXT: u8 = 0x2f;
pub(super) const WRITE_SECTORS: u8 = 0x30;
pub(super) const WRITE_SECTORS_EXT: u8 = 0x34;
pub(super) const WRITE_DMA_EXT: u8 = 0x35;
pub(super) const WRITE_MULTIPLE_EXT: u8 = 0x39;
pub(super) const WRITE_DMA_FUA_EXT: u8 = 0x3d;
pub(super) const READ_VERIFY: u8 = 0x40;
pub(super) const READ_VERIFY_EXT: u8 = 0x42;
pub(super) const READ_FPDMA_QUEUED: u8 = 0x60;
pub(super) const WRITE_FPDMA_QUEUED: u8 = 0x61;
pub(super) const EXECUTE_DIAGNOSTIC: u8 = 0x90;
pub(super) const PACKET: u8 = 0xa0;
pub(super) const IDENTIFY_PACKET_DEVICE: u8 = 0xa1;
pub(super) const READ_MULTIPLE: u8 = 0xc4;
pub(super) const WRITE_MULTIPLE: u8 = 0xc5;
pub(super) const SET_MULTIPLE_MODE: u8 = 0xc6;
pub(super) const READ_DMA: u8 = 0xc8;
pub(super) const WRITE_DMA: u8 = 0xca;
pub(super) const WRITE_MULTIPLE_FUA_EXT: u8 = 0xce;
pub(super) const STANDBY_IMMEDIATE: u8 = 0xe0;
pub(super) const IDLE_IMMEDIATE: u8 = 0xe1;
pub(super) const STANDBY: u8 = 0xe2;
pub(super) const IDLE: u8 = 0xe3;
pub(super) const CHECK_POWER_MODE: u8 = 0xe5;
pub(super) const SLEEP: u8 = 0xe6;
pub(super) const FLUSH_CACHE: u8 = 0xe7;
pub(super) const FLUSH_CACHE_EXT: u8 = 0xea;
pub(super) const IDENTIFY_DEVICE: u8 = 0xec;
pub(super) const SET_FEATURES: u8 = 0xef;

/// In the device register: the address is logical.
const LBA_MODE: u8 = 1 << 6;
/// In the features of PACKET, and of DATA SET MANAGEMENT.
const PACKET_BY_DMA: u16 = 1;
const TRIM: u16 = 1;
/// In the count register: the interrupt reason at the end of a packet command, and the power mode.
const PACKET_IS_DONE: u8 = 0b11;
const ACTIVE: u8 = 0xff;
const DIAGNOSTIC_PASSED: u8 = 1;
const PACKET_SIGNATURE: u64 = 0xeb_1401;
const LOG_DIRECTORY: u64 = 0x00;
const LOG_QUEUE_ERROR: u64 = 0x10;
/// In the first byte of that log: no queued command has failed.
const NOT_QUEUED: u8 = 1 << 7;
/// So many bytes are trimmed, or checked against the quota, in the time that one takes to move.
const VISITED_PER_MOVED: u64 = 16;

const ABORT: Failure = Failure::Drive(error::ABORTED);

/// Which FISes end a command (Serial ATA 3.0, chapter 11).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    /// A register FIS.
    Plain,
    /// The PIO setup FIS of the last block.
    PioIn,
    /// Both.
    PioPacket,
    /// A set device bits FIS.
    Queued { tag: u8 },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Drive {
    number: u8,
    /// The length at power on. ATA cannot announce another, and Linux drops a disk whose length changes under it.
    sectors: u64,
    settings: Settings,
    /// The start of the NCQ error log, until the driver reads it.
    queue_error: Option<[u8; fis::BYTES]>,
    cdrom: Option<Cdrom>,
}

impl Drive {
    pub(super) fn new(disk: &Overlay, number: u8, is_cdrom: bool) -> Self {
        Drive {
            number,
            sectors: disk.bytes() / SECTOR_BYTES,
            settings: Settings::POWER_ON,
            queue_error: None,
            cdrom: is_cdrom.then(Cdrom::default),
        }
    }

    pub(crate) fn power_cycle(&mut self, disk: &Overlay) {
        *self = Drive::new(disk, self.number, self.cdrom.is_some());
    }

    /// The operator has put `disk` into this CD drive.
    pub(super) fn change(&mut self, disk: &Overlay) {
        self.sectors = disk.bytes() / SECTOR_BYTES;
        self.cdrom.iter_mut().for_each(|cdrom| cdrom.change(disk));
    }

    /// A reset by the driver keeps the settings and the tray.
    pub(super) fn reset(&mut self) {
        self.queue_error = None;
    }

    /// Whether `saved` is a state of this drive.
    pub(crate) fn can_become(&self, saved: &Drive, disk: &Overlay) -> bool {
        (self.number, self.cdrom.is_some()) == (saved.number, saved.cdrom.is_some())
            && (1..=disk.bytes() / SECTOR_BYTES).contains(&saved.sectors)
    }

    /// The registers after a reset, which tell the kind of drive.
    pub(super) fn signature(&self) -> Answer {
        let (status, lba) = match self.cdrom {
            Some(_) => (0, PACKET_SIGNATURE),
            None => (fis::status::READY, 1),
        };
        Answer {
            status,
            error: DIAGNOSTIC_PASSED,
            lba,
            count: 1,
        }
    }

    pub(super) fn execute(
        &mut self,
        command: &Command,
        packet: &Packet,
        (disk, serial): (&mut Overlay, &str),
        dma: &mut Dma<'_>,
    ) -> Result<(Protocol, Answer), NoMemory> {
        let protocol = self.protocol(command);
        let mut answer = match self.answer(command, packet, (disk, serial), dma) {
            Ok(answer) => answer,
            Err(Failure::Drive(error)) => Answer {
                lba: command.lba,
                ..Answer::failure(error)
            },
            Err(Failure::Bus(error)) => return Err(error),
        };
        if command.code == PACKET {
            answer.count = PACKET_IS_DONE;
        }
        if let (Protocol::Queued { tag }, true) = (protocol, answer.has_failed()) {
            // The log has the registers where the FIS has them.
            let log = self.queue_error.insert(answer.register_fis(false));
            (log[0], log[7]) = (tag, LBA_MODE);
        }
        Ok((protocol, answer))
    }

    fn protocol(&self, command: &Command) -> Protocol {
        match command.code {
            READ_SECTORS | READ_SECTORS_EXT | READ_MULTIPLE | READ_MULTIPLE_EXT => Protocol::PioIn,
            IDENTIFY_DEVICE | IDENTIFY_PACKET_DEVICE | READ_LOG_EXT => Protocol::PioIn,
            PACKET if command.features & PACKET_BY_DMA == 0 => Protocol::PioPacket,
            READ_FPDMA_QUEUED | WRITE_FPDMA_QUEUED if self.cdrom.is_none() => Protocol::Queued {
                tag: command.count as u8 >> 3,
            },
            _ => Protocol::Plain,
        }
    }

    fn answer(
        &mut self,
        command: &Command,
        packet: &Packet,
        (disk, serial): (&mut Overlay, &str),
        dma: &mut Dma<'_>,
    ) -> Result<Answer, Failure> {
        let (feature, count) = (command.features as u8, command.count as u8);
        match (command.code, &mut self.cdrom) {
            (STANDBY_IMMEDIATE | IDLE_IMMEDIATE | STANDBY | IDLE | SLEEP | FLUSH_CACHE | FLUSH_CACHE_EXT, _) => {}
            (CHECK_POWER_MODE, _) => {
                return Ok(Answer {
                    count: ACTIVE,
                    ..Answer::GOOD
                });
            }
            (SET_FEATURES, _) => self.settings.set_feature(feature, count).ok_or(ABORT)?,
            (EXECUTE_DIAGNOSTIC, _) | (DEVICE_RESET, Some(_)) => return Ok(self.signature()),
            (IDENTIFY_PACKET_DEVICE, Some(_)) => dma.send(&identify::cdrom(serial, self.settings))?,
            (PACKET, Some(cdrom)) => match cdrom
                .execute(packet, disk, self.number == BUILT_IN_NUMBER)
                .map_err(|sense| Failure::Drive(sense[0] << 4))?
            {
                Reply::Bytes(bytes) => dma.send(&bytes)?,
                Reply::Disc { offset, length } => {
                    // An image may end inside its last block.
                    let inside = length.min(disk.bytes().saturating_sub(offset));
                    dma.read_disk(disk, offset, inside)?;
                    dma.send(&vec![0; (length - inside) as usize])?;
                }
            },
            // A driver that takes it for a disk finds the signature.
            (_, Some(_)) => {
                return Ok(Answer {
                    lba: PACKET_SIGNATURE,
                    count: 1,
                    ..Answer::failure(error::ABORTED)
                });
            }
            (IDENTIFY_DEVICE, None) => dma.send(&identify::disk(serial, self.settings, self.sectors))?,
            (SET_MULTIPLE_MODE, None) => self.settings.set_multiple(count).ok_or(ABORT)?,
            (READ_LOG_EXT, None) => dma.send(&self.read_log(command)?)?,
            (DATA_SET_MANAGEMENT, None) => self.trim(command, disk, dma)?,
            (_, None) => self.transfer(command, disk, dma)?,
        }
        Ok(Answer::GOOD)
    }

    fn transfer(&self, command: &Command, disk: &mut Overlay, dma: &mut Dma<'_>) -> Result<(), Failure> {
        // A count of zero stands for one more than the register holds.
        let lba48 = |count: u16| self.locate(command.lba, u64::from(count.wrapping_sub(1)) + 1);
        let lba28 = || {
            if command.device & LBA_MODE == 0 {
                return Err(ABORT);
            }
            let lba = command.lba & 0xff_ffff | u64::from(command.device & 0xf) << 24;
            self.locate(lba, u64::from((command.count as u8).wrapping_sub(1)) + 1)
        };
        let (writes, (offset, length)) = match command.code {
            READ_SECTORS | READ_MULTIPLE | READ_DMA => (false, lba28()?),
            READ_SECTORS_EXT | READ_MULTIPLE_EXT | READ_DMA_EXT => (false, lba48(command.count)?),
            READ_FPDMA_QUEUED => (false, lba48(command.features)?),
            WRITE_SECTORS | WRITE_MULTIPLE | WRITE_DMA => (true, lba28()?),
            WRITE_SECTORS_EXT | WRITE_MULTIPLE_EXT | WRITE_DMA_EXT => (true, lba48(command.count)?),
            WRITE_MULTIPLE_FUA_EXT | WRITE_DMA_FUA_EXT => (true, lba48(command.count)?),
            WRITE_FPDMA_QUEUED => (true, lba48(command.features)?),
            READ_VERIFY => return lba28().map(drop),
            READ_VERIFY_EXT => return lba48(command.count).map(drop),
            _ => return Err(ABORT),
        };
        if !writes {
            return dma.read_disk(disk, offset, length);
        }
        // A part of a block costs as much as the whole.
        dma.tally.extra_bytes += length.next_multiple_of(BLOCK_BYTES as u64) - length + length / VISITED_PER_MOVED;
        disk.check_write(offset, length).map_err(|_| ABORT)?;
        dma.write_disk(disk, offset, length)
    }

    /// Takes one sector of ranges (ACS-2 7.10.3.2). Trimmed sectors may hold anything.
    fn trim(&self, command: &Command, disk: &mut Overlay, dma: &mut Dma<'_>) -> Result<(), Failure> {
        if (command.features, command.count) != (TRIM, 1) {
            return Err(ABORT);
        }
        let mut ranges: Sector = [0; _];
        dma.require(SECTOR_BYTES)?;
        dma.receive(&mut ranges)?;
        for range in ranges.as_chunks().0.iter().copied().map(u64::from_le_bytes) {
            let (lba, sectors) = (range % (1 << 48), range >> 48);
            if sectors != 0 {
                let (offset, length) = self.locate(lba, sectors).map_err(|_| ABORT)?;
                dma.tally.extra_bytes += BLOCK_BYTES as u64 + length / VISITED_PER_MOVED;
                disk.discard(offset, length).map_err(|_| ABORT)?;
            }
        }
        Ok(())
    }

    /// Each log has one page (ATA8-ACS, annex A).
    fn read_log(&mut self, command: &Command) -> Result<Sector, Failure> {
        let mut page: Sector = [0; _];
        match (command.lba, command.count) {
            // The version of the directory, and the length of the other log.
            (LOG_DIRECTORY, 1) => (page[0], page[2 * LOG_QUEUE_ERROR as usize]) = (1, 1),
            (LOG_QUEUE_ERROR, 1) => {
                match self.queue_error.take() {
                    Some(log) => page[..log.len()].copy_from_slice(&log),
                    None => page[0] = NOT_QUEUED,
                }
                identify::add_checksum(&mut page);
            }
            _ => return Err(ABORT),
        }
        Ok(page)
    }

    /// Offset and length, in bytes, of sectors that the disk has.
    fn locate(&self, lba: u64, sectors: u64) -> Result<(u64, u64), Failure> {
        if lba + sectors > self.sectors {
            return Err(Failure::Drive(error::ID_NOT_FOUND));
        }
        Ok((lba * SECTOR_BYTES, sectors * SECTOR_BYTES))
    }
}
