//! What a person does at a seat: keys and the pointer. `guest/people.rs` merges all people of a seat.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Events of one person, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeatInput {
    /// Which seat, from 0.
    pub seat: u8,
    /// A random number that tells this person from others.
    pub person: u64,
    /// At most [`SeatInput::EVENTS_MAX`]. Without any, the input only says that the person is still there.
    pub events: Vec<SeatEvent>,
}

impl SeatInput {
    /// Most events of an input.
    pub const EVENTS_MAX: usize = 64;
    /// Keys and buttons are released so long after their person's last input, in nanoseconds of agreed time.
    pub const HELD_NS: u64 = 1_000_000_000;

    /// As postcard: seat, person and length, and for each event its kind and the fields of the longest one.
    pub(super) fn encoded_bytes_max(&self) -> usize {
        (1 + 10 + 1) + self.events.len() * (1 + 3 + 3 + 1)
    }
}

/// One thing that a person does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeatEvent {
    /// A key goes down or up. If it goes down again, it repeats.
    Key {
        /// As in Linux' input-event-codes.h.
        code: u8,
        /// It is pressed.
        down: bool,
        /// The person means a character, for which Shift must be down, or up, whoever holds it.
        shift: Option<bool>,
    },
    /// Where the pointer is, and which buttons are down.
    Pointer {
        /// Pixels from the left.
        x: u16,
        /// Pixels from the top.
        y: u16,
        /// From bit 0: left, middle, right; the wheel up, down, left, right; back (RFC 6143 7.5.5).
        buttons: u8,
    },
    /// The person lets go of everything.
    Leave,
}

/// Does not say which keys: people type passwords.
impl fmt::Display for SeatInput {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SeatInput { seat, person, events } = self;
        write!(to, "seat {seat}, client {person:016x}: {} events", events.len())
    }
}
