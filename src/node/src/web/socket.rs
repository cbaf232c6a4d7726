//! A WebSocket (RFC 6455) with limits. The page sends binary messages, as postcard. It gets JSON, or bytes.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use crate::admin::Refusal;

/// The longest message of a page is an order with 1 KiB of pasted text.
const MESSAGE_BYTES_MAX: usize = 2048;
/// A page may send 100 messages a second, and at once those of the last half second.
const MESSAGE_EVERY: Duration = Duration::from_millis(10);
const BURST: Duration = Duration::from_millis(500);
/// A page that takes no message for so long is gone.
const SEND_MAX: Duration = Duration::from_secs(30);

/// Why a connection ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The page left or broke the protocol, or the node stops.
    Closed,
    /// The visitor is not let in, and is told why.
    Refused(&'static str),
}

impl From<Refusal> for End {
    fn from(_: Refusal) -> End {
        End::Closed
    }
}

pub(super) struct Socket {
    stream: WebSocketStream<TokioIo<Upgraded>>,
    /// The next message is not read before.
    due: Instant,
}

impl Socket {
    pub(super) async fn new(upgraded: Upgraded) -> Socket {
        let config = WebSocketConfig::default()
            .read_buffer_size(MESSAGE_BYTES_MAX)
            .max_frame_size(Some(MESSAGE_BYTES_MAX))
            .max_message_size(Some(MESSAGE_BYTES_MAX));
        let stream = WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(config)).await;
        Socket {
            stream,
            due: Instant::now(),
        }
    }

    /// The next message. Cancel safe.
    pub(super) async fn bytes(&mut self) -> Result<Bytes, End> {
        loop {
            if self.due > Instant::now() {
                sleep_until(self.due).await;
            }
            let message = self.stream.next().await;
            self.due += self.due.elapsed().saturating_sub(BURST) + MESSAGE_EVERY;
            match message {
                Some(Ok(Message::Binary(bytes))) => return Ok(bytes),
                // Also a ping ends it: pages send none, and the answers would pile up.
                Some(Ok(Message::Pong(_))) => {}
                _ => return Err(End::Closed),
            }
        }
    }

    /// The same, decoded.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Result<T, End> {
        postcard::from_bytes(&self.bytes().await?).map_err(|_| End::Closed)
    }

    pub(super) async fn say(&mut self, json: serde_json::Value) -> Result<(), End> {
        self.send(json.to_string()).await
    }

    pub(super) async fn send(&mut self, message: impl Into<Message>) -> Result<(), End> {
        match timeout(SEND_MAX, self.stream.send(message.into())).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(End::Closed),
        }
    }
}
