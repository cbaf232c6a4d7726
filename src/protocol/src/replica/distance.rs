//! How far the database is: the shortest time that something took lately.
//!
//! Every append takes some time, however short it is, and more for its bytes. Near a database a millisecond is enough for 100 KiB,
//! so entries stay short, and a small message never waits long behind a bulk transfer. Far from it, that transfer needs much
//! under way to be fast.

use super::Mono;

/// Times within so many nanoseconds, at most twice that, count.
const LATELY_NS: u64 = 1_000_000_000;
/// A database in another city: longer than a short append takes on a busy host.
const FAR_NS: u64 = 20_000_000;
/// A database in the same room: a short append takes less than the bytes of a long one.
pub(crate) const CLOSE_NS: u64 = 3_000_000;
/// A database that was close within so many nanoseconds still is, unless it seems far: busy hosts make every append slow.
const STAYS_CLOSE_NS: u64 = 60_000_000_000;

/// The shortest time of this second and of the one before it.
#[derive(Debug, Default)]
pub(super) struct Distance {
    since: Mono,
    shortest_ns: Option<u64>,
    before_ns: Option<u64>,
    /// When something took less than [`CLOSE_NS`] last.
    close_at: Option<Mono>,
}

impl Distance {
    /// Something took `took_ns`.
    pub(super) fn note(&mut self, took_ns: u64, now: Mono) {
        if now.since(self.since) > LATELY_NS {
            self.since = now;
            self.before_ns = self.shortest_ns.take();
        }
        self.shortest_ns = Some(self.shortest_ns.map_or(took_ns, |shortest_ns| shortest_ns.min(took_ns)));
        self.close_at = (took_ns < CLOSE_NS).then_some(now).or(self.close_at);
    }

    /// Whether the database is close, or only slow because the hosts are busy. More appends at once would make that worse.
    #[must_use]
    pub(crate) fn was_close(&self) -> bool {
        !self.is_far() && self.close_at.is_some_and(|at| self.since.since(at) < STAYS_CLOSE_NS)
    }

    /// Whether the database is so far that its distance matters more than the length of an entry.
    #[must_use]
    pub(super) fn is_far(&self) -> bool {
        self.lately_ns().is_some_and(|shortest_ns| shortest_ns > FAR_NS)
    }

    /// Whether the database is so close that shorter entries are committed much sooner.
    #[must_use]
    pub(super) fn is_close(&self) -> bool {
        self.lately_ns().is_some_and(|shortest_ns| shortest_ns < CLOSE_NS)
    }

    /// The shortest time, in nanoseconds; `None`: nothing was noted yet.
    #[must_use]
    pub(crate) fn lately_ns(&self) -> Option<u64> {
        self.shortest_ns.into_iter().chain(self.before_ns).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn one_short_time_in_a_second_is_near() {
        let mut distance = Distance::default();
        assert!(!distance.is_far());
        for ms in 0..5_000 {
            let took_ms = if ms % 500 == 0 { 1 } else { 80 };
            distance.note(took_ms * MS, Mono(ms * MS));
            assert!(!distance.is_far(), "after {ms} ms");
        }
        for ms in 5_000..9_000 {
            distance.note(50 * MS, Mono(ms * MS));
        }
        assert!(distance.is_far());
        distance.note(MS, Mono(9_000 * MS));
        assert!(!distance.is_far());
    }

    #[test]
    fn a_close_database_stays_so_for_a_minute_unless_it_becomes_far() {
        let after = |took_ms: u64, seconds: u64| {
            let mut distance = Distance::default();
            distance.note(MS, Mono(0));
            (1..=10 * seconds).for_each(|tenth| distance.note(took_ms * MS, Mono(tenth * 100 * MS)));
            (distance.is_close(), distance.was_close())
        };
        assert_eq!([after(8, 1), after(8, 55)], [(true, true), (false, true)]);
        assert_eq!([after(8, 65), after(30, 5)], [(false, false); 2]);
    }
}
