//! How much a service writes to its host's disks in a day.

use std::collections::VecDeque;
use std::fmt;
use std::time::{Duration, Instant};

pub use quorate_membership::health::Rate;

const DAY_S: u64 = 86_400;
const SAMPLE_EVERY: Duration = Duration::from_secs(3600);
const SAMPLES_MAX: usize = 24;

/// What to do if a [`Rate`] wears disks out.
pub const REMEDY: &str = "that wears a usual SSD out: in [checkpoint], remove every_s or lower budget_gb_per_day, or use a disk \
                          that bears it; see docs/reference/sizing.md";

/// It remembers a day.
#[derive(Debug, Default)]
pub struct Meter(VecDeque<(Instant, u64)>);

impl Meter {
    /// The rate of this process and its running `child`. `None`: the kernel does not count, or the first call was a moment ago.
    pub fn read(&mut self, child: Option<u32>) -> Option<Rate> {
        // The kernel adds the children that have ended.
        let bytes = written_by("self")? + child.map_or(Some(0), written_by)?;
        self.note(Instant::now(), bytes)
    }

    fn note(&mut self, now: Instant, bytes: u64) -> Option<Rate> {
        if self.0.back().is_none_or(|(at, _)| now - *at >= SAMPLE_EVERY) {
            self.0.drain(..(self.0.len() + 1).saturating_sub(SAMPLES_MAX));
            self.0.push_back((now, bytes));
        }
        let (since, before) = self.0.front()?;
        let over_s = (now - *since).as_secs();
        Some(Rate {
            bytes_per_day: bytes.saturating_sub(*before).checked_div(over_s)? * DAY_S,
            over_s,
        })
    }
}

fn written_by(process: impl fmt::Display) -> Option<u64> {
    let text = std::fs::read_to_string(format!("/proc/{process}/io")).ok()?;
    text.lines()
        .find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boot_is_no_wear_and_a_bad_hour_is_forgotten_after_a_day() {
        let (mut meter, begun) = (Meter::default(), Instant::now());
        let mut at = |seconds: u64, gb: u64| meter.note(begun + Duration::from_secs(seconds), gb * 1_000_000_000);
        assert_eq!(at(0, 7), None);
        assert!(at(10, 7).unwrap().to_string().ends_with("too short to judge"));
        assert!(!at(20, 8).unwrap().wears_out());
        let rate = at(240, 17).unwrap();
        assert!(rate.wears_out());
        assert_eq!(
            rate.to_string(),
            "3600 GB a day, measured over 4 minutes (6574 TB in five years)"
        );
        let hours = Vec::from_iter((1..=24).map(|hour| at(hour * 3600, 500 + hour).unwrap()));
        assert!(hours[22].wears_out() && hours[23].to_string().starts_with("24 GB"));
    }
}
