//! Agreed time never goes backwards, terms do not either, and a guest never lives through a pause at once: over any span,
//! agreed time passes at most twice as fast as true time, and a little.

use quorate_protocol::log::{AgreedTime, Entry, Term};

use super::Invariant;
use crate::facts::Fact;

/// An entry that comes late lets 100 ms pass; before and after it, an idle guest's leads by up to 50 ms and its append's time.
const AT_ONCE_NS: i64 = 250_000_000;
/// A new sequencer's clock starts where the log ends, which an idle guest's last entry leads by as much.
const TAKEOVER_NS: i64 = 50_000_000;
/// Its barrier also runs the repeats that are left of an open grant. No input has come for half a second then.
const REPEATS_NS: i64 = 450_000_000;

#[derive(Default)]
pub struct AgreedTimes {
    last: Option<(Term, AgreedTime)>,
    /// The least that agreed time was ahead of true time, were that twice as fast.
    least_ns: Option<i64>,
    /// The end of the last entry, or its horizon.
    certain: AgreedTime,
}

impl AgreedTimes {
    fn follow(&mut self, entry: &Entry) -> Result<(), String> {
        let now = (entry.term, entry.grant.until);
        let Some(last) = self.last.replace(now) else {
            return Ok(());
        };
        if now.0 < last.0 || now.1 < last.1 {
            return Err(format!("{now:?} after {last:?} at {}", entry.index.0));
        }
        if now.0 > last.0 {
            let repeats_ns = (now.1.0.saturating_sub(self.certain.0) as i64).min(REPEATS_NS);
            self.least_ns = self.least_ns.map(|least| least + TAKEOVER_NS + repeats_ns);
        }
        Ok(())
    }
}

impl Invariant for AgreedTimes {
    fn name(&self) -> &'static str {
        "agreed time"
    }

    fn observe(&mut self, fact: &Fact) -> Result<(), String> {
        let (until, at) = match fact {
            Fact::Committed { entry, at } => {
                self.follow(entry)?;
                (entry.grant.until, at)
            }
            Fact::Announced { until, at } => (*until, at),
            _ => return Ok(()),
        };
        self.certain = self.certain.max(until);
        // The hosts' clocks drift by 200 ppm, and the agreed one leans by as much.
        let ahead_ns = until.0 as i64 - (2 * at + at / 1_000) as i64;
        let least_ns = self.least_ns.map_or(ahead_ns, |least| least.min(ahead_ns));
        self.least_ns = Some(least_ns);
        if ahead_ns - least_ns > AT_ONCE_NS {
            return Err(format!("{} ns pass at once before {until:?}", ahead_ns - least_ns));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_protocol::log::{Grant, Index};

    use super::*;
    use crate::dice::MS;

    /// What a clock would break that made a pause up at once: each entry lets no more than 100 ms pass.
    #[test]
    fn it_can_fail() {
        let genesis = Entry::genesis([0; 32], AgreedTime(0));
        let mut times = AgreedTimes::default();
        let mut observe = |at_ms: u64, until_ms: u64| {
            let until = AgreedTime(until_ms * MS);
            let previous = (Index(0), genesis.chain);
            let entry = Arc::new(Entry::after(previous, Term(1), 1, vec![], Grant { ticks: 0, until }));
            times.observe(&Fact::Committed { entry, at: at_ms * MS })
        };
        for (at_ms, until_ms) in [
            (0, 50),
            (50, 100),
            (5_000, 200),
            (5_100, 310),
            (5_101, 410),
            (5_102, 510),
        ] {
            assert_eq!(observe(at_ms, until_ms), Ok(()));
        }
        assert!(observe(5_103, 610).is_err());
    }
}
