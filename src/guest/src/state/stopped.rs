//! The record of a machine that failed. It is agreed state: nodes vote on it, and checkpoints contain it.

use std::fmt;

use quorate_protocol::log::Index;
use serde::{Deserialize, Serialize};

use super::Guest;

pub(super) const ENGINE_CRASHED: &str = "the CPU engine has crashed, also with portable code";

/// How a node applies an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Care {
    /// As fast as its host can.
    Usual,
    /// Without direct blocks, which changes no result.
    Portable,
    /// Only until so many outputs have left, as they did before the engine crashed. The machine then fails, so all that clients have
    /// been told stays true. Without any output, the guest gets none of the entry's frames either.
    FailAfter(u64),
}

/// The machine failed because of a bug in our code or in the CPU engine. It is off until an entry in the log resets it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stopped {
    /// In this entry.
    pub index: Index,
    /// The place in the program, and the error: one line, the same on every node with the same failure.
    pub why: String,
}

impl fmt::Display for Stopped {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "entry {}: {}", self.index.0, self.why)
    }
}

impl Guest {
    /// Why the machine is off, if it failed.
    #[must_use]
    pub fn stopped(&self) -> Option<&Stopped> {
        self.stopped.as_ref()
    }

    /// The entry at `index` was applied, with or without a `reset`, and the machine is off after it because of `failure`. True:
    /// since this entry.
    pub(super) fn note_failure(&mut self, index: Index, reset: bool, failure: Option<String>) -> bool {
        if reset {
            self.stopped = None;
        }
        let stopped = failure.map(|why| Stopped { index, why });
        // A machine that is off can fail only over the same thing again.
        self.stopped = self.stopped.take().or(stopped);
        self.stopped.as_ref().is_some_and(|stopped| stopped.index == index)
    }
}
