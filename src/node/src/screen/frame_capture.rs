//! Decides when to take pictures. It runs on the executor's thread, between two entries.
//!
//! A GPU says when the guest has drawn. A frame buffer does not, so megabytes must be compared. The camera does this only while somebody
//! waits for the answer to a key, or while the screen moves. At a still screen it only **glances**: it reads the rows that changed
//! lately, where a cursor blinks, and a sample of the others. If the sample differs, it reads everything.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use machine::{Machine, Picture, Screens};

use super::Seats;

/// After input, somebody waits so long for its effect. A screen counts as moving for as long after a change.
const AWAITED_FOR: Duration = Duration::from_millis(200);
/// Time between two pictures of a screen that changes, and of one that does not.
const MOVING_EVERY: Duration = Duration::from_millis(33);
const STILL_EVERY: Duration = Duration::from_millis(125);
/// So many glances read every row once. Their samples are far apart, so that three of them find any letter.
const GLANCES: u16 = 16;
const SAMPLE_STEP: u16 = 7;
/// Rows that changed lately: two lines of text.
const LIVELY_MAX: usize = 32;
/// After a picture, the guest runs at least so many times as long as the pictures of all seats would take.
const REST_FACTOR: u32 = 4;

/// Takes pictures for the viewers of [`Seats`].
#[derive(Debug)]
pub(crate) struct FrameCapture {
    seats: Seats,
    views: Vec<View>,
}

/// What is known of one screen.
#[derive(Debug, Clone)]
struct View {
    /// Glances until every row was read since the guest ran.
    glances_left: u16,
    /// The first row of the last sample.
    sample: u16,
    /// [`Machine::picture_version`] of the last picture.
    version: Option<u64>,
    /// Rows that changed lately, oldest first.
    lively: VecDeque<u16>,
    moving_until: Instant,
    taken_at: Instant,
    rests_until: Instant,
    awaited_until: Instant,
}

impl View {
    fn due(&self, now: Instant) -> Instant {
        let pause = if now < self.awaited_until {
            Duration::ZERO
        } else if self.version.is_some() || now < self.moving_until {
            MOVING_EVERY
        } else {
            STILL_EVERY
        };
        self.rests_until.max(self.taken_at + pause)
    }

    /// The next picture. `read` reads the rows that it is asked for, and takes the others from `before`.
    fn take(
        &mut self,
        before: Option<&Picture>,
        now: Instant,
        read: impl Fn(&dyn Fn(u16) -> bool) -> Option<Picture>,
    ) -> Option<Picture> {
        let news = |picture: &Picture, lively: &VecDeque<u16>| -> Vec<u16> {
            let mut rows = before.map_or(Vec::new(), |before| picture.rows_unlike(before));
            rows.retain(|y| !lively.contains(y));
            rows
        };
        if self.version.is_none() && now >= self.awaited_until.max(self.moving_until) {
            self.sample = (self.sample + SAMPLE_STEP) % GLANCES;
            let mut is_lively = [false; *Screens::HEIGHTS.end() as usize];
            self.lively.iter().for_each(|y| is_lively[usize::from(*y)] = true);
            let glance = read(&|y| y % GLANCES == self.sample || is_lively[usize::from(y)])?;
            if news(&glance, &self.lively).is_empty() {
                self.glances_left = self.glances_left.saturating_sub(1);
                return Some(glance);
            }
        }
        let picture = read(&|_| true)?;
        let rows = news(&picture, &self.lively);
        if !rows.is_empty() {
            self.moving_until = now + AWAITED_FOR;
            self.lively.extend(rows);
            self.lively.drain(..self.lively.len().saturating_sub(LIVELY_MAX));
        }
        self.glances_left = 0;
        Some(picture)
    }
}

impl FrameCapture {
    /// A camera for all `seats`.
    #[must_use]
    pub(crate) fn new(seats: Seats) -> FrameCapture {
        let now = Instant::now();
        let view = View {
            glances_left: GLANCES,
            sample: 0,
            version: None,
            lively: VecDeque::new(),
            moving_until: now,
            taken_at: now,
            rests_until: now,
            awaited_until: now,
        };
        FrameCapture {
            views: vec![view; seats.count().into()],
            seats,
        }
    }

    /// The guest ran an entry, with input for the seats `used`.
    pub(crate) fn ran(&mut self, used: impl Iterator<Item = u8>) {
        self.views.iter_mut().for_each(|view| view.glances_left = GLANCES);
        for seat in used {
            if let Some(view) = self.views.get_mut(usize::from(seat)) {
                view.awaited_until = Instant::now() + AWAITED_FOR;
            }
        }
    }

    /// Takes the pictures that are due. Returns when to call it again if the guest does not run before.
    pub(crate) fn look(&mut self, machine: &Machine) -> Option<Instant> {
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
        if before.is_some() && (view.glances_left == 0 || version.is_some() && version == view.version) {
            return None;
        }
        let now = Instant::now();
        if now < view.due(now) {
            return Some(view.due(now));
        }
        (view.version, view.taken_at) = (version, now);
        let picture = view.take(before.as_ref(), now, |reads| {
            machine.picture_of_rows(seat, before.as_ref(), reads)
        });
        let changed = picture != before;
        // Bounded, because this thread may have waited for a processor.
        let took = now.elapsed().min(MOVING_EVERY);
        view.rests_until = now + took * (1 + REST_FACTOR * u32::from(self.seats.count()));
        if changed {
            pictures.send_replace(picture);
        }
        (view.glances_left > 0).then(|| view.due(now))
    }
}

#[cfg(test)]
mod test {
    use super::*;

    #[test]
    fn glances_find_one_pixel_anywhere_and_then_follow_it() {
        let with = |row: u16, value: u8| {
            let mut pixels = [0; 40 * 4];
            pixels[usize::from(row) * 4] = value;
            Picture::new(1, &pixels)
        };
        for row in 0..40 {
            let mut view = FrameCapture::new(Seats::new("test", 1).0).views.remove(0);
            let (mut shown, now) = (with(row, 0), Instant::now());
            while view.glances_left > 0 {
                shown = view
                    .take(Some(&shown), now, |reads| Some(with(row, reads(row).into())))
                    .unwrap();
            }
            assert_eq!(shown, with(row, 1), "row {row}");
            let blinked = view.take(Some(&shown), now + AWAITED_FOR, |reads| {
                assert!(reads(row) && (0..40).filter(|y| reads(*y)).count() <= 4);
                Some(with(row, 0))
            });
            assert_eq!(blinked, Some(with(row, 0)));
        }
    }
}
