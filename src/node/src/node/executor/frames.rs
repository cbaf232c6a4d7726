//! Messages on a stream socket. A frame is a length (8 bytes, little endian), a message as postcard, and a **tail** of plain bytes.
//! Both ends are the same program, so this format has no version.

use std::io::{self, BufReader, Read};
use std::ops::Range;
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
pub(super) const KEPT_BYTES: usize = 4 << 20;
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
    /// The last frame is at its beginning. It does not shrink for a short frame, or the next long one would have to clear it again.
    buffer: Vec<u8>,
    tail: Range<usize>,
}

impl Frames {
    pub(super) fn new(socket: UnixStream, bytes_max: u64) -> Frames {
        Frames {
            socket: BufReader::with_capacity(BUFFER_BYTES, socket),
            bytes_max,
            buffer: Vec::new(),
            tail: 0..0,
        }
    }

    pub(super) fn socket(&self) -> &UnixStream {
        self.socket.get_ref()
    }

    /// Waits for the next message.
    pub(super) fn next<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        if self.buffer.capacity() > KEPT_BYTES {
            self.buffer = Vec::new();
        }
        self.tail = 0..0;
        let mut length = [0; LENGTH_BYTES];
        self.socket.read_exact(&mut length)?;
        let length = u64::from_le_bytes(length);
        if length > self.bytes_max {
            return Err(invalid(format!("a frame of {length} bytes")));
        }
        let length = length as usize;
        self.buffer.resize(self.buffer.len().max(length), 0);
        let frame = &mut self.buffer[..length];
        self.socket.read_exact(frame)?;
        let (message, tail) = postcard::take_from_bytes(frame).map_err(invalid)?;
        self.tail = length - tail.len()..length;
        Ok(message)
    }

    /// That of the message which [`Frames::next`] has just returned.
    pub(super) fn tail(&self) -> &[u8] {
        &self.buffer[self.tail.clone()]
    }

    /// The same without a copy.
    pub(super) fn take_tail(&mut self) -> Vec<u8> {
        let (mut frame, tail) = (std::mem::take(&mut self.buffer), std::mem::take(&mut self.tail));
        frame.truncate(tail.end);
        frame.drain(..tail.start);
        frame
    }

    /// Whether a message or the end comes `within` this time.
    pub(super) fn has_next(&self, within: Duration) -> bool {
        let mut ends = [PollFd::new(self.socket().as_fd(), PollFlags::POLLIN)];
        !self.socket.buffer().is_empty() || ppoll(&mut ends, Some(within.into()), None).is_ok_and(|count| count > 0)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_short_frame_has_nothing_of_the_long_one_before_it() {
        let (mut ours, theirs) = UnixStream::pair().unwrap();
        let mut frames = Frames::new(theirs, u64::MAX);
        for (number, tail) in [(1_u8, &[7; 5000][..]), (2, &[8; 3]), (3, &[])] {
            ours.write_all(&frame(&number, tail)).unwrap();
            assert_eq!((frames.next::<u8>().unwrap(), frames.tail()), (number, tail));
        }
        ours.write_all(&frame(&4_u8, &[9; 2])).unwrap();
        assert_eq!((frames.next::<u8>().unwrap(), frames.take_tail()), (4, vec![9; 2]));
        assert!(frames.tail().is_empty());
    }
}
