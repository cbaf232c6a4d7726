//! Listens for viewers: on a Unix socket for each seat, and on a port for each seat if `[vnc]` says so. It has a thread of its
//! own, so that neither TLS nor a flood of connections delays the node's main loop.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::security::{HANDSHAKE_MAX, Tls};
use super::{Access, Seats, session};

/// Viewers of a node. Each may keep a picture and an update in memory.
const VIEWERS_MAX: usize = 32;
/// Threads that encode for all of them.
const ENCODERS_MAX: usize = 2;
/// Connections to a port that have not given the password yet.
const UNAUTHENTICATED_CLIENTS_MAX: usize = 32;
/// Pause after each connection to a port, which limits guesses and work for strangers, and after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);
/// A viewer's host is asked so often whether it is there, and is gone after so long a silence. Until then its keys stay down.
const PROBE_EVERY: Duration = Duration::from_secs(1);
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The socket of `seat`, in the node's `state_dir`.
#[must_use]
pub fn socket_path(state_dir: &Path, seat: u8) -> PathBuf {
    state_dir.join(format!("vnc{seat}.sock"))
}

/// The thread that serves viewers. Dropping this closes all its sockets.
#[derive(Debug)]
pub struct Server(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Server {
    /// Listens in `state_dir`, and on the `network`: for seat 0 at this address, for the others on the next ports.
    ///
    /// # Errors
    /// A socket cannot be bound; the error names it.
    pub async fn start(seats: &Seats, state_dir: &Path, network: Option<(SocketAddr, Tls)>) -> io::Result<Server> {
        let ((stop, stopped), (report, bound)) = (oneshot::channel(), oneshot::channel());
        let (seats, state_dir) = (seats.clone(), state_dir.to_owned());
        let thread = std::thread::Builder::new().name("vnc".into()).spawn(move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            match runtime.max_blocking_threads(ENCODERS_MAX).enable_all().build() {
                Ok(runtime) => runtime.block_on(async {
                    drop(report.send(listen(&seats, &state_dir, network).await));
                    drop(stopped.await); // an error: the sender is gone, which is the signal
                }),
                Err(error) => drop(report.send(Err(error))),
            }
        })?;
        let server = Server(Some((stop, thread)));
        bound.await.map_err(io::Error::other)?.map(|()| server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            let _ = thread.join(); // the panic hook has reported a panic
        }
    }
}

async fn listen(seats: &Seats, state_dir: &Path, network: Option<(SocketAddr, Tls)>) -> io::Result<()> {
    let at = |place: String| move |error: io::Error| io::Error::new(error.kind(), format!("{place}: {error}"));
    let places = Arc::new(Semaphore::new(VIEWERS_MAX));
    for seat in 0..seats.count() {
        let door = Door {
            seats: seats.clone(),
            seat,
            places: Arc::clone(&places),
            wrong_passwords: Arc::default(),
        };
        if let Some((mut address, tls)) = network.clone() {
            address.set_port(address.port().saturating_add(seat.into()));
            let listener = TcpListener::bind(address).await.map_err(at(address.to_string()))?;
            tokio::spawn(door.clone().serve_port(listener, tls));
        }
        let path = socket_path(state_dir, seat);
        tokio::spawn(door.serve_socket(LocalSocket::bind(&path).map_err(at(path.display().to_string()))?));
    }
    Ok(())
}

/// The way to one seat.
#[derive(Clone)]
struct Door {
    seats: Seats,
    seat: u8,
    places: Arc<Semaphore>,
    wrong_passwords: Arc<AtomicU64>,
}

impl Door {
    async fn serve_socket(self, socket: LocalSocket) {
        loop {
            let (stream, door) = (socket.accept().await, self.clone());
            tokio::spawn(async move {
                let session = session::serve(stream, &door.seats, door.seat, Access::Use);
                door.attend("this host", session).await;
            });
        }
    }

    async fn serve_port(self, listener: TcpListener, tls: Tls) {
        let mut unauthenticated_clients = VecDeque::new();
        loop {
            if let Ok((stream, from)) = listener.accept().await {
                let greeting = tokio::spawn(self.clone().greet(stream, from, tls.clone()));
                unauthenticated_clients.push_back((sender(from.ip()), greeting.abort_handle()));
                make_room(&mut unauthenticated_clients);
            }
            sleep(ACCEPT_PAUSE).await;
        }
    }

    async fn greet(self, stream: TcpStream, from: SocketAddr, tls: Tls) {
        let admitted = async {
            stream.set_nodelay(true)?;
            let probes = TcpKeepalive::new().with_time(PROBE_EVERY).with_interval(PROBE_EVERY);
            SockRef::from(&stream).set_tcp_keepalive(&probes)?;
            SockRef::from(&stream).set_tcp_user_timeout(Some(SILENCE_MAX))?;
            timeout(HANDSHAKE_MAX, tls.admit(stream)).await?
        };
        match admitted.await {
            // In a task of its own: it is no stranger any more.
            Ok(stream) => drop(tokio::spawn(async move {
                let session = session::run(stream, &self.seats, self.seat, Access::Use);
                self.attend(&from.to_string(), session).await;
            })),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                let in_all = self.wrong_passwords.fetch_add(1, Ordering::Relaxed) + 1;
                if in_all.is_power_of_two() {
                    warn!(%from, in_all, "a VNC viewer gave a wrong password (this message is rate-limited)");
                }
            }
            Err(error) => debug!(%from, %error, "a VNC viewer was rejected"),
        }
    }

    /// Runs a viewer's `session`, if there is room.
    async fn attend(&self, from: &str, session: impl Future<Output = io::Result<()>>) {
        let Ok(_place) = self.places.try_acquire() else {
            return info!(from, "a VNC viewer was refused: the node already has {VIEWERS_MAX}");
        };
        info!(from, seat = self.seat, "a VNC viewer connected");
        let error = session.await.err().map(tracing::field::display);
        info!(from, seat = self.seat, error, "a VNC viewer disconnected");
    }
}

/// Whose connections are counted together. With IPv6, everybody has a network of 64 bits.
#[must_use]
pub fn sender(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

/// If there are too many strangers, the address with the most loses its oldest connection. So idle connections shut nobody out.
fn make_room(unauthenticated_clients: &mut VecDeque<(IpAddr, AbortHandle)>) {
    unauthenticated_clients.retain(|(_, task)| !task.is_finished());
    if unauthenticated_clients.len() > UNAUTHENTICATED_CLIENTS_MAX {
        let count = |address| {
            unauthenticated_clients
                .iter()
                .filter(|(from, _)| *from == address)
                .count()
        };
        let oldest = (0..unauthenticated_clients.len())
            .rev()
            .max_by_key(|place| count(unauthenticated_clients[*place].0));
        if let Some((_, task)) = oldest.and_then(|place| unauthenticated_clients.remove(place)) {
            task.abort();
        }
    }
}

/// A Unix socket that only its owner can connect to. It is removed when this is dropped.
#[derive(Debug)]
pub struct LocalSocket {
    path: PathBuf,
    listener: UnixListener,
}

impl LocalSocket {
    /// Binds it; one that nobody serves is replaced. Must be called in a tokio runtime.
    ///
    /// # Errors
    /// Something else is there, or the folder cannot be written.
    pub fn bind(path: &Path) -> io::Result<LocalSocket> {
        let is_other = fs::symlink_metadata(path).is_ok_and(|found| !found.file_type().is_socket());
        if is_other || std::os::unix::net::UnixStream::connect(path).is_ok() {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let _ = fs::remove_file(path); // there is one only if its process was killed
        Ok(LocalSocket {
            path: path.to_owned(),
            listener: UnixListener::from_std(quorate_host::private::socket(path)?)?,
        })
    }

    /// The next connection. Cancel safe.
    pub async fn accept(&self) -> UnixStream {
        loop {
            match self.listener.accept().await {
                Ok((stream, _)) => return stream,
                Err(_) => sleep(ACCEPT_PAUSE).await, // out of file descriptors
            }
        }
    }
}

impl Drop for LocalSocket {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path); // if it is gone already, so much the better
    }
}
