//! The sequencer's agreed clock. It determines `until` of the next entry.
//!
//! It starts at the time that the last term's clock would show now, runs with the monotonic clock, and slowly corrects
//! itself towards the wall clock. It is never saved: the next sequencer sets its own clock from the log, using the agreed
//! time at the log's end and how far real time was ahead of it.
//!
//! After a standstill of the log, the guest must not make up for all the lost time at once: all its retransmission timers
//! would fire before a reply can arrive. So the time by which the log's end lags by more than an entry is **owed**, and the
//! clock runs faster until it is made up. A longer pause is **given up**: the guest's timers do not see it, and its wall clock
//! is put right by [`AgreedClock::ahead_ns`].
//!
//! A takeover can also leave the log's end ahead of real time, because it cuts no repeat of an open grant. That time is **borrowed**, and
//! the clock runs slower until it is given back.
//!
//! Invariants: the clock never goes backwards; it is never further ahead of the log's end than allowed; it runs at most 1.1
//! times as fast as real time, or with [`Pace::Fast`] twice as fast, apart from [`LEAN_DIVISOR`].

use crate::log::AgreedTime;

use super::Now;
use super::grants::STEP_NS_MAX;

/// The longest pause that is ever made up for, in nanoseconds: an outage of the database, or a restart of all hosts.
pub const OWED_NS_MAX: u64 = 600_000_000_000;

/// The pause of a takeover, up to so many nanoseconds, is paid back by running faster by one part in [`PAY_DIVISOR`]:
/// retransmission timers of 200 ms and more are 10 % early, and no answer is.
const SHORT_PAUSE_NS: u64 = 5_000_000_000;
const PAY_DIVISOR: u64 = 10;

/// The clock leans towards the wall clock by one part in this many (200 ppm). An NTP client in the guest sees that as its
/// oscillator's error, which it can correct up to 500 ppm (RFC 5905 section 11.3; adjtimex(2) has the same limit); the rest is
/// for the host's own. A guest without one gains 17 s a day.
const LEAN_DIVISOR: u64 = 5_000;

/// With [`Pace::Gentle`], the clock leans only towards a wall clock that is so near. Otherwise a guest whose clock has been set would
/// gain for months.
const LEANS_WITHIN_NS: u64 = 1_000_000_000;

/// How pauses are made up for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Pace {
    /// Up to [`SHORT_PAUSE_NS`]. A server that times its clients out allows for a tenth.
    #[default]
    Gentle,
    /// Up to [`OWED_NS_MAX`], for a guest that cannot set its clock.
    Fast,
}

/// The clock.
#[derive(Debug, Clone)]
pub(super) struct AgreedClock {
    pace: Pace,
    reads: AgreedTime,
    /// So much more it would read, had the log not stood still.
    owed_ns: u64,
    /// So much less it would read, had a takeover not run all repeats. 0 while anything is owed.
    borrowed_ns: u64,
    /// The last pause was longer than [`OWED_NS_MAX`], so only [`SHORT_PAUSE_NS`] of it are owed.
    is_given_up: bool,
    at: Now,
}

impl AgreedClock {
    /// A clock for a term that starts now. The log ends at `end`, and according to the log, real time is `ahead_ns` ahead.
    #[must_use]
    pub(super) fn new(pace: Pace, end: AgreedTime, ahead_ns: i64, now: Now) -> AgreedClock {
        // An idle guest's last entry may have ended in the future.
        let earliest = end.0.saturating_sub(STEP_NS_MAX);
        let agreed = (i128::from(now.wall) - i128::from(ahead_ns)).max(i128::from(earliest));
        let agreed = u64::try_from(agreed).unwrap_or(u64::MAX);
        let mut clock = AgreedClock {
            pace,
            reads: AgreedTime(agreed.min(end.0)),
            owed_ns: 0,
            borrowed_ns: 0,
            is_given_up: false,
            at: now,
        };
        clock.owe(agreed.saturating_sub(end.0));
        clock
    }

    /// The same new clock, if the term's barrier has let `repeats_ns` pass. `ahead_ns` is that of the log.
    #[must_use]
    pub(crate) fn after_repeats(mut self, repeats_ns: u64, ahead_ns: i64) -> AgreedClock {
        let lead_ns = u64::try_from(ahead_ns.saturating_sub(self.ahead_ns())).unwrap_or(0);
        self.borrowed_ns = lead_ns.min(repeats_ns);
        self
    }

    /// The term has begun before real time was known. The pause before it is owed now.
    pub(super) fn learn(&mut self, ahead_ns: i64, now: Now) {
        self.at.wall = now.wall.saturating_sub(now.mono.since(self.at.mono));
        self.owe(u64::try_from(self.ahead_ns().saturating_sub(ahead_ns)).unwrap_or(0));
    }

    fn owe(&mut self, more_ns: u64) {
        let returned_ns = self.borrowed_ns.min(more_ns);
        self.borrowed_ns -= returned_ns;
        let owed_ns = self.owed_ns.saturating_add(more_ns - returned_ns);
        if self.pace == Pace::Gentle {
            self.owed_ns = if owed_ns > SHORT_PAUSE_NS { 0 } else { owed_ns };
            return;
        }
        self.is_given_up = owed_ns
            > if self.is_given_up {
                SHORT_PAUSE_NS / 2
            } else {
                OWED_NS_MAX
            };
        self.owed_ns = owed_ns.min(if self.is_given_up { SHORT_PAUSE_NS } else { OWED_NS_MAX });
    }

    /// The clock's time at `now`, for a log that ends at `end` and whose next entry may let at most `step_ns_max` pass.
    pub(super) fn read(&mut self, now: Now, end: AgreedTime, step_ns_max: u64) -> AgreedTime {
        let passed = now.mono.since(self.at.mono);
        // What is owed beyond a short pause is paid back at twice the speed.
        let beyond = self.owed_ns.saturating_sub(SHORT_PAUSE_NS).min(passed);
        let paid = self.owed_ns.min(passed / PAY_DIVISOR).max(beyond);
        self.owed_ns -= paid;
        let returned = self.borrowed_ns.min(passed / PAY_DIVISOR);
        self.borrowed_ns -= returned;
        let run = self.reads.0.saturating_add(passed - returned).saturating_add(paid);
        let right = now.wall.saturating_sub(self.owed_ns).saturating_add(self.borrowed_ns);
        let lean = match self.pace {
            Pace::Gentle if run.abs_diff(right) > LEANS_WITHIN_NS => 0,
            Pace::Gentle => (passed / LEAN_DIVISOR).min(passed / PAY_DIVISOR - paid),
            Pace::Fast => passed / LEAN_DIVISOR,
        };
        let leaned = right.clamp(run.saturating_sub(lean), run.saturating_add(lean));
        let reads = leaned.min(end.0.saturating_add(step_ns_max)).max(self.reads.0);
        self.owe(leaned.saturating_sub(reads));
        self.reads = AgreedTime(reads);
        // A jump back of `mono` would be counted twice otherwise.
        self.at = Now {
            mono: now.mono.max(self.at.mono),
            wall: now.wall,
        };
        self.reads
    }

    /// How far real time was ahead of this clock at the last reading, in nanoseconds. Owed and borrowed time do not count:
    /// the clock soon makes up for them, and a client that had corrected for them would then be wrong.
    #[must_use]
    pub(super) fn ahead_ns(&self) -> i64 {
        let agreed = i128::from(self.reads.0) + i128::from(self.owed_ns) - i128::from(self.borrowed_ns);
        let ahead = i128::from(self.at.wall) - agreed;
        i64::try_from(ahead).unwrap_or(if ahead < 0 { i64::MIN } else { i64::MAX })
    }
}

#[cfg(test)]
mod tests {
    use super::super::Mono;
    use super::*;
    use proptest::prelude::*;

    const S: u64 = 1_000_000_000;
    const MS: u64 = 1_000_000;

    fn now(mono: u64, wall: u64) -> Now {
        Now { mono: Mono(mono), wall }
    }

    /// A clock and a log that follows it, at true time.
    struct Run {
        clock: AgreedClock,
        end: AgreedTime,
        at: u64,
    }

    impl Run {
        fn new(pace: Pace) -> Run {
            let end = AgreedTime(1_000 * S);
            let clock = AgreedClock::new(pace, end, 0, now(0, 1_000 * S));
            Run { clock, end, at: 0 }
        }

        /// An entry after `passed_ns`; how much agreed time it lets pass.
        fn entry(&mut self, passed_ns: u64) -> u64 {
            self.at += passed_ns;
            let now = now(self.at, 1_000 * S + self.at);
            let before = self.end;
            self.end = self.clock.read(now, self.end, STEP_NS_MAX).max(self.end);
            self.end.0 - before.0
        }

        fn behind_ns(&self) -> u64 {
            1_000 * S + self.at - self.end.0
        }
    }

    #[test]
    fn a_term_begins_where_the_last_one_would_be() {
        let table = [
            // end, ahead, wall, reads, owed; in ms
            (10_000, 0, 10_000, 10_000, 0),
            (10_000, 0, 10_300, 10_000, 300),
            (10_000, 0, 90_000, 10_000, 80_000),
            (10_000, 0, 900_000, 10_000, 5_000),
            (10_000, 79_700, 90_000, 10_000, 300),
            (10_000, -2_000, 8_300, 10_000, 300),
            (10_000, 0, 9_960, 9_960, 0), // the last entry leads
            (10_000, 0, 0, 9_900, 0),
        ];
        for (end, ahead, wall, reads, owed) in table {
            let clock = AgreedClock::new(Pace::Fast, AgreedTime(end * MS), ahead * MS as i64, now(7, wall * MS));
            let read = (clock.reads.0 / MS, clock.owed_ns / MS);
            assert_eq!(read, (reads, owed), "{end} {ahead} {wall}");
        }
    }

    #[test]
    fn a_pause_is_made_up_for_without_haste() {
        let mut run = Run::new(Pace::Gentle);
        assert_eq!(run.entry(3 * S), STEP_NS_MAX);
        assert_eq!(run.clock.ahead_ns(), 0, "it will be right again");
        assert_eq!(run.entry(MS), MS + MS / 10);
        (0..2_800).for_each(|_| assert!(run.entry(10 * MS) <= 11 * MS + 10));
        assert_eq!(run.behind_ns(), 100 * MS - MS / 10);
        (0..200).for_each(|_| assert!(run.entry(10 * MS) <= 11 * MS + 10));
        assert_eq!((run.behind_ns(), run.clock.ahead_ns()), (0, 0));
    }

    #[test]
    fn a_longer_pause_leaves_the_timers_at_their_pace_and_is_told() {
        let mut run = Run::new(Pace::Gentle);
        assert_eq!(run.entry(40 * S), STEP_NS_MAX);
        for _ in 0..6_000 {
            assert_eq!(run.entry(10 * MS), 10 * MS);
            assert_eq!(run.clock.ahead_ns(), (40 * S - STEP_NS_MAX) as i64);
        }
    }

    #[test]
    fn three_minutes_are_made_up_for_within_five() {
        let mut run = Run::new(Pace::Fast);
        assert_eq!(run.entry(180 * S), STEP_NS_MAX);
        for _ in 0..24_000 {
            assert!(run.entry(10 * MS) <= 20 * MS + 10);
            assert_eq!(run.clock.ahead_ns(), 0, "an NTP client has nothing to correct");
        }
        assert_eq!(run.behind_ns(), 0);
    }

    #[test]
    fn a_long_outage_is_a_pause_that_the_guest_does_not_see() {
        let mut run = Run::new(Pace::Fast);
        assert_eq!(run.entry(3_600 * S), STEP_NS_MAX);
        let ahead_ns = run.clock.ahead_ns();
        assert_eq!(ahead_ns, (3_600 * S - STEP_NS_MAX - SHORT_PAUSE_NS) as i64);
        (0..6_000).for_each(|_| {
            run.entry(10 * MS);
        });
        // In a minute it leaned 12 ms towards real time.
        assert_eq!(ahead_ns - run.clock.ahead_ns(), 12 * MS as i64);
        assert_eq!(run.behind_ns() as i64, run.clock.ahead_ns());
    }

    #[test]
    fn it_leans_200_ppm_towards_the_wall_clock() {
        let end = AgreedTime(100 * S);
        for (wall, reads) in [(200 * S, 100 * S + 50_010_000), (0, 100 * S + 49_990_000)] {
            let mut clock = AgreedClock::new(Pace::Fast, end, 0, now(0, end.0));
            assert_eq!(clock.read(now(50 * MS, wall), end, S), AgreedTime(reads));
        }
    }

    proptest! {
        #[test]
        fn never_backwards_nor_in_haste(
            pace in prop_oneof![Just(Pace::Gentle), Just(Pace::Fast)],
            steps in prop::collection::vec((any::<u32>(), any::<u64>(), any::<bool>()), 1..50),
        ) {
            let mut end = AgreedTime(1_700_000_000 * S);
            let mut clock = AgreedClock::new(pace, end, 0, now(0, end.0));
            let (mut mono, mut last) = (0, end);
            for (passed, wall, appended) in steps {
                mono += u64::from(passed);
                let reads = clock.read(now(mono, wall), end, STEP_NS_MAX);
                let most = match pace {
                    Pace::Gentle => u64::from(passed) * 11 / 10,
                    Pace::Fast => 2 * u64::from(passed) + u64::from(passed) / LEAN_DIVISOR,
                };
                prop_assert!(reads >= last && reads.0 - last.0 <= most && reads.0 <= end.0 + STEP_NS_MAX);
                last = reads;
                if appended {
                    end = end.max(reads);
                }
            }
        }
    }
}
