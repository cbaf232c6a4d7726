//! The member's own service: its status, payloads, its archive and the guest's files, for clients with the store's key.
//!
//! Appends wait for payloads, so the service has a thread of its own. The archive has another one, with a lower priority.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_history::Event;
use quorate_host::recorder::{Directory, note};
use quorate_membership::report::{HostReport, MemberReport, NodeReport};
use quorate_protocol::drill::OUTAGE;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;

use super::archive::Archive;
use super::backlog::Backlog;
use super::paths::Paths;
use super::payloads::{Payloads, Sweeper};
use super::remains::Remains;
use super::{Board, MemberError, Settings, TIMEOUT, archive_file, election, health, scrub};
use crate::etcd::client::Client;
use crate::etcd::service::{Ask, METHOD, Request};
use crate::etcd::status::Reported;
use crate::etcd::{Etcd, files};
use crate::rpc::Refusal;
use crate::rpc::relay::relay;
use crate::rpc::serving::{HANDSHAKES_MAX, Worker, answer, serve};
use crate::rpc::tls::Identity;
use crate::watch::Watch;

/// After a failure to accept, which usually means that no more files can be opened.
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(100);
/// An answer has left by then.
const ANSWERED_WITHIN: Duration = Duration::from_millis(10);
/// A node reports twice a second. One that is silent for so long is lost.
const NODE_COUNTS: Duration = Duration::from_secs(3);

struct Service {
    watch: Watch,
    paths: Arc<Paths>,
    remains: Remains,
    recorder: Directory,
    board: Board,
    payloads: Arc<Payloads>,
    /// `None`: it is a witness.
    archive: Option<Arc<Archive>>,
    backlog: Backlog,
    client: Client,
    /// This member's position.
    me: usize,
    files: Arc<files::Sender>,
    /// Of the archive's thread.
    background: Handle,
}

pub(super) struct Server {
    front: Worker,
    back: Worker,
    pub socket: std::net::TcpListener,
    pub paths: Arc<Paths>,
    pub payloads: Arc<Payloads>,
}

impl Server {
    /// Returns when its port is free, and no file is being written.
    pub(super) async fn close(self) {
        free_port(&self.socket);
        self.into_socket().await;
    }

    /// Returns when no file is being written. New connections wait in the socket for the next server.
    pub(super) async fn into_socket(self) -> std::net::TcpListener {
        // On a busy host the archive's thread is slow to end, and the service answers meanwhile.
        self.back.close().await;
        self.front.close().await;
        self.socket
    }
}

/// A child that another thread is starting has a copy of the descriptor, and would keep the port.
pub(super) fn free_port(socket: &std::net::TcpListener) {
    let _ = socket2::SockRef::from(socket).shutdown(std::net::Shutdown::Both); // if that fails, closing still frees it
}

/// `socket`: that of the previous server, if the port has stayed open.
pub(super) fn start(
    (settings, me): (&Settings, usize),
    socket: Option<std::net::TcpListener>,
    identity: &Identity,
    (board, watch): (Board, Watch),
    lower_priority: fn(),
) -> Result<Server, MemberError> {
    let address = settings.url.members[me].service();
    let failed = |error| MemberError::Io {
        what: format!("serve on {address}"),
        error,
    };
    let socket = socket.map_or_else(|| std::net::TcpListener::bind(address), Ok);
    let socket = socket.map_err(failed)?;
    socket.set_nonblocking(true).map_err(failed)?;
    let acceptor = TlsAcceptor::from(identity.server()?);
    let (client, file) = (
        Client::new(settings.url.clone(), Some(me))?,
        archive_file(&settings.state_dir, &settings.machine),
    );
    let front = Worker::start("service", || ()).map_err(failed)?;
    let back = Worker::start("archive", lower_priority).map_err(failed)?;
    let listener = {
        let _entered = front.runtime.enter();
        socket.try_clone().and_then(TcpListener::from_std).map_err(failed)?
    };
    let payloads = Payloads::beside(&file);
    let archive = settings.guest_files.as_ref();
    let archive = archive.map(|_| Archive::new(client.clone(), me, file, board.clone(), Arc::clone(&payloads)));
    let sweeper = Sweeper {
        payloads: Arc::clone(&payloads),
        archive: archive.clone(),
        board: board.clone(),
        backlog: Backlog::of(settings),
        store: Etcd::new(client.clone(), &settings.machine, TIMEOUT),
    };
    look_after_files(&back.runtime, sweeper, &settings.machine);
    let paths = look_after_hosts(&front.runtime, (settings, me), identity, (&board, &watch))?;
    let service = Service {
        watch,
        paths: Arc::clone(&paths),
        remains: Remains::of(settings),
        recorder: Directory::of(&settings.state_dir, &settings.machine),
        board,
        payloads: Arc::clone(&payloads),
        archive,
        backlog: Backlog::of(settings),
        client,
        me,
        files: Arc::new(files::Sender::new(
            &settings.state_dir,
            &settings.machine,
            settings.guest_files.clone(),
        )),
        background: back.runtime.clone(),
    };
    front.runtime.spawn(accept(listener, acceptor, Arc::new(service)));
    Ok(Server {
        front,
        back,
        socket,
        paths,
        payloads,
    })
}

/// Starts the tasks that measure the other hosts, and call elections.
fn look_after_hosts(
    runtime: &Handle,
    (settings, me): (&Settings, usize),
    identity: &Identity,
    (board, watch): (&Board, &Watch),
) -> Result<Arc<Paths>, MemberError> {
    let own = (Client::new(settings.url.clone(), Some(me))?, me); // the archive's thread may run the other client's connections
    let (tls, paths) = (identity.client()?, Arc::new(Paths::new(&settings.url, me)));
    runtime.spawn(health::serve(watch.clone(), own.clone()));
    runtime.spawn(election::run(watch.clone(), board.clone(), own, tls));
    let (tried, watch) = (Arc::clone(&paths), watch.clone());
    runtime.spawn(async move { tried.keep_trying(&watch).await });
    Ok(paths)
}

fn look_after_files(runtime: &Handle, sweeper: Sweeper, machine: &str) {
    if let Some(archive) = sweeper.archive.clone() {
        runtime.spawn(Arc::clone(&archive).follow());
        runtime.spawn(scrub::run(archive, machine.to_owned()));
    }
    runtime.spawn(sweeper.run());
}

async fn accept(listener: TcpListener, acceptor: TlsAcceptor, service: Arc<Service>) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let answer = move |request, rest| {
        let service = Arc::clone(&service);
        async move { service.answer(request, rest).await }
    };
    while let Ok(permit) = Arc::clone(&handshakes).acquire_owned().await {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(serve(
                (stream, permit),
                acceptor.clone(),
                METHOD,
                answer.clone(),
            ))),
            Err(_) => sleep(ACCEPT_AGAIN_AFTER).await,
        }
    }
}

impl Service {
    /// Without the paths.
    fn member_report(&self, machine: &str) -> MemberReport {
        let mut report = self.board.get().report.clone();
        self.archive
            .iter()
            .for_each(|archive| archive.describe(machine, &mut report));
        report
    }

    fn host_report(&self, machine: &str) -> HostReport {
        let (host, node) = (self.client.name(self.me), self.board.get().node.clone());
        self.paths.doubt(&self.watch.health().hosts);
        HostReport {
            host: host.to_owned(),
            member: Some(MemberReport {
                paths: Some(self.paths.report()),
                logged: node
                    .as_ref()
                    .filter(|it| it.0.elapsed() < NODE_COUNTS)
                    .map_or(0, |it| it.1.applied),
                ..self.member_report(machine)
            }),
            node: node.map(|(at, node)| match at.elapsed() < NODE_COUNTS {
                true => node,
                false => NodeReport::of_lost(host),
            }),
        }
    }

    /// For a drill.
    fn pause(&self) {
        self.archive.is_none().then(|| note(Event::Drill)); // a node does that itself
        let until = Instant::now() + OUTAGE;
        self.watch.pause(OUTAGE);
        self.board.get().pause.send_replace(Some(until));
        tokio::spawn(async move {
            sleep(ANSWERED_WITHIN).await;
            std::thread::sleep(until.saturating_duration_since(Instant::now()));
        });
    }

    /// `rest`: the bytes that follow the request.
    async fn answer(&self, request: Request, rest: Bytes) -> Result<Vec<u8>, Refusal> {
        let failed = |error: tokio::task::JoinError| Refusal::Failed(error.to_string());
        let name = self.client.name(self.me);
        match (request, &self.archive) {
            (Request::Report { machine, from }, _) => {
                self.board.note_caller(from);
                Ok(answer(Reported::of(name, self.member_report(&machine))))
            }
            (Request::HostReport { machine, tries_paths }, _) => {
                tries_paths.then(|| self.paths.try_again());
                let json = serde_json::to_vec(&self.host_report(&machine)).expect("a report is plain data");
                Ok([answer(()), json].concat())
            }
            (Request::Remains { machine, from }, _) => {
                let rows = self.background.spawn(self.remains.clone().rows(machine, from));
                rows.await.map_err(failed)?.map(answer)
            }
            (Request::PutPayload { generation, .. }, _) if generation != self.board.get().generation => {
                Err(Refusal::Failed("its member has not joined this store".to_owned()))
            }
            (Request::PutPayload { name, .. }, _) => self.payloads.put(name, rest).await.map(answer),
            (Request::GetPayload(name), _) => Ok([answer(()), self.payloads.get(name).await?].concat()),
            (Request::Health { node, known }, _) => {
                if node.is_some() {
                    self.board.get().node = serde_json::from_slice(&rest).ok().map(|it| (Instant::now(), it));
                }
                Ok(answer(self.watch.next(node, &known).await))
            }
            (Request::Datagrams(to), _) => Ok(answer(self.watch.outbox(to).await)),
            (Request::Recorder, _) => relay(self.recorder.clone(), rest).await,
            (Request::Pause, _) => {
                self.pause();
                Ok(answer(()))
            }
            (Request::Archive { machine, marker, ask }, None) => {
                let (backlog, payloads, me) = (self.backlog.clone(), Arc::clone(&self.payloads), self.me);
                let store = Etcd::new(self.client.clone(), &machine, TIMEOUT);
                let answered = async move {
                    match *ask {
                        Ask::Keep(end) => backlog.keep((&store, me), &payloads, (marker, end)).await.map(answer),
                        ask => backlog.answer(marker, &ask),
                    }
                };
                self.background.spawn(answered).await.map_err(failed)?
            }
            (Request::Hashes { name }, _) => {
                let files = Arc::clone(&self.files);
                self.background
                    .spawn_blocking(move || files.hashes(&name))
                    .await
                    .map_err(failed)?
                    .map(answer)
            }
            (Request::File { name, number, has }, _) => {
                let files = Arc::clone(&self.files);
                let piece = self.background.spawn_blocking(move || files.piece(&name, number, has));
                piece.await.map_err(failed)?.map(answer)
            }
            (Request::Archive { machine, marker, ask }, Some(archive)) => {
                let archive = Arc::clone(archive);
                let answered = async move { archive.archived(&machine, marker).await?.answer(*ask).await };
                self.background.spawn(answered).await.map_err(failed)?
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    #[test]
    fn a_port_is_free_although_a_copy_of_its_socket_is_open() {
        let socket = (7200..7300)
            .find_map(|port| TcpListener::bind(("127.91.0.1", port)).ok())
            .unwrap();
        let copy = socket.try_clone().unwrap();
        assert!(TcpListener::bind(copy.local_addr().unwrap()).is_err());
        super::free_port(&socket);
        TcpListener::bind(copy.local_addr().unwrap()).unwrap();
    }
}
