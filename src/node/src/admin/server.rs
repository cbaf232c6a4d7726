//! The server side: the socket, the limit on simultaneous clients, and one task for each client.

use std::fs::{File, TryLockError};
use std::future::Future;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::log::{Index, Order, Payload};
use serde::Serialize;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::drill::DrillRequest;
use super::probes::Instructions;
use super::request::Request;
use super::{AdminBackend, AdminError, CONSOLE_PORT, Feed, Received, Refusal, Reply};
use crate::screen::{self, Access};

/// A request is one line. The longest has an outline twice, with four characters for each byte.
const REQUEST_BYTES_MAX: u64 = 400 << 10;
/// A client that connects has something to ask.
const REQUEST_MAX: Duration = Duration::from_secs(5);
/// Clients at the same time: operators, their scripts, and a monitoring system.
const CLIENTS_MAX: usize = 32;
/// Bytes of console input offered to the log at once.
const TYPED_BYTES_MAX: usize = 1024;
/// An order as JSON, with as many bytes.
const ORDER_BYTES_MAX: u64 = 8192;
/// A line of a responder, for eight NICs and 64 nodes.
const FINDINGS_BYTES_MAX: u64 = 8192;
/// A responder is told so often that the node is alive.
const SPEAKING_EVERY: Duration = Duration::from_millis(250);
/// Pause after a failed `accept` (out of file descriptors).
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The bound socket. Its lock is held until this is dropped, also by `kill -9`.
#[derive(Debug)]
pub struct AdminServer {
    path: PathBuf,
    listener: UnixListener,
    _lock: File,
}

impl AdminServer {
    /// Binds the socket with mode 0600; one left by a dead process is replaced. Must be called in a tokio runtime.
    ///
    /// # Errors
    /// [`AdminError::AlreadyRunning`] if another process holds it.
    pub fn bind(path: &Path) -> Result<AdminServer, AdminError> {
        let failed = |error| AdminError::Io {
            path: path.to_owned(),
            error,
        };
        // A lock, because "connect, and remove it if nobody answers" lets two nodes that start together both win.
        let lock = File::create(beside(path, ".lock")).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => AdminError::AlreadyRunning(path.to_owned()),
            TryLockError::Error(error) => failed(error),
        })?;
        match std::fs::symlink_metadata(path) {
            Ok(found) if !found.file_type().is_socket() => return Err(AdminError::NotASocket(path.to_owned())),
            _ => {}
        }
        match std::fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
            _ => {}
        }
        let listener = quorate_host::private::socket(path)
            .and_then(UnixListener::from_std)
            .map_err(failed)?;
        Ok(AdminServer {
            path: path.to_owned(),
            listener,
            _lock: lock,
        })
    }

    /// Answers clients until `shutdown`.
    pub async fn serve<B: AdminBackend>(self, backend: Arc<B>, shutdown: impl Future<Output = ()>) {
        tokio::select! {
            () = shutdown => {}
            () = accept(&self.listener, &backend) => {}
        }
    }
}

impl Drop for AdminServer {
    fn drop(&mut self) {
        // If it is gone already, so much the better.
        let _ = std::fs::remove_file(&self.path);
    }
}

fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

async fn accept<B: AdminBackend>(listener: &UnixListener, backend: &Arc<B>) {
    let places = Arc::new(Semaphore::new(CLIENTS_MAX));
    let mut clients = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while clients.try_join_next().is_some() {}
        let mut stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept an admin client");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let backend = Arc::clone(backend);
        let place = Arc::clone(&places).try_acquire_owned();
        clients.spawn(async move {
            let served = match place {
                Ok(_place) => answer(stream, &*backend).await,
                Err(_) => {
                    reply::<()>(
                        &mut stream,
                        Err(Refusal(format!("the node already has {CLIENTS_MAX} clients"))),
                    )
                    .await
                }
            };
            if let Err(error) = served {
                tracing::debug!(%error, "an admin client disconnected");
            }
        });
    }
}

async fn answer<B: AdminBackend>(stream: UnixStream, backend: &B) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut line = Vec::new();
    let mut bounded = (&mut stream).take(REQUEST_BYTES_MAX);
    timeout(REQUEST_MAX, bounded.read_until(b'\n', &mut line)).await??;
    let request = match serde_json::from_slice(&line) {
        Ok(request) => request,
        Err(error) => {
            return reply::<()>(stream.get_mut(), Err(Refusal(format!("not a request: {error}")))).await;
        }
    };
    match request {
        Request::Status {} => reply(stream.get_mut(), backend.status().await.map(super::Status::into_answer)).await,
        Request::Checkpoint { always } => reply(stream.get_mut(), backend.checkpoint(always).await).await,
        Request::Drill { drill, number, node } => {
            reply(
                stream.get_mut(),
                backend.drill(DrillRequest { drill, number, node }).await,
            )
            .await
        }
        Request::Digest { at } => reply(stream.get_mut(), backend.digest(at.map(Index)).await).await,
        Request::Press { button, order } => {
            let payload = order.map_or(Payload::Button(button), Payload::Order);
            reply(stream.get_mut(), backend.offer(payload).await).await
        }
        Request::Trim { order } => {
            let (port, bytes) = (machine::AGENT_PORT, quorate_guest::state::TRIM.to_vec());
            let payload = order.map_or(Payload::Serial { port, bytes }, Payload::Order);
            reply(stream.get_mut(), backend.offer(payload).await).await
        }
        Request::Resize { size, order } => {
            let payload = order.map_or(Payload::Resize(size), Payload::Order);
            reply(stream.get_mut(), backend.offer(payload).await).await
        }
        Request::Upgrade { step, order } => {
            let payload = order.map_or(Payload::Upgrade(step), Payload::Order);
            reply(stream.get_mut(), backend.offer(payload).await).await
        }
        Request::Snapshots {} => reply(stream.get_mut(), backend.snapshots().await).await,
        Request::Snapshot { command, order } => {
            let payload = order.map_or(Payload::SnapshotCommand(command), Payload::Order);
            reply(stream.get_mut(), backend.offer(payload).await).await
        }
        Request::Settings {} => reply(stream.get_mut(), backend.settings().await).await,
        Request::BackedUp { index } => reply(stream.get_mut(), backend.backed_up(index).await).await,
        Request::Operators {} => reply(stream.get_mut(), backend.operators().await).await,
        Request::Outline {} => reply(stream.get_mut(), Ok(backend.outline())).await,
        Request::Flows { after } => reply(stream.get_mut(), backend.flows(after).await).await,
        Request::Speaking {} => instruct_responder(stream, backend).await,
        Request::Drain { for_s, force } => {
            let drained = backend.drain(for_s.map(Duration::from_secs), force).await;
            reply(stream.get_mut(), drained).await
        }
        Request::Undrain {} => reply(stream.get_mut(), backend.undrain().await).await,
        Request::Readmit { node, order } => reply(stream.get_mut(), backend.readmit(node, order).await).await,
        Request::Move { notice } => reply(stream.get_mut(), backend.announce_move(*notice).await).await,
        Request::Console { order } => console(stream, order, backend).await,
        Request::Screen { seat } => show(stream, seat, backend).await,
        Request::Capture {} => {
            reply(stream.get_mut(), Ok(())).await?;
            let (mut input, mut output) = tokio::io::split(stream);
            tokio::select! {
                // Lost pieces are whole blocks: the file stays valid.
                done = pour(backend.capture(), &mut output, b"") => done,
                done = until_closed(&mut input) => done,
            }
        }
    }
}

async fn reply<T: Serialize>(stream: &mut UnixStream, result: Result<T, Refusal>) -> io::Result<()> {
    let reply = match result {
        Ok(value) => Reply::Ok(value),
        Err(Refusal(why)) => Reply::Error(why),
    };
    let mut line = serde_json::to_vec(&reply).expect("answers have string keys and no custom code");
    line.push(b'\n');
    stream.write_all(&line).await
}

/// The lines come from the node's main thread, so they stop when that hangs.
async fn instruct_responder<B: AdminBackend>(mut stream: BufReader<UnixStream>, backend: &B) -> io::Result<()> {
    let Some(mut speaking) = backend.speaking() else {
        return reply::<()>(stream.get_mut(), Err(Refusal("this node has no network".into()))).await;
    };
    reply(stream.get_mut(), Ok(())).await?;
    let (input, mut output) = tokio::io::split(stream);
    let instruct = async {
        loop {
            let mut line = serde_json::to_vec(&Instructions {
                speaking: speaking.borrow_and_update().clone(),
                plan: backend.probes().map(|probes| probes.get().plan.clone()),
            })?;
            line.push(b'\n');
            output.write_all(&line).await?;
            if let Ok(Err(_)) = timeout(SPEAKING_EVERY, speaking.changed()).await {
                return Ok(());
            }
        }
    };
    let listen = async {
        let (mut input, mut line) = (BufReader::new(input), Vec::new());
        while (&mut input)
            .take(FINDINGS_BYTES_MAX)
            .read_until(b'\n', &mut line)
            .await?
            > 0
        {
            // What a newer responder says differently counts as no finding.
            if let (Some(probes), Ok(findings)) = (backend.probes(), serde_json::from_slice(&line)) {
                probes.get().findings = Some((findings, std::time::Instant::now()));
            }
            line.clear();
        }
        std::future::pending().await // a client may close its half, and go on reading
    };
    tokio::select! {
        ended = instruct => ended,
        ended = listen => ended,
    }
}

/// Writes everything a feed brings, `lost` where something is missing.
async fn pour(feed: &Feed, output: &mut (impl AsyncWriteExt + Unpin), lost: &[u8]) -> io::Result<()> {
    let mut listener = feed.listen();
    output.write_all(&std::mem::take(&mut listener.first)).await?;
    output.flush().await?;
    loop {
        match listener.next().await {
            Received::Piece(piece) => output.write_all(&piece).await?,
            Received::Lost(_) => output.write_all(lost).await?,
            Received::End => return Ok(()),
        }
        output.flush().await?;
    }
}

async fn show<B: AdminBackend>(mut stream: BufReader<UnixStream>, seat: u8, backend: &B) -> io::Result<()> {
    let why = match backend.seats() {
        Some(seats) if seat < seats.count() => {
            reply(stream.get_mut(), Ok(())).await?;
            return screen::serve(stream, seats, seat, Access::Use).await;
        }
        Some(seats) => format!("the guest has no seat {seat}; its last one is {}", seats.count() - 1),
        None => "the guest has no screen; a new machine gets one with [guest.screen] in cluster.toml".into(),
    };
    reply::<()>(stream.get_mut(), Err(Refusal(why))).await
}

/// `dry_run`: the client will send orders.
async fn console<B: AdminBackend>(
    mut stream: BufReader<UnixStream>,
    dry_run: Option<Box<Order>>,
    backend: &B,
) -> io::Result<()> {
    let is_signed = dry_run.is_some();
    let accepted = match dry_run {
        Some(order) => backend.offer(Payload::Order(order)).await,
        None => Ok(()),
    };
    let is_accepted = accepted.is_ok();
    reply(stream.get_mut(), accepted).await?;
    if !is_accepted {
        return Ok(());
    }
    let (input, mut output) = tokio::io::split(stream);
    let taken = tokio::select! {
        done = pour(backend.console(), &mut output, b"\r\n[output lost]\r\n") => return done,
        taken = take_in(BufReader::new(input), is_signed, backend) => taken?,
    };
    if let Err(Refusal(why)) = taken {
        let last = format!("\r\n[the node refused what you typed: {why}]\r\n");
        output.write_all(last.as_bytes()).await?;
    }
    output.shutdown().await
}

/// Offers what a console's client types, until it closes or something is refused.
async fn take_in<B: AdminBackend>(
    mut input: impl AsyncBufReadExt + Unpin,
    is_signed: bool,
    backend: &B,
) -> io::Result<Result<(), Refusal>> {
    loop {
        let mut bytes = Vec::new();
        let length = if is_signed {
            (&mut input).take(ORDER_BYTES_MAX).read_until(b'\n', &mut bytes).await?
        } else {
            bytes.resize(TYPED_BYTES_MAX, 0);
            input.read(&mut bytes).await?
        };
        if length == 0 {
            return Ok(Ok(()));
        }
        bytes.truncate(length);
        let payload = if is_signed {
            Payload::Order(serde_json::from_slice(&bytes)?)
        } else {
            let port = CONSOLE_PORT;
            Payload::Serial { port, bytes }
        };
        if let Err(refusal) = backend.offer(payload).await {
            return Ok(Err(refusal));
        }
    }
}

async fn until_closed(input: &mut (impl AsyncReadExt + Unpin)) -> io::Result<()> {
    while input.read(&mut [0; 64]).await? > 0 {}
    Ok(())
}
