//! What a viewer sends (RFC 6143 7.5). Viewers are not trusted: no message takes more than a few KiB of memory.

use std::io;

use quorate_protocol::log::SeatEvent;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::keys::key;

/// Viewers know some thirty encodings.
const ENCODINGS_MAX: usize = 1024;

const SET_PIXEL_FORMAT: u8 = 0;
const SET_ENCODINGS: u8 = 2;
const UPDATE_REQUEST: u8 = 3;
const KEY: u8 = 4;
const POINTER: u8 = 5;
const CUT_TEXT: u8 = 6;
/// QEMU's messages; number 0 is a key with its scan code.
const QEMU: u8 = 255;

/// A rectangle of the screen, in pixels.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Area {
    pub(super) x: u16,
    pub(super) y: u16,
    pub(super) width: u16,
    pub(super) height: u16,
}

/// How a viewer wants its pixels (7.4).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PixelFormat {
    /// 1, 2 or 4.
    pub(super) bytes: usize,
    pub(super) depth: u8,
    pub(super) big_endian: bool,
    /// Largest value and shift (below 32) of red, green and blue.
    pub(super) colours: [(u16, u8); 3],
}

impl PixelFormat {
    /// That of a picture, as it is sent.
    pub(super) const OURS: [u8; 16] = [32, 24, 0, 1, 0, 255, 0, 255, 0, 255, 16, 8, 0, 0, 0, 0];

    fn parse(bytes: &[u8]) -> io::Result<PixelFormat> {
        let colours = [0, 1, 2].map(|colour| (number(bytes, 4 + 2 * colour), bytes[10 + colour]));
        match (bytes[0], bytes[1], bytes[2] != 0, bytes[3] != 0) {
            (bits @ (8 | 16 | 32), depth, big_endian, true) if colours.iter().all(|(_, shift)| *shift < bits) => {
                Ok(PixelFormat {
                    bytes: usize::from(bits / 8),
                    depth,
                    big_endian,
                    colours,
                })
            }
            _ => Err(invalid("the viewer must use true colour with 8, 16 or 32 bits")),
        }
    }
}

impl Default for PixelFormat {
    fn default() -> PixelFormat {
        PixelFormat::parse(&PixelFormat::OURS).expect("it is true colour")
    }
}

/// A message of a viewer.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Message {
    Format(PixelFormat),
    Encodings(Vec<i32>),
    /// It wants what has changed, and this area even if it has not.
    Request(Option<Area>),
    Event(SeatEvent),
    /// The clipboard, or a key that the guest does not have.
    Ignored,
}

/// The error for a peer that breaks the protocol.
pub(super) fn invalid(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

fn number(bytes: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([bytes[at], bytes[at + 1]])
}

fn long_number(bytes: &[u8], at: usize) -> u32 {
    u32::from(number(bytes, at)) << 16 | u32::from(number(bytes, at + 2))
}

/// Reads the next message, and returns it with its bytes; `None`: the viewer has left. Not cancel safe.
pub(super) async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<(Message, Vec<u8>)>> {
    let mut bytes = vec![0];
    if from.read(&mut bytes).await? == 0 {
        return Ok(None);
    }
    let length = match bytes[0] {
        SET_PIXEL_FORMAT => 20,
        SET_ENCODINGS => 4,
        UPDATE_REQUEST => 10,
        KEY | CUT_TEXT => 8,
        POINTER => 6,
        QEMU => 12,
        kind => return Err(invalid(format!("a message of the unknown type {kind}"))),
    };
    bytes.resize(length, 0);
    from.read_exact(&mut bytes[1..]).await?;
    let event = |event: Option<SeatEvent>| event.map_or(Message::Ignored, Message::Event);
    let message = match bytes[0] {
        SET_PIXEL_FORMAT => Message::Format(PixelFormat::parse(&bytes[4..])?),
        SET_ENCODINGS => {
            let count = usize::from(number(&bytes, 2));
            if count > ENCODINGS_MAX {
                return Err(invalid(format!("{count} encodings")));
            }
            bytes.resize(length + 4 * count, 0);
            from.read_exact(&mut bytes[length..]).await?;
            let encodings = bytes[length..].as_chunks().0.iter().copied();
            Message::Encodings(encodings.map(i32::from_be_bytes).collect())
        }
        UPDATE_REQUEST => {
            let [x, y, width, height] = [2, 4, 6, 8].map(|at| number(&bytes, at));
            Message::Request((bytes[1] == 0).then_some(Area { x, y, width, height }))
        }
        KEY => event(key(long_number(&bytes, 4), 0, bytes[1] != 0)),
        POINTER => Message::Event(SeatEvent::Pointer {
            x: number(&bytes, 2),
            y: number(&bytes, 4),
            buttons: bytes[1],
        }),
        CUT_TEXT => {
            tokio::io::copy(&mut from.take(long_number(&bytes, 4).into()), &mut tokio::io::sink()).await?;
            Message::Ignored
        }
        _ if bytes[1] == 0 => event(key(
            long_number(&bytes, 4),
            long_number(&bytes, 8),
            number(&bytes, 2) != 0,
        )),
        _ => return Err(invalid(format!("QEMU's message {}, which was not offered", bytes[1]))),
    };
    Ok(Some((message, bytes)))
}
