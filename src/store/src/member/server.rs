//! The member's own service, on a thread of its own: its status, its archive and the guest's files, for clients with the store's key.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::archive::Archive;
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
/// After a failure to accept, which usually means that no more files can be opened.
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(100);

struct Service {
    board: Board,
    /// `None`: it is a witness.
    kept: Option<(Arc<Archive>, PathBuf)>,
}

/// The thread, which ends when this is dropped.
pub(super) struct Server {
    stop: oneshot::Sender<()>,
    thread: std::thread::JoinHandle<()>,
}

impl Server {
    /// Returns when its port is free.
    pub(super) async fn close(self) {
        drop(self.stop);
        let _ = tokio::task::spawn_blocking(|| self.thread.join()).await; // the panic hook has reported a panic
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
    let kept = settings
        .guest_files
        .clone()
        .map(|files| (Archive::new(client, me, file, board.clone()), files));
    let (service, (stop, stopped)) = (Arc::new(Service { board, kept }), oneshot::channel());
    // Last, because a runtime that is dropped within another one panics.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(failed)?;
    let listener = {
        let _entered = runtime.enter();
        TcpListener::from_std(socket)
    };
    let listener = match listener {
        Ok(listener) => listener,
        Err(error) => {
            runtime.shutdown_background();
            return Err(failed(error));
        }
    };
    let body = move || {
        lower_priority();
        runtime.block_on(async {
            if let Some((archive, _)) = &service.kept {
                tokio::spawn(Arc::clone(archive).follow());
            }
            tokio::spawn(accept(listener, acceptor, service));
            let _ = stopped.await; // an error: the sender is gone, which is the signal
        });
    };
    let thread = std::thread::Builder::new().name("archive".into()).spawn(body);
    thread.map(|thread| Server { stop, thread }).map_err(failed)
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
    let answer = match postcard::from_bytes(&message) {
        Ok(request) if is_known => service.answer(request).await,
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

    async fn answer(&self, request: Request) -> Result<Vec<u8>, Refusal> {
        match (request, &self.kept) {
            (Request::Status { machine }, _) => Ok(answer(self.reported(&machine).status)),
            (Request::Report { machine, from }, _) => {
                self.board.note_caller(from);
                Ok(answer(self.reported(&machine)))
            }
            (_, None) => Err(Refusal::Lacks),
            (Request::File { name, number, has }, Some((_, directory))) => {
                let directory = directory.clone();
                let piece = tokio::task::spawn_blocking(move || files::serve(&directory, &name, number, has)).await;
                piece.map_err(|error| Refusal::Failed(error.to_string()))?.map(answer)
            }
            (Request::Archive { machine, marker, ask }, Some((archive, _))) => {
                archive.shelf(&machine, marker).await?.answer(*ask).await
            }
        }
    }
}
