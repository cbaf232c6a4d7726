//! A command slot in guest memory: its header, its table, and the regions that hold its data (AHCI 4.2.2, 4.2.3).

use super::fis;
use crate::cpu::{GuestMemory, NoMemory};
use crate::devices::mmc::Packet;
use crate::disk::Overlay;
use std::ops::Range;

const HEADER_BYTES: usize = 32;
/// PRDBC in the header.
const BYTE_COUNT_OFFSET: u64 = 4;
const CLEAR_BUSY: u32 = 1 << 10;
const TABLE_ALIGNMENT: u64 = 128;
const PACKET_OFFSET: u64 = 0x40;
const REGIONS_OFFSET: u64 = 0x80;
const DESCRIPTOR_BYTES: usize = 16;
const REGION_BYTES_MAX: u32 = 4 << 20;
const REGION_INTERRUPTS: u32 = 1 << 31;
/// Data moves between disk and memory in such pieces.
const PIECE_BYTES: u64 = 64 * 1024;

/// Why a command ends early.
pub(super) enum Failure {
    /// The drive refuses it, with this error register.
    Drive(u8),
    /// The driver named an address without memory.
    Bus(NoMemory),
}

impl From<NoMemory> for Failure {
    fn from(error: NoMemory) -> Self {
        Failure::Bus(error)
    }
}

/// What the driver put into a slot.
#[derive(Default)]
pub(super) struct Slot {
    pub fis: [u8; fis::BYTES],
    pub packet: Packet,
    /// The slot is done when its FIS is sent: the driver expects no answer.
    pub clears_busy: bool,
}

/// What is left of a physical region.
struct Region {
    address: u64,
    bytes: u32,
    interrupts: bool,
}

/// The memory accesses of one command.
pub(super) struct Dma<'a> {
    memory: &'a mut dyn GuestMemory,
    header: u64,
    /// The next one is the last.
    regions: Vec<Region>,
    pub tally: Tally,
}

/// What a command has done, whether or not it succeeded.
#[derive(Default)]
pub(super) struct Tally {
    pub moved_bytes: u32,
    /// Other work, as the bytes that could be moved in its time.
    pub extra_bytes: u64,
    pub descriptors: usize,
    /// The regions were too short.
    pub overflowed: bool,
    /// A region that asks for an interrupt was used up.
    pub interrupts: bool,
}

impl<'a> Dma<'a> {
    /// For slot `number` of the command list at `list`, which is aligned to its length.
    pub(super) fn new(memory: &'a mut dyn GuestMemory, list: u64, number: u32) -> Self {
        Dma {
            memory,
            header: list + u64::from(number) * HEADER_BYTES as u64,
            regions: Vec::new(),
            tally: Tally::default(),
        }
    }

    /// Reads the command and its list of regions.
    pub(super) fn fetch(&mut self) -> Result<Slot, NoMemory> {
        let mut header = [0; HEADER_BYTES];
        self.memory.read_memory(self.header, &mut header)?;
        let table = address(&header, 2) & !(TABLE_ALIGNMENT - 1);
        let mut slot = Slot {
            clears_busy: word(&header, 0) & CLEAR_BUSY != 0,
            ..Slot::default()
        };
        self.memory.read_memory(table, &mut slot.fis)?;
        self.memory.read_memory(table + PACKET_OFFSET, &mut slot.packet)?;
        self.tally.descriptors = (word(&header, 0) >> 16) as usize;
        for index in (0..self.tally.descriptors).rev() {
            let mut descriptor = [0; DESCRIPTOR_BYTES];
            let offset = REGIONS_OFFSET + (index * DESCRIPTOR_BYTES) as u64;
            self.memory.read_memory(table.saturating_add(offset), &mut descriptor)?;
            self.regions.push(Region {
                address: address(&descriptor, 0),
                bytes: word(&descriptor, 3) % REGION_BYTES_MAX + 1,
                interrupts: word(&descriptor, 3) & REGION_INTERRUPTS != 0,
            });
        }
        Ok(slot)
    }

    /// Tells the driver how many bytes were moved.
    pub(super) fn finish(&mut self) -> Result<(), NoMemory> {
        let count = self.tally.moved_bytes.to_le_bytes();
        self.memory.write_memory(self.header + BYTE_COUNT_OFFSET, &count)
    }

    /// Aborts the command unless the regions hold `bytes`: half a transfer must not pass for a whole one.
    pub(super) fn require(&mut self, bytes: u64) -> Result<(), Failure> {
        if self.regions.iter().map(|region| u64::from(region.bytes)).sum::<u64>() < bytes {
            self.tally.overflowed = true;
            return Err(Failure::Drive(fis::error::ABORTED));
        }
        Ok(())
    }

    /// Gives `bytes` to the driver, as far as they fit.
    pub(super) fn send(&mut self, bytes: &[u8]) -> Result<(), NoMemory> {
        self.walk(bytes.len(), |memory, address, part| {
            memory.write_memory(address, &bytes[part])
        })
    }

    /// Takes `bytes` from the driver, as far as it has any.
    pub(super) fn receive(&mut self, bytes: &mut [u8]) -> Result<(), NoMemory> {
        self.walk(bytes.len(), |memory, address, part| {
            memory.read_memory(address, &mut bytes[part])
        })
    }

    /// Gives a range of the disk to the driver. The caller has checked it.
    pub(crate) fn read_disk(&mut self, disk: &Overlay, offset: u64, length: u64) -> Result<(), Failure> {
        self.in_pieces(length, |dma, start, piece| {
            disk.count_read(piece);
            match disk
                .read_unless_lost(offset + start, piece)
                .expect("the range was checked")
            {
                true => Ok(dma.send(piece)?),
                false => Err(Failure::Drive(fis::error::UNCORRECTABLE)),
            }
        })
    }

    /// Fills a range of the disk with the driver's data. The caller has checked that the disk takes it.
    pub(super) fn write_disk(&mut self, disk: &mut Overlay, offset: u64, length: u64) -> Result<(), Failure> {
        self.in_pieces(length, |dma, start, piece| {
            dma.receive(piece)?;
            disk.count_write(piece);
            disk.write(offset + start, piece).expect("the write was checked");
            Ok(())
        })
    }

    fn in_pieces(
        &mut self,
        length: u64,
        mut copy: impl FnMut(&mut Self, u64, &mut [u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.require(length)?;
        let mut buffer = vec![0; length.min(PIECE_BYTES) as usize];
        for start in (0..length).step_by(PIECE_BYTES as usize) {
            let piece = &mut buffer[..(length - start).min(PIECE_BYTES) as usize];
            copy(self, start, piece).inspect_err(|_| self.tally.extra_bytes += PIECE_BYTES)?;
        }
        Ok(())
    }

    /// Uses up `length` bytes of the regions. `copy` gets each address, and which of these bytes belong there.
    fn walk(
        &mut self,
        length: usize,
        mut copy: impl FnMut(&mut dyn GuestMemory, u64, Range<usize>) -> Result<(), NoMemory>,
    ) -> Result<(), NoMemory> {
        let mut done = 0;
        while done < length {
            let Some(region) = self.regions.last_mut() else {
                self.tally.overflowed = true;
                break;
            };
            let part = (length - done).min(region.bytes as usize);
            copy(self.memory, region.address, done..done + part)?;
            done += part;
            self.tally.moved_bytes += part as u32;
            region.address = region.address.saturating_add(part as u64);
            region.bytes -= part as u32;
            if region.bytes == 0 {
                self.tally.interrupts |= region.interrupts;
                self.regions.pop();
            }
        }
        Ok(())
    }
}

fn word(bytes: &[u8], index: usize) -> u32 {
    u32::from_le_bytes(bytes.as_chunks().0[index])
}

fn address(bytes: &[u8], index: usize) -> u64 {
    u64::from(word(bytes, index)) | u64::from(word(bytes, index + 1)) << 32
}
