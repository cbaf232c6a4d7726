//! Computes how much time passes in an entry: pure functions of the sequencer's knowledge (rules 3 and 4 of
//! ARCHITECTURE.md).
//!
//! A busy guest gets grants of [`busy_ns`]: twice the time between two appends, so that the next append overlaps the execution of
//! this entry. Grants are longer while no inputs arrive, because then no input has to wait for the end of a grant. `rate`
//! converts the duration into instructions, so that the slowest ready node needs about that long for them. An idle guest
//! gets one grant that is ahead of real time by `lead_max`; executing it takes a node only microseconds.

use crate::log::{AgreedTime, Grant};

/// Instructions a second before anything was measured: a modest host.
pub(crate) const RATE_START: u64 = GRANT_RATE_MIN;
/// Slowest and fastest rate believed, in instructions a second.
pub(crate) const RATE_LIMITS: (u64, u64) = (250_000, 4_000_000_000);
/// The lowest rate from which grants are computed, in instructions a second. One grant must be enough for the guest's work
/// on a request, some 100,000 instructions; otherwise each request costs several appends. On a slower host, a grant takes
/// longer, and the next one comes later.
pub(crate) const GRANT_RATE_MIN: u64 = 200_000_000;
/// But no grant takes the slowest node longer than this, in nanoseconds: nodes that are behind for `lag_max` are not ready. The
/// machine counts slow events as many instructions, so this and the next limit only matter for those that we do not know of.
pub(crate) const TAKES_NS_MAX: u64 = 400_000_000;
/// A grant must also not take longer than this, in nanoseconds, if the guest becomes as slow again as it recently was.
/// Otherwise a program that is fast now, and much slower a moment later, could block all nodes again and again.
pub(crate) const TAKES_AGAIN_NS_MAX: u64 = 2_000_000_000;
/// Shortest and longest grant of a busy guest, in nanoseconds: shorter ones cost more than they gain in latency (at 1 ms,
/// statements, doorbells and wake-ups take a twelfth of a host that runs three nodes), longer ones let a frame wait too
/// long.
pub(crate) const BUSY_NS_LIMITS: (u64, u64) = (2_000_000, 10_000_000);
/// But the guest must not starve while the database is far and few appends are under way: grants then have up to so many nanoseconds.
const FAR_BUSY_NS_MAX: u64 = 75_000_000;
/// Grants of a busy guest that nothing came in for in [`QUIET_NS`] are at least this long, in nanoseconds: the first
/// packet after that may wait for one and a half of them.
pub(crate) const QUIET_BUSY_NS_MIN: u64 = 5_000_000;
/// Where an append takes long, it also costs the hosts much. Such grants then last for so many appends, up to so many nanoseconds.
const QUIET_APPENDS: (u64, u64) = (8, 20_000_000);
/// Unless that is more than so many instructions. A fast guest can turn to the slowest ones, of which a host does 100 million a second.
pub(super) const QUIET_TICKS_MAX: u64 = 8_000_000;
/// No grant has more instructions for one core of a host: the slowest ones then take [`TAKES_NS_MAX`]. All processors of a guest may
/// wake at once, and a tick is then an instruction of each.
const CORE_TICKS_MAX: u64 = 40_000_000;
/// Without an input for this long, in nanoseconds, a guest is left to its work.
pub(crate) const QUIET_NS: u64 = 500_000_000;
/// Most agreed time one entry lets pass, in nanoseconds: half the shortest retransmission timer of Linux (200 ms), so that an
/// entry that comes late lets none of them run out before an answer had its time.
pub(crate) const STEP_NS_MAX: u64 = 100_000_000;
/// A guest that stopped for good gets an entry this often, in nanoseconds: a sign that the log is alive.
pub(crate) const STOPPED_NS: u64 = 1_000_000_000;

/// As fast as half of the nodes can go, in instructions a second; `None`: no speed is known. Speeds of 0 are not.
#[must_use]
pub(crate) fn usual(speeds: impl IntoIterator<Item = u64>) -> Option<u64> {
    let mut speeds: Vec<u64> = speeds.into_iter().filter(|speed| *speed > 0).collect();
    speeds.sort_unstable_by(|a, b| b.cmp(a));
    speeds.get(speeds.len().saturating_sub(1) / 2).copied()
}

/// Whether a host is too slow to be waited for: less than half as fast as `usual`.
#[must_use]
pub(crate) fn is_hopeless(speed: u64, usual: u64) -> bool {
    speed > 0 && speed < usual / 2
}

/// Instructions a second to grant: `share` thousandths of the slowest measured speed (see `pace::Share`). Hosts that are
/// too slow to wait for are ignored: they fall behind, leave the membership, and come back when the guest has less to do. A
/// speed of 0 means: not known.
///
/// A node that is catching up counts with two thirds of its speed, but not with less than half the speed of the others.
/// Otherwise it would need twenty times as long as it was away, and a slower host would never catch up with a busy guest.
#[must_use]
pub(crate) fn rate(
    keeping_up: impl IntoIterator<Item = u64>,
    catching_up: impl IntoIterator<Item = u64>,
    share_permille: u64,
) -> u64 {
    let keeping_up: Vec<u64> = keeping_up.into_iter().collect();
    let usual = usual(keeping_up.iter().copied()).unwrap_or_default();
    let slowest = |speeds: &mut dyn Iterator<Item = u64>| {
        let waited_for = speeds.filter(|speed| *speed > 0 && !is_hopeless(*speed, usual));
        waited_for.min()
    };
    let rate = slowest(&mut keeping_up.into_iter()).map_or(RATE_START, |speed| {
        let granted = speed.saturating_mul(share_permille) / 1000;
        let behind = slowest(&mut catching_up.into_iter()).map_or(granted, |behind| behind / 3 * 2);
        granted.min(behind.max(speed / 2))
    });
    rate.clamp(RATE_LIMITS.0, RATE_LIMITS.1)
}

/// The time between two appends that follow each other as fast as they may, in nanoseconds.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Between {
    /// On average. A busy host makes it long for a while.
    pub usual_ns: u64,
    /// At best. Only distance makes it long.
    pub shortest_ns: u64,
}

/// How long a busy guest's grant is, in nanoseconds; `quiet`: nothing came in lately.
#[must_use]
pub(crate) fn busy_ns(rate: u64, between: Between, quiet: bool) -> u64 {
    let (shortest, longest) = BUSY_NS_LIMITS;
    let (appends, quiet_ns_max) = QUIET_APPENDS;
    let quiet_ns = between
        .usual_ns
        .saturating_mul(appends)
        .clamp(QUIET_BUSY_NS_MIN, quiet_ns_max);
    let quiet_ns = if quiet {
        quiet_ns.min(duration_ns(rate, QUIET_TICKS_MAX))
    } else {
        0
    };
    let longest = (between.shortest_ns / 2)
        .saturating_mul(3)
        .clamp(longest, FAR_BUSY_NS_MAX);
    between
        .usual_ns
        .saturating_mul(2)
        .clamp(shortest, longest)
        .max(quiet_ns)
}

/// Below [`GRANT_RATE_MIN`], a grant takes longer than its time. This is the time of one that takes `busy_ns`, or of the shortest one.
/// Where appends are slow, it takes two of them, because the guest would otherwise wait for each.
pub(super) fn for_slow_guest(rate: u64, busy_ns: u64, between: Between) -> u64 {
    let takes_ns = busy_ns.max(between.usual_ns.saturating_mul(2));
    let time_ns = takes_ns.saturating_mul(rate.min(GRANT_RATE_MIN)) / GRANT_RATE_MIN;
    time_ns.min(busy_ns).max(BUSY_NS_LIMITS.0)
}

/// Instructions that take `duration_ns` at `rate` a second.
#[must_use]
pub(crate) fn ticks(rate: u64, duration_ns: u64) -> u64 {
    let ticks = u128::from(rate) * u128::from(duration_ns) / 1_000_000_000;
    u64::try_from(ticks).unwrap_or(u64::MAX)
}

/// Instructions in a grant of a guest that works.
fn busy_ticks(rate: u64, busy_ns: u64) -> u64 {
    ticks(rate.max(GRANT_RATE_MIN), busy_ns).min(ticks(rate, TAKES_NS_MAX))
}

/// How long the slowest node needs for a whole grant, in nanoseconds: more than `busy_ns` where it is slower than
/// [`GRANT_RATE_MIN`].
#[must_use]
pub(crate) fn takes_ns(rate: u64, busy_ns: u64) -> u64 {
    duration_ns(rate, busy_ticks(rate, busy_ns))
}

/// Nanoseconds that `ticks` instructions take at `rate` a second.
#[must_use]
pub(crate) fn duration_ns(rate: u64, ticks: u64) -> u64 {
    let ns = u128::from(ticks) * 1_000_000_000 / u128::from(rate.max(1));
    u64::try_from(ns).unwrap_or(u64::MAX)
}

/// The expected use of a grant by the guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It has work: it runs, or an input enters.
    Work,
    /// It waits; only time has to pass.
    Idle,
    /// It stopped for good.
    Stopped,
    /// No time passes: nobody knows whose state is right, the last node ends, or the hosts lack room.
    Frozen,
}

impl Purpose {
    /// Most agreed time that one entry for this lets pass, in nanoseconds.
    #[must_use]
    pub(crate) fn step_ns_max(self) -> u64 {
        match self {
            Purpose::Work | Purpose::Idle => STEP_NS_MAX,
            Purpose::Stopped => STOPPED_NS,
            Purpose::Frozen => 0,
        }
    }
}

/// The inputs for computing a grant.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Situation {
    /// What for.
    pub purpose: Purpose,
    /// Agreed time at the end of the log.
    pub end: AgreedTime,
    /// The time of the agreed clock.
    pub now: AgreedTime,
    /// [`rate`].
    pub rate: u64,
    /// The lowest it was lately.
    pub rate_min: u64,
    /// How many of the guest's processors a core may have to run; not 0.
    pub cpus_per_core: u64,
    /// [`busy_ns`].
    pub busy_ns: u64,
    /// How far an idle grant leads, in nanoseconds.
    pub lead_ns_max: u64,
}

impl Situation {
    /// No grant has more instructions.
    pub(super) fn ticks_max(&self) -> u64 {
        ticks(self.rate_min, TAKES_AGAIN_NS_MAX).min(CORE_TICKS_MAX / self.cpus_per_core)
    }
}

/// The grant of the next entry.
#[must_use]
pub(crate) fn grant(situation: &Situation) -> Grant {
    let Situation {
        end,
        now,
        busy_ns,
        lead_ns_max,
        ..
    } = *situation;
    let until = match situation.purpose {
        Purpose::Work => work_until(end.0, now.0, busy_ns, lead_ns_max),
        Purpose::Idle => now.0.saturating_add(lead_ns_max),
        Purpose::Stopped => now.0,
        Purpose::Frozen => return Grant { ticks: 0, until: end },
    };
    Grant {
        ticks: busy_ticks(situation.rate, busy_ns).min(situation.ticks_max()),
        until: AgreedTime(until.clamp(end.0, end.0.saturating_add(situation.purpose.step_ns_max()))),
    }
}

/// The instructions that a grant needs besides its own to last for `crowd_ns`. The guest's clock leads by up to two such grants.
pub(super) fn more_for_crowd(situation: &Situation, crowd_ns: u64) -> u64 {
    let most = ticks(situation.rate.max(GRANT_RATE_MIN), situation.lead_ns_max / 2).min(QUIET_TICKS_MAX);
    let wanted = ticks(situation.rate, crowd_ns).min(most);
    wanted.saturating_sub(grant(situation).ticks)
}

/// [`grant`] with up to so many `more` instructions, and how many it has got.
pub(super) fn stretched(situation: &Situation, more: u64) -> (Grant, u64) {
    let short = grant(situation).ticks;
    let more = more.min((CORE_TICKS_MAX / situation.cpus_per_core).saturating_sub(short));
    let busy_ns = situation.busy_ns + duration_ns(situation.rate.max(GRANT_RATE_MIN), more);
    let long = grant(&Situation { busy_ns, ..*situation });
    (long, long.ticks - short)
}

/// A guest that works lives in real time, one grant ahead at most. When an idle grant has already led further, its clock
/// runs at an eighth of its speed until real time has caught up, and stands still at the limit: it gets its instructions
/// all the same.
fn work_until(end: u64, now: u64, busy_ns: u64, lead_ns_max: u64) -> u64 {
    let slowed = end.saturating_add(busy_ns / 8);
    if end <= now.saturating_add(busy_ns) {
        end.max(now).saturating_add(busy_ns)
    } else if slowed <= now.saturating_add(lead_ns_max) {
        slowed
    } else {
        end
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn the_rate_follows_the_slowest_node_that_is_no_hopeless_one() {
        let table: [(&[u64], &[u64], u64); 11] = [
            (&[], &[], RATE_START),
            (&[0, 0], &[7], RATE_START),
            (&[1_000_000_000], &[], 950_000_000),
            (&[1_000_000_000, 0, 500_000_000], &[0], 475_000_000),
            (&[1_000_000_000], &[900_000_000, 2_000_000_000], 600_000_000),
            (&[1_000_000_000], &[10], 950_000_000),
            (&[1_000_000_000, 900_000_000, 1], &[], 855_000_000),
            (&[1_000_000_000, 1], &[], 950_000_000),
            (&[u64::MAX, 1_000_000_000, 900_000_000], &[], 855_000_000),
            (&[10], &[], 250_000),
            (&[u64::MAX], &[], 4_000_000_000),
        ];
        for (keeping_up, catching_up, want) in table {
            let rate = rate(keeping_up.iter().copied(), catching_up.iter().copied(), 950);
            assert_eq!(rate, want, "{keeping_up:?} {catching_up:?}");
        }
    }

    /// Of a database that is close, however long it takes now.
    fn close(usual_ns: u64) -> Between {
        let shortest_ns = 0;
        Between { usual_ns, shortest_ns }
    }

    #[test]
    fn a_far_database_makes_grants_longer_than_its_appends() {
        let far = |ns| {
            let (usual_ns, shortest_ns) = (ns, ns);
            busy_ns(RATE_START, Between { usual_ns, shortest_ns }, false)
        };
        assert_eq!(
            [5 * MS, 20 * MS, 50 * MS, u64::MAX].map(far),
            [10 * MS, 30 * MS, 75 * MS, 75 * MS]
        );
    }

    #[test]
    fn a_busy_grant_is_two_appends_long() {
        for (append_us, quiet, want_us) in [
            (0, false, 2_000),
            (200, false, 2_000),
            (1_500, false, 3_000),
            (80_000, false, 10_000),
            (200, true, 5_000),
            (1_000, true, 8_000),
            (4_000, true, 20_000),
        ] {
            assert_eq!(
                busy_ns(RATE_START, close(append_us * 1000), quiet),
                want_us * 1000,
                "{append_us}"
            );
        }
        assert_eq!(busy_ns(RATE_START, close(u64::MAX), true), 20 * MS);
        for fast in [2_000_000_000, RATE_LIMITS.1] {
            assert_eq!(ticks(fast, busy_ns(fast, close(0), true)), QUIET_TICKS_MAX);
        }
    }

    #[test]
    fn the_grant_of_a_slow_guest_takes_two_appends_even_if_these_are_slow() {
        let takes_ms = |rate, append_ms: u64| {
            let between = close(append_ms * MS);
            takes_ns(rate, for_slow_guest(rate, busy_ns(rate, between, false), between)) / MS
        };
        assert_eq!([5, 15, 1000].map(|ms| takes_ms(50_000_000, ms)), [10, 30, 40]);
        assert_eq!([5, 15, 1000].map(|ms| takes_ms(GRANT_RATE_MIN, ms)), [10; 3]);
    }

    #[test]
    fn a_crowd_lengthens_a_grant_within_the_lead_of_the_clock() {
        let stretched_ms = |rate| {
            let situation = Situation {
                cpus_per_core: 1,
                purpose: Purpose::Work,
                end: AgreedTime(0),
                now: AgreedTime(0),
                rate,
                rate_min: rate,
                busy_ns: 2 * MS,
                lead_ns_max: 50 * MS,
            };
            let (grant, _) = stretched(&situation, more_for_crowd(&situation, 50 * MS));
            (duration_ns(rate, grant.ticks) / MS, grant.until.0 / MS)
        };
        assert_eq!([40_000_000, GRANT_RATE_MIN].map(stretched_ms), [(50, 10), (25, 25)]);
    }

    #[test]
    fn a_slow_host_gets_grants_of_a_useful_size() {
        let situation = Situation {
            cpus_per_core: 1,
            purpose: Purpose::Work,
            end: AgreedTime(0),
            now: AgreedTime(0),
            rate: RATE_LIMITS.0,
            rate_min: RATE_LIMITS.0,
            busy_ns: 2 * MS,
            lead_ns_max: 50 * MS,
        };
        assert_eq!(grant(&situation).ticks, 100_000);
    }

    #[test]
    fn who_was_slow_lately_gets_less() {
        let situation = Situation {
            cpus_per_core: 1,
            purpose: Purpose::Work,
            end: AgreedTime(0),
            now: AgreedTime(0),
            rate: 1_000_000_000,
            rate_min: 400_000,
            busy_ns: 10 * MS,
            lead_ns_max: 50 * MS,
        };
        assert_eq!(grant(&situation).ticks, 800_000);
    }

    #[test]
    fn processors_that_share_a_core_share_its_largest_grant() {
        let situation = |cpus_per_core| Situation {
            cpus_per_core,
            purpose: Purpose::Work,
            end: AgreedTime(0),
            now: AgreedTime(0),
            rate: RATE_LIMITS.1,
            rate_min: RATE_LIMITS.1,
            busy_ns: BUSY_NS_LIMITS.1,
            lead_ns_max: 50 * MS,
        };
        let largest = ticks(RATE_LIMITS.1, BUSY_NS_LIMITS.1);
        assert_eq!([1, 8].map(|cpus| grant(&situation(cpus)).ticks), [largest, largest / 8]);
    }

    #[test]
    fn a_grant_takes_a_slow_host_longer() {
        for (rate, takes_us) in [(400_000_000, 2_000), (200_000_000, 2_000), (50_000_000, 8_000)] {
            assert_eq!(takes_ns(rate, 2 * MS), takes_us * 1000, "{rate}");
        }
    }

    #[test]
    fn no_grant_makes_nodes_fall_behind() {
        for rate in [RATE_LIMITS.0, 2_000_000, 20_000_000, RATE_LIMITS.1] {
            for busy_ns in [BUSY_NS_LIMITS.0, QUIET_BUSY_NS_MIN, BUSY_NS_LIMITS.1] {
                let takes_ns = takes_ns(rate, busy_ns);
                assert!(takes_ns <= 500 * MS, "{takes_ns} ns at {rate}");
            }
        }
    }

    /// All in milliseconds after the same instant.
    #[test]
    fn agreed_time_follows_the_table() {
        use Purpose::{Idle, Stopped, Work};
        let table = [
            // purpose, end, now, until
            (Work, 1000, 1000, 1004), // on time
            (Work, 990, 1000, 1004),  // a little late
            (Work, 1003, 1000, 1007), // the next of a busy guest
            (Work, 0, 1000, 100),     // after a gap: in steps
            (Work, 1020, 1000, 0),    // input in an idle lead: slowed, see below
            (Work, 1050, 1000, 1050), // at the limit: time stands still
            (Work, 1700, 1000, 1700), // beyond it (another sequencer's clock was ahead)
            (Idle, 1000, 1000, 1050),
            (Idle, 1000, 2000, 1100), // after a gap
            (Idle, 1300, 1000, 1300),
            (Stopped, 1000, 2000, 2000),
            (Stopped, 1000, 9000, 2000),
        ];
        for (purpose, end, now, until) in table {
            let until_ns = if until == 0 { end * MS + MS / 2 } else { until * MS };
            let situation = Situation {
                cpus_per_core: 1,
                purpose,
                end: AgreedTime(end * MS),
                now: AgreedTime(now * MS),
                rate: 300_000_000,
                rate_min: 300_000_000,
                busy_ns: 4 * MS,
                lead_ns_max: 50 * MS,
            };
            let expected = Grant {
                ticks: 1_200_000,
                until: AgreedTime(until_ns),
            };
            assert_eq!(grant(&situation), expected, "{purpose:?} {end} {now}");
        }
    }

    proptest! {
        #[test]
        fn agreed_time_never_goes_backwards_nor_leaps(
            purpose in prop::sample::select(vec![Purpose::Work, Purpose::Idle, Purpose::Stopped]),
            end: u64, now: u64, rate: u64, append_ns: u64, lead_ns_max: u64,
        ) {
            let situation = Situation { cpus_per_core: 1,
                purpose, end: AgreedTime(end), now: AgreedTime(now), rate, rate_min: rate, busy_ns: busy_ns(rate, Between { usual_ns: append_ns, shortest_ns: append_ns }, false), lead_ns_max,
            };
            let until = grant(&situation).until.0;
            prop_assert!(until >= end && until - end <= STOPPED_NS);
        }

        #[test]
        fn ticks_and_duration_agree(rate in RATE_LIMITS.0..RATE_LIMITS.1, duration in 0..100 * MS) {
            let back = duration_ns(rate, ticks(rate, duration));
            let of_one = 1_000_000_000 / rate + 1;
            prop_assert!(back <= duration && duration - back <= of_one, "{back} ns");
        }
    }
}
