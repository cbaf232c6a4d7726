//! The member's own service: its status, payloads, its archive and the guest's files, for clients with the store's key.
//!
//! Appends wait for payloads, so the service has a thread of its own. The archive has another one, with a lower priority.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::archive::Archive;
use super::payloads::{Payloads, Sweeper};
use super::{Board, MemberError, Settings, archive_file};
use crate::etcd::channel::{CONNECTION_WINDOW, Messages, STREAM_WINDOW, framed, tune};
use crate::etcd::client::Client;
use crate::etcd::files;
use crate::etcd::keys::encode;
use crate::etcd::service::{METHOD, OTHER_VERSION, Refusal, Request};
use crate::etcd::status::Reported;
use crate::etcd::tls::Identity;

/// Connections whose handshake is under way, and how long that may take. Strangers get no further.
const HANDSHAKES_MAX: usize = 256;
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(3);
const STREAMS_MAX: u32 = 256;
/// HTTP/2 would cut a payload into frames of 16 KiB, each with a system call.
const FRAME_BYTES_MAX: u32 = 1 << 20;
/// After a failure to accept, which usually means that no more files can be opened.
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(100);

struct Service {
    board: Board,
    payloads: Arc<Payloads>,
    /// `None`: it is a witness.
    kept: Option<(Arc<Archive>, PathBuf)>,
    /// Of the archive's thread.
    background: Handle,
}

/// A runtime on a thread, which ends when this is dropped.
struct Worker {
    runtime: Handle,
    stop: oneshot::Sender<()>,
    thread: std::thread::JoinHandle<()>,
}

impl Worker {
    /// `begin` runs on the thread first.
    fn start(name: &str, begin: fn()) -> io::Result<Worker> {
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
}

pub(super) struct Server {
    workers: [Worker; 2],
    pub payloads: Arc<Payloads>,
}

impl Server {
    /// Returns when its port is free, and no file is being written.
    pub(super) async fn close(self) {
        for Worker { stop, thread, .. } in self.workers {
            drop(stop);
            let _ = tokio::task::spawn_blocking(|| thread.join()).await; // the panic hook has reported a panic
        }
    }
}

pub(super) fn start(
    settings: &Settings,
    me: usize,
    identity: &Identity,
    board: Board,
    lower_priority: fn(),
) -> Result<Server, MemberError> {
    let address = settings.url.members[me].service();
    let failed = |error| MemberError::Io {
        what: format!("serve on {address}"),
        error,
    };
    let socket = std::net::TcpListener::bind(address).map_err(failed)?;
    socket.set_nonblocking(true).map_err(failed)?;
    let acceptor = TlsAcceptor::from(identity.server().map_err(MemberError::Settings)?);
    let (client, file) = (
        Client::new(settings.url.clone(), Some(me))?,
        archive_file(&settings.state_dir, &settings.machine),
    );
    let front = Worker::start("service", || ()).map_err(failed)?;
    let back = Worker::start("archive", lower_priority).map_err(failed)?;
    let listener = {
        let _entered = front.runtime.enter();
        TcpListener::from_std(socket).map_err(failed)?
    };
    let payloads = Payloads::beside(&file);
    let archive = |files| {
        (
            Archive::new(client.clone(), me, file, board.clone(), Arc::clone(&payloads)),
            files,
        )
    };
    let kept = settings.guest_files.clone().map(archive);
    let sweeper = Sweeper {
        payloads: Arc::clone(&payloads),
        archive: kept.as_ref().map(|(archive, _)| Arc::clone(archive)),
        board: board.clone(),
        client,
    };
    if let Some(archive) = sweeper.archive.clone() {
        back.runtime.spawn(archive.follow());
    }
    back.runtime.spawn(sweeper.run());
    let service = Service {
        board,
        payloads: Arc::clone(&payloads),
        kept,
        background: back.runtime.clone(),
    };
    front.runtime.spawn(accept(listener, acceptor, Arc::new(service)));
    let workers = [front, back];
    Ok(Server { workers, payloads })
}

async fn accept(listener: TcpListener, acceptor: TlsAcceptor, service: Arc<Service>) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    while let Ok(permit) = Arc::clone(&handshakes).acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_AGAIN_AFTER).await;
            continue;
        };
        let (acceptor, service) = (acceptor.clone(), Arc::clone(&service));
        tokio::spawn(async move {
            tune(&stream).ok()?;
            let encrypted = timeout(HANDSHAKE_WITHIN, acceptor.accept(stream)).await.ok()?.ok()?;
            drop(permit);
            serve(encrypted, service).await
        });
    }
}

/// `None`: the connection has failed, which its client reports.
async fn serve(stream: tokio_rustls::server::TlsStream<TcpStream>, service: Arc<Service>) -> Option<()> {
    let mut settings = h2::server::Builder::new();
    settings
        .initial_window_size(STREAM_WINDOW)
        .max_concurrent_streams(STREAMS_MAX);
    settings.initial_connection_window_size(CONNECTION_WINDOW);
    settings.max_frame_size(FRAME_BYTES_MAX);
    let mut connection = settings.handshake::<_, Bytes>(stream).await.ok()?;
    while let Some(accepted) = connection.accept().await {
        let (request, respond) = accepted.ok()?;
        tokio::spawn(respond_to(request, respond, Arc::clone(&service)));
    }
    Some(())
}

async fn respond_to(
    request: http::Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    service: Arc<Service>,
) -> Option<()> {
    let is_known = request.uri().path().strip_prefix('/') == Some(METHOD);
    let message = Messages::new(request.into_body()).next().await.ok()?;
    let answer = match postcard::take_from_bytes(&message) {
        Ok((request, rest)) if is_known => service.answer(request, message.slice_ref(rest)).await,
        _ => Err(Refusal::Failed(OTHER_VERSION.to_owned())),
    };
    let answer = answer.unwrap_or_else(|refusal| encode(&Err::<(), _>(refusal)));
    let mut body = respond.send_response(http::Response::new(()), false).ok()?;
    body.send_data(framed(&answer), true).ok()
}

/// `value` as the answer to a request.
pub(super) fn answer(value: impl serde::Serialize) -> Vec<u8> {
    encode(&Ok::<_, Refusal>(value))
}

impl Service {
    fn reported(&self, machine: &str) -> Reported {
        let mut reported = self.board.get().reported.clone();
        if let Some((archive, _)) = &self.kept {
            archive.describe(machine, &mut reported.status);
        }
        reported
    }

    /// `rest`: the bytes that follow the request.
    async fn answer(&self, request: Request, rest: Bytes) -> Result<Vec<u8>, Refusal> {
        let failed = |error: tokio::task::JoinError| Refusal::Failed(error.to_string());
        match (request, &self.kept) {
            (Request::Status { machine }, _) => Ok(answer(self.reported(&machine).status)),
            (Request::Report { machine, from }, _) => {
                self.board.note_caller(from);
                Ok(answer(self.reported(&machine)))
            }
            (Request::PutPayload { generation, .. }, _) if generation != self.board.get().generation => {
                Err(Refusal::Failed("its member has not joined this store".to_owned()))
            }
            (Request::PutPayload { name, .. }, _) => self.payloads.put(name, rest).await.map(answer),
            (Request::GetPayload(name), _) => Ok([answer(()), self.payloads.get(name).await?].concat()),
            (_, None) => Err(Refusal::Lacks),
            (Request::File { name, number, has }, Some((_, directory))) => {
                let directory = directory.clone();
                let piece = self
                    .background
                    .spawn_blocking(move || files::serve(&directory, &name, number, has));
                piece.await.map_err(failed)?.map(answer)
            }
            (Request::Archive { machine, marker, ask }, Some((archive, _))) => {
                let archive = Arc::clone(archive);
                let answered = async move { archive.shelf(&machine, marker).await?.answer(*ask).await };
                self.background.spawn(answered).await.map_err(failed)?
            }
        }
    }
}
