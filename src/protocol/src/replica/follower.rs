//! The committed log as known to this node, and how far it has been executed.
//!
//! Entries arrive from doorbells, from reading the store and from this node's own appends, in any order and more than once.
//! Each entry is decoded and checked against its predecessor. Only the entry right after the known end is accepted, so the
//! output is in order, complete and from one history. Doorbells after a gap wait (bounded) until the missing entries are
//! read.
//!
//! ```text
//!            applied                        end      stash: beyond a hole    head: known to exist
//!  ... -------|--- `execution`, bounded ---|   . .  x  x  x               |
//! ```
//!
//! Invariants: `execution` has exactly the entries in (applied, end]; the roll is that of `end`.

use super::execution::{Execution, Position};
use super::offers::Offers;
use super::{Horizon, Mono};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::log::{AgreedTime, Chain, CodecError, Entry, Head, Index, InputId, Keys, NodeId, Row, SignatureError};

use crate::replica::cluster_state::{ClusterEvent, ClusterState, OpenGrant};

#[cfg(test)]
mod test;

/// Committed entries that wait for the executor; further ones stay in the store. 16 pages of the store.
const WAITING_MAX: usize = 2048;
/// Bytes of the entries that wait for the executor. One page more may come on top.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// Doorbells kept while a hole before them is read: half a second of a busy log.
const STASH_MAX: usize = 512;
/// How many entries after the end they may be.
const STASH_AHEAD_MAX: u64 = 2 * STASH_MAX as u64;
/// Bytes of those doorbells.
const STASH_BYTES_MAX: usize = 8 << 20;
/// Entries whose names are kept, to compare them with the store's: a second of a busy log.
const NAMES_MAX: usize = 4096;
/// Rows in one read: 64 largest entries still fit in memory easily.
pub(super) const PAGE: u32 = 128;

/// Why a row was rejected, although it is the next or the last one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FollowError {
    /// It is no entry, or not one that fits.
    #[error("entry {}: {error}", .index.0)]
    Entry {
        /// Which.
        index: Index,
        /// What is wrong.
        error: CodecError,
    },
    /// A node did not say what it says.
    #[error("entry {}: {error}", .index.0)]
    Signature {
        /// Which.
        index: Index,
        /// What is wrong.
        error: SignatureError,
    },
    /// It holds an input that is in the log already, or one that must come later.
    #[error("entry {} contains input {input} out of sequence", .index.0)]
    Input {
        /// Which.
        index: Index,
        /// The input.
        input: InputId,
    },
    /// It has the position of a known entry and another name: two histories.
    #[error("entry {} has id {have:032x} in this node's log and {other:032x} in another copy", .index.0)]
    Split {
        /// Where.
        index: Index,
        /// The one known.
        have: u128,
        /// The other.
        other: u128,
    },
}

/// What is remembered of an entry.
#[derive(Debug, Clone, Copy)]
struct Name {
    index: Index,
    id: u128,
    chain: Chain,
}

impl Name {
    fn of(entry: &Entry) -> Name {
        Name {
            index: entry.index,
            id: entry.id,
            chain: entry.chain,
        }
    }
}

/// The position from which a node knows the log.
#[derive(Debug, Clone)]
pub struct Start {
    /// The entry up to which everything is applied: genesis, or a checkpoint's.
    pub end: Entry,
    /// The roll there.
    pub roll: ClusterState,
}

impl Start {
    /// The beginning of a log.
    #[must_use]
    pub fn at(genesis: &Entry) -> Start {
        Start {
            end: genesis.clone(),
            roll: ClusterState::at(genesis),
        }
    }
}

/// The committed log.
#[derive(Debug)]
pub(super) struct Follower {
    keys: Option<Keys>,
    end: Arc<Entry>,
    execution: Execution,
    grants: u64,
    /// The newest one of the sequencer. Its entry may be yet to come.
    horizon: Option<Horizon>,
    stash: BTreeMap<Index, Row>,
    stash_bytes: usize,
    /// The newest entry that is known to exist.
    head: Index,
    /// The newest that a peer speaks of: a reason to read, and nothing else, as it may be wrong.
    rumour: Index,
    /// The same since the last read began, which cannot refute it.
    fresh_rumour: Index,
    rejected: u64,
    cluster_state: ClusterState,
    /// The newest entries, ascending, up to `end`.
    names: VecDeque<Name>,
    /// Nothing is handed out until the store was asked.
    is_doubted: bool,
    /// What entries changed in the roll and nobody has seen yet.
    turns: Vec<ClusterEvent>,
    /// Work that was known to exist before it was applied, and since when.
    goal: Option<(Position, Mono)>,
    /// See [`Follower::caught_up`].
    keeps_up: bool,
    /// While it does not: the entry that has to be applied first.
    past: Option<Index>,
    /// The end of the log was read once.
    end_read: bool,
    /// The end is a cutover: what follows is for another process, and may have a format that this one cannot read.
    has_cut_over: bool,
}

impl Follower {
    /// At the start of a process: nothing after `start` is known. Without `keys`, signatures are not checked.
    #[must_use]
    pub(super) fn new(start: &Start, keys: Option<Keys>) -> Follower {
        let genesis = &start.end;
        Follower {
            keys,
            end: Arc::new(genesis.clone()),
            execution: Execution::after(genesis.index),
            grants: 0,
            horizon: None,
            stash: BTreeMap::new(),
            stash_bytes: 0,
            head: genesis.index,
            rumour: genesis.index,
            fresh_rumour: genesis.index,
            rejected: 0,
            cluster_state: start.roll.clone(),
            names: VecDeque::from([Name::of(genesis)]),
            is_doubted: false,
            turns: Vec::new(),
            goal: None,
            keeps_up: false,
            past: None,
            end_read: false,
            has_cut_over: false,
        }
    }

    /// The newest committed entry without a hole before it.
    #[must_use]
    pub(super) fn end(&self) -> &Entry {
        &self.end
    }

    /// Whether the log ends here for this process, because its end is a cutover to another.
    #[must_use]
    pub(super) fn has_cut_over(&self) -> bool {
        self.has_cut_over
    }

    /// The newest entry applied.
    #[must_use]
    pub(super) fn applied(&self) -> Index {
        self.execution.applied().0
    }

    /// What the log says of the cluster at its end.
    #[must_use]
    pub(super) fn cluster_state(&self) -> &ClusterState {
        &self.cluster_state
    }

    /// What changed in the roll since the last call.
    pub(crate) fn take_turns(&mut self) -> Vec<ClusterEvent> {
        std::mem::take(&mut self.turns)
    }

    /// The ready nodes as the log says at its end.
    #[must_use]
    pub(super) fn ready(&self) -> &[NodeId] {
        self.cluster_state.ready()
    }

    /// [`Execution::ahead`].
    #[must_use]
    pub(super) fn ahead(&self) -> (u64, u64) {
        self.execution.ahead()
    }

    /// The entries that this process has taken in, and the repeats before them.
    #[must_use]
    pub(super) fn grants(&self) -> u64 {
        self.grants
    }

    /// The instructions that the `next` entry grants, with those of the repeats before it.
    #[must_use]
    pub(crate) fn ticks_of(&self, next: &Entry) -> u64 {
        next.grant.ticks + self.end.grant.ticks * u64::from(self.cluster_state.repeats_before(next))
    }

    /// `node` has announced `horizon`. Only the sequencer of the newest term can promise that.
    pub(crate) fn note_horizon(&mut self, node: NodeId, horizon: Horizon) {
        if (node, horizon.term) == (self.end.author, self.end.term) && horizon.index >= self.end.index {
            self.horizon = Some(horizon);
        }
    }

    /// The horizon of the newest entry.
    fn horizon(&self) -> Option<(OpenGrant, Horizon)> {
        let open = self.cluster_state.open_grant()?;
        let is_valid =
            |it: &Horizon| (it.term, it.index) == (self.end.term, self.end.index) && it.repeats <= open.repeats();
        Some((open, self.horizon.filter(is_valid)?))
    }

    /// Agreed time at the horizon, or else at the end of the newest entry.
    #[must_use]
    pub(super) fn certain_until(&self) -> AgreedTime {
        self.horizon()
            .map_or(self.end.grant.until, |(open, horizon)| open.after(horizon.repeats))
    }

    /// A peer says that the entry at `index` exists.
    pub(crate) fn note_rumour(&mut self, index: Index) {
        self.rumour = self.rumour.max(index);
        self.fresh_rumour = self.fresh_rumour.max(index);
    }

    /// The entry at `index` exists.
    pub(crate) fn note_head(&mut self, index: Index) {
        self.head = self.head.max(index);
    }

    /// The store says that its last entry is at `index`.
    pub(crate) fn set_head(&mut self, index: Index) {
        self.head = index.max(self.end.index);
        let last = Position(self.head, 0).max(self.execution.end());
        self.goal = self.goal.map(|(goal, since)| (goal.min(last), since));
    }

    /// Whether this node lacks entries that are known to exist, and has room for them.
    #[must_use]
    pub(crate) fn wants_reading(&self) -> bool {
        let is_behind = self.head.max(self.rumour) > self.end.index || !self.end_read;
        self.is_doubted || is_behind && self.room() > 0
    }

    /// How many rows to ask the store for.
    #[must_use]
    pub(super) fn room(&self) -> u32 {
        let (waiting, waiting_bytes) = self.execution.waiting();
        if waiting_bytes > WAITING_BYTES_MAX || self.has_cut_over {
            return 0;
        }
        let room = WAITING_MAX.saturating_sub(waiting);
        u32::try_from(room).unwrap_or(u32::MAX).min(PAGE)
    }

    /// A read of the store begins.
    pub(crate) fn note_reading(&mut self) {
        self.fresh_rumour = self.end.index;
    }

    /// A read of the store showed nothing after the end.
    pub(crate) fn note_end_read(&mut self) {
        self.end_read = true;
        self.rumour = self.fresh_rumour;
    }

    /// Accepts a committed row, and with it the stashed rows that follow it. Returns the new entries at the log's end, in
    /// order; none if the row is already known or lies after a gap.
    ///
    /// # Errors
    /// The row cannot be part of this log. (A stashed row that does not fit is dropped, and read again later.)
    pub(super) fn take_in(&mut self, row: Row) -> Result<Vec<Arc<Entry>>, FollowError> {
        self.take_in_with(row, None)
    }

    fn take_in_with(&mut self, row: Row, own: Option<&Offers>) -> Result<Vec<Arc<Entry>>, FollowError> {
        self.note_rumour(row.index);
        if row.index > self.end.index.next() || self.room() == 0 {
            self.put_by(row);
            return Ok(Vec::new());
        }
        let mut taken = Vec::from_iter(self.extend(&row, own)?);
        while let Some(row) = self.unstash() {
            match self.extend(&row, own) {
                Ok(entry) => taken.extend(entry),
                Err(_) => self.rejected += 1,
            }
        }
        Ok(taken)
    }

    /// The same for a row that a peer calls committed. A new term counts only when the store shows it: otherwise any node could
    /// begin one. This node's `own` offers in it are compared, which is faster than checking their signatures.
    ///
    /// # Errors
    /// Like [`Follower::take_in`].
    pub(crate) fn take_in_told(&mut self, row: Row, own: &Offers) -> Result<Vec<Arc<Entry>>, FollowError> {
        if row.term > self.end.term {
            self.note_rumour(row.index);
            return Ok(Vec::new());
        }
        self.take_in_with(row, Some(own))
    }

    /// Somebody speaks of a new term: this node may have slept, and what it has to execute may be of the past. Ask the store
    /// first.
    pub(super) fn doubt(&mut self) {
        self.is_doubted = true;
    }

    /// The store answered, or could not.
    pub(crate) fn doubt_no_more(&mut self) {
        self.is_doubted = false;
    }

    /// Whether the store's last entry has the name of the one that is known here; `None`: it is too old, or not known yet.
    #[must_use]
    pub(super) fn is_known(&self, head: &Head) -> Option<bool> {
        Some(self.name_at(head.index)?.id == head.id)
    }

    /// Whether a row of the store is the entry that is known here, with its whole history; `None`: as for
    /// [`Follower::is_known`]. An id alone proves nothing: whoever appends chooses it.
    #[must_use]
    pub(super) fn is_same(&self, row: &Row) -> Option<bool> {
        let chain = self.name_at(row.index)?.chain;
        Some(Entry::decode(row).is_ok_and(|entry| entry.chain == chain))
    }

    fn name_at(&self, index: Index) -> Option<&Name> {
        let place = index.0.checked_sub(self.names.front()?.index.0)?;
        self.names.get(usize::try_from(place).ok()?)
    }

    /// Rows that looked committed and were none of this log's.
    #[must_use]
    pub(super) fn rejected(&self) -> u64 {
        self.rejected
    }

    /// This node's own append was committed. Returns whether the entry is new.
    ///
    /// # Errors
    /// See [`FollowError`].
    pub(crate) fn take_in_own(&mut self, entry: &Arc<Entry>, bytes: usize) -> Result<bool, FollowError> {
        self.note_head(entry.index);
        if entry.index <= self.end.index {
            return self.compare(entry.index, entry.id).map(|()| false);
        }
        if self.has_cut_over {
            return Ok(false);
        }
        self.push(Arc::clone(entry), bytes)?;
        Ok(true)
    }

    /// The next entry for the executor, if it may have one.
    pub(crate) fn next_to_run(&mut self) -> Option<Arc<Entry>> {
        if self.is_doubted {
            None
        } else {
            self.execution.next_entry()
        }
    }

    /// The same for the repeats up to a horizon.
    pub(crate) fn next_repeats(&mut self) -> Option<Horizon> {
        let (open, horizon) = self.horizon().filter(|_| !self.is_doubted)?;
        self.execution
            .hand_out_repeats(open, horizon.repeats)
            .then_some(horizon)
    }

    /// [`Execution::finish`].
    pub(crate) fn applied_one(&mut self, index: Index) -> Result<(), String> {
        self.execution.finish(index)
    }

    /// Whether the executor keeps up: neither the agreed time that it is behind, nor the time for which it has been late,
    /// exceeds `lag_ns_max`. If it did not keep up, or if the log was not `confirmed` for a while, all entries that the log
    /// contained when it was confirmed again count as the past, however few they are. They must be executed first, and
    /// their outputs are of no use to anybody.
    pub(crate) fn caught_up(&mut self, now_mono: Mono, lag_ns_max: u64, confirmed: bool) -> bool {
        let (applied, head) = (
            self.execution.applied(),
            Position(self.head, 0).max(self.execution.end()),
        );
        self.goal = match self.goal {
            Some((goal, since)) if goal > applied => Some((goal, since)),
            _ if head > applied => Some((head, now_mono)),
            _ => None,
        };
        let late_ns = self.goal.map_or(0, |(_, since)| now_mono.since(since));
        let behind = |begin: AgreedTime| self.end.grant.until.0.saturating_sub(begin.0);
        let behind_ns = self.execution.begin().map_or(0, behind);
        let close = late_ns <= lag_ns_max && behind_ns <= lag_ns_max;
        if !confirmed || !close {
            self.keeps_up = false;
        }
        if !confirmed {
            self.past = None;
        } else if !self.keeps_up && self.head <= self.end.index {
            let past = *self.past.get_or_insert(self.end.index);
            self.keeps_up = close && applied.0 >= past;
        }
        if self.keeps_up {
            self.past = None;
        }
        self.keeps_up
    }

    /// When [`Follower::caught_up`] becomes false if nothing happens.
    #[must_use]
    pub(crate) fn late_at(&self, lag_ns_max: u64) -> Option<Mono> {
        self.goal.map(|(_, since)| since + lag_ns_max + 1)
    }

    fn put_by(&mut self, row: Row) {
        let full = self.stash.len() >= STASH_MAX || self.stash_bytes + row.entry.len() > STASH_BYTES_MAX;
        // What a liar puts far ahead would stay for ever.
        let is_near = (1..=STASH_AHEAD_MAX).contains(&row.index.0.saturating_sub(self.end.index.0));
        if is_near && !full && !self.stash.contains_key(&row.index) {
            self.stash_bytes += row.entry.len();
            self.stash.insert(row.index, row);
        }
    }

    /// The stashed row that comes next, once there is one; drops those the log has passed.
    fn unstash(&mut self) -> Option<Row> {
        while let Some(first) = self.stash.first_entry() {
            if *first.key() > self.end.index.next() || self.has_cut_over {
                return None;
            }
            let row = first.remove();
            self.stash_bytes -= row.entry.len();
            if row.index > self.end.index {
                return Some(row);
            }
        }
        None
    }

    fn extend(&mut self, row: &Row, own: Option<&Offers>) -> Result<Option<Arc<Entry>>, FollowError> {
        if row.index <= self.end.index {
            return self.compare(row.index, row.id).map(|()| None);
        }
        let entry = Entry::decode(row).map_err(|error| FollowError::Entry {
            index: row.index,
            error,
        })?;
        let signed = self.keys.as_ref().map_or(Ok(()), |keys| match own {
            Some(own) => keys.check_entry_knowing(&entry, |inputs, signature| own.has_signed(inputs, signature)),
            None => keys.check_entry(&entry),
        });
        signed.map_err(|error| FollowError::Signature {
            index: row.index,
            error,
        })?;
        let entry = Arc::new(entry);
        self.push(Arc::clone(&entry), row.entry.len())?;
        Ok(Some(entry))
    }

    fn compare(&self, index: Index, other: u128) -> Result<(), FollowError> {
        match self.name_at(index) {
            Some(known) if known.id != other => Err(FollowError::Split {
                index,
                have: known.id,
                other,
            }),
            _ => Ok(()),
        }
    }

    fn push(&mut self, entry: Arc<Entry>, bytes: usize) -> Result<(), FollowError> {
        let index = entry.index;
        let cut = self.cluster_state.check_next(&self.end, &entry);
        let cut = cut.and_then(|cut| cut.keeps(self.execution.end().1).map(|()| cut));
        let cut = cut.map_err(|error| FollowError::Entry { index, error })?;
        self.grants += 1 + u64::from(cut.repeats);
        let turns = self.cluster_state.take_in(&entry);
        let turns = turns.map_err(|input| FollowError::Input { index, input })?;
        self.has_cut_over = turns.contains(&ClusterEvent::Switched);
        self.turns.extend(turns);
        if self.names.len() == NAMES_MAX {
            self.names.pop_front();
        }
        self.names.push_back(Name::of(&entry));
        self.end = Arc::clone(&entry);
        self.execution.push(entry, bytes, cut);
        Ok(())
    }
}
