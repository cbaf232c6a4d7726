//! A seat's screen for noVNC: RFB inside a WebSocket. It only shows; keys and pointer are orders (`console.rs`).

use std::convert::Infallible;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::socket::{End, Socket};
use crate::screen::{self, Access, Seats};

/// Of one message to the page.
const PIECE_BYTES_MAX: usize = 64 << 10;
/// A viewer that asks and asks without reading would otherwise block both directions for ever.
const WRITE_MAX: Duration = Duration::from_secs(10);

pub(super) async fn serve(socket: &mut Socket, seats: Option<&Seats>, seat: u8) -> Result<Infallible, End> {
    let seats = seats.filter(|seats| seat < seats.count()).ok_or(End::Closed)?;
    let (mut near, far) = tokio::io::duplex(PIECE_BYTES_MAX);
    let passed_on = async {
        let mut piece = vec![0; PIECE_BYTES_MAX];
        loop {
            tokio::select! {
                read = near.read(&mut piece) => match read {
                    Ok(length @ 1..) => socket.send(piece[..length].to_vec()).await?,
                    _ => return Err(End::Closed),
                },
                bytes = socket.bytes() => {
                    let bytes = bytes?;
                    let written = tokio::time::timeout(WRITE_MAX, near.write_all(&bytes)).await;
                    written.ok().and_then(Result::ok).ok_or(End::Closed)?;
                }
            }
        }
    };
    tokio::select! {
        _ = screen::serve(far, seats, seat, Access::Watch) => Err(End::Closed),
        end = passed_on => end,
    }
}
