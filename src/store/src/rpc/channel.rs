//! Calls over HTTP/2 and TLS, in the framing of gRPC. etcd and the members' own service are both reached this way.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use percent_encoding::percent_decode;
use rustls::ClientConfig;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

/// Bytes that one answer, and all answers of a connection, may have under way.
pub(crate) const STREAM_WINDOW: u32 = 4 << 20;
pub(crate) const CONNECTION_WINDOW: u32 = 16 << 20;
/// The longest message is the description of a machine with millions of flows.
const MESSAGE_BYTES_MAX: usize = 256 << 20;
/// A flag and a length precede each message.
const PREFIX_BYTES: usize = 5;
const CONNECT_WITHIN: Duration = Duration::from_secs(2);
/// The kernel closes a connection whose host acknowledges nothing for this long.
const SILENT_MAX: Duration = Duration::from_secs(3);
/// gRPC's codes for requests that no repetition mends: invalid argument, permission denied, unimplemented, unauthenticated.
const FINAL_CODES: [&[u8]; 4] = [b"3", b"7", b"12", b"16"];

/// Why a call has no answer.
#[derive(Debug, Clone)]
pub(crate) struct CallError {
    pub what: String,
    /// The same request would fail again.
    pub is_final: bool,
    /// The host answers, and nothing listens on the port.
    pub is_closed: bool,
}

impl CallError {
    pub(crate) fn passing(error: impl std::fmt::Display) -> CallError {
        CallError {
            what: error.to_string(),
            is_final: false,
            is_closed: false,
        }
    }

    fn of_status(headers: &http::HeaderMap) -> CallError {
        let value = |name| headers.get(name).map(http::HeaderValue::as_bytes);
        let message = value("grpc-message").unwrap_or(b"the answer is empty");
        CallError {
            what: percent_decode(message).decode_utf8_lossy().into_owned(),
            is_final: value("grpc-status").is_some_and(|code| FINAL_CODES.contains(&code)),
            is_closed: false,
        }
    }
}

/// The way to one server. It connects when it is used, and again after a failure. Callers set their own timeouts.
#[derive(Debug)]
pub(crate) struct Channel {
    address: SocketAddr,
    tls: Arc<ClientConfig>,
    connection: Mutex<Option<SendRequest<Bytes>>>,
}

impl Channel {
    pub(crate) fn new(address: SocketAddr, tls: &Arc<ClientConfig>) -> Channel {
        Channel {
            address,
            tls: Arc::clone(tls),
            connection: Mutex::default(),
        }
    }

    /// Sends one message, which is [`framed`], and returns the first answer.
    pub(crate) async fn call(&self, method: &str, message: Bytes) -> Result<Bytes, CallError> {
        let (_, mut answers) = self.open(method, message, true).await?;
        let answer = answers.next().await?;
        // A stream that is dropped before its end costs a reset.
        while answers.stream.data().await.is_some_and(|data| data.is_ok()) {}
        Ok(answer)
    }

    /// Sends the first message of a stream. If it `is_last`, the server learns that no more follow.
    pub(crate) async fn open(
        &self,
        method: &str,
        message: Bytes,
        is_last: bool,
    ) -> Result<(SendStream<Bytes>, Messages), CallError> {
        let request = http::Request::post(format!("https://{}/{method}", self.address))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())
            .map_err(CallError::passing)?;
        let sent = self.connected().await?.send_request(request, false);
        let (response, mut body) = sent.map_err(CallError::passing)?;
        body.send_data(message, is_last).map_err(CallError::passing)?;
        let response = response.await.map_err(CallError::passing)?;
        if response.headers().contains_key("grpc-status") {
            return Err(CallError::of_status(response.headers()));
        }
        Ok((body, Messages::new(response.into_body())))
    }

    async fn connected(&self) -> Result<SendRequest<Bytes>, CallError> {
        let mut connection = self.connection.lock().await;
        if let Some(open) = connection.clone()
            && let Ok(ready) = open.ready().await
        {
            return Ok(ready);
        }
        let connected = tokio::time::timeout(CONNECT_WITHIN, self.connect()).await;
        let new = connected.map_err(|_| CallError::passing("the host does not answer"))??;
        Ok(connection.insert(new).clone())
    }

    async fn connect(&self) -> Result<SendRequest<Bytes>, CallError> {
        let stream = TcpStream::connect(self.address).await.map_err(|error| CallError {
            is_closed: error.kind() == std::io::ErrorKind::ConnectionRefused,
            ..CallError::passing(error)
        })?;
        tune(&stream).map_err(CallError::passing)?;
        let connector = tokio_rustls::TlsConnector::from(Arc::clone(&self.tls));
        let encrypted = connector.connect(self.address.ip().into(), stream).await;
        let encrypted = encrypted.map_err(|error| match error.kind() {
            std::io::ErrorKind::InvalidData => CallError::passing(format!("it has another store's key ({error})")),
            _ => CallError::passing(error),
        })?;
        let mut settings = h2::client::Builder::new();
        settings.initial_window_size(STREAM_WINDOW);
        settings.initial_connection_window_size(CONNECTION_WINDOW);
        let (requests, connection) = settings.handshake(encrypted).await.map_err(CallError::passing)?;
        tokio::spawn(connection); // its calls get its error
        requests.ready().await.map_err(CallError::passing)
    }
}

/// Makes a connection send at once, and end when its other host is gone.
pub(crate) fn tune(stream: &TcpStream) -> std::io::Result<()> {
    let (socket, second) = (SockRef::from(stream), Duration::from_secs(1));
    stream.set_nodelay(true)?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(SILENT_MAX).with_interval(second))?;
    socket.set_tcp_user_timeout(Some(SILENT_MAX))
}

/// `message` as it is sent.
pub(crate) fn framed(message: &[u8]) -> Bytes {
    framed_parts(&[message])
}

/// The same of a message that consists of `parts`.
pub(crate) fn framed_parts(parts: &[&[u8]]) -> Bytes {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut framed = BytesMut::with_capacity(PREFIX_BYTES + length);
    framed.put_u8(0);
    framed.put_u32(u32::try_from(length).unwrap_or(u32::MAX)); // the receiver refuses far less
    parts.iter().for_each(|part| framed.put_slice(part));
    framed.freeze()
}

/// The messages that arrive on one stream.
pub(crate) struct Messages {
    stream: RecvStream,
    buffer: BytesMut,
}

impl Messages {
    pub(crate) fn new(stream: RecvStream) -> Messages {
        let buffer = BytesMut::new();
        Messages { stream, buffer }
    }

    /// The next message. The end of the stream is an error.
    pub(crate) async fn next(&mut self) -> Result<Bytes, CallError> {
        loop {
            if let Some([_, length @ ..]) = self.buffer.first_chunk::<PREFIX_BYTES>() {
                let length = u32::from_be_bytes(*length) as usize;
                if length > MESSAGE_BYTES_MAX {
                    return Err(CallError::passing(format!("a message of {length} bytes is too long")));
                }
                if self.buffer.len() >= PREFIX_BYTES + length {
                    self.buffer.advance(PREFIX_BYTES);
                    return Ok(self.buffer.split_to(length).freeze());
                }
                let missing = PREFIX_BYTES + length - self.buffer.len();
                self.buffer.reserve(missing.min(STREAM_WINDOW as usize));
            }
            let Some(data) = self.stream.data().await else {
                let trailers = self.stream.trailers().await.map_err(CallError::passing)?;
                return Err(CallError::of_status(&trailers.unwrap_or_default()));
            };
            let data = data.map_err(CallError::passing)?;
            let released = self.stream.flow_control().release_capacity(data.len());
            released.map_err(CallError::passing)?;
            self.buffer.extend_from_slice(&data);
        }
    }
}
