//! Messages on a stream socket. A frame is a length (8 bytes, little endian), a message as postcard, and a **tail** of plain bytes.
//! Both ends are the same program, so this format has no version.

use std::io::{self, BufReader, Read};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, ppoll};
use serde::Serialize;
use serde::de::DeserializeOwned;

const LENGTH_BYTES: usize = 8;
/// Longer frames are read past the buffer.
const BUFFER_BYTES: usize = 32 << 10;
/// The memory of a longer frame is freed.
const KEPT_BYTES: usize = 4 << 20;
/// Of a frame from an executor. The description of a guest with a full table of flows is far shorter.
pub(super) const UNTRUSTED_BYTES_MAX: u64 = 256 << 20;

/// Appends to `buffer` all of a frame but its tail of `tail_bytes`.
pub(super) fn put_head(buffer: &mut Vec<u8>, message: &impl Serialize, tail_bytes: usize) {
    let start = buffer.len();
    buffer.extend([0; LENGTH_BYTES]);
    *buffer = postcard::to_extend(message, std::mem::take(buffer)).expect("plain data: postcard cannot refuse it");
    let length = (buffer.len() - start - LENGTH_BYTES + tail_bytes) as u64;
    buffer[start..][..LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
}

/// Appends a frame to `buffer`.
pub(super) fn put(buffer: &mut Vec<u8>, message: &impl Serialize, tail: &[u8]) {
    put_head(buffer, message, tail.len());
    buffer.extend_from_slice(tail);
}

pub(super) fn frame(message: &impl Serialize, tail: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    put(&mut frame, message, tail);
    frame
}

pub(super) fn invalid(what: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}

/// The reading end.
pub(super) struct Frames {
    socket: BufReader<UnixStream>,
    bytes_max: u64,
    frame: Vec<u8>,
    tail_at: usize,
}

impl Frames {
    pub(super) fn new(socket: UnixStream, bytes_max: u64) -> Frames {
        Frames {
            socket: BufReader::with_capacity(BUFFER_BYTES, socket),
            bytes_max,
            frame: Vec::new(),
            tail_at: 0,
        }
    }

    pub(super) fn socket(&self) -> &UnixStream {
        self.socket.get_ref()
    }

    /// Waits for the next message.
    pub(super) fn next<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        if self.frame.capacity() > KEPT_BYTES {
            self.frame = Vec::new();
        }
        let mut length = [0; LENGTH_BYTES];
        self.socket.read_exact(&mut length)?;
        let length = u64::from_le_bytes(length);
        if length > self.bytes_max {
            return Err(invalid(format!("a frame of {length} bytes")));
        }
        self.frame.resize(length as usize, 0);
        self.socket.read_exact(&mut self.frame)?;
        let (message, tail) = postcard::take_from_bytes(&self.frame).map_err(invalid)?;
        self.tail_at = self.frame.len() - tail.len();
        Ok(message)
    }

    /// That of the message which [`Frames::next`] has just returned.
    pub(super) fn tail(&self) -> &[u8] {
        &self.frame[self.tail_at..]
    }

    /// The same without a copy.
    pub(super) fn take_tail(&mut self) -> Vec<u8> {
        let mut frame = std::mem::take(&mut self.frame);
        frame.drain(..std::mem::take(&mut self.tail_at));
        frame
    }

    /// Whether a message or the end comes `within` this time.
    pub(super) fn has_next(&self, within: Duration) -> bool {
        let mut ends = [PollFd::new(self.socket().as_fd(), PollFlags::POLLIN)];
        !self.socket.buffer().is_empty() || ppoll(&mut ends, Some(within.into()), None).is_ok_and(|count| count > 0)
    }
}
