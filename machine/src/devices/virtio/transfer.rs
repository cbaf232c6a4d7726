//! Moves data between a disk and the buffers of a request.

use std::ops::Range;

use super::chain::{Reader, Writer};
use super::error::QueueError;
use crate::devices::Context;
use crate::disk::Overlay;

const PIECE_BYTES: usize = 64 * 1024;
/// What clearing costs, in bytes for each byte moved.
pub(super) const ZEROED_PER_MOVED: u64 = 16;

/// Holds a piece on its way. That is no state.
pub(super) struct Transfer(Box<[u8]>);

fn pieces(bytes: Range<u64>) -> impl Iterator<Item = (u64, usize)> {
    let end = bytes.end;
    bytes
        .step_by(PIECE_BYTES)
        .map(move |at| (at, PIECE_BYTES.min((end - at) as usize)))
}

impl Transfer {
    pub(super) fn new() -> Transfer {
        Transfer(vec![0; PIECE_BYTES].into())
    }

    /// Reads `bytes` that the `disk` has. False: it has stopped in front of a piece with a lost sector.
    pub(super) fn read(
        &mut self,
        disk: &mut Overlay,
        bytes: Range<u64>,
        to: &mut Writer<'_>,
        cx: &mut Context<'_>,
    ) -> Result<bool, QueueError> {
        for (offset, length) in pieces(bytes) {
            let piece = &mut self.0[..length];
            disk.count_read(piece);
            if !disk
                .read_unless_lost(offset, piece)
                .expect("the whole range was checked")
            {
                return Ok(false);
            }
            to.write(cx.memory(), piece)?;
        }
        Ok(true)
    }

    /// Writes `bytes` that [`Overlay::check_write`] has accepted.
    pub(super) fn write(
        &mut self,
        disk: &mut Overlay,
        bytes: Range<u64>,
        from: &mut Reader<'_>,
        cx: &mut Context<'_>,
    ) -> Result<(), QueueError> {
        for (offset, length) in pieces(bytes) {
            let piece = &mut self.0[..length];
            from.read(cx.memory(), piece)?;
            disk.count_write(piece);
            disk.write(offset, piece).expect("the disk takes all of it");
        }
        Ok(())
    }
}
