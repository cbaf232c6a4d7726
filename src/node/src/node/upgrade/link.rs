//! What a node and its successor say to each other, over a pair of Unix sockets. The successor's end is its standard input.
//!
//! ```text
//!   node                                     successor
//!     Begin, the lifeline           ->       loads the newest checkpoint, follows the log
//!                                   <-       Found ...
//!     Go, the switch's entry        ->
//!                                  (<-       Wants
//!     description, blocks           ->)      only if its own state is another one
//!                                   <-       Has
//!     Take, inputs, the TAPs        ->       opens its sockets, and is the node
//!                                   <-       Serves
//! ```
//! A frame is a length (4 bytes, little endian) and so many bytes. Words are JSON, because two versions talk here: a later one may
//! add fields with defaults, but must not change or remove any.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use quorate_protocol::log::{Finding, Index, Term};
use serde::{Deserialize, Serialize};

use crate::node::descriptors;

/// The longest frame: the description of a guest with a full table of flows is far shorter.
const FRAME_BYTES_MAX: usize = 256 << 20;

/// One message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Word {
    /// Run in the shadow for the trial that began at this entry; `None`: the switch is here already.
    Begin {
        #[serde(rename = "trial")]
        shadow_since: Option<Index>,
        /// The names of the TAPs that it will give, in their order.
        taps: Vec<String>,
    },
    /// What the shadow has found.
    Found(Finding),
    /// The node has executed the switch, whose row follows, and has this digest.
    Go {
        index: Index,
        term: Term,
        /// In hexadecimal: JSON's numbers are too short.
        id: String,
        digest: [u8; 32],
    },
    /// The successor needs the whole state.
    Wants,
    /// It has the state, and has reached the database.
    Has,
    /// The node has closed its sockets.
    Take(Duties),
    /// The successor has been the node for a moment: its predecessor may end.
    Serves,
}

/// What a node did for the world when it left.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node) struct Duties {
    /// It was ready a moment ago.
    pub serves: bool,
    /// It is out of service,
    pub is_drained: bool,
    /// for so many more seconds.
    pub back_in_s: Option<u64>,
}

/// One end. All calls block.
#[derive(Debug)]
pub(in crate::node) struct Link(pub(super) UnixStream);

impl Link {
    /// From now on, calls fail that wait longer for the other side.
    pub(super) fn wait_at_most(&self, time_limit: Duration) -> io::Result<()> {
        self.0.set_read_timeout(Some(time_limit))?;
        self.0.set_write_timeout(Some(time_limit))
    }

    /// Whether something has come, or the other side has ended.
    pub(super) fn has_news(&self) -> bool {
        let mut ends = [PollFd::new(self.0.as_fd(), PollFlags::POLLIN)];
        poll(&mut ends, PollTimeout::ZERO).is_ok_and(|count| count > 0)
    }

    pub(super) fn say(&self, word: &Word) -> io::Result<()> {
        self.send(&serde_json::to_vec(word)?)
    }

    pub(super) fn hear(&self) -> io::Result<Word> {
        Ok(serde_json::from_slice(&self.receive()?)?)
    }

    pub(super) fn send(&self, frame: &[u8]) -> io::Result<()> {
        let length = u32::try_from(frame.len()).map_err(io::Error::other)?;
        (&self.0).write_all(&[&length.to_le_bytes(), frame].concat())
    }

    pub(super) fn receive(&self) -> io::Result<Vec<u8>> {
        let mut length = [0; 4];
        (&self.0).read_exact(&mut length).map_err(explain)?;
        let length = u32::from_le_bytes(length) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(io::Error::other(format!("a frame of {length} bytes")));
        }
        let mut frame = vec![0; length];
        (&self.0).read_exact(&mut frame).map_err(explain)?;
        Ok(frame)
    }

    /// Gives the other process a copy of `descriptor`.
    pub(super) fn give(&self, descriptor: BorrowedFd<'_>) -> io::Result<()> {
        descriptors::give(&self.0, Some(descriptor))
    }

    /// Takes what the other process gives.
    pub(super) fn take(&self) -> io::Result<OwnedFd> {
        descriptors::take(&self.0)?.ok_or_else(|| io::Error::other("a descriptor is missing"))
    }
}

fn explain(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
            io::Error::other("the other process has exited")
        }
        io::ErrorKind::WouldBlock => io::Error::other("the other process does not answer"),
        _ => error,
    }
}

/// The error for a word that does not belong here.
pub(super) fn unexpected(word: &Word) -> io::Error {
    io::Error::other(format!("the other process sent an unexpected {word:?}"))
}
