//! The samples of the last seconds.

use std::collections::VecDeque;

use super::SECOND;
use super::vitals::Losses;

const SHORT: u64 = 2 * SECOND;
const LONG: u64 = 10 * SECOND;
const SAMPLES_MAX: usize = 512;
/// Fewer say nothing, as after a pause.
const SAMPLES_MIN: usize = 8;

#[derive(Debug, Clone, Default)]
pub(super) struct Window(VecDeque<(u64, u32)>);

impl Window {
    pub(super) fn add(&mut self, now: u64, value: u64) {
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((now, clamped(value)));
    }

    fn within(&self, span: u64, now: u64) -> impl Iterator<Item = u32> {
        self.0
            .iter()
            .rev()
            .take_while(move |(at, _)| now < at + span)
            .map(|it| it.1)
    }

    pub(super) fn most(&self, now: u64) -> u32 {
        self.within(SHORT, now).max().unwrap_or(0)
    }

    pub(crate) fn upper_quartile(&self, now: u64) -> u32 {
        let mut values = Vec::from_iter(self.within(SHORT, now));
        match values.len() {
            ..SAMPLES_MIN => 0,
            count => *values.select_nth_unstable(count * 3 / 4).1,
        }
    }

    pub(super) fn losses(&self, now: u64) -> Losses {
        let sum = |span| u16::try_from(self.within(span, now).map(u64::from).sum::<u64>()).unwrap_or(u16::MAX);
        Losses {
            short: sum(SHORT),
            long: sum(LONG),
        }
    }
}

pub(super) fn clamped(value: u64) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}
