//! The switch port in front of a NIC. Committed frames wait here until the NIC has room, and a bridged guest's stations are learned.
//!
//! Frames go on only when an entry begins, like all inputs. The edges see how full the port is, and let less in.

use std::collections::VecDeque;

use machine::{Activity, Machine};
use nat::stations::Stations;
use serde::{Deserialize, Serialize};

/// The edges let nothing in while so many frames or bytes wait. The port holds some times that: other frames are under way then.
const PRESSURE_FRAMES: usize = 8192;
const PRESSURE_BYTES: u64 = 4 << 20;
const FRAMES_MAX: usize = 4 * PRESSURE_FRAMES;
const BYTES_MAX: u64 = 4 * PRESSURE_BYTES;

/// What a port needs of the NIC behind it.
pub(super) trait Nic {
    /// How many of these frames it takes now. `None`: its machine is off.
    fn room_for<'a>(&self, frames: impl Iterator<Item = &'a [u8]>) -> Option<usize>;
}

impl Nic for (&Machine, u8) {
    fn room_for<'a>(&self, frames: impl Iterator<Item = &'a [u8]>) -> Option<usize> {
        (self.0.activity() != Activity::Stopped).then(|| self.0.room_for(self.1, frames))
    }
}

/// See the module's documentation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    waiting: VecDeque<Vec<u8>>,
    waiting_bytes: u64,
    /// Frames that found the port full, and the machine off.
    lost: [u64; 2],
    /// Those of a translated NIC stay empty.
    pub(super) stations: Stations,
}

impl Port {
    /// The reasons of [`Port::lost`].
    pub const LOSSES: [&str; 2] = ["port-full", "guest-off"];

    /// How many frames it has lost for each reason.
    #[must_use]
    pub fn lost(&self) -> [u64; 2] {
        self.lost
    }

    /// What a switch knows of the guest.
    #[must_use]
    pub fn stations(&self) -> &Stations {
        &self.stations
    }

    /// How much more the edges should let in, in thousandths.
    #[must_use]
    pub fn left_permille(&self) -> u32 {
        let by_frames = (1000 * self.waiting.len() / PRESSURE_FRAMES) as u64;
        let used = by_frames.max(1000 * self.waiting_bytes / PRESSURE_BYTES);
        1000 - used.min(1000) as u32
    }

    /// Takes the `new` frames of an entry, and returns those that the `nic` gets in it, in order.
    pub(super) fn pass(&mut self, new: Vec<Vec<u8>>, nic: &impl Nic) -> Vec<Vec<u8>> {
        if new.is_empty() && self.waiting.is_empty() {
            return new;
        }
        let room = nic.room_for(self.waiting.iter().chain(&new).map(Vec::as_slice));
        let Some(room) = room else {
            self.lost[1] = self.lost[1].saturating_add((self.waiting.len() + new.len()) as u64);
            (self.waiting, self.waiting_bytes) = (VecDeque::new(), 0);
            return Vec::new();
        };
        let mut passed: Vec<Vec<u8>> = self.waiting.drain(..room.min(self.waiting.len())).collect();
        self.waiting_bytes -= passed.iter().map(|frame| frame.len() as u64).sum::<u64>();
        let mut new = new.into_iter();
        passed.extend(new.by_ref().take(room - passed.len()));
        for frame in new {
            if self.waiting.len() < FRAMES_MAX && self.waiting_bytes + frame.len() as u64 <= BYTES_MAX {
                self.waiting_bytes += frame.len() as u64;
                self.waiting.push_back(frame);
            } else {
                self.lost[0] = self.lost[0].saturating_add(1);
            }
        }
        passed
    }

    /// Whether the next entry would give the `nic` a frame that waits.
    pub(super) fn can_pass(&self, nic: &impl Nic) -> bool {
        let first = self.waiting.front().map(Vec::as_slice);
        first.is_some() && nic.room_for(first.into_iter()) != Some(0)
    }

    /// Whether a port can be in this state.
    pub(super) fn is_sound(&self) -> bool {
        let bytes: u64 = self.waiting.iter().map(|frame| frame.len() as u64).sum();
        bytes == self.waiting_bytes
            && bytes <= BYTES_MAX
            && self.waiting.len() <= FRAMES_MAX
            && self.stations.is_sound()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    impl Nic for Option<usize> {
        fn room_for<'a>(&self, frames: impl Iterator<Item = &'a [u8]>) -> Option<usize> {
            self.map(|room| frames.take(room).count())
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn every_frame_is_passed_in_order_or_waits_or_is_counted(
            entries in proptest::collection::vec(
                (0..12_000_u64, prop_oneof![Just(8), Just(1514)], proptest::option::weighted(0.9, 0..9000_usize)),
                1..12,
            ),
        ) {
            let (mut port, mut offered, mut passed) = (Port::default(), 0, Vec::new());
            for (count, bytes, room) in entries {
                let frame = |number: u64| [&number.to_be_bytes()[..], &vec![0; bytes - 8]].concat();
                let had_room = port.left_permille() > 0 && count <= 4096;
                let (full, frames) = (port.lost[0], port.pass((offered..offered + count).map(frame).collect(), &room));
                passed.extend(frames.iter().map(|frame| frame[..8].to_vec()));
                offered += count;
                prop_assert!(port.is_sound() && (!had_room || port.lost[0] == full));
                let accounted = (passed.len() + port.waiting.len()) as u64 + port.lost.iter().sum::<u64>();
                prop_assert_eq!(accounted, offered);
            }
            prop_assert!(passed.is_sorted());
        }
    }
}
