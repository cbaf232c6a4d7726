//! When the replica needs its next tick, and whether it has halted.

use super::Mono;

/// The earliest time that any part of the replica waits for.
#[derive(Debug)]
pub(super) struct Schedule {
    deadline: Option<Mono>,
    halted: bool,
}

impl Schedule {
    /// The first tick is due at once.
    pub(super) fn new() -> Schedule {
        Schedule {
            deadline: Some(Mono::default()),
            halted: false,
        }
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.deadline
    }

    /// Asks for a tick at `at` or before.
    pub(super) fn wake(&mut self, at: Mono) {
        self.deadline = Some(self.deadline.map_or(at, |deadline| deadline.min(at)));
    }

    /// Forgets the deadline. The parts ask again after every event.
    pub(super) fn clear(&mut self) {
        self.deadline = None;
    }

    /// The replica handles no further event.
    pub(super) fn halt(&mut self) {
        self.halted = true;
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.halted
    }
}
