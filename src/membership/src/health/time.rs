//! Real time is that of most hosts. Each clock is given as its time less this host's monotonic time.

use super::{MS, SECOND};

/// Clocks under NTP are far closer.
const AGREE_WITHIN: u64 = 100 * MS;
/// Without a majority, a clock is followed as long as it makes no larger step.
const STEP_MAX: u64 = SECOND;

/// One host's.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clock {
    pub own: i64,
    /// What that host takes for the majority's.
    pub agreed: Option<i64>,
    /// Of the measurement.
    pub error: u64,
}

/// The time of most of so many `hosts`, or else what continues the last one. `clocks` begin with this host's.
pub(super) fn agreed(clocks: &[Clock], hosts: usize) -> Option<i64> {
    let has_majority = |one: &&Clock| {
        let agrees = |other: &&Clock| one.own.abs_diff(other.own) <= AGREE_WITHIN + one.error + other.error;
        2 * clocks.iter().filter(agrees).count() > hosts
    };
    if let Some(clock) = clocks.iter().filter(has_majority).min_by_key(|clock| clock.error) {
        return Some(clock.own);
    }
    let last = clocks.iter().find_map(|clock| clock.agreed)?;
    let nearest = clocks
        .iter()
        .map(|clock| clock.own)
        .min_by_key(|own| own.abs_diff(last));
    nearest.filter(|own| own.abs_diff(last) <= STEP_MAX).or(Some(last))
}
