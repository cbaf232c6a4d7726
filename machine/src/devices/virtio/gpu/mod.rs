//! The GPU device (virtio 1.2 5.7) without 3D: one screen and a cursor. `resources` has what commands do.
//!
//! The device keeps no copy of the pixels: it shows a resource from its backing in guest memory. A copy would cost every node time,
//! and would be in every checkpoint, also while nobody looks. So a transfer does nothing, and one that would move pixels to another
//! place is refused. A picture may show what the driver has drawn but not yet flushed, as a real screen does.

mod resources;

use super::chain::{Chain, Reader};
use super::error::QueueError;
use super::{Served, VirtioDevice};
use crate::cpu::GuestMemory;
use crate::devices::{Context, DeviceStateError, decode_state, encode_state};
use crate::screen::Scanout;
use resources::{EXTENTS_MAX, Refused, Resources};

const STATE_VERSION: u8 = 1;
/// No events, one scanout, no capability sets (5.7.4).
const CONFIG: [u8; 16] = [0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0];
/// Where a driver clears events.
const EVENTS_CLEAR: usize = 4;

/// Commands and answers (5.7.6.7).
const GET_DISPLAY_INFO: u32 = 0x100;
const RESOURCE_CREATE_2D: u32 = 0x101;
const RESOURCE_UNREF: u32 = 0x102;
const SET_SCANOUT: u32 = 0x103;
const RESOURCE_FLUSH: u32 = 0x104;
const TRANSFER_TO_HOST_2D: u32 = 0x105;
const RESOURCE_ATTACH_BACKING: u32 = 0x106;
const RESOURCE_DETACH_BACKING: u32 = 0x107;
const UPDATE_CURSOR: u32 = 0x300;
const MOVE_CURSOR: u32 = 0x301;
const OK_NODATA: u32 = 0x1100;
const OK_DISPLAY_INFO: u32 = 0x1101;
const FLAG_FENCE: u32 = 1;
/// The header and 16 screens have six words each.
const DISPLAY_INFO_WORDS: usize = 6 + 16 * 6;
/// What a command costs, and each read of its words, in bytes moved.
const COMMAND_COST: u64 = 8192;
const READ_COST: u64 = 256;

/// A GPU.
#[derive(Debug)]
pub struct Gpu {
    /// Width and height that its screen prefers.
    size: [u16; 2],
    resources: Resources,
}

/// A command, as far as it was read.
struct Request<'a> {
    reader: Reader<'a>,
    memory: &'a dyn GuestMemory,
    reads: u64,
}

impl Request<'_> {
    fn words<const N: usize>(&mut self) -> Result<[u32; N], QueueError> {
        let mut words = [[0; 4]; N];
        self.reads += 1;
        self.reader.read(self.memory, words.as_flattened_mut())?;
        Ok(words.map(u32::from_le_bytes))
    }
}

fn joined(low: u32, high: u32) -> u64 {
    u64::from(high) << 32 | u64::from(low)
}

impl Gpu {
    /// A GPU whose screen prefers this size, in pixels.
    pub fn new(width: u16, height: u16) -> Self {
        Gpu {
            size: [width, height],
            resources: Resources::default(),
        }
    }

    /// Reads the rest of a command, and carries it out (5.7.6.8, 5.7.6.10).
    fn obey(&mut self, command: u32, request: &mut Request<'_>) -> Result<(), Refused> {
        let resources = &mut self.resources;
        match command {
            GET_DISPLAY_INFO => Ok(()),
            RESOURCE_CREATE_2D => {
                let [id, format, width, height] = request.words()?;
                resources.create(id, format, width, height)
            }
            RESOURCE_UNREF => resources.remove(request.words::<1>()?[0]),
            SET_SCANOUT => match request.words::<6>()? {
                [area @ .., 0, id] => resources.show(id, area),
                _ => Err(Refused::Scanout),
            },
            RESOURCE_FLUSH => resources.flush(request.words::<5>()?[4]),
            TRANSFER_TO_HOST_2D => {
                let [area @ .., low, high, id] = request.words::<7>()?;
                resources.transfer(id, area, joined(low, high))
            }
            RESOURCE_ATTACH_BACKING => {
                let [id, count] = request.words()?;
                if count as usize > EXTENTS_MAX {
                    return Err(Refused::Memory);
                }
                let piece = |_| request.words().map(|[low, high, bytes, _]| (joined(low, high), bytes));
                resources.attach(id, &(0..count).map(piece).collect::<Result<Vec<_>, _>>()?)
            }
            RESOURCE_DETACH_BACKING => resources.detach(request.words::<1>()?[0]),
            UPDATE_CURSOR | MOVE_CURSOR => match request.words::<5>()? {
                [0, x, y, _, id] => {
                    resources.set_cursor((command == UPDATE_CURSOR).then_some(id), [x as i32, y as i32])
                }
                _ => Err(Refused::Scanout),
            },
            _ => Err(Refused::Other),
        }
    }
}

impl From<QueueError> for Refused {
    fn from(_: QueueError) -> Refused {
        Refused::Parameter
    }
}

impl VirtioDevice for Gpu {
    const ID: u32 = 16;
    const QUEUES: &'static [u16] = &[256, 16];

    fn features(&self) -> u64 {
        0
    }

    fn config(&self) -> &[u8] {
        &CONFIG
    }

    fn write_config(&mut self, offset: usize, _bytes: &[u8]) -> bool {
        offset == EVENTS_CLEAR
    }

    fn serve(
        &mut self,
        _queue: usize,
        chain: &Chain,
        _features: u64,
        cx: &mut Context<'_>,
    ) -> Result<Served, QueueError> {
        let mut request = Request {
            reader: chain.reader(),
            memory: cx.memory(),
            reads: 0,
        };
        let [command, flags, fence_low, fence_high, context, _] = request.words()?;
        let mut answer = vec![OK_NODATA, flags & FLAG_FENCE, fence_low, fence_high, context, 0];
        if let Err(refused) = self.obey(command, &mut request) {
            answer[0] = refused as u32;
        } else if command == GET_DISPLAY_INFO {
            answer[0] = OK_DISPLAY_INFO;
            answer.extend([0, 0, self.size[0], self.size[1], 1].map(u32::from));
            answer.resize(DISPLAY_INFO_WORDS, 0);
        }
        let moved = COMMAND_COST + request.reads * READ_COST;
        // Linux leaves no room for an answer about the cursor.
        let answer = answer.into_iter().flat_map(u32::to_le_bytes);
        let answer: Vec<u8> = answer.take(chain.writable_bytes() as usize).collect();
        chain.writer().write(cx.memory(), &answer)?;
        Ok(Served {
            written: answer.len() as u32,
            moved,
        })
    }

    fn scanout(&self) -> Option<Scanout<'_>> {
        Some(self.resources.scanout(self.size))
    }

    fn reset(&mut self) {
        self.resources.clear();
    }

    fn save(&self) -> Vec<u8> {
        encode_state(STATE_VERSION, &self.resources)
    }

    fn describe(&self) -> serde_json::Value {
        self.resources.describe()
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let resources: Resources = decode_state(STATE_VERSION, saved)?;
        if !resources.are_possible() {
            return Err(DeviceStateError::Impossible("the GPU's resources are invalid".into()));
        }
        self.resources = resources;
        Ok(())
    }
}

#[cfg(test)]
mod test;
