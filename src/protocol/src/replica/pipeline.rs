//! The appends that a sequencer has under way.
//!
//! Close to the database there is one: inputs that arrive meanwhile make the next entry, and the database has least to do. Far from
//! it an input would wait for that append and then for its own. So up to [`APPENDS_MAX`] are under way, spread evenly over the time
//! that one takes. A bulk transfer has at least [`BULK_DEPTH`].
//!
//! ```text
//!   ... 41 42 | 43  44  45  46      the store has 44 and 46; they are committed when it has 43 and 45, too
//!   committed | ?   ok  ?   ok
//! ```
//!
//! Invariants: the entries follow each other, and the first follows a committed one of the same term. So nothing is sent before the
//! term's barrier is committed. If the result of an append is unknown, the very same row is sent again until the store answers.

use std::collections::VecDeque;
use std::sync::Arc;

use super::cluster_state::ClusterState;
use super::distance::{CLOSE_NS, Distance};
use super::{Apart, Mono};
use crate::log::{APPENDS_MAX, AgreedTime, Entry, Index, Row};

/// First and longest pause before an append in doubt is repeated, in nanoseconds.
const REPEAT_NS: (u64, u64) = (5_000_000, 200_000_000);
/// A slow database writes a byte in so many nanoseconds. What an append takes longer than that is its distance.
const WRITES_BYTE_NS: u64 = 20;
/// Far from the database an append begins about this often at most, in nanoseconds.
const BETWEEN_NS: u64 = 1_000_000;
/// No entry is built while an append is so much later than the fastest ones, in nanoseconds. All that wait behind it are committed at
/// the same moment, and the guest would live through their time at once.
const LATE_NS: u64 = 20_000_000;
/// For the same reason all entries under way let at most so many nanoseconds pass: less than a retransmission timer.
const PASSES_NS_MAX: u64 = 150_000_000;
/// A long entry does not wait for the append before it: the database works on one while its disk and its standbys take the other.
pub(crate) const BULK_DEPTH: u8 = 2;
pub(crate) const BULK_BYTES_MIN: usize = 256 << 10;

/// How many appends should be under way when the fastest take `shortest_ns`. Few values, because each needs a session.
#[must_use]
pub(super) fn depth(shortest_ns: u64, apart: &Apart) -> u8 {
    let wanted = match shortest_ns {
        ..CLOSE_NS => 1,
        _ => u8::try_from((shortest_ns / BETWEEN_NS).next_power_of_two()).unwrap_or(APPENDS_MAX),
    };
    wanted.clamp(apart.appends_min, apart.appends_max)
}

/// An entry that is built and not committed yet.
#[derive(Debug)]
pub(super) struct Pending {
    /// The entry.
    pub entry: Arc<Entry>,
    /// The same, as the row to append.
    pub row: Row,
    /// What the store has said.
    pub state: State,
    /// When it was wanted in the log first.
    pub since: Mono,
    /// How many earlier ones were not committed when it was asked last.
    pub ahead: u8,
    /// It was asked more than once.
    pub in_doubt: bool,
    /// So many repeats of its grant are certain once it is committed.
    pub horizon: u8,
    pause_ns: u64,
}

/// How far the append of a row is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// The store is to be asked then.
    Due(Mono),
    /// It was asked, with this tag.
    Asked(u64),
    /// It has the row, as it answered to a request of that time.
    Stored(Mono),
}

impl Pending {
    /// To be asked at once.
    #[must_use]
    pub(super) fn new(entry: Entry, now_mono: Mono) -> Pending {
        Pending {
            row: entry.to_new_row(),
            entry: Arc::new(entry),
            state: State::Due(now_mono),
            since: now_mono,
            ahead: 0,
            in_doubt: false,
            horizon: 0,
            pause_ns: REPEAT_NS.0,
        }
    }

    /// The store could not say.
    pub(super) fn doubt(&mut self, now_mono: Mono) {
        self.in_doubt = true;
        self.state = State::Due(now_mono + self.pause_ns);
        self.pause_ns = (self.pause_ns * 2).min(REPEAT_NS.1);
    }
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Pipeline {
    pending: VecDeque<Pending>,
    distance: Distance,
    /// The roll after an entry that is not committed yet, while there are such entries.
    foreseen: Option<(Index, ClusterState)>,
}

impl Pipeline {
    /// How many entries are under way.
    #[must_use]
    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    /// The one that was built last.
    #[must_use]
    pub(super) fn newest(&self) -> Option<&Entry> {
        self.pending.back().map(|pending| &*pending.entry)
    }

    /// All of them, oldest first.
    pub(crate) fn pending_mut(&mut self) -> &mut [Pending] {
        self.pending.make_contiguous()
    }

    /// Since when the oldest one waits.
    #[must_use]
    pub(crate) fn waits_since(&self) -> Option<Mono> {
        self.pending.front().map(|pending| pending.since)
    }

    /// The instructions that they grant, with the repeats that are certain.
    #[must_use]
    pub(super) fn ticks(&self) -> u64 {
        let ticks = |pending: &Pending| pending.entry.grant.ticks * (1 + u64::from(pending.horizon));
        self.pending.iter().map(ticks).sum()
    }

    /// Whether one of them brings the guest something.
    #[must_use]
    pub(crate) fn has_guest_input(&self) -> bool {
        let mut inputs = self.pending.iter().flat_map(|pending| &pending.entry.inputs);
        inputs.any(|input| input.payload.is_for_guest())
    }

    /// How far the database is.
    #[must_use]
    pub(super) fn distance(&self) -> &Distance {
        &self.distance
    }

    /// When another entry may follow, if `depth` may be under way and one takes `append_ns`. `None`: when the store has answered.
    ///
    /// The pause grows with the number under way. So a single input leaves at once, and a stream of them never uses all places up
    /// just before the next one comes.
    #[must_use]
    pub(super) fn room_at(&self, depth: u8, append_ns: u64, now_mono: Mono) -> Option<Mono> {
        let (Some(oldest), Some(newest)) = (self.pending.front(), self.pending.back()) else {
            return Some(now_mono);
        };
        let (count, depth) = (self.len() as u64, u64::from(depth));
        let is_late = now_mono.since(oldest.since) > self.distance.lately_ns().unwrap_or(append_ns) + LATE_NS;
        (count < depth && !is_late).then(|| newest.since + append_ns * count / (depth * depth))
    }

    /// How far the next entry may let agreed time pass, if what is certain ends at `certain`, and what was built at `built`.
    #[must_use]
    pub(crate) fn until_max(&self, certain: AgreedTime, built: AgreedTime) -> AgreedTime {
        match self.newest() {
            None => AgreedTime(u64::MAX),
            Some(_) => AgreedTime(certain.0.saturating_add(PASSES_NS_MAX)).max(built),
        }
    }

    /// How long before a busy guest needs a grant its append must begin, in nanoseconds: what appends take, and a quarter more for
    /// late ones. With only one under way, grants are long enough for that themselves.
    #[must_use]
    pub(crate) fn early_ns(depth: u8, append_ns: u64) -> u64 {
        if depth > 1 { append_ns + append_ns / 4 } else { 0 }
    }

    /// Whether there is a split after the entries under way: the next one must then let no time pass. `cluster_state` is that of `end`, the
    /// newest committed entry.
    pub(crate) fn ends_in_split(&mut self, end: Index, cluster_state: &ClusterState) -> bool {
        if self.newest().is_none_or(|newest| newest.index <= end) {
            self.foreseen = None;
            return cluster_state.split().is_some();
        }
        self.foreseen.take_if(|(index, _)| *index < end);
        let (index, cluster_state) = self.foreseen.get_or_insert_with(|| (end, cluster_state.clone()));
        for entry in self.pending.iter().map(|pending| &pending.entry) {
            if entry.index > *index {
                *index = entry.index;
                let _ = cluster_state.take_in(entry); // what does not fit is found when it is committed
            }
        }
        cluster_state.split().is_some()
    }

    /// Adds the next entry.
    pub(super) fn push(&mut self, pending: Pending) {
        self.pending.push_back(pending);
    }

    /// The store took a row of `bytes` after `took_ns`.
    pub(super) fn note(&mut self, bytes: usize, took_ns: u64, now_mono: Mono) {
        let writing_ns = WRITES_BYTE_NS * bytes as u64;
        self.distance.note(took_ns.saturating_sub(writing_ns), now_mono);
    }

    /// Takes the oldest entry out if it is committed, with the time of the request that showed it.
    pub(crate) fn pop_committed(&mut self) -> Option<(Pending, Mono)> {
        let State::Stored(asked_at) = self.pending.front()?.state else {
            return None;
        };
        Some((self.pending.pop_front()?, asked_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::Term;

    const MS: u64 = 1_000_000;

    /// With `count` entries, all built at time 0.
    fn pipeline(count: u128) -> Pipeline {
        let (mut pipeline, mut last) = (Pipeline::default(), Entry::genesis([0; 32], AgreedTime(0)));
        for id in 0..count {
            last = Entry::after(&last, Term(1), id, vec![], last.grant);
            pipeline.push(Pending::new(last.clone(), Mono(0)));
        }
        pipeline
    }

    #[test]
    fn the_depth_follows_the_distance_within_the_settings() {
        let depths = |apart| [0, 2, 3, 5, 9, 50, u64::MAX / MS].map(|ms| depth(ms * MS, &apart));
        assert_eq!(depths(Apart::default()), [1, 1, 4, 8, 16, 16, 16]);
        let narrow = Apart {
            appends_min: 2,
            appends_max: 6,
            ..Apart::default()
        };
        assert_eq!(depths(narrow), [2, 2, 4, 6, 6, 6, 6]);
    }

    #[test]
    fn appends_are_spread_and_none_follows_a_late_one() {
        let room_at = |count, now_ms| pipeline(count).room_at(4, 16 * MS, Mono(now_ms * MS));
        let after_ms = |ms| Some(Mono(ms * MS));
        let room = [0, 1, 3, 4].map(|count| room_at(count, 0));
        assert_eq!(room, [after_ms(0), after_ms(1), after_ms(3), None]);
        assert_eq!([room_at(1, 36), room_at(1, 37)], [after_ms(1), None]);
    }

    #[test]
    fn a_stored_row_waits_for_those_before_it() {
        let mut pipeline = pipeline(3);
        pipeline.pending_mut()[1].state = State::Stored(Mono(0));
        assert!(pipeline.pop_committed().is_none());
        pipeline.pending_mut()[0].state = State::Stored(Mono(0));
        let committed = std::iter::from_fn(|| pipeline.pop_committed()).map(|(pending, _)| pending.entry.index.0);
        assert_eq!(committed.collect::<Vec<_>>(), [1, 2]);
    }
}
