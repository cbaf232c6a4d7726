//! A SCSI controller (virtio 1.2 5.6) with one drive, as LUN 0 of target 0: the built-in CD drive, or a disk.
//! This file has what the two share.
//!
//! A request is complete when its notification returns, so task management has nothing to do.

mod cd;
mod disk;

pub(crate) use cd::ScsiCd;
pub(crate) use disk::ScsiDisk;

use super::Served;
use super::chain::{Chain, Reader, Writer};
use super::error::QueueError;
use crate::devices::Context;
use crate::devices::mmc::{Sense, sense_data};
use crate::devices::sbc::Cdb;

const DEVICE_ID: u32 = 8;
const CONTROL: usize = 0;
const EVENTS: usize = 1;
const QUEUE_SIZE: u16 = 128;
const QUEUES: &[u16] = &[QUEUE_SIZE; 3];

/// Where the driver may set the room for sense data, and for a command.
const SENSE_SIZE: usize = 20;
const CDB_SIZE: usize = 24;
/// Their values after a reset.
const SIZES: [u8; 2] = [96, 32];
/// What stands before these in a response, and in a request.
const RESPONSE_BYTES: usize = 12;
const REQUEST_BYTES: usize = 19;
/// The controller's own results.
const OK: u8 = 0;
const OVERRUN: u8 = 1;
const BAD_TARGET: u8 = 3;
const CHECK_CONDITION: u8 = 2;
const REPORT_LUNS: u8 = 0xa0;
/// Its answer: LUN 0.
const LUNS: [u8; 16] = [0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

/// `struct virtio_scsi_config`.
struct Config(Vec<u8>);

/// Why a request has no data.
#[derive(Clone, Copy)]
enum Refusal {
    Controller(u8),
    Drive(Sense),
}

/// A request from the third queue.
struct Request<'a> {
    chain: &'a Chain,
    /// `Err`: it is for another target or LUN.
    cdb: Result<Cdb, Refusal>,
    /// The data that follows the command, and its length.
    data: Reader<'a>,
    data_bytes: u64,
    response_bytes: usize,
    /// For data behind the response.
    room: u64,
}

impl Config {
    /// Windows' driver takes the highest target and LUN for their numbers. So both are 1 where the controller `counts_units`.
    fn new(counts_units: bool) -> Config {
        let (slots, highest, [sense, cdb]) = (u32::from(QUEUE_SIZE), u32::from(counts_units), SIZES.map(u32::from));
        let words = [1, slots - 2, 0xffff, slots, 16, sense, cdb, highest << 16, highest];
        Config(words.map(u32::to_le_bytes).concat())
    }

    /// Both sizes are below 256.
    fn write(&mut self, offset: usize, bytes: &[u8]) -> bool {
        if let (SENSE_SIZE | CDB_SIZE, Some(size)) = (offset, bytes.first()) {
            self.0[offset] = *size;
        }
        (SENSE_SIZE..CDB_SIZE + 4).contains(&offset)
    }

    /// All of its state.
    fn sizes(&self) -> [u8; 2] {
        [self.0[SENSE_SIZE], self.0[CDB_SIZE]]
    }

    fn set_sizes(&mut self, sizes: [u8; 2]) {
        [self.0[SENSE_SIZE], self.0[CDB_SIZE]] = sizes;
    }
}

impl<'a> Request<'a> {
    fn read(config: &Config, chain: &'a Chain, cx: &mut Context<'_>) -> Result<Request<'a>, QueueError> {
        let [sense_bytes, cdb_bytes] = config.sizes().map(usize::from);
        let (mut head, mut data) = (vec![0; REQUEST_BYTES + cdb_bytes], chain.reader());
        data.read(cx.memory(), &mut head)?;
        let response_bytes = RESPONSE_BYTES + sense_bytes;
        let room = chain.writable_bytes().checked_sub(response_bytes as u64);
        let cdb = match head[..4] {
            [1, 0, 0 | 0x40, 0] => Ok(std::array::from_fn(|at| {
                head.get(REQUEST_BYTES + at).copied().unwrap_or(0)
            })),
            _ => Err(Refusal::Controller(BAD_TARGET)),
        };
        Ok(Request {
            chain,
            cdb,
            data,
            data_bytes: chain.readable_bytes() - head.len() as u64,
            response_bytes,
            room: room.ok_or(QueueError::Short)?,
        })
    }

    /// Writes the response: the `refusal`, if any, and how many bytes of the buffers were `unused`. Data goes to the writer.
    fn respond(&self, refusal: Option<Refusal>, unused: u64, cx: &mut Context<'_>) -> Result<Writer<'a>, QueueError> {
        let (status, own, mut sense) = match refusal {
            None => (0, OK, Vec::new()),
            Some(Refusal::Controller(own)) => (0, own, Vec::new()),
            Some(Refusal::Drive(sense)) => (CHECK_CONDITION, OK, sense_data(sense)),
        };
        sense.truncate(self.response_bytes - RESPONSE_BYTES);
        // sense_len, residual, status_qualifier, status, response
        let lengths = [sense.len() as u32, unused as u32].map(u32::to_le_bytes);
        let mut response = [lengths.as_flattened(), &[0, 0, status, own], &sense].concat();
        response.resize(self.response_bytes, 0);
        let mut writer = self.chain.writer();
        writer.write(cx.memory(), &response)?;
        Ok(writer)
    }
}

/// Serves the first queue. Zeroes say that a function is complete, and that the drive reports no events.
fn control(chain: &Chain, cx: &mut Context<'_>) -> Result<Served, QueueError> {
    fill(chain, &[0; 5], cx)
}

/// Writes as much of the `answer` as the `chain` has room for.
fn fill(chain: &Chain, answer: &[u8], cx: &mut Context<'_>) -> Result<Served, QueueError> {
    let answer = &answer[..chain.writable_bytes().min(answer.len() as u64) as usize];
    chain.writer().write(cx.memory(), answer)?;
    Ok(Served {
        written: answer.len() as u32,
        moved: 0,
    })
}
