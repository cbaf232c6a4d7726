//! Stands between a viewer and a node, on an operator's computer. Only pictures pass through. Keys and pointer are taken out, so that the
//! caller can sign them: only what the viewer sends is ever signed, and nothing that the node says.

use std::io;

use quorate_protocol::log::SeatInput;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, BufReader};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use super::encode::{DESKTOP_SIZE, QEMU_KEYS, RAW, Wishes, ZRLE};
use super::hand::Hand;
use super::message::{self, Message, PixelFormat, invalid};
use super::security::{self, HANDSHAKE_MAX, NONE, VERSION, expect, say};

/// Joins `viewer` to `node`, which [serves](super::serve) `seat`, until one of them leaves. What the person does goes to `inputs`.
///
/// # Errors
/// A stream broke, or one side broke the protocol.
pub async fn relay(
    mut viewer: impl AsyncRead + AsyncWrite + Unpin,
    mut node: impl AsyncRead + AsyncWrite + Unpin,
    seat: u8,
    inputs: mpsc::Sender<SeatInput>,
) -> io::Result<()> {
    // Two handshakes: a node that lies must not choose how the viewer talks, or ask it for a password.
    let handshakes = async {
        security::admit(&mut viewer).await?;
        let shared = viewer.read_u8().await?;
        for (expected, answer) in [
            (&VERSION[..], &VERSION[..]),
            (&[1, NONE], &[NONE]),
            (&[0; 4], &[shared]),
        ] {
            expect(&mut node, expected, "the node does not speak RFB 3.8").await?;
            say(&mut node, answer).await?;
        }
        io::Result::Ok(())
    };
    timeout(HANDSHAKE_MAX, handshakes).await??;
    let (from_viewer, to_viewer) = tokio::io::split(viewer);
    let (from_node, mut to_node) = tokio::io::split(node);
    let (mut wishes, asked) = (Wishes::default(), watch::Sender::new(None));
    let listen = async {
        let (mut from_viewer, hand) = (BufReader::new(from_viewer), Hand::new(seat, inputs)?);
        while let Some((message, bytes)) = message::read(&mut from_viewer).await? {
            match message {
                Message::Event(event) => {
                    hand.send(event).await?;
                    continue;
                }
                Message::Ignored => continue,
                Message::Format(format) => wishes.format = format,
                Message::Encodings(encodings) => wishes.encodings = encodings,
                Message::Request(_) => drop(asked.send_replace(Some(wishes.clone()))),
            }
            say(&mut to_node, &bytes).await?;
        }
        Ok(())
    };
    tokio::select! {
        done = listen => done,
        done = pictures(BufReader::new(from_node), to_viewer, &asked) => done,
    }
}

/// Passes on the screen's description (RFC 6143 7.3.2) and updates (7.6.1), as the viewer last `asked` for them. With other messages
/// a node that lies could write to the clipboard of the computer that has an operator's key.
async fn pictures(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    asked: &watch::Sender<Option<Wishes>>,
) -> io::Result<()> {
    const OTHER: &str = "the node sent something other than a picture";
    pass(&mut from, &mut to, 4).await?;
    expect(&mut from, &PixelFormat::OURS, OTHER).await?;
    say(&mut to, &PixelFormat::OURS).await?;
    pass_counted(&mut from, &mut to).await?;
    loop {
        expect(&mut from, &[0, 0], OTHER).await?;
        let wishes = asked.borrow().clone().ok_or_else(|| invalid(OTHER))?;
        let rectangles = from.read_u16().await?;
        say(&mut to, &u32::from(rectangles).to_be_bytes()).await?;
        for _ in 0..rectangles {
            let (area, encoding) = (from.read_u64().await?, from.read_i32().await?);
            if ![ZRLE, DESKTOP_SIZE, QEMU_KEYS, wishes.encoding()].contains(&encoding) {
                return Err(invalid(OTHER));
            }
            say(&mut to, &[&area.to_be_bytes()[..], &encoding.to_be_bytes()].concat()).await?;
            let (width, height) = (area >> 16 & 0xffff, area & 0xffff);
            match encoding {
                RAW => pass(&mut from, &mut to, width * height * wishes.format.bytes as u64).await?,
                ZRLE => pass_counted(&mut from, &mut to).await?,
                _ => {}
            }
        }
    }
}

async fn pass(from: impl AsyncRead + Unpin, to: &mut (impl AsyncWrite + Unpin), bytes: u64) -> io::Result<()> {
    tokio::io::copy(&mut from.take(bytes), to).await.map(drop)
}

/// A length, and so many bytes.
async fn pass_counted(mut from: impl AsyncRead + Unpin, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    let bytes = from.read_u32().await?;
    say(to, &bytes.to_be_bytes()).await?;
    pass(from, to, bytes.into()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_cannot_write_to_the_clipboard() {
        let update = b"\0\0\0\x01\0\0\0\0\0\x02\0\x01\0\0\0\0rgb.rgb.";
        let honest = [
            &[0, 2, 0, 1],
            &PixelFormat::OURS[..],
            &security::counted("door"),
            update,
        ]
        .concat();
        let said = [&honest[..], &[3, 0, 0, 0], &security::counted("reboot\n")].concat();
        let (mut heard, asked) = (Vec::new(), watch::Sender::new(Some(Wishes::default())));
        let error = pictures(&said[..], &mut heard, &asked).await.unwrap_err();
        assert_eq!((heard, error.kind()), (honest, io::ErrorKind::InvalidData));
    }
}
