//! A wide network between the nodes: an Ethernet switch in a thread, in which every frame takes the same time.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io;
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use netbridge::{Port, Tap};
use nix::poll::{PollFd, PollFlags, ppoll};

use crate::topology::Topology;

/// Frames under way; further ones are lost, as in a router whose queue is full.
const FRAMES_MAX: usize = 50_000;
/// Frames that are read from one node before the others have their turn.
const FRAMES_AT_ONCE: usize = 64;
/// Longer than any frame at the usual MTU.
const FRAME_BYTES: usize = 2048;
/// How soon the thread notices that it is to end.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Whether an Ethernet frame is lost.
type Loss = Box<dyn FnMut(&[u8]) -> bool + Send>;

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    loss: Mutex<Option<Loss>>,
}

/// The network; it is gone when this is dropped.
pub struct Network {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Network {
    /// Takes the place of the topology's bridge between the nodes.
    pub(super) fn start(topology: &Topology, one_way: Duration) -> io::Result<Network> {
        let taps = (0..topology.nodes()).map(|index| topology.tap_peer_link(index));
        let taps = taps.collect::<Result<Vec<Tap>, _>>().map_err(io::Error::other)?;
        let shared = Arc::new(Shared::default());
        let thread = std::thread::Builder::new().name("wide network".into()).spawn({
            let shared = Arc::clone(&shared);
            move || switch(&taps, one_way, &shared)
        })?;
        let thread = Some(thread);
        Ok(Network { shared, thread })
    }

    /// From now on the Ethernet frames are lost for which `is_lost` says so.
    ///
    /// # Panics
    /// An earlier such function panicked.
    pub fn lose(&self, is_lost: impl FnMut(&[u8]) -> bool + Send + 'static) {
        *self.shared.loss.lock().expect("it does not panic") = Some(Box::new(is_lost));
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Network")
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn switch(taps: &[Tap], one_way: Duration, shared: &Shared) {
    let mut under_way = VecDeque::<(Instant, usize, Vec<u8>)>::new();
    let mut ports = BTreeMap::<Vec<u8>, usize>::new();
    let mut buffer = [0; FRAME_BYTES];
    let mut waiting: Vec<PollFd> = taps
        .iter()
        .map(|tap| PollFd::new(tap.as_fd(), PollFlags::POLLIN))
        .collect();
    while !shared.stop.load(Ordering::Relaxed) {
        let next = under_way
            .front()
            .map(|(at, ..)| at.saturating_duration_since(Instant::now()));
        let _ = ppoll(&mut waiting, Some(next.unwrap_or(LOOK_EVERY).into()), None); // interrupted: look all the same
        let mut loss = shared.loss.lock().expect("it does not panic");
        for (from, tap) in taps.iter().enumerate() {
            for _ in 0..FRAMES_AT_ONCE {
                let Ok(length) = tap.recv(&mut buffer) else { break };
                let frame = &buffer[..length];
                if under_way.len() < FRAMES_MAX && !loss.as_mut().is_some_and(|is_lost| is_lost(frame)) {
                    under_way.push_back((Instant::now() + one_way, from, frame.to_vec()));
                }
            }
        }
        while let Some((_, from, frame)) = under_way.pop_front_if(|(at, ..)| *at <= Instant::now()) {
            // The kernel sends nothing that is shorter than its two addresses.
            ports.insert(frame[6..12].to_vec(), from);
            let known = ports.get(&frame[..6]);
            let others = taps.iter().enumerate().filter(|(to, _)| *to != from);
            for (_, tap) in others.filter(|(to, _)| known.is_none_or(|known| known == to)) {
                let _ = tap.send(&frame); // refused: lost
            }
        }
    }
}
