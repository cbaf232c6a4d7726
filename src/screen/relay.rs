//! Stands between a viewer and a node, on an operator's computer. Pictures pass through. Keys and pointer are taken out, so that the
//! caller can sign them: only what the viewer sends is ever signed, and nothing that the node says.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, BufReader};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::hand::Hand;
use super::message::{self, Message};
use super::security::{self, HANDSHAKE_MAX, NONE, VERSION, expect, say};
use crate::log::SeatInput;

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
    let (from_viewer, mut to_viewer) = tokio::io::split(viewer);
    let (mut from_node, mut to_node) = tokio::io::split(node);
    let listen = async {
        let (mut from_viewer, hand) = (BufReader::new(from_viewer), Hand::new(seat, inputs)?);
        while let Some((message, bytes)) = message::read(&mut from_viewer).await? {
            match message {
                Message::Event(event) => hand.send(event).await?,
                Message::Ignored => {}
                Message::Format(_) | Message::Encodings(_) | Message::Request(_) => say(&mut to_node, &bytes).await?,
            }
        }
        Ok(())
    };
    tokio::select! {
        done = listen => done,
        done = tokio::io::copy(&mut from_node, &mut to_viewer) => done.map(drop),
    }
}
