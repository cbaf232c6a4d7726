//! Bytes on an established link: messages <-> frames <-> Noise records. No sockets here.
//!
//! ```text
//! message   postcard of replica::PeerMessage, or a byte and postcard: 0x7f of reach::Report, 0x7e of drill::Stance,
//!           0x7b of replica::Horizon; or 0x7c and the JSON of a NodeReport, which may end with spaces
//! frame     | u32 BE length | message |                          at most FRAME_BYTES_MAX
//! record    | u16 BE length | ciphertext of a piece of the frame stream, 16-byte tag included |
//! ```
//! Frames are a byte stream cut into records, so a message may be larger than a record. Records are numbered on both
//! sides (the Noise nonce): one lost, repeated or altered record fails the authentication and ends the link.

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use quorate_membership::report::NodeReport;
use quorate_protocol::drill::Stance;
use quorate_protocol::reach::Report;
use quorate_protocol::replica::{Horizon, PeerMessage};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::cipher::{Cipher, TAG_BYTES};

/// Longest ciphertext of one record (Noise specification, revision 34, section 3).
const RECORD_BYTES_MAX: usize = 65_535;
/// Most bytes of a frame in one record.
const PIECE_BYTES_MAX: usize = RECORD_BYTES_MAX - TAG_BYTES;
/// Longest message: an entry of 4 MiB, or as many offered inputs, with room for what surrounds them.
pub(super) const FRAME_BYTES_MAX: usize = 6 << 20;
/// Length field in front of a message.
const PREFIX_BYTES: usize = 4;
/// No [`PeerMessage`] begins with these bytes.
const REPORT: u8 = 0x7f;
const STANCE: u8 = 0x7e;
const NODE_REPORT: u8 = 0x7c;
const HORIZON: u8 = 0x7b;
/// A report of eight NICs and 64 nodes has a quarter of this.
const REPORT_BYTES_MAX: usize = 4096;
/// That of 64 nodes with long names, and of all snapshots, has less.
const NODE_REPORT_BYTES_MAX: usize = 16 << 10;

/// What an established link carries.
pub(super) enum Received {
    Message(PeerMessage),
    Report(Report),
    Stance(Stance),
    Horizon(Horizon),
    /// `None`: it is of another version.
    NodeReport(Option<Box<NodeReport>>),
}

/// Why bytes from (or for) a peer are not a message. From an authenticated peer this is a bug or another version.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WireError {
    /// A record that was not made with this link's keys, or is not the next one.
    #[error("record {record} failed authentication")]
    Forged {
        /// Number of the record on this link, from 0.
        record: u64,
    },
    /// A message longer than the receiver accepts.
    #[error("a message of {length} bytes is longer than {limit}")]
    TooLong {
        /// Claimed or real length in bytes.
        length: usize,
        /// Limit in bytes.
        limit: usize,
    },
    /// Authenticated bytes that are no message.
    #[error("not a message: {0}")]
    Malformed(#[from] postcard::Error),
    /// A message followed by bytes that do not belong to it.
    #[error("{0} bytes after the end of a message")]
    Trailing(usize),
}

/// A message as a frame, or a part of one: made once, sealed once for each link it goes to. Clones share the bytes.
#[derive(Debug, Clone)]
pub(super) struct Frame(Bytes);

impl Frame {
    /// Encodes `message`.
    pub(super) fn new(message: &impl Serialize) -> Result<Frame, WireError> {
        // Counted first: a buffer that grows would copy a long message several times.
        let length = postcard::serialize_with_flavor(message, postcard::ser_flavors::Size::default())?;
        if length > FRAME_BYTES_MAX {
            return Err(WireError::TooLong {
                length,
                limit: FRAME_BYTES_MAX,
            });
        }
        let prefix = u32::try_from(length).expect("FRAME_BYTES_MAX fits 32 bits");
        let mut bytes = Vec::with_capacity(PREFIX_BYTES + length);
        bytes.extend_from_slice(&prefix.to_be_bytes());
        Ok(Frame(postcard::to_io(message, bytes)?.into()))
    }

    /// Encodes `report`.
    pub(super) fn of_report(report: &Report) -> Result<Frame, WireError> {
        Frame::new(&(REPORT, report))
    }

    /// Encodes `stance`.
    pub(super) fn of_stance(stance: Stance) -> Result<Frame, WireError> {
        Frame::new(&(STANCE, stance))
    }

    /// Encodes `horizon`.
    pub(super) fn of_horizon(horizon: Horizon) -> Result<Frame, WireError> {
        Frame::new(&(HORIZON, horizon))
    }

    /// Encodes `report` in at least so many `bytes`.
    pub(super) fn of_node_report(report: &NodeReport, bytes: usize) -> Frame {
        let mut body = vec![NODE_REPORT];
        serde_json::to_writer(&mut body, report).expect("a report is plain data");
        body.resize(body.len().max(bytes), b' ');
        let prefix = u32::try_from(body.len()).expect("a report is short");
        Frame([&prefix.to_be_bytes()[..], &body].concat().into())
    }

    /// Length with its prefix.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Takes what the first record holds.
    pub(super) fn take_record(&mut self) -> Frame {
        Frame(self.0.split_to(self.len().min(PIECE_BYTES_MAX)))
    }
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, WireError> {
    match postcard::take_from_bytes(body)? {
        (message, []) => Ok(message),
        (_, rest) => Err(WireError::Trailing(rest.len())),
    }
}

/// Encrypts frames of one direction.
pub(super) struct Sealer {
    cipher: Arc<Cipher>,
    record: u64,
}

impl Sealer {
    pub(super) fn new(cipher: Arc<Cipher>) -> Sealer {
        Sealer { cipher, record: 0 }
    }

    /// The keys of the link.
    pub(super) fn cipher(&self) -> Arc<Cipher> {
        Arc::clone(&self.cipher)
    }

    /// Appends `frame` as records to `out`.
    pub(super) fn seal(&mut self, frame: &Frame, out: &mut Vec<u8>) {
        for piece in frame.0.chunks(PIECE_BYTES_MAX) {
            let sealed = piece.len() + TAG_BYTES;
            out.extend_from_slice(&u16::try_from(sealed).expect("a piece fits a record").to_be_bytes());
            self.cipher.seal(self.record, piece, out);
            self.record += 1;
        }
    }
}

/// Decrypts one direction and puts messages together again.
pub(super) struct Opener {
    cipher: Arc<Cipher>,
    record: u64,
    /// Received, not yet decrypted. The caller reads the socket into it.
    pub(super) sealed: BytesMut,
    plain: BytesMut,
}

impl Opener {
    /// Room to offer a read: one whole record, so that a small message never takes two system calls.
    pub(super) const READ_BYTES: usize = RECORD_BYTES_MAX + 2;

    pub(super) fn new(cipher: Arc<Cipher>) -> Opener {
        Opener {
            cipher,
            record: 0,
            sealed: BytesMut::with_capacity(2 * Opener::READ_BYTES),
            plain: BytesMut::new(),
        }
    }

    /// The next complete message of at most `limit` bytes, or `None` until more bytes are read. Holds at most `limit`
    /// plus two records: a claimed length reserves nothing.
    pub(super) fn next<T: DeserializeOwned>(&mut self, limit: usize) -> Result<Option<T>, WireError> {
        self.next_by(limit, decode)
    }

    /// The same on an established link.
    pub(super) fn next_received(&mut self) -> Result<Option<Received>, WireError> {
        self.next_by(FRAME_BYTES_MAX, |body| match body {
            [REPORT, report @ ..] if report.len() <= REPORT_BYTES_MAX => decode(report).map(Received::Report),
            [NODE_REPORT, json @ ..] if json.len() <= NODE_REPORT_BYTES_MAX => {
                Ok(Received::NodeReport(serde_json::from_slice(json).ok()))
            }
            [STANCE, stance @ ..] => decode(stance).map(Received::Stance),
            [HORIZON, horizon @ ..] => decode(horizon).map(Received::Horizon),
            _ => decode(body).map(Received::Message),
        })
    }

    fn next_by<T>(
        &mut self,
        limit: usize,
        decode: impl Fn(&[u8]) -> Result<T, WireError>,
    ) -> Result<Option<T>, WireError> {
        loop {
            if let Some(prefix) = self.plain.first_chunk::<PREFIX_BYTES>() {
                let length = usize::try_from(u32::from_be_bytes(*prefix)).expect("usize holds 32 bits");
                if length > limit {
                    return Err(WireError::TooLong { length, limit });
                }
                if let Some(body) = self.plain.get(PREFIX_BYTES..PREFIX_BYTES + length) {
                    let message = decode(body)?;
                    self.plain.advance(PREFIX_BYTES + length);
                    return Ok(Some(message));
                }
            }
            if !self.open_record()? {
                return Ok(None);
            }
        }
    }

    /// Decrypts one record; false if it is not complete yet.
    fn open_record(&mut self) -> Result<bool, WireError> {
        let Some(prefix) = self.sealed.first_chunk::<2>() else {
            return Ok(false);
        };
        let length = usize::from(u16::from_be_bytes(*prefix));
        let Some(sealed) = self.sealed.get_mut(2..2 + length) else {
            return Ok(false);
        };
        let plain = self.cipher.open(self.record, sealed);
        self.plain
            .extend_from_slice(plain.ok_or(WireError::Forged { record: self.record })?);
        self.sealed.advance(2 + length);
        self.record += 1;
        Ok(true)
    }
}

#[cfg(test)]
mod test;
