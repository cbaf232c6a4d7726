//! The drill's client: it pings the guest on a thread of its own, and notes when the answers come.
//!
//! A host reaches the guest through its own TAP, which no other client does. So the pings leave through the host's NIC whenever
//! another host has to take them.

use std::fs::File;
use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use netbridge::ping::Ping;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrStorage, sendto, setsockopt, socket, sockopt,
};

pub(super) const PING_EVERY: Duration = Duration::from_millis(10);
/// A thread that is later than this was suspended.
const LATE_MAX: Duration = Duration::from_secs(2);
/// An hour's worth.
const ANSWERS_MAX: usize = 360_000;

/// It stops when it is dropped.
pub(super) struct Pinger(Arc<Shared>);

#[derive(Default)]
struct Shared {
    is_outside: AtomicBool,
    was_held_up: AtomicBool,
    answered_at: Mutex<Vec<Instant>>,
}

/// One way to the guest.
struct Way {
    socket: OwnedFd,
    from: IpAddr,
}

impl Pinger {
    /// `interface`: the NIC through which other hosts' nodes are reached. `is_outside`: see [`Pinger::go_outside`].
    pub(super) fn start(ping: Ping, interface: Option<&str>, is_outside: bool) -> io::Result<Pinger> {
        let (ways, answers) = (
            [Way::open(ping.to, None)?, Way::open(ping.to, interface)?],
            ping.answers()?,
        );
        let pinger = Pinger(Arc::default());
        pinger.go_outside(is_outside);
        let shared = Arc::downgrade(&pinger.0);
        std::thread::Builder::new().spawn(move || run(ping, &ways, &answers, &shared))?;
        Ok(pinger)
    }

    /// Whether the pings leave through the NIC from now on.
    pub(super) fn go_outside(&self, is_outside: bool) {
        self.0.is_outside.store(is_outside, Ordering::Relaxed);
    }

    /// Whether this process has stood still, so that a gap may be its own.
    pub(super) fn was_held_up(&self) -> bool {
        self.0.was_held_up.load(Ordering::Relaxed)
    }

    pub(super) fn has_answer_after(&self, time: Instant) -> bool {
        self.0.answered_at().last().is_some_and(|last| *last > time)
    }

    /// The longest time without an answer that has ended after `time`, or goes on.
    pub(super) fn longest_gap_after(&self, time: Instant) -> Duration {
        let times = [&self.0.answered_at()[..], &[Instant::now()]].concat();
        let gaps = times.windows(2).filter(|pair| pair[1] > time);
        gaps.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }
}

impl Shared {
    fn answered_at(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.answered_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Way {
    fn open(to: IpAddr, interface: Option<&str>) -> io::Result<Way> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let family = if to.is_ipv4() {
            AddressFamily::Inet
        } else {
            AddressFamily::Inet6
        };
        let raw = socket(family, SockType::Raw, flags, SockProtocol::Raw)?;
        // It sends nothing, but learns which source address the kernel chooses.
        let udp = UdpSocket::from(socket(family, SockType::Datagram, flags, None)?);
        if let Some(name) = interface {
            setsockopt(&raw, sockopt::BindToDevice, &name.into())?;
            setsockopt(&udp, sockopt::BindToDevice, &name.into())?;
        }
        udp.connect((to, 9))?;
        Ok(Way {
            socket: raw,
            from: udp.local_addr()?.ip(),
        })
    }
}

fn run(ping: Ping, ways: &[Way; 2], mut answers: &File, shared: &Weak<Shared>) {
    let (to, mut number) = (SockaddrStorage::from(SocketAddr::new(ping.to, 0)), 0_u16);
    let mut next = Instant::now();
    while let Some(shared) = shared.upgrade() {
        shared
            .was_held_up
            .fetch_or(next.elapsed() > LATE_MAX, Ordering::Relaxed);
        let way = &ways[usize::from(shared.is_outside.load(Ordering::Relaxed))];
        number = number.wrapping_add(1);
        for packet in ping.packets(way.from, number) {
            let _ = sendto(way.socket.as_raw_fd(), &packet, &to, MsgFlags::empty()); // it shows as a gap
        }
        next = Instant::now() + PING_EVERY;
        while let Some(left) = next.checked_duration_since(Instant::now()) {
            let left_ms = u16::try_from(left.as_micros().div_ceil(1000)).expect("it is short");
            let _ = poll(&mut [PollFd::new(answers.as_fd(), PollFlags::POLLIN)], left_ms); // the read shows what has come
            if answers.read(&mut [0]).is_ok() && shared.answered_at().len() < ANSWERS_MAX {
                shared.answered_at().push(Instant::now());
            }
        }
    }
}
