//! The controller with a disk, whose commands are those of `sbc`. An event tells the driver when the disk has grown.

#[cfg(test)]
mod test;

use super::{
    CONTROL, Config, DEVICE_ID, EVENTS, LUNS, OVERRUN, QUEUES, REPORT_LUNS, Refusal, Request, SIZES, control, fill,
};
use crate::Digest;
use crate::devices::sbc::{self, Action, CAPACITY_CHANGED, NO_SPACE, UNMAP_LIST_BYTES, UNREADABLE};
use crate::devices::virtio::chain::Chain;
use crate::devices::virtio::error::QueueError;
use crate::devices::virtio::transfer::{Transfer, ZEROED_PER_MOVED};
use crate::devices::virtio::{Served, VirtioDevice};
use crate::devices::{Context, DeviceStateError, decode_state, encode_state};
use crate::disk::{BLOCK_BYTES, Disk, DiskError, Overlay};

/// VIRTIO_SCSI_F_HOTPLUG. Without it, Linux gives no buffers for events.
const FEATURE_HOTPLUG: u64 = 1 << 1;
/// VIRTIO_SCSI_F_CHANGE, and its event for LUN 0 of target 0.
const FEATURE_CHANGE: u64 = 1 << 2;
const GROWTH: [u8; 16] = [
    3,
    0,
    0,
    0,
    1,
    0,
    0,
    0,
    0,
    0,
    0,
    0,
    CAPACITY_CHANGED[1],
    CAPACITY_CHANGED[2],
    0,
    0,
];
/// Version 1: both sizes, whether the disk has grown, and its digest.
const VERSION: u8 = 1;

/// The controller and its disk.
pub(crate) struct ScsiDisk {
    overlay: Overlay,
    serial: String,
    config: Config,
    /// The driver has not been told yet.
    has_grown: bool,
    transfer: Transfer,
}

/// How a command has ended.
#[derive(Default)]
struct Outcome {
    refusal: Option<Refusal>,
    /// Bytes of data that went to the driver, and that came from it.
    sent: u64,
    taken: u64,
    /// What it costs, in bytes moved.
    work: u64,
}

impl Outcome {
    fn refused(refusal: Refusal, work: u64) -> Outcome {
        Outcome {
            refusal: Some(refusal),
            work,
            ..Outcome::default()
        }
    }
}

impl ScsiDisk {
    pub(crate) fn new(disk: &Disk, serial: String) -> Result<Self, DiskError> {
        Ok(ScsiDisk {
            overlay: Overlay::new(disk)?,
            serial,
            config: Config::new(true),
            has_grown: false,
            transfer: Transfer::new(),
        })
    }

    /// What the `request` asks for, if its buffers are long enough.
    fn decode(&self, request: &Request<'_>) -> Result<Action, Refusal> {
        let cdb = request.cdb?;
        let action = match cdb[0] {
            REPORT_LUNS => Action::Answer(LUNS.to_vec()),
            _ => sbc::decode(&cdb, &self.overlay, &self.serial).map_err(Refusal::Drive)?,
        };
        let fits = match &action {
            Action::Answer(_) => true,
            Action::Read(bytes) => bytes.end - bytes.start <= request.room,
            Action::Write(bytes) => bytes.end - bytes.start <= request.data_bytes,
            Action::Unmap => UNMAP_LIST_BYTES as u64 <= request.data_bytes,
        };
        fits.then_some(action).ok_or(Refusal::Controller(OVERRUN))
    }

    fn execute(&mut self, request: &mut Request<'_>, cx: &mut Context<'_>) -> Result<Outcome, QueueError> {
        let (mut writer, mut done) = (request.chain.writer(), Outcome::default());
        writer.skip(request.response_bytes as u64)?;
        match self.decode(request) {
            Err(refusal) => done.refusal = Some(refusal),
            Ok(Action::Answer(bytes)) => {
                done.sent = request.room.min(bytes.len() as u64);
                writer.write(cx.memory(), &bytes[..done.sent as usize])?;
            }
            Ok(Action::Read(bytes)) => {
                let length = bytes.end - bytes.start;
                if !self.transfer.read(&mut self.overlay, bytes, &mut writer, cx)? {
                    return Ok(Outcome::refused(Refusal::Drive(UNREADABLE), length));
                }
                (done.sent, done.work) = (length, length);
            }
            Ok(Action::Write(bytes)) => {
                let length = bytes.end - bytes.start;
                // A part of a block costs as much as the whole.
                let work = length.next_multiple_of(BLOCK_BYTES as u64);
                if self.overlay.check_write(bytes.start, length).is_err() {
                    return Ok(Outcome::refused(Refusal::Drive(NO_SPACE), work / ZEROED_PER_MOVED));
                }
                self.transfer.write(&mut self.overlay, bytes, &mut request.data, cx)?;
                (done.taken, done.work) = (length, work);
            }
            Ok(Action::Unmap) => {
                let mut list = [0; UNMAP_LIST_BYTES];
                request.data.read(cx.memory(), &mut list)?;
                done.taken = list.len() as u64;
                let discarded = sbc::unmapped(&list, &self.overlay).and_then(|bytes| {
                    done.work = (bytes.end - bytes.start) / ZEROED_PER_MOVED;
                    self.overlay
                        .discard(bytes.start, bytes.end - bytes.start)
                        .or(Err(NO_SPACE))
                });
                done.refusal = discarded.err().map(Refusal::Drive);
            }
        }
        Ok(done)
    }

    fn request(&mut self, chain: &Chain, cx: &mut Context<'_>) -> Result<Served, QueueError> {
        let mut request = Request::read(&self.config, chain, cx)?;
        let done = self.execute(&mut request, cx)?;
        let unused = request.room - done.sent + request.data_bytes - done.taken;
        request.respond(done.refusal, unused, cx)?;
        let response_bytes = request.response_bytes as u64;
        Ok(Served {
            written: (response_bytes + done.sent) as u32,
            moved: response_bytes + done.work,
        })
    }
}

impl VirtioDevice for ScsiDisk {
    const ID: u32 = DEVICE_ID;
    const QUEUES: &'static [u16] = QUEUES;

    fn features(&self) -> u64 {
        FEATURE_HOTPLUG | FEATURE_CHANGE
    }

    fn config(&self) -> &[u8] {
        &self.config.0
    }

    fn write_config(&mut self, offset: usize, bytes: &[u8]) -> bool {
        self.config.write(offset, bytes)
    }

    fn has_news(&self, queue: usize) -> bool {
        queue == EVENTS && self.has_grown
    }

    fn wants(&self, queue: usize) -> bool {
        queue != EVENTS || self.has_grown
    }

    fn serve(
        &mut self,
        queue: usize,
        chain: &Chain,
        features: u64,
        cx: &mut Context<'_>,
    ) -> Result<Served, QueueError> {
        match queue {
            CONTROL => control(chain, cx),
            EVENTS => {
                self.has_grown = false;
                // Zeroes say that there is no event.
                fill(
                    chain,
                    if features & FEATURE_CHANGE != 0 {
                        &GROWTH
                    } else {
                        &[0; 16]
                    },
                    cx,
                )
            }
            _ => self.request(chain, cx),
        }
    }

    fn reset(&mut self) {
        self.config.set_sizes(SIZES);
        self.has_grown = false;
    }

    fn disk(&self) -> Option<&Overlay> {
        Some(&self.overlay)
    }

    fn disk_mut(&mut self) -> Option<&mut Overlay> {
        Some(&mut self.overlay)
    }

    fn enlarge(&mut self, disk: &Disk) {
        self.has_grown |= disk.image.bytes() != self.overlay.bytes();
        self.overlay.enlarge(disk);
    }

    fn save(&self) -> Vec<u8> {
        encode_state(VERSION, &(self.config.sizes(), self.has_grown, self.overlay.digest()))
    }

    fn describe(&self) -> serde_json::Value {
        let disk = blake3::Hash::from_bytes(self.overlay.digest()).to_hex();
        serde_json::json!({ "has_grown": self.has_grown, "disk": disk.as_str() })
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let (sizes, has_grown, disk): ([u8; 2], bool, Digest) = decode_state(VERSION, saved)?;
        if disk != self.overlay.digest() {
            return Err(DeviceStateError::Impossible(
                "the disk's contents differ from the saved ones".into(),
            ));
        }
        self.config.set_sizes(sizes);
        self.has_grown = has_grown;
        Ok(())
    }
}
