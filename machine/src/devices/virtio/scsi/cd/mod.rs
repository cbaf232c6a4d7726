//! The controller with the built-in CD drive, whose commands are those of `mmc`. There are no events: drivers ask the drive whether its
//! disc has changed.

#[cfg(test)]
mod test;

use super::{CONTROL, Config, DEVICE_ID, EVENTS, LUNS, OVERRUN, QUEUES, REPORT_LUNS, Refusal, Request, SIZES, control};
use crate::Digest;
use crate::devices::mmc::{Cdrom, Packet, Reply, replace_disc};
use crate::devices::virtio::chain::{Chain, Writer};
use crate::devices::virtio::error::QueueError;
use crate::devices::virtio::{Served, VirtioDevice};
use crate::devices::{Context, DeviceStateError, decode_state, encode_state, name_state};
use crate::disk::{Disk, DiskError, Overlay};

/// Data moves from the disc to memory in such pieces.
const PIECE_BYTES: u64 = 64 << 10;
/// Version 1: the drive, both sizes, and the digest of the disc.
const VERSION: u8 = 1;

/// The controller and its drive.
pub(crate) struct ScsiCd {
    disc: Overlay,
    drive: Cdrom,
    config: Config,
}

impl ScsiCd {
    pub(crate) fn new(disc: &Disk, counts_units: bool) -> Result<Self, DiskError> {
        Ok(ScsiCd {
            disc: Overlay::new(disc)?,
            drive: Cdrom::default(),
            config: Config::new(counts_units),
        })
    }

    fn execute(&mut self, request: &Request<'_>) -> Result<Reply, Refusal> {
        let (cdb, room) = (request.cdb?, request.room);
        let packet: Packet = std::array::from_fn(|at| cdb[at]);
        let reply = match packet[0] {
            REPORT_LUNS => Reply::Bytes(LUNS.to_vec()),
            _ => self.drive.execute(&packet, &self.disc, true).map_err(Refusal::Drive)?,
        };
        match reply {
            Reply::Disc { length, .. } if length > room => Err(Refusal::Controller(OVERRUN)),
            Reply::Bytes(bytes) => Ok(Reply::Bytes(bytes.into_iter().take(room as usize).collect())),
            reply => Ok(reply),
        }
    }

    fn request(&mut self, chain: &Chain, cx: &mut Context<'_>) -> Result<Served, QueueError> {
        let request = Request::read(&self.config, chain, cx)?;
        let result = self.execute(&request);
        let length = match &result {
            Ok(Reply::Bytes(bytes)) => bytes.len() as u64,
            Ok(Reply::Disc { length, .. }) => *length,
            Err(_) => 0,
        };
        let mut writer = request.respond(result.as_ref().err().copied(), request.room - length, cx)?;
        match result {
            Ok(Reply::Bytes(bytes)) => writer.write(cx.memory(), &bytes)?,
            Ok(Reply::Disc { offset, length }) => self.read(offset, length, &mut writer, cx)?,
            Err(_) => {}
        }
        let moved = request.response_bytes as u64 + length;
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

impl VirtioDevice for ScsiCd {
    const ID: u32 = DEVICE_ID;
    const QUEUES: &'static [u16] = QUEUES;

    fn features(&self) -> u64 {
        0
    }

    fn config(&self) -> &[u8] {
        &self.config.0
    }

    fn write_config(&mut self, offset: usize, bytes: &[u8]) -> bool {
        self.config.write(offset, bytes)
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
        match queue {
            CONTROL => control(chain, cx),
            _ => self.request(chain, cx),
        }
    }

    fn reset(&mut self) {
        self.config.set_sizes(SIZES);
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
        encode_state(VERSION, &(&self.drive, self.config.sizes(), self.disc.digest()))
    }

    fn describe(&self) -> serde_json::Value {
        let disc = blake3::Hash::from_bytes(self.disc.digest()).to_hex();
        serde_json::json!({ "drive": name_state(&self.drive), "disc": disc.as_str() })
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let (drive, sizes, disc): (Cdrom, [u8; 2], Digest) = decode_state(VERSION, saved)?;
        self.drive = drive;
        self.config.set_sizes(sizes);
        if disc != self.disc.digest() {
            self.drive.change(&self.disc); // a snapshot is from the time of another CD
        }
        Ok(())
    }
}
