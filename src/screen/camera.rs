//! Decides when to take pictures. It runs on the executor's thread, between two entries.
//!
//! A GPU says when the guest has drawn. A frame buffer does not, so megabytes must be compared. The camera therefore looks after each
//! entry only while somebody waits for the answer to a key; otherwise it looks as often as the screen has changed lately.

use std::time::{Duration, Instant};

use machine::Machine;

use super::Seats;

/// After input, somebody waits so long for its effect.
const AWAITED_FOR: Duration = Duration::from_millis(200);
/// Time between two pictures of a screen that changes, and of one that does not.
const MOVING_EVERY: Duration = Duration::from_millis(33);
const STILL_EVERY: Duration = Duration::from_millis(125);
/// After a picture, the guest runs at least so many times as long as the pictures of all seats would take.
const REST_FACTOR: u32 = 4;

/// Takes pictures for the viewers of [`Seats`].
#[derive(Debug)]
pub struct Camera {
    seats: Seats,
    views: Vec<View>,
}

/// What is known of one screen.
#[derive(Debug, Clone)]
struct View {
    /// The guest ran since the last picture.
    stale: bool,
    /// [`Machine::picture_version`] of the last picture.
    version: Option<u64>,
    /// How many pictures in a row showed something new.
    changes: u8,
    taken_at: Instant,
    rests_until: Instant,
    awaited_until: Instant,
}

impl View {
    fn due(&self, now: Instant) -> Instant {
        let pause = if now < self.awaited_until {
            Duration::ZERO
        } else if self.version.is_some() || self.changes > 2 {
            MOVING_EVERY // more than a cursor that blinks
        } else {
            STILL_EVERY
        };
        self.rests_until.max(self.taken_at + pause)
    }
}

impl Camera {
    /// A camera for all `seats`.
    #[must_use]
    pub fn new(seats: Seats) -> Camera {
        let now = Instant::now();
        let view = View {
            stale: true,
            version: None,
            changes: 0,
            taken_at: now,
            rests_until: now,
            awaited_until: now,
        };
        Camera {
            views: vec![view; seats.count().into()],
            seats,
        }
    }

    /// The guest ran an entry, with input for the seats `used`.
    pub fn ran(&mut self, used: impl Iterator<Item = u8>) {
        self.views.iter_mut().for_each(|view| view.stale = true);
        for seat in used {
            if let Some(view) = self.views.get_mut(usize::from(seat)) {
                view.awaited_until = Instant::now() + AWAITED_FOR;
            }
        }
    }

    /// Takes the pictures that are due. Returns when to call it again if the guest does not run before.
    pub fn look(&mut self, machine: &Machine) -> Option<Instant> {
        (0..self.seats.count())
            .filter_map(|seat| self.look_at(machine, seat))
            .min()
    }

    fn look_at(&mut self, machine: &Machine, seat: u8) -> Option<Instant> {
        let view = &mut self.views[usize::from(seat)];
        let pictures = &self.seats.pictures()[usize::from(seat)];
        if pictures.is_closed() {
            pictures.send_if_modified(|picture| picture.take().is_some());
            return None;
        }
        let (before, version) = (pictures.borrow().clone(), machine.picture_version(seat));
        if before.is_some() && (!view.stale || version.is_some() && version == view.version) {
            return None;
        }
        let now = Instant::now();
        if now < view.due(now) {
            return Some(view.due(now));
        }
        let picture = machine.picture(seat, before.as_ref());
        let changed = picture != before;
        // Bounded, because this thread may have waited for a processor.
        let took = now.elapsed().min(MOVING_EVERY);
        view.rests_until = now + took * (1 + REST_FACTOR * u32::from(self.seats.count()));
        view.changes = if changed { view.changes.saturating_add(1) } else { 0 };
        (view.stale, view.version, view.taken_at) = (false, version, now);
        if changed {
            pictures.send_replace(picture);
        }
        None
    }
}
