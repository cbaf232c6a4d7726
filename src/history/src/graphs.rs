//! What the guest has used over an hour, a day and a week.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::units::{DAY, HOUR, MINUTE, SECOND};

/// The length of each graph, and that of one of its points.
const SCALES: [(u64, u64); 3] = [(HOUR, 15 * SECOND), (DAY, 5 * MINUTE), (7 * DAY, HOUR)];

/// Sums since a node has loaded the guest. They grow alike on all nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Of the guest's clock.
    pub passed_us: u64,
    /// The mean of its vCPUs.
    pub busy_us: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

impl Usage {
    fn columns(self) -> [u64; 6] {
        [
            self.passed_us,
            self.busy_us,
            self.read_bytes,
            self.written_bytes,
            self.received_bytes,
            self.sent_bytes,
        ]
    }
}

/// For each scale, the points by their real times. A point has the fields of [`Usage`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Graphs([BTreeMap<u64, [u64; 6]>; 3]);

impl Graphs {
    pub fn add(&mut self, [before, after]: [Usage; 2], real: u64) {
        if after.passed_us <= before.passed_us {
            return;
        }
        for (points, (length, step)) in self.0.iter_mut().zip(SCALES) {
            let sums = points.entry(real - real % step).or_default();
            for (sum, (before, after)) in sums.iter_mut().zip(before.columns().into_iter().zip(after.columns())) {
                *sum = sum.saturating_add(after.saturating_sub(before));
            }
            // One at a time, so that a clock that is wrong for a moment costs few.
            if points.len() as u64 > length / step
                && let Some(farthest) = points.keys().copied().max_by_key(|at| at.abs_diff(real))
            {
                points.remove(&farthest);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_leaves_an_hour_a_day_and_a_week() {
        let mut graphs = Graphs::default();
        let usage = |ms: u64| Usage {
            passed_us: 1000 * ms,
            busy_us: 250 * ms,
            ..Usage::default()
        };
        (0..30 * DAY)
            .step_by(MINUTE as usize)
            .for_each(|ms| graphs.add([usage(ms), usage(ms + MINUTE)], ms));
        graphs.add([usage(DAY), usage(5)], 30 * DAY);
        assert_eq!(graphs.0.each_ref().map(BTreeMap::len), [240, 288, 168]);
        assert_eq!(
            graphs.0[2].first_key_value(),
            Some((&(23 * DAY), &usage(HOUR).columns()))
        );
    }
}
