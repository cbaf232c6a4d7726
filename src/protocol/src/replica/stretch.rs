//! Lets the grants of a busy guest last until the next input is expected. Each entry costs every host a write to its disk.
//!
//! An entry cannot be interrupted, so this needs a guest whose speed has been steady.

use super::Mono;
use super::grants::{QUIET_NS, ticks};
use crate::log::Index;

/// An input that nobody has expected waits for so much longer at most.
const STRETCH_NS_MAX: u64 = 20_000_000;
/// A speed is steady once it has stayed within this part of its average for so long. That of a database server does not.
const STEADY_DIVISOR: u64 = 12;
const STEADY_NS: u64 = 1_000_000_000;
/// The next input is expected after the shortest of so many gaps.
const GAPS: usize = 8;
/// An input that waits longer for its entry has come earlier than expected.
const EARLY_NS: u64 = 4_000_000;

/// Whether the guest keeps its speed.
#[derive(Debug, Default)]
pub(super) struct Steadiness {
    average: u64,
    since: Mono,
    /// When the executor finished an entry last.
    applied_at: Mono,
}

impl Steadiness {
    /// The guest runs so many instructions a second; 0: it waits.
    pub(super) fn note(&mut self, speed: u64, now: Mono) {
        if speed.abs_diff(self.average) >= self.average / STEADY_DIVISOR {
            (self.average, self.since) = (speed, now);
        }
        (self.average, self.applied_at) = (self.average - self.average / 32 + speed / 32, now);
    }

    /// 0: it is not steady.
    pub(super) fn speed(&self) -> u64 {
        if self.applied_at.since(self.since) >= STEADY_NS {
            self.average
        } else {
            0
        }
    }
}

/// What a sequencer remembers for this.
#[derive(Debug)]
pub(super) struct Stretch {
    /// When an input for the guest was last put into an entry.
    pub input_at: Mono,
    /// Since when the next one waits.
    waits_since: Option<Mono>,
    gaps_ns: [u64; GAPS],
    /// The last entries: when each was built, and its additional instructions.
    built: [(Index, Mono, u64); 4],
}

impl Stretch {
    pub(super) fn new(now: Mono) -> Stretch {
        Stretch {
            input_at: now,
            waits_since: None,
            gaps_ns: [0; GAPS],
            built: Default::default(),
        }
    }

    pub(crate) fn note_waiting(&mut self, now: Mono) {
        self.waits_since.get_or_insert(now);
    }

    pub(crate) fn note_input(&mut self, now: Mono) {
        // Otherwise long grants would make the gaps long, and so keep themselves long.
        let came_at = self
            .waits_since
            .filter(|since| now.since(*since) > EARLY_NS)
            .unwrap_or(now);
        self.gaps_ns.rotate_right(1);
        self.gaps_ns[0] = came_at.since(std::mem::replace(&mut self.input_at, now));
    }

    /// For how long no input is expected.
    pub(crate) fn silence_ns(&self, now: Mono) -> u64 {
        let (shortest_ns, passed_ns) = (self.gaps_ns.into_iter().min().unwrap_or(0), now.since(self.input_at));
        if passed_ns > QUIET_NS {
            STRETCH_NS_MAX
        } else {
            shortest_ns.saturating_sub(passed_ns).min(STRETCH_NS_MAX)
        }
    }

    pub(crate) fn note_built(&mut self, index: Index, now: Mono, added_ticks: u64) {
        self.waits_since = None;
        self.built.rotate_right(1);
        self.built[0] = (index, now, added_ticks);
    }

    /// The additional instructions of the entries after `applied`.
    pub(crate) fn added_after(&self, applied: Index) -> u64 {
        self.built.iter().filter(|it| it.0 > applied).map(|it| it.2).sum()
    }

    /// How many of them this node has probably run.
    pub(crate) fn done_after(&self, applied: Index, steadiness: &Steadiness, now: Mono) -> u64 {
        let running = self.built.iter().find(|it| it.0 == applied.next());
        running.map_or(0, |(_, at, added)| {
            ticks(steadiness.average, now.since(steadiness.applied_at.max(*at))).min(*added)
        })
    }
}
