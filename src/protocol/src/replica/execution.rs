//! The committed work that the executor has not finished: entries, and repeats of the newest entry's open grant.
//!
//! ```text
//!   applied | running: handed to the executor | waiting: entries | the repeats within the horizon
//! ```

use std::collections::VecDeque;
use std::sync::Arc;

use super::cluster_state::{Cut, OpenGrant};
use crate::log::{AgreedTime, Entry, Index};

/// Handed to the executor and not finished: enough to hide the way there and back.
pub(crate) const RUN_AHEAD: usize = 64;

/// After an entry, and so many repeats of its grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position(pub Index, pub u8);

/// An entry, or repeats that are handed out together.
#[derive(Debug, Clone, Copy)]
struct Piece {
    end: Position,
    /// Repeats that come only with their next entry do not count: nobody is late for them.
    begin: AgreedTime,
    ticks: u64,
}

#[derive(Debug)]
pub(super) struct Execution {
    applied: Position,
    running: VecDeque<Piece>,
    /// With their sizes.
    waiting: VecDeque<(Piece, Arc<Entry>, usize)>,
    waiting_bytes: usize,
    /// The end of all pieces.
    end: Position,
    /// Of all pieces that are not finished.
    ticks: u64,
}

impl Execution {
    pub(super) fn after(applied: Index) -> Execution {
        Execution {
            applied: Position(applied, 0),
            running: VecDeque::new(),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            end: Position(applied, 0),
            ticks: 0,
        }
    }

    pub(super) fn applied(&self) -> Position {
        self.applied
    }

    pub(super) fn end(&self) -> Position {
        self.end
    }

    /// The pieces that are not finished, and the instructions that they grant.
    pub(super) fn ahead(&self) -> (u64, u64) {
        ((self.running.len() + self.waiting.len()) as u64, self.ticks)
    }

    /// The entries that are not handed out, and their bytes.
    pub(super) fn waiting(&self) -> (usize, usize) {
        (self.waiting.len(), self.waiting_bytes)
    }

    /// When the oldest piece begins that is not finished.
    pub(super) fn begin(&self) -> Option<AgreedTime> {
        let oldest = self.running.front().or(self.waiting.front().map(|(piece, ..)| piece));
        oldest.map(|piece| piece.begin)
    }

    /// The next `entry` has so many `bytes`. Its `cut` keeps the repeats that were handed out.
    pub(super) fn push(&mut self, entry: Arc<Entry>, bytes: usize, cut: Cut) {
        let repeated_ticks = cut.ticks * u64::from(cut.repeats - self.end.1);
        let piece = self.add(Position(entry.index, 0), cut.at, entry.grant.ticks + repeated_ticks);
        self.waiting_bytes += bytes;
        self.waiting.push_back((piece, entry, bytes));
    }

    fn add(&mut self, end: Position, begin: AgreedTime, ticks: u64) -> Piece {
        (self.end, self.ticks) = (end, self.ticks + ticks);
        Piece { end, begin, ticks }
    }

    /// The next entry for the executor, if it has room.
    pub(super) fn next_entry(&mut self) -> Option<Arc<Entry>> {
        let (piece, entry, bytes) = self.waiting.pop_front_if(|_| self.running.len() < RUN_AHEAD)?;
        self.waiting_bytes -= bytes;
        self.running.push_back(piece);
        Some(entry)
    }

    /// Hands out the newest entry's repeats up to `horizon`. False: the executor has them already, or has no room.
    pub(crate) fn hand_out_repeats(&mut self, open: OpenGrant, horizon: u8) -> bool {
        let Position(index, handed) = self.end;
        if horizon <= handed || !self.waiting.is_empty() || self.running.len() >= RUN_AHEAD {
            return false;
        }
        let ticks = open.grant.ticks * u64::from(horizon - handed);
        let piece = self.add(Position(index, horizon), open.after(handed), ticks);
        self.running.push_back(piece);
        true
    }

    /// The executor has finished the entry at `index`, or repeats of it. `Err`: that is not what it has to finish next.
    pub(super) fn finish(&mut self, index: Index) -> Result<(), String> {
        match self.running.pop_front() {
            Some(piece) if piece.end.0 == index => {
                (self.applied, self.ticks) = (piece.end, self.ticks - piece.ticks);
                Ok(())
            }
            other => Err(format!(
                "the executor finished entry {}, but the next entry to execute is {}",
                index.0,
                other.map_or_else(|| "none".to_owned(), |piece| piece.end.0.0.to_string())
            )),
        }
    }
}
