//! Which real time a replica uses. The clock of its own host may be wrong.

use super::Now;
use super::grants::STEP_NS_MAX;

/// Each value is real time less monotonic time, in nanoseconds.
#[derive(Debug, Default)]
pub(super) enum RealTime {
    /// That of [`Now`].
    #[default]
    Own,
    /// The hosts have not compared their clocks yet, so that of the log goes on.
    Unknown(i128),
    Known(i128),
}

impl RealTime {
    /// Of several `clocks`, the first one after the log's end counts: a log knows how late it is at least. That end is at `logged_ns`.
    pub(super) fn of(clocks: &[i64], now: Now, logged_ns: i128) -> RealTime {
        let logged = logged_ns - i128::from(now.mono.0);
        let distance = |clock: &i128| (*clock < logged - 10 * i128::from(STEP_NS_MAX), clock.abs_diff(logged));
        let nearest = clocks.iter().copied().map(i128::from).min_by_key(distance);
        nearest.map_or(RealTime::Unknown(logged), RealTime::Known)
    }

    pub(super) fn is_known(&self) -> bool {
        !matches!(self, RealTime::Unknown(_))
    }

    pub(super) fn at(&self, now: Now) -> u64 {
        match self {
            RealTime::Own => now.wall,
            RealTime::Unknown(clock) | RealTime::Known(clock) => {
                (clock + i128::from(now.mono.0)).clamp(0, u64::MAX.into()) as u64
            }
        }
    }
}
