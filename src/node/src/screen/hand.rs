//! One viewer's events on their way into the log: in batches, at a bounded rate, and with the renewals that keep its keys down.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use quorate_protocol::log::{SeatEvent, SeatInput};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// Several renewals may be late before the keys are released.
const RENEW_EVERY: Duration = Duration::from_nanos(SeatInput::HELD_NS / 4);
/// The pause after an input, for each of its events. So a viewer costs the log at most 125 entries a second, and types no faster than the
/// guest's keyboard.
const EVENT_PAUSE: Duration = Duration::from_millis(8);

/// A person at a seat. When it is dropped, the person lets go of everything.
pub(super) struct Hand(mpsc::Sender<SeatEvent>);

impl Hand {
    /// A new person at `seat`, whose events go to `inputs`.
    pub(super) fn new(seat: u8, inputs: mpsc::Sender<SeatInput>) -> io::Result<Hand> {
        let person = getrandom::u64().map_err(io::Error::other)?;
        let (to, events) = mpsc::channel(SeatInput::EVENTS_MAX);
        tokio::spawn(pass_on(seat, person, events, inputs));
        Ok(Hand(to))
    }

    /// Waits while earlier events do.
    pub(super) async fn send(&self, event: SeatEvent) -> io::Result<()> {
        self.0.send(event).await.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

async fn pass_on(seat: u8, person: u64, mut from: mpsc::Receiver<SeatEvent>, to: mpsc::Sender<SeatInput>) {
    let mut held = Held::default();
    loop {
        let mut events = Vec::new();
        if held.keys.is_empty() && held.buttons == 0 {
            if from.recv_many(&mut events, SeatInput::EVENTS_MAX).await == 0 {
                return;
            }
        } else if timeout(RENEW_EVERY, from.recv_many(&mut events, SeatInput::EVENTS_MAX)).await == Ok(0) {
            events.push(SeatEvent::Leave);
        }
        let events = held.note(events);
        let pause = EVENT_PAUSE * events.len() as u32;
        if to.send(SeatInput { seat, person, events }).await.is_err() {
            return;
        }
        sleep(pause).await;
    }
}

#[derive(Default)]
struct Held {
    keys: BTreeSet<u8>,
    buttons: u8,
}

impl Held {
    /// Returns `events` with only the last one of several moves in a row.
    fn note(&mut self, events: Vec<SeatEvent>) -> Vec<SeatEvent> {
        let (mut kept, mut moved) = (Vec::new(), false);
        for event in events {
            let moves = matches!(event, SeatEvent::Pointer { buttons, .. } if buttons == self.buttons);
            match event {
                SeatEvent::Key { code, down: true, .. } => drop(self.keys.insert(code)),
                SeatEvent::Key { code, .. } => drop(self.keys.remove(&code)),
                SeatEvent::Pointer { buttons, .. } => self.buttons = buttons,
                SeatEvent::Leave => *self = Held::default(),
            }
            kept.pop_if(|_| moves && moved);
            kept.push(event);
            moved = moves;
        }
        kept
    }
}
