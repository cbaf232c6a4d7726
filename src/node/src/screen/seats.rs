//! Where viewers and the node meet: the newest picture of each seat, and the way into the log.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use machine::Picture;
use quorate_protocol::log::SeatInput;
use tokio::sync::{Notify, mpsc, watch};

/// Inputs that wait for the node. Then viewers wait, and nothing is lost.
const INPUTS_MAX: usize = 16;

/// The guest's seats, for any thread.
#[derive(Debug, Clone)]
pub struct Seats(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    machine: String,
    /// By seat; `None` while nobody watches.
    pictures: Vec<watch::Sender<Option<Picture>>>,
    inputs: mpsc::Sender<SeatInput>,
    locked: AtomicBool,
    arrived: Notify,
}

impl Seats {
    /// `count` seats of the `machine` of this name, and what people do there. All sessions end when the receiver is dropped. The
    /// seats are locked at first.
    #[must_use]
    pub fn new(machine: &str, count: u8) -> (Seats, mpsc::Receiver<SeatInput>) {
        let (inputs, receiver) = mpsc::channel(INPUTS_MAX);
        let shared = Shared {
            machine: machine.to_owned(),
            pictures: (0..count).map(|_| watch::Sender::new(None)).collect(),
            inputs,
            locked: AtomicBool::new(true),
            arrived: Notify::new(),
        };
        (Seats(Arc::new(shared)), receiver)
    }

    /// How many there are.
    #[must_use]
    pub fn count(&self) -> u8 {
        self.0.pictures.len() as u8
    }

    /// Whether only signed input counts, so that viewers can only watch.
    #[must_use]
    pub(crate) fn are_locked(&self) -> bool {
        self.0.locked.load(Ordering::Relaxed)
    }

    /// See [`Seats::are_locked`].
    pub(crate) fn set_locked(&self, locked: bool) {
        self.0.locked.store(locked, Ordering::Relaxed);
    }

    /// Whether any of them has a viewer.
    #[must_use]
    pub(crate) fn are_watched(&self) -> bool {
        self.0.pictures.iter().any(|pictures| !pictures.is_closed())
    }

    /// A bit for each seat that has a viewer.
    pub(crate) fn watched(&self) -> u32 {
        let bit = |(seat, pictures): (usize, &watch::Sender<Option<Picture>>)| u32::from(!pictures.is_closed()) << seat;
        self.0
            .pictures
            .iter()
            .enumerate()
            .take(u32::BITS as usize)
            .map(bit)
            .sum()
    }

    /// Waits for a new viewer, which needs a picture even if the log stands still. Cancel safe.
    pub(crate) async fn arrival(&self) {
        self.0.arrived.notified().await;
    }

    pub(super) fn machine(&self) -> &str {
        &self.0.machine
    }

    pub(crate) fn pictures(&self) -> &[watch::Sender<Option<Picture>>] {
        &self.0.pictures
    }

    pub(super) fn inputs(&self) -> &mpsc::Sender<SeatInput> {
        &self.0.inputs
    }

    /// Pictures of `seat` are taken as long as the result is kept.
    pub(super) fn watch(&self, seat: u8) -> io::Result<watch::Receiver<Option<Picture>>> {
        let missing = || io::Error::new(io::ErrorKind::NotFound, format!("the guest has no seat {seat}"));
        let pictures = self.0.pictures.get(usize::from(seat)).ok_or_else(missing)?.subscribe();
        self.0.arrived.notify_one();
        Ok(pictures)
    }
}
