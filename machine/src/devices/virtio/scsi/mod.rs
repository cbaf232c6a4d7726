//! A SCSI controller (virtio 1.2 5.6) with the built-in CD drive as LUN 0 of target 0. The drive's commands are those of `mmc`.
//!
//! A request is complete when its notification returns, so task management has nothing to do. There are no events: drivers ask the drive
//! whether its disc has changed.

#[cfg(test)]
mod test;

use super::chain::{Chain, Writer};
use super::error::QueueError;
use super::{Served, VirtioDevice};
use crate::Digest;
use crate::devices::mmc::{Cdrom, Packet, Reply, Sense, replace_disc, sense_data};
use crate::devices::{Context, DeviceStateError, decode_state, encode_state, name_state};
use crate::disk::{Disk, DiskError, Overlay};

const CONTROL: usize = 0;
const EVENTS: usize = 1;
const QUEUE_SIZE: u16 = 128;

/// `struct virtio_scsi_config` has these words, and then zeroes: one channel, one target and one LUN.
const CONFIG: [u32; 9] = [1, QUEUE_SIZE as u32 - 2, 0xffff, QUEUE_SIZE as u32, 16, 96, 32, 0, 0];
/// Where the driver may set the room for sense data, and for a command.
const SENSE_SIZE: usize = 20;
const CDB_SIZE: usize = 24;
/// What stands before these in a response, and in a request.
const RESPONSE_BYTES: usize = 12;
const REQUEST_BYTES: usize = 19;
/// The controller's own results.
const OK: u8 = 0;
const OVERRUN: u8 = 1;
const BAD_TARGET: u8 = 3;
const CHECK_CONDITION: u8 = 2;
const REPORT_LUNS: u8 = 0xa0;
/// Data moves from the disc to memory in such pieces.
const PIECE_BYTES: u64 = 64 << 10;
/// Version 1: the drive, both sizes, and the digest of the disc.
const VERSION: u8 = 1;

/// The controller and its drive.
pub(crate) struct Scsi {
    disc: Overlay,
    drive: Cdrom,
    config: Vec<u8>,
}

/// Why a request has no data.
enum Refusal {
    Controller(u8),
    Drive(Sense),
}

fn initial_config() -> Vec<u8> {
    CONFIG.map(u32::to_le_bytes).concat()
}

impl Scsi {
    pub fn new(disc: &Disk) -> Result<Self, DiskError> {
        Ok(Scsi {
            disc: Overlay::new(disc)?,
            drive: Cdrom::default(),
            config: initial_config(),
        })
    }

    /// Answers a `request` that has room for so many bytes of data.
    fn execute(&mut self, request: &[u8], room: u64) -> Result<Reply, Refusal> {
        if !matches!(request[..4], [1, 0, 0 | 0x40, 0]) {
            return Err(Refusal::Controller(BAD_TARGET));
        }
        let packet: Packet = std::array::from_fn(|at| request.get(REQUEST_BYTES + at).copied().unwrap_or(0));
        let reply = match packet[0] {
            REPORT_LUNS => Reply::Bytes([8, 0, 0, 0].map(u32::to_be_bytes).concat()),
            _ => self.drive.execute(&packet, &self.disc, true).map_err(Refusal::Drive)?,
        };
        match reply {
            Reply::Disc { length, .. } if length > room => Err(Refusal::Controller(OVERRUN)),
            Reply::Bytes(bytes) => Ok(Reply::Bytes(bytes.into_iter().take(room as usize).collect())),
            reply => Ok(reply),
        }
    }

    fn request(&mut self, chain: &Chain, cx: &mut Context<'_>) -> Result<Served, QueueError> {
        let mut request = vec![0; REQUEST_BYTES + usize::from(self.config[CDB_SIZE])];
        chain.reader().read(cx.memory(), &mut request)?;
        let mut response = vec![0; RESPONSE_BYTES + usize::from(self.config[SENSE_SIZE])];
        let room = chain
            .writable_bytes()
            .checked_sub(response.len() as u64)
            .ok_or(QueueError::Short)?;
        let result = self.execute(&request, room);
        let (length, status, own, mut sense) = match &result {
            Ok(Reply::Bytes(bytes)) => (bytes.len() as u64, 0, OK, Vec::new()),
            Ok(Reply::Disc { length, .. }) => (*length, 0, OK, Vec::new()),
            Err(Refusal::Controller(own)) => (0, 0, *own, Vec::new()),
            Err(Refusal::Drive(sense)) => (0, CHECK_CONDITION, OK, sense_data(*sense)),
        };
        sense.truncate(response.len() - RESPONSE_BYTES);
        // sense_len, residual, status_qualifier, status, response
        let lengths = [sense.len() as u32, (room - length) as u32].map(u32::to_le_bytes);
        let head = [lengths.as_flattened(), &[0, 0, status, own], &sense].concat();
        response[..head.len()].copy_from_slice(&head);
        let mut writer = chain.writer();
        writer.write(cx.memory(), &response)?;
        match result {
            Ok(Reply::Bytes(bytes)) => writer.write(cx.memory(), &bytes)?,
            Ok(Reply::Disc { offset, length }) => self.read(offset, length, &mut writer, cx)?,
            Err(_) => {}
        }
        let moved = response.len() as u64 + length;
        Ok(Served {
            written: moved as u32,
            moved,
        })
    }

    fn read(&self, offset: u64, length: u64, writer: &mut Writer<'_>, cx: &mut Context<'_>) -> Result<(), QueueError> {
        for at in (offset..offset + length).step_by(PIECE_BYTES as usize) {
            let mut piece = vec![0; PIECE_BYTES.min(offset + length - at) as usize];
            // An image may end inside its last block.
            let inside = (self.disc.bytes() - at).min(piece.len() as u64) as usize;
            self.disc
                .read(at, &mut piece[..inside])
                .expect("the drive has checked the range");
            writer.write(cx.memory(), &piece)?;
        }
        Ok(())
    }
}

impl VirtioDevice for Scsi {
    const ID: u32 = 8;
    const QUEUES: &'static [u16] = &[QUEUE_SIZE; 3];

    fn features(&self) -> u64 {
        0
    }

    fn config(&self) -> &[u8] {
        &self.config
    }

    /// Both sizes are below 256.
    fn write_config(&mut self, offset: usize, bytes: &[u8]) -> bool {
        if let (SENSE_SIZE | CDB_SIZE, Some(size)) = (offset, bytes.first()) {
            self.config[offset] = *size;
        }
        (SENSE_SIZE..CDB_SIZE + 4).contains(&offset)
    }

    fn wants(&self, queue: usize) -> bool {
        queue != EVENTS
    }

    fn serve(
        &mut self,
        queue: usize,
        chain: &Chain,
        _features: u64,
        cx: &mut Context<'_>,
    ) -> Result<Served, QueueError> {
        if queue != CONTROL {
            return self.request(chain, cx);
        }
        // Zeroes say that a function is complete, and that the drive reports no events.
        let answer = vec![0; chain.writable_bytes().min(5) as usize];
        chain.writer().write(cx.memory(), &answer)?;
        Ok(Served {
            written: answer.len() as u32,
            moved: 0,
        })
    }

    fn reset(&mut self) {
        self.config = initial_config();
    }

    fn restart(&mut self) {
        self.drive = Cdrom::default();
    }

    fn enlarge(&mut self, disk: &Disk) {
        if replace_disc(&mut self.disc, disk) {
            self.drive.change(&self.disc);
        }
    }

    fn save(&self) -> Vec<u8> {
        let sizes = [self.config[SENSE_SIZE], self.config[CDB_SIZE]];
        encode_state(VERSION, &(&self.drive, sizes, self.disc.digest()))
    }

    fn describe(&self) -> serde_json::Value {
        let disc = blake3::Hash::from_bytes(self.disc.digest()).to_hex();
        serde_json::json!({ "drive": name_state(&self.drive), "disc": disc.as_str() })
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let (drive, [sense, cdb], disc): (Cdrom, [u8; 2], Digest) = decode_state(VERSION, saved)?;
        (self.drive, self.config[SENSE_SIZE], self.config[CDB_SIZE]) = (drive, sense, cdb);
        if disc != self.disc.digest() {
            self.drive.change(&self.disc); // a snapshot is from the time of another CD
        }
        Ok(())
    }
}
