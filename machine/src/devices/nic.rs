//! What all NICs tell about their queues: how many frames they have room for, and which ones they have lost.

use std::collections::VecDeque;

use super::tso::{LargeSegment, Mtu};

/// Why a NIC has lost a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// No driver used the NIC, or it was reset while the frame waited.
    Down,
    /// Too many frames waited.
    Full,
    /// The driver has not asked for frames to that address.
    Filtered,
    /// The frame did not fit the NIC, or the driver's buffer.
    Unfit,
    /// The driver handed over a frame that cannot be sent.
    Unsendable,
}

impl Loss {
    /// In the order of [`Losses`].
    pub const ALL: [Loss; 5] = [Loss::Down, Loss::Full, Loss::Filtered, Loss::Unfit, Loss::Unsendable];

    /// As a reason for a drop.
    pub fn name(self) -> &'static str {
        ["nic-down", "nic-full", "nic-filter", "nic-buffer", "nic-unsendable"][self as usize]
    }
}

/// How many frames were lost for each reason. Only the difference of two readings means anything: not all of it is saved.
pub type Losses = [u64; Loss::ALL.len()];

/// The frames that are offered to a NIC, in order.
pub type Offered<'a, 'b> = &'a mut dyn Iterator<Item = &'b [u8]>;

/// A NIC's queue of frames that wait for the driver.
pub(crate) struct Queue<'a> {
    pub waiting: &'a VecDeque<Vec<u8>>,
    pub frames_max: usize,
    pub bytes_max: usize,
    pub mtu: Mtu,
}

impl Queue<'_> {
    /// How many of the frames it has room for, even if the driver takes none. An empty queue takes the first one, whatever comes of it.
    pub(crate) fn room_for(&self, frames: Offered<'_, '_>, is_cut: impl Fn(&LargeSegment) -> bool) -> usize {
        let (mut count, mut bytes) = (self.waiting.len(), self.waiting.iter().map(Vec::len).sum::<usize>());
        let fits = |frame: &&[u8]| {
            let is_first = count == 0;
            let cut = self.mtu.large_segment(frame).filter(&is_cut);
            let parts = cut.map_or(1, |it| (frame.len() - it.payload_at).div_ceil(it.part_bytes.into()));
            count += parts;
            bytes += frame.len() + cut.map_or(0, |it| (parts - 1) * it.payload_at);
            is_first || count <= self.frames_max && bytes <= self.bytes_max
        };
        frames.take_while(fits).count()
    }
}
