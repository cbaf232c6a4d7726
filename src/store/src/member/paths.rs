//! Tries the paths that a failover would use: a new TCP connection to each port of each other member, and a packet of full size over it.
//!
//! The connections that are in use prove nothing for a failover. Followers hardly talk to each other, and a firewall may pass only
//! connections that are older than its rules.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_membership::health::{Fitness, HostHealth};
use quorate_membership::report::{Listener, Obstacle, Path};
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::etcd::url::{Member, Url};
use crate::watch::{LARGE_BYTES_MAX, Watch};

const TRY_EVERY: Duration = Duration::from_secs(10);
/// After a failure, and when commands ask.
const TRY_SOON: Duration = Duration::from_millis(500);
/// An older result says nothing.
const COUNTS: Duration = Duration::from_secs(20);
/// One lost SYN is sent again by then.
const CONNECTS_WITHIN: Duration = Duration::from_millis(1500);
const ACKNOWLEDGED_WITHIN: Duration = Duration::from_millis(1500);
/// The kernel has noticed by then that nothing is acknowledged.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// The paths from one member.
pub(super) struct Paths {
    all: Vec<Tried>,
    is_asked: Notify,
}

struct Tried {
    to: String,
    listener: Listener,
    address: SocketAddr,
    /// `None`: the first attempt has not ended.
    last: Mutex<Option<(Instant, Option<Obstacle>)>>,
    /// No datagram came from that host at the last report.
    was_silent: AtomicBool,
}

impl Paths {
    /// Those of the member at the position `me`.
    pub(super) fn new(url: &Url, me: usize) -> Paths {
        let to_member = |member: &Member| {
            Listener::ALL.map(|listener| Tried {
                to: member.name.clone(),
                listener,
                address: match listener {
                    Listener::Clients => member.address,
                    Listener::Raft => member.raft(),
                    Listener::Service => member.service(),
                },
                last: Mutex::default(),
                was_silent: AtomicBool::new(false),
            })
        };
        let others = url.members.iter().filter(|member| **member != url.members[me]);
        Paths {
            all: others.flat_map(to_member).collect(),
            is_asked: Notify::new(),
        }
    }

    /// Also makes the large datagrams of `watch` as long as TCP's packets, which follow jumbo frames and a tunnel's clamped MSS.
    pub(super) async fn keep_trying(&self, watch: &Watch) {
        // TCP's header is so much longer than UDP's.
        let has_timestamps = std::fs::read("/proc/sys/net/ipv4/tcp_timestamps").is_ok_and(|it| !it.starts_with(b"0"));
        let more_bytes = if has_timestamps { 24 } else { 12 };
        let keep_trying = async |path: &Tried| {
            loop {
                let found = try_once(path.address, |mss| {
                    if path.listener == Listener::Service {
                        watch.set_large(path.address, mss + more_bytes);
                    }
                });
                let obstacle = found.await.err();
                *path.last.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), obstacle));
                let is_asked = self.is_asked.notified();
                sleep(TRY_SOON).await;
                if obstacle.is_none() {
                    let _ = timeout(TRY_EVERY - TRY_SOON, is_asked).await; // either way it is time
                }
            }
        };
        join_all(self.all.iter().map(keep_trying)).await;
    }

    pub(super) fn try_again(&self) {
        self.is_asked.notify_waiters();
    }

    /// Forgets the paths to the hosts that have fallen silent, and tries them again.
    pub(super) fn doubt(&self, health: &[HostHealth]) {
        for path in &self.all {
            let is_silent = health
                .iter()
                .any(|it| it.host == path.to && it.fitness == Fitness::Silent);
            if !path.was_silent.swap(is_silent, Ordering::Relaxed) && is_silent {
                *path.last.lock().unwrap_or_else(PoisonError::into_inner) = None;
                self.try_again();
            }
        }
    }

    pub(super) fn report(&self) -> Vec<Path> {
        let report = |path: &Tried| {
            let last = *path.last.lock().unwrap_or_else(PoisonError::into_inner);
            let recent = last.filter(|(at, _)| at.elapsed() < COUNTS);
            Path {
                to: path.to.clone(),
                listener: path.listener,
                port: path.address.port(),
                obstacle: recent.map_or(Some(Obstacle::Untried), |(_, obstacle)| obstacle),
            }
        };
        self.all.iter().map(report).collect()
    }

    /// Whether the etcd of the member called `name` was reached on its port for Raft.
    pub(super) fn reaches_raft(&self, name: &str) -> bool {
        let is_it = |path: &Path| path.to == name && path.listener == Listener::Raft;
        self.report().iter().any(|path| is_it(path) && path.obstacle.is_none())
    }
}

/// Every listener expects TLS, and ends a connection that begins with zeroes without a word in its log. `sends` gets the segment's length.
async fn try_once(address: SocketAddr, sends: impl FnOnce(usize)) -> Result<(), Obstacle> {
    let connected = timeout(CONNECTS_WITHIN, TcpStream::connect(address)).await;
    let mut stream = connected.ok().and_then(Result::ok).ok_or(Obstacle::Closed)?;
    let socket = SockRef::from(&stream);
    let limited = socket.set_tcp_user_timeout(Some(ACKNOWLEDGED_WITHIN));
    let mss = limited.and_then(|()| socket.tcp_mss()).map_err(|_| Obstacle::Untried)? as usize;
    sends(mss);
    let segment = vec![0; mss.min(LARGE_BYTES_MAX)];
    stream.write_all(&segment).await.map_err(|_| Obstacle::Closed)?;
    // An answer, the connection's end and silence without an error all show that the segment has arrived.
    match timeout(ANSWERS_WITHIN, stream.read(&mut [0; 64])).await {
        Ok(Err(error)) if error.kind() != ErrorKind::ConnectionReset => Err(Obstacle::DropsLarge),
        _ => Ok(()),
    }
}
