//! The server's side of a [`Channel`](super::channel::Channel). Requests and answers are postcard.

use std::future::Future;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::channel::{CONNECTION_WINDOW, Messages, STREAM_WINDOW, framed, tune};
use super::{Refusal, encode};

/// Connections whose handshake is under way, and how long that may take. Strangers get no further.
pub(crate) const HANDSHAKES_MAX: usize = 256;
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(3);
const STREAMS_MAX: u32 = 256;
/// HTTP/2 would cut a payload into frames of 16 KiB, each with a system call.
const FRAME_BYTES_MAX: u32 = 1 << 20;

/// A runtime on a thread, which ends when this is dropped.
pub(crate) struct Worker {
    pub runtime: Handle,
    stop: oneshot::Sender<()>,
    thread: std::thread::JoinHandle<()>,
}

impl Worker {
    /// `begin` runs on the thread first.
    pub(crate) fn start(name: &str, begin: fn()) -> io::Result<Worker> {
        let ((stop, stopped), (started, runtime)) = (oneshot::channel(), std::sync::mpsc::channel());
        // Built there, because a runtime that is dropped within another one panics.
        let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
            begin();
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) if started.send(Ok(runtime.handle().clone())).is_ok() => drop(runtime.block_on(stopped)),
                failed => drop(started.send(failed.map(|runtime| runtime.handle().clone()))),
            }
        })?;
        let runtime = runtime.recv().map_err(io::Error::other)??;
        Ok(Worker { runtime, stop, thread })
    }

    /// Returns when the thread has ended.
    pub(crate) async fn close(self) {
        let Worker { stop, thread, .. } = self;
        drop(stop);
        let _ = tokio::task::spawn_blocking(|| thread.join()).await; // the panic hook has reported a panic
    }
}

/// Serves one connection, which has a `permit` for its handshake. `answer` gets each request for `method`, and the bytes that follow it.
/// `None`: the connection has failed, which its client reports.
pub(crate) async fn serve<R, A>(
    (stream, permit): (TcpStream, OwnedSemaphorePermit),
    acceptor: TlsAcceptor,
    method: &'static str,
    answer: impl Fn(R, Bytes) -> A + Clone + Send + 'static,
) -> Option<()>
where
    R: DeserializeOwned + Send,
    A: Future<Output = Result<Vec<u8>, Refusal>> + Send,
{
    tune(&stream).ok()?;
    let encrypted = timeout(HANDSHAKE_WITHIN, acceptor.accept(stream)).await.ok()?.ok()?;
    drop(permit);
    let mut settings = h2::server::Builder::new();
    settings
        .initial_window_size(STREAM_WINDOW)
        .max_concurrent_streams(STREAMS_MAX);
    settings.initial_connection_window_size(CONNECTION_WINDOW);
    settings.max_frame_size(FRAME_BYTES_MAX);
    let mut connection = settings.handshake::<_, Bytes>(encrypted).await.ok()?;
    while let Some(accepted) = connection.accept().await {
        let ((request, mut respond), answer) = (accepted.ok()?, answer.clone());
        tokio::spawn(async move {
            let is_known = request.uri().path().strip_prefix('/') == Some(method);
            let message = Messages::new(request.into_body()).next().await.ok()?;
            let answer = match postcard::take_from_bytes(&message) {
                Ok((request, rest)) if is_known => answer(request, message.slice_ref(rest)).await,
                _ => Err(Refusal::OtherVersion),
            };
            let answer = answer.unwrap_or_else(|refusal| encode(&Err::<(), _>(refusal)));
            let mut body = respond.send_response(http::Response::new(()), false).ok()?;
            body.send_data(framed(&answer), true).ok()
        });
    }
    Some(())
}

/// `value` as the answer to a request.
pub(crate) fn answer(value: impl Serialize) -> Vec<u8> {
    encode(&Ok::<_, Refusal>(value))
}
