//! When a thread scrubs its data, and when it tries again what it could not mend.

use std::time::{Duration, Instant};

use quorate_store::notes::{RETRY_EVERY, SCRUB_EVERY, SCRUB_FIRST};

pub(crate) const TICK: Duration = Duration::from_secs(1);

/// `P` is a position in the data.
pub(crate) struct Rounds<P> {
    scrub_at: Instant,
    next: P,
    retry_at: Instant,
    failures: usize,
}

impl<P: Copy + Default> Rounds<P> {
    pub(crate) fn begin() -> Self {
        let now = Instant::now();
        Rounds {
            scrub_at: now + SCRUB_FIRST,
            next: P::default(),
            retry_at: now,
            failures: 0,
        }
    }

    /// Takes a `step` if one is due. That returns the next position, unless it has reached the end.
    pub(crate) fn scrub(&mut self, step: impl FnOnce(P) -> Option<P>) {
        if Instant::now() >= self.scrub_at {
            match step(self.next) {
                Some(next) => self.next = next,
                None => (self.scrub_at, self.next) = (Instant::now() + SCRUB_EVERY, P::default()),
            }
        }
    }

    /// What to mend of the `noted` damage, for about a tick. After a failure, it begins elsewhere.
    pub(crate) fn to_mend<T, N: Iterator<Item = T>>(&self, noted: N) -> impl Iterator<Item = T> + use<P, T, N> {
        let now = Instant::now();
        let mut noted = Vec::from_iter(noted.take_while(|_| now >= self.retry_at));
        let first = self.failures % noted.len().max(1);
        noted.rotate_left(first);
        noted.into_iter().take_while(move |_| now.elapsed() < TICK)
    }

    pub(crate) fn retry_later(&mut self) {
        (self.retry_at, self.failures) = (Instant::now() + RETRY_EVERY, self.failures + 1);
    }
}
