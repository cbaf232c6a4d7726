//! Decides which checkpoints are kept.

use std::time::Duration;

use quorate_protocol::log::Index;

use crate::Header;

/// What is needed to see what was wrong with a node that was put out is kept for this long, by agreed time: its evidence is
/// the state of a whole machine, and comes later than its eviction.
const EVIDENCE_FOR: Duration = Duration::from_secs(3600);

/// Which checkpoints are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// At least so many.
    pub count: u64,
    /// And all that are younger than this, by agreed time,
    pub age: Duration,
    /// as long as they and the log between them have no more bytes than this together: neither a guest that rewrites its memory
    /// all the time nor its clients may fill the database.
    pub bytes: u64,
}

impl Retention {
    /// The oldest of `checkpoints` (ascending) that is kept. `evicted`: the indexes at which
    /// the states of evicted nodes were wrong. Their evidence is from that index or later. To compare it, the log is
    /// replayed from the newest checkpoint before it, so that checkpoint is kept too.
    #[must_use]
    pub fn oldest(&self, checkpoints: &[Header], evicted: &[Index]) -> Option<Index> {
        let newest_ns = checkpoints.last()?.at_ns;
        let younger = |than: Duration, it: &Header| {
            newest_ns.saturating_sub(it.at_ns) <= u64::try_from(than.as_nanos()).unwrap_or(u64::MAX)
        };
        let by_count = checkpoints
            .len()
            .saturating_sub(usize::try_from(self.count.max(1)).unwrap_or(usize::MAX));
        let by_age = checkpoints.iter().position(|it| younger(self.age, it));
        let by_evidence = evicted.iter().filter_map(|wrong| {
            let before = checkpoints.partition_point(|it| it.index <= *wrong).saturating_sub(1);
            younger(EVIDENCE_FOR, &checkpoints[before]).then_some(before)
        });
        let oldest = by_evidence.chain(by_age).min().unwrap_or(checkpoints.len() - 1);
        let changed = checkpoints.iter().rev().scan(0_u64, |sum, it| {
            let after = *sum; // what the oldest one brought is the machine itself
            *sum = sum.saturating_add(it.bytes);
            Some(after)
        });
        let fit = changed.take_while(|bytes| *bytes <= self.bytes).count();
        Some(checkpoints[oldest.max(checkpoints.len() - fit).min(by_count)].index)
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::log::NodeId;

    use super::*;
    use crate::AGREED;

    const GB: u64 = 1_000_000_000;

    /// One checkpoint every so many seconds, each with a gigabyte of changes.
    fn every(seconds: u64, count: u64) -> Vec<Header> {
        let checkpoint = |n| Header {
            index: Index(10 * n),
            state: AGREED,
            uploader: NodeId(0),
            at_ns: n * seconds * 1_000_000_000,
            digest: [0; 32],
            description: Vec::new(),
            blocks: 0,
            bytes: GB,
        };
        (0..count).map(checkpoint).collect()
    }

    #[test]
    fn what_is_young_or_among_the_last_is_kept() {
        let checkpoints = every(10, 10);
        let oldest = |count, seconds, bytes| {
            let age = Duration::from_secs(seconds);
            Retention { count, age, bytes }.oldest(&checkpoints, &[]).unwrap().0
        };
        assert_eq!(oldest(3, 0, u64::MAX), 70);
        assert_eq!(oldest(0, 0, u64::MAX), 90, "the newest always");
        assert_eq!(oldest(3, 45, u64::MAX), 50);
        assert_eq!(oldest(8, 45, u64::MAX), 20);
        assert_eq!(oldest(1000, 0, u64::MAX), 0);
        assert_eq!(oldest(1, 45, 2 * GB), 70, "with the changes of the last two");
        assert_eq!(oldest(1, 45, 0), 90);
        assert_eq!(oldest(3, 45, 0), 70, "so many in any case");
        assert_eq!(oldest(1, 0, 5 * GB), 90, "no more than are young");
        let retention = Retention {
            count: 1,
            age: Duration::ZERO,
            bytes: 0,
        };
        assert_eq!(retention.oldest(&[], &[]), None);
    }

    #[test]
    fn what_shows_how_a_node_was_wrong_is_kept_for_a_while() {
        let checkpoints = every(60, 100);
        let retention = Retention {
            count: 2,
            age: Duration::ZERO,
            bytes: u64::MAX,
        };
        let oldest = |evicted: &[u64]| {
            let evicted: Vec<_> = evicted.iter().copied().map(Index).collect();
            retention.oldest(&checkpoints, &evicted).unwrap().0
        };
        assert_eq!(oldest(&[]), 980);
        assert_eq!(oldest(&[905]), 900, "the newest before it");
        assert_eq!(oldest(&[900]), 900);
        assert_eq!(oldest(&[955, 721, 905]), 720, "of each that is out");
        assert_eq!(oldest(&[389]), 980, "for an hour");
        assert_eq!(oldest(&[389, 905]), 900);
        assert_eq!(oldest(&[995]), 980, "which is younger than what is kept anyway");
        assert_eq!(
            retention.oldest(&checkpoints[50..], &[Index(3)]),
            Some(Index(500)),
            "what it left behind is of later"
        );
    }
}
