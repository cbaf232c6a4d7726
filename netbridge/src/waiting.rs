//! Frames that the edge cannot judge yet.
//!
//! The answer to the guest's question may arrive at a node that has not executed the question yet. There it looks like any packet
//! to a closed port. So all such frames wait here, outside the log, until the node's view has changed for them, or until the node
//! has caught up with the moment of their arrival. When there is no room, the source with the most frames gives one up.
//!
//! Invariant: `by_part` and `by_source` each hold every key of `frames` once, `due` holds some, and `bytes` is the sum of the frames.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, Hash, RandomState};

/// What a node that lags by a second gets at most of its default rate, in frames and in bytes.
const FRAMES_MAX: usize = 16_384;
const BYTES_MAX: usize = 16 << 20;
/// Sources are told apart by a hash of so many values.
const SOURCES: usize = 64;

#[derive(Debug)]
struct Held {
    frame: Vec<u8>,
    at_ns: u64,
    part: usize,
    source: usize,
}

/// Why a frame is looked at again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// Its part of the view has changed. It may go on waiting.
    Changed,
    /// It has waited long enough: this judgement is final.
    Last,
    /// It must make room.
    Displaced,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Waiting {
    /// In the order of their arrival.
    frames: BTreeMap<u64, Held>,
    by_part: BTreeSet<(usize, u64)>,
    by_source: [BTreeSet<u64>; SOURCES],
    due: BTreeSet<u64>,
    hasher: RandomState,
    next: u64,
    bytes: usize,
    /// Frames that came before this have waited long enough.
    horizon_ns: u64,
}

impl Default for Waiting {
    fn default() -> Self {
        Waiting {
            frames: BTreeMap::new(),
            by_part: BTreeSet::new(),
            by_source: std::array::from_fn(|_| BTreeSet::new()),
            due: BTreeSet::new(),
            hasher: RandomState::new(),
            next: 0,
            bytes: 0,
            horizon_ns: 0,
        }
    }
}

impl Waiting {
    /// Keeps a frame that came from `source` at `at_ns`, until `part` of the view changes. Take every [`Turn::Displaced`] before
    /// the next call.
    pub fn push(&mut self, frame: &[u8], source: impl Hash, part: usize, at_ns: u64) {
        let (key, source) = (self.next, self.hasher.hash_one(source) as usize % SOURCES);
        self.next += 1;
        self.bytes += frame.len();
        self.by_part.insert((part, key));
        self.by_source[source].insert(key);
        let frame = frame.to_vec();
        self.frames.insert(
            key,
            Held {
                frame,
                at_ns,
                part,
                source,
            },
        );
    }

    /// This part of the view has changed.
    pub fn wake(&mut self, part: usize) {
        let of_part = self.by_part.range((part, 0)..=(part, u64::MAX));
        self.due.extend(of_part.map(|(_, key)| *key));
    }

    /// Frames that came before `horizon_ns` need not wait any longer.
    pub fn expire(&mut self, horizon_ns: u64) {
        self.horizon_ns = self.horizon_ns.max(horizon_ns);
    }

    /// Whether no frame waits.
    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Whether a frame has to make room.
    pub fn is_overfull(&self) -> bool {
        self.frames.len() > FRAMES_MAX || self.bytes > BYTES_MAX
    }

    /// The frame whose turn it is, with its key for [`Waiting::settle`].
    pub fn next(&self) -> Option<(u64, &[u8], Turn)> {
        let (oldest, held) = self.frames.first_key_value()?;
        let (key, turn) = if self.is_overfull() {
            let greediest = self.by_source.iter().max_by_key(|keys| keys.len())?;
            (greediest.first()?, Turn::Displaced)
        } else if held.at_ns < self.horizon_ns {
            (oldest, Turn::Last)
        } else {
            (self.due.first()?, Turn::Changed)
        };
        Some((*key, &self.frames[key].frame, turn))
    }

    /// The frame has had its turn, and `stays` or leaves.
    pub fn settle(&mut self, key: u64, stays: bool) {
        self.due.remove(&key);
        if !stays && let Some(held) = self.frames.remove(&key) {
            self.bytes -= held.frame.len();
            self.by_part.remove(&(held.part, key));
            self.by_source[held.source].remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turns(waiting: &mut Waiting) -> Vec<(u8, Turn)> {
        let next = || {
            let (key, first, turn) = waiting.next().map(|(key, frame, turn)| (key, frame[0], turn))?;
            waiting.settle(key, turn == Turn::Changed);
            Some((first, turn))
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn a_frame_has_a_turn_when_its_part_changes_and_a_last_one() {
        let mut waiting = Waiting::default();
        for (number, part) in [(1, 7), (2, 8), (3, 7)] {
            waiting.push(&[number], "source", part, number.into());
        }
        assert_eq!(turns(&mut waiting), []);
        waiting.wake(7);
        assert_eq!(turns(&mut waiting), [(1, Turn::Changed), (3, Turn::Changed)]);
        waiting.expire(3);
        assert_eq!(turns(&mut waiting), [(1, Turn::Last), (2, Turn::Last)]);
        assert_eq!(waiting.bytes, 1);
    }

    #[test]
    fn a_flood_displaces_its_own_frames() {
        for bytes in [60, 65_000] {
            let mut waiting = Waiting::default();
            let place = |source: u32| waiting.hasher.hash_one(source) as usize % SOURCES;
            let flooder = (1..).find(|source| place(*source) != place(0)).unwrap();
            waiting.push(&[1], 0_u32, 0, 0);
            for _ in 0..2 * FRAMES_MAX.min(BYTES_MAX / bytes) {
                waiting.push(&vec![2; bytes], flooder, 1, 0);
                assert!(turns(&mut waiting).iter().all(|turn| *turn == (2, Turn::Displaced)));
                assert!(!waiting.is_overfull());
            }
            waiting.wake(0);
            assert_eq!(turns(&mut waiting), [(1, Turn::Changed)]);
        }
    }
}
