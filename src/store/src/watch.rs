//! Runs a host's [`Monitor`]: one thread exchanges its datagrams, and one writes to the disk, which may hang.
//!
//! A member that gets no UDP from another one fetches the same datagrams over TCP.
//!
//! ```text
//! datagram  | 0xff | version | u16 BE length | postcard of a Datagram | 16 bytes of its BLAKE3 with each key | zeroes, if it is large |
//! ```

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::sleep;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, poll};
use quorate_host::clock::{mono_ns, wall_ns};
use quorate_host::space::Space;
use quorate_membership::Host;
use quorate_membership::health::{Datagram, Fitness, Health, HostId, Monitor, NodeVitals, host_id};
use quorate_membership::rekey::{KEYS_MAX, Ring};
use tokio::sync::{Notify, watch};

use crate::rpc::encode;

/// No datagram of the nodes' links begins so.
const MAGIC: [u8; 2] = [0xff, 1];
const TAG_BYTES: usize = 16;
/// The kernel cuts the padding off.
const READ_BYTES: usize = 4096;
/// A flood must not hold up the ticks.
const READ_AT_ONCE: usize = 1024;
/// What UDP carries in Ethernet's longest packet of IPv4 and of IPv6, and in a jumbo frame.
const LARGE_BYTES: [usize; 2] = [1472, 1452];
/// The longest packet that proves a path.
pub const LARGE_BYTES_MAX: usize = 9200;
/// A node gets the verdict at least so often.
const TELL_EVERY: Duration = Duration::from_millis(500);
/// With so many, nobody fetches them any more.
const OUTBOX_MAX: usize = 32;

/// Where the datagrams pass.
pub enum Port {
    /// The thread binds it when it can.
    Own(SocketAddr),
    /// Its owner calls [`Watch::receive`].
    Shared(Weak<UdpSocket>),
}

/// The part of a verdict that cannot wait: each host's fitness and whether it hangs, and how many clocks count.
pub type Gist = (Vec<(Fitness, bool)>, usize);

/// See [`Gist`].
#[must_use]
pub fn gist(health: &Health) -> Gist {
    (
        health.hosts.iter().map(|host| (host.fitness, host.hangs())).collect(),
        health.clocks.len(),
    )
}

/// The time of a [`Monitor`].
#[must_use]
pub fn now() -> u64 {
    mono_ns() / 1000
}

/// The threads end after the last clone is dropped.
#[derive(Clone)]
pub struct Watch(Arc<Shared>);

struct Shared {
    keys: Ring,
    state: Mutex<State>,
    /// With whether the leader is in doubt.
    gist: watch::Sender<(Gist, bool)>,
    sent: Notify,
}

struct State {
    monitor: Monitor,
    addresses: BTreeMap<HostId, SocketAddr>,
    large_bytes: BTreeMap<SocketAddr, usize>,
    /// When UDP has last come from each host.
    received_at: BTreeMap<HostId, u64>,
    outboxes: BTreeMap<HostId, Vec<Vec<u8>>>,
    paused_until: u64,
    disk_error: Option<io::Error>,
}

impl Watch {
    /// It measures the disk by writing to `file`.
    ///
    /// # Errors
    /// The host cannot make a thread.
    pub fn start(monitor: Monitor, hosts: &[Host], (port, keys): (Port, Ring), file: PathBuf) -> io::Result<Watch> {
        let state = Mutex::new(State {
            monitor,
            addresses: BTreeMap::new(),
            large_bytes: BTreeMap::new(),
            received_at: BTreeMap::new(),
            outboxes: BTreeMap::new(),
            paused_until: 0,
            disk_error: None,
        });
        let watch = Watch(Arc::new(Shared {
            keys,
            state,
            gist: watch::Sender::default(),
            sent: Notify::new(),
        }));
        watch.set_hosts(hosts);
        let [one, other] = [(); 2].map(|()| Arc::downgrade(&watch.0));
        std::thread::Builder::new()
            .name("health".into())
            .spawn(move || exchange(&one, &port))?;
        std::thread::Builder::new()
            .name("disk".into())
            .spawn(move || measure_disk(&other, &file))?;
        Ok(watch)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut Monitor, u64) -> T) -> T {
        act(&mut self.state().monitor, now())
    }

    pub(crate) fn set_hosts(&self, hosts: &[Host]) {
        let mut state = self.state();
        state
            .monitor
            .set_hosts(&Vec::from_iter(hosts.iter().map(|host| host.0.clone())));
        state.addresses = hosts.iter().map(|(name, address)| (host_id(name), *address)).collect();
        state.large_bytes.clear();
    }

    /// A large datagram to `address` has so many `bytes`.
    pub(crate) fn set_large(&self, address: SocketAddr, bytes: usize) {
        self.state().large_bytes.insert(address, bytes.min(LARGE_BYTES_MAX));
    }

    /// This host is silent for a drill.
    pub fn pause(&self, time: Duration) {
        self.state().paused_until = now() + time.as_micros() as u64;
    }

    pub(crate) fn disk_error(&self) -> Option<String> {
        self.state().disk_error.as_ref().map(io::Error::to_string)
    }

    pub(crate) fn changes(&self) -> watch::Receiver<(Gist, bool)> {
        self.0.gist.subscribe()
    }

    pub(crate) fn health(&self) -> Health {
        self.state().monitor.health().clone()
    }

    /// Takes what this host's `node` has measured. Returns the verdict when its gist is not the `known` one, or after a while.
    pub async fn next(&self, node: Option<NodeVitals>, known: &Gist) -> Health {
        node.into_iter()
            .for_each(|node| self.with(|monitor, now| monitor.note_node(node, now)));
        let _ = tokio::time::timeout(TELL_EVERY, self.changes().wait_for(|it| it.0 != *known)).await; // either way it is time
        self.health()
    }

    /// Returns false if `bytes` are no datagram of this cluster's monitors.
    #[must_use]
    pub fn receive(&self, bytes: &[u8]) -> bool {
        let Some(datagram) = open(bytes, &self.0.keys) else {
            return false;
        };
        let (mut state, from) = (self.state(), datagram.vitals.host);
        if state.addresses.contains_key(&from) {
            state.received_at.insert(from, now());
        }
        state.monitor.receive(datagram, now());
        true
    }

    /// The time since UDP has come `from` that host.
    pub(crate) fn silence(&self, from: HostId) -> Duration {
        let at = self.state().received_at.get(&from).copied();
        at.map_or(Duration::MAX, |at| Duration::from_micros(now().saturating_sub(at)))
    }

    /// The datagrams that were sent `to` that host since it has last asked. It waits for one.
    pub(crate) async fn outbox(&self, to: HostId) -> Vec<Vec<u8>> {
        let sent = self.0.sent.notified();
        if self.state().addresses.contains_key(&to) && self.state().outboxes.entry(to).or_default().is_empty() {
            sent.await;
        }
        self.state()
            .outboxes
            .get_mut(&to)
            .map(std::mem::take)
            .unwrap_or_default()
    }

    /// Takes another host's [`Watch::outbox`].
    pub(crate) fn receive_fetched(&self, outbox: &[Vec<u8>]) {
        for datagram in outbox.iter().filter_map(|bytes| open(bytes, &self.0.keys)) {
            self.with(|monitor, now| monitor.receive(datagram, now));
        }
    }

    /// Returns when the next one is due.
    fn turn(&self, socket: Option<&UdpSocket>) -> u64 {
        let (mut state, mut sealed) = (self.state(), Vec::new());
        for datagram in state.monitor.turn(now(), wall_ns() / 1000) {
            let (to, mut bytes) = (state.addresses[&datagram.to], seal(&datagram, &self.0.keys));
            if datagram.is_large {
                let large = state
                    .large_bytes
                    .get(&to)
                    .unwrap_or(&LARGE_BYTES[usize::from(to.is_ipv6())]);
                bytes.resize(bytes.len().max(*large), 0);
            }
            if let Some(outbox) = state.outboxes.get_mut(&datagram.to) {
                outbox.push(bytes.clone());
                self.0.sent.notify_waiters();
            }
            sealed.push((to, bytes));
        }
        state.outboxes.retain(|_, outbox| outbox.len() < OUTBOX_MAX);
        let (new, deadline) = (
            (gist(state.monitor.health()), state.monitor.doubts_leader()),
            state.monitor.deadline(),
        );
        drop(state);
        for (to, bytes) in sealed {
            let _ = socket.map(|socket| socket.send_to(&bytes, to)); // its receiver counts the loss
        }
        self.0.gist.send_if_modified(|old| std::mem::replace(old, new) != *old);
        deadline
    }
}

fn seal(datagram: &Datagram, keys: &[[u8; 32]]) -> Vec<u8> {
    let body = encode(datagram);
    let mut bytes = [&MAGIC, &u16::try_from(body.len()).unwrap_or(0).to_be_bytes(), &body[..]].concat();
    keys.iter()
        .for_each(|key| bytes.extend(&blake3::keyed_hash(key, &body).as_bytes()[..TAG_BYTES]));
    bytes
}

fn open(bytes: &[u8], keys: &[[u8; 32]]) -> Option<Datagram> {
    let (length, rest) = bytes.strip_prefix(&MAGIC)?.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
    // Whole hashes are compared in constant time.
    let is_claimed = |right: blake3::Hash| {
        rest.chunks(TAG_BYTES)
            .take(KEYS_MAX)
            .any(|tag| right == [tag, &right.as_bytes()[TAG_BYTES..]].concat()[..])
    };
    keys.iter()
        .any(|key| is_claimed(blake3::keyed_hash(key, body)))
        .then(|| postcard::from_bytes(body).ok())?
}

fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind(address)?;
    // Datagrams to a host that answers no ARP wait in this buffer, and must not crowd out the others.
    socket2::SockRef::from(&socket).set_send_buffer_size(1 << 20)?;
    socket.set_nonblocking(true).map(|()| socket)
}

fn exchange(shared: &Weak<Shared>, port: &Port) {
    let (mut own, mut bytes) = (None::<UdpSocket>, [0; READ_BYTES]);
    while let Some(watch) = shared.upgrade().map(Watch) {
        let paused_until = watch.state().paused_until;
        sleep(Duration::from_micros(paused_until.saturating_sub(now())));
        let deadline = match port {
            Port::Shared(socket) => watch.turn(socket.upgrade().as_deref()),
            Port::Own(address) => {
                own = own.or_else(|| bind(*address).ok());
                let next = || {
                    own.as_ref()?
                        .recv(&mut bytes)
                        .ok()
                        .map(|length| watch.receive(&bytes[..length]))
                };
                std::iter::from_fn(next).take(READ_AT_ONCE).for_each(drop);
                watch.turn(own.as_ref())
            }
        };
        drop(watch);
        let mut descriptors = Vec::from_iter(own.iter().map(|it| PollFd::new(it.as_fd(), PollFlags::POLLIN)));
        let ms = u16::try_from(deadline.saturating_sub(now()).div_ceil(1000)).unwrap_or(u16::MAX);
        let _ = poll(&mut descriptors, ms); // a signal only makes this turn shorter
    }
}

fn measure_disk(shared: &Weak<Shared>, path: &Path) -> Option<()> {
    let watch = || shared.upgrade().map(Watch);
    let (mut file, mut synced_at) = (None::<File>, 0);
    let mut has_written = false; // a file that comes back at once would make `rm -r` fail
    loop {
        let [pause, sync_pause] = watch()?.with(|monitor, _| monitor.disk_pauses());
        let syncs = now() >= synced_at + sync_pause;
        watch()?.with(|monitor, now| monitor.disk.begin(now, false));
        let mut done = Ok(());
        if syncs {
            file = None;
            done = File::options()
                .write(true)
                .create(!has_written)
                .truncate(false)
                .open(path)
                .map(|new| file = Some(new));
        }
        done = done.and_then(|()| file.iter().try_for_each(|file| file.write_all_at(b"\n", 0)));
        if syncs {
            watch()?.with(|monitor, now| monitor.disk.begin(now, true));
            done = done.and_then(|()| file.iter().try_for_each(File::sync_data));
        }
        watch()?.with(|monitor, now| monitor.disk.end(now));
        if syncs {
            let (space, watch) = (path.parent().and_then(Space::at), watch()?);
            let mut state = watch.state();
            (has_written, synced_at) = (done.is_ok(), now());
            (state.monitor.disk.free_bytes, state.disk_error) = (space.map(|it| it.free_bytes), done.err());
        }
        sleep(Duration::from_micros(pause));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_datagram_with_the_right_key_is_read() {
        let mut monitor = Monitor::new("a", false, 1000, 1, 0);
        monitor.set_hosts(&["a", "b"].map(String::from));
        let datagram = monitor.turn(0, 0).remove(0);
        assert!(open(&seal(&datagram, &[[2; 32], [1; 32]]), &[[3; 32], [1; 32]]).is_some());
        let bytes = seal(&datagram, &[[1; 32]]);
        assert_eq!(open(&[&bytes[..], &[0; 99]].concat(), &[[1; 32]]), Some(datagram));
        assert_eq!(open(&bytes, &[[2; 32]]), None);
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!(
                (open(&flipped, &[[1; 32]]), open(&bytes[..at], &[[1; 32]])),
                (None, None)
            );
        }
    }
}
