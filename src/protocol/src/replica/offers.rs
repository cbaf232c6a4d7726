//! This node's own inputs on their way into the log.
//!
//! Anyone can send frames, in any number. All other inputs (votes, the membership, snapshots, operator commands) are
//! **control inputs** and have a separate queue with its own capacity. An input gets its number when it is first offered,
//! not when it arrives, and control inputs are numbered before all waiting frames. So a vote waits only for inputs that are
//! already on offer, never for a flood of frames. Frames of different flows take turns ([`Fair`]).
//!
//! A numbered input keeps its number. Inputs are offered to the current sequencer in order and within a window. Offering
//! starts again from the first input when the sequencer or the link to it has changed, or when there was no progress for a
//! while. The log accepts each input only once (see [`Marks`](crate::replica::cluster_state::Marks)), so repeated offers are
//! harmless.

use super::Mono;
use super::crowd::Crowd;
use super::distance::{CLOSE_NS, Distance};
use super::fair::{Fair, SMALL_BYTES_MAX, flow_of, packet_in};
use super::sparse::{Sparse, is_bare_ack};
use std::collections::{BTreeMap, VecDeque};

use crate::log::{Input, InputId, NodeId, Offer, Payload, Signature};

/// Bytes of frames offered and not committed: an entry in flight, and one to come. The second is for a database that is far.
const FRAMES_WINDOW_BYTES: [usize; 2] = [384 << 10, 2 << 20];
/// The same for a bulk transfer close to the database: one large segment while a sparse flow would wait for more,
const NARROW_WINDOW_BYTES: usize = 80 << 10;
/// and long entries, which the database takes faster, while nobody would.
const WIDE_WINDOW_BYTES: usize = 1536 << 10;
/// Short inputs may use so much more: they then leave with the next entry, whatever a bulk transfer has on offer.
const RESERVE_BYTES: usize = 64 << 10;
/// The same for control inputs: thousands of votes, or all of what somebody pastes into a console.
const CONTROL_WINDOW_BYTES: usize = 256 << 10;
/// The most a node has on offer: a sequencer has room for that much of each.
pub(crate) const ON_OFFER_BYTES_MAX: usize = FRAMES_WINDOW_BYTES[1] + CONTROL_WINDOW_BYTES + 2 * RESERVE_BYTES;
/// With no more on offer, the time until it is committed is that of an append.
const SHORT_QUEUE_BYTES: usize = 64 << 10;
/// Bytes that wait in all; further ones are refused.
const FRAMES_BYTES_MAX: usize = 16 << 20;
const CONTROL_BYTES_MAX: usize = 4 << 20;
/// While something of this node is on offer, it offers more only this often: each offer needs a signature, which every node
/// checks, and the sequencer has an append under way, which takes longer. In nanoseconds.
const OFFER_EVERY_NS: u64 = 200_000;
/// Frames of a bulk transfer wait for further ones for half of the way to the log and back, but no longer than this.
const BULK_OFFER_EVERY_NS_MAX: u64 = 3_000_000;
/// Nothing moved for this long: offer again. Doubles up to the other one, so that a database that is away for a minute
/// does not fill the links.
const AGAIN_NS: (u64, u64) = (200_000_000, 1_600_000_000);
/// But not before so many times the shortest way to the log and back.
const AGAIN_DISTANCES: u64 = 4;

/// How many inputs of one kind there are.
#[derive(Debug)]
struct Line {
    /// All that are not committed, with and without numbers.
    count: usize,
    bytes: usize,
    /// Bytes of those that have numbers.
    numbered_bytes: usize,
    window_bytes: usize,
    bytes_max: usize,
}

impl Line {
    fn new(window_bytes: usize, bytes_max: usize) -> Line {
        Line {
            count: 0,
            bytes: 0,
            numbered_bytes: 0,
            window_bytes,
            bytes_max,
        }
    }

    /// Whether the window has room for this one. If it has, it is taken.
    fn admits(&mut self, payload: &Payload) -> bool {
        let bytes = payload.encoded_bytes_max();
        let reserve = if bytes <= SMALL_BYTES_MAX { RESERVE_BYTES } else { 0 };
        let fits = self.numbered_bytes + bytes <= self.window_bytes + reserve;
        self.numbered_bytes += if fits { bytes } else { 0 };
        fits
    }
}

/// The inputs that wait.
///
/// Invariants: `numbered` has the numbers before `next_sequence` without gaps, and `offered` of them are offered. What was
/// offered together is always offered together again: a sequencer may have appended it.
#[derive(Debug)]
pub(super) struct Offers {
    origin: NodeId,
    incarnation: u64,
    /// In each line.
    count_max: usize,
    next_sequence: u64,
    control: Line,
    frames: Line,
    /// Those that have no number yet: control inputs, oldest first, and frames.
    control_waiting: VecDeque<Payload>,
    frames_waiting: Fair,
    /// Which network cards get Ethernet frames, not packets.
    transparent: Vec<bool>,
    numbered: VecDeque<Input>,
    /// So many of `numbered`, from the front, are offered to the present sequencer.
    offered: usize,
    /// The last number of each offer that was made, ascending.
    ends: VecDeque<u64>,
    /// The length and the signature of each offer that was signed, by its first input.
    signed: BTreeMap<InputId, (usize, Signature)>,
    /// Most bytes of an offer while the window is wide.
    bulk_bytes_max: usize,
    /// When an offer was made last.
    newest_at: Mono,
    /// Numbers of inputs that were offered at these times, ascending.
    offered_at: VecDeque<(u64, Mono)>,
    distance: Distance,
    sparse: Sparse,
    pub crowd: Crowd,
    again_ns: u64,
    again_at: Mono,
    /// When the log got an entry last.
    moved_at: Mono,
}

impl Offers {
    /// None yet. Of frames and of control inputs `count_max` each may wait.
    #[must_use]
    pub(super) fn new(origin: NodeId, incarnation: u64, count_max: usize) -> Offers {
        Offers {
            origin,
            incarnation,
            count_max,
            next_sequence: 1,
            control: Line::new(CONTROL_WINDOW_BYTES, CONTROL_BYTES_MAX),
            frames: Line::new(FRAMES_WINDOW_BYTES[0], FRAMES_BYTES_MAX),
            control_waiting: VecDeque::new(),
            frames_waiting: Fair::default(),
            transparent: Vec::new(),
            numbered: VecDeque::new(),
            offered: 0,
            ends: VecDeque::new(),
            signed: BTreeMap::new(),
            bulk_bytes_max: Offer::BYTES_MAX,
            newest_at: Mono::default(),
            offered_at: VecDeque::new(),
            distance: Distance::default(),
            sparse: Sparse::default(),
            crowd: Crowd::default(),
            again_ns: AGAIN_NS.0,
            again_at: Mono::default(),
            moved_at: Mono::default(),
        }
    }

    /// Which network cards get Ethernet frames (mode `l2`), in their order. Otherwise none does.
    #[must_use]
    pub(crate) fn with_transparent(self, transparent: Vec<bool>) -> Offers {
        Offers { transparent, ..self }
    }

    /// Lets a bulk transfer make offers as long as these settings allow. On a limited link, a status would wait behind them.
    #[must_use]
    pub(crate) fn with_limits(self, entry_bytes_max: usize, link_bytes_per_s: Option<u64>) -> Offers {
        let bulk_bytes_max = match link_bytes_per_s {
            Some(_) => Offer::BYTES_MAX,
            None => entry_bytes_max.clamp(Offer::BYTES_MAX, Offer::BULK_BYTES_MAX),
        };
        Offers { bulk_bytes_max, ..self }
    }

    /// How many wait.
    #[must_use]
    pub(super) fn len(&self) -> usize {
        self.control.count + self.frames.count
    }

    /// How many of them are control inputs.
    #[must_use]
    pub(crate) fn control_count(&self) -> usize {
        self.control.count
    }

    /// How much room is left for frames, in thousandths.
    #[must_use]
    pub(super) fn frames_left_permille(&self) -> u32 {
        let left = |used: usize, most: usize| 1000 - 1000 * used.min(most) / most;
        let (count, bytes) = (self.frames.count, self.frames.bytes);
        let permille = left(count, self.count_max).min(left(bytes, FRAMES_BYTES_MAX));
        u32::try_from(permille).expect("at most 1000")
    }

    fn line(&mut self, payload: &Payload) -> &mut Line {
        match payload {
            Payload::Frame { .. } => &mut self.frames,
            _ => &mut self.control,
        }
    }

    /// Queue an input.
    ///
    /// # Errors
    /// Returns the input if it is too large or if too many inputs of its kind wait.
    pub(super) fn push(&mut self, payload: Payload) -> Result<(), Payload> {
        let (bytes, count_max) = (payload.encoded_bytes_max(), self.count_max);
        let line = self.line(&payload);
        let full = line.count >= count_max || line.bytes + bytes > line.bytes_max;
        if full || payload.check().is_err() {
            return Err(payload);
        }
        // A bridged guest may pass the segments on, so it gets them as they were sent.
        if matches!(payload, Payload::Frame { nic, .. } if !self.is_transparent(nic))
            && let Some(grown_bytes) = self.frames_waiting.join(&payload)
        {
            self.frames.bytes += grown_bytes;
            return Ok(());
        }
        let line = self.line(&payload);
        line.count += 1;
        line.bytes += bytes;
        match payload {
            Payload::Frame { nic, .. } => {
                let transparent = self.is_transparent(nic);
                self.frames_waiting.push(payload, transparent);
            }
            _ => self.control_waiting.push_back(payload),
        }
        Ok(())
    }

    /// Whether a membership input waits. One is enough, because its contents are filled in when it is appended.
    #[must_use]
    pub(crate) fn membership_waits(&self) -> bool {
        self.waits(|payload| matches!(payload, Payload::Membership { .. }))
    }

    /// Whether a request for a draft waits.
    #[must_use]
    pub(crate) fn draft_waits(&self) -> bool {
        self.waits(|payload| matches!(payload, Payload::Snapshot { .. }))
    }

    /// Whether a control input of this kind is not committed.
    pub(super) fn waits(&self, is_it: impl Fn(&Payload) -> bool) -> bool {
        let numbered = self.numbered.iter().map(|input| &input.payload);
        self.control.count > 0 && self.control_waiting.iter().chain(numbered).any(is_it)
    }

    /// Whether real time waits; like a membership, it is filled in when it is appended.
    #[must_use]
    pub(crate) fn real_time_waits(&self) -> bool {
        self.waits(|payload| matches!(payload, Payload::RealTime { .. }))
    }

    /// Whether a statement about operators waits.
    #[must_use]
    pub(crate) fn operators_wait(&self) -> bool {
        self.waits(|payload| matches!(payload, Payload::Operators(_)))
    }

    fn is_transparent(&self, nic: u8) -> bool {
        self.transparent.get(usize::from(nic)) == Some(&true)
    }

    /// The log has a new entry.
    pub(crate) fn log_moved(&mut self, now_mono: Mono) {
        self.moved_at = now_mono;
        self.crowd.note_entry(now_mono);
    }

    fn first_again_ns(&self) -> u64 {
        let distance_ns = self.distance.lately_ns().unwrap_or(0);
        (AGAIN_DISTANCES * distance_ns).clamp(AGAIN_NS.0, AGAIN_NS.1)
    }

    /// Takes all that wait, for another process: this one offers nothing more.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Payload> + use<> {
        let mut all = std::mem::replace(self, Offers::new(self.origin, self.incarnation, 0));
        let numbered = all.numbered.into_iter().map(|input| input.payload);
        let frames = std::iter::from_fn(move || all.frames_waiting.pop_if(|_| true));
        numbered.chain(all.control_waiting).chain(frames)
    }

    /// This input, of any node, is in the log.
    pub(super) fn observe(&mut self, payload: &Payload, now_mono: Mono) {
        let Payload::Frame { nic, bytes, .. } = payload else {
            return;
        };
        let (transparent, is_large) = (self.is_transparent(*nic), payload.encoded_bytes_max() > SMALL_BYTES_MAX);
        if is_large || !is_bare_ack(packet_in(bytes, transparent)) {
            let flow = flow_of(payload, transparent);
            self.sparse.note(flow, is_large, now_mono);
            self.crowd.note(flow, is_large, now_mono);
        } else {
            self.sparse.note_ack(now_mono);
        }
    }

    /// See [`Sparse::has_only_downloads`].
    pub(super) fn has_only_downloads(&self, now_mono: Mono) -> bool {
        self.sparse.has_only_downloads(now_mono)
    }

    /// Whether the log has a bulk transfer, of any node.
    #[must_use]
    pub(crate) fn has_bulk(&self, now_mono: Mono) -> bool {
        self.sparse.has_bulk(now_mono)
    }

    /// Whether a crowd sends in bulk, and nobody waits beside it.
    #[must_use]
    pub(crate) fn has_only_uploads(&self, now_mono: Mono) -> bool {
        self.crowd.uploads(now_mono) && !self.sparse.is_active(now_mono)
    }

    /// The input `id` is in the log. Returns whether it is one of ours.
    ///
    /// # Errors
    /// It is ours but not the oldest waiting input: somebody else uses our identity.
    pub(super) fn acknowledge(&mut self, id: InputId, now_mono: Mono) -> Result<bool, String> {
        if (id.origin, id.incarnation) != (self.origin, self.incarnation) {
            return Ok(false);
        }
        let Some(input) = self.numbered.pop_front_if(|input| input.id == id) else {
            let front = self.numbered.front();
            let next = front.map_or_else(|| "none".to_owned(), |input| input.id.to_string());
            return Err(format!(
                "the log has input {id} of this node, but its next pending input is {next}"
            ));
        };
        let bytes = input.payload.encoded_bytes_max();
        let line = self.line(&input.payload);
        line.count -= 1;
        line.bytes -= bytes;
        line.numbered_bytes -= bytes;
        self.offered = self.offered.saturating_sub(1);
        self.signed.remove(&id);
        self.ends.pop_front_if(|end| *end <= id.sequence);
        while let Some((_, at)) = self.offered_at.pop_front_if(|(sequence, _)| *sequence <= id.sequence) {
            self.distance.note(now_mono.since(at), now_mono);
        }
        self.frames.window_bytes = self.window_bytes(now_mono);
        self.again_ns = self.first_again_ns();
        self.again_at = now_mono + self.again_ns;
        Ok(true)
    }

    fn window_bytes(&self, now_mono: Mono) -> usize {
        // The way to the sequencer and back adds to an append.
        let is_short = self.distance.was_close() || self.distance.lately_ns().is_some_and(|ns| ns < 2 * CLOSE_NS);
        if self.distance.is_far() || !self.sparse.has_bulk(now_mono) {
            FRAMES_WINDOW_BYTES[usize::from(self.distance.is_far())]
        } else if !self.sparse.is_active(now_mono) {
            WIDE_WINDOW_BYTES
        } else if is_short {
            NARROW_WINDOW_BYTES
        } else {
            FRAMES_WINDOW_BYTES[0]
        }
    }

    /// Another sequencer, or a new link to it: offer everything again.
    pub(crate) fn start_over(&mut self) {
        self.offered = 0;
        self.offered_at.clear();
        self.again_ns = self.first_again_ns();
    }

    /// The inputs to offer now, to be signed together. `None`: there is nothing to offer.
    pub(crate) fn next_offer(&mut self, now_mono: Mono) -> Option<Vec<Input>> {
        if self.offered > 0 && now_mono >= self.again_at {
            // While the log stands still, the sequencer most likely has them. Only few bytes are worth sending in case it has not.
            let stands_still = now_mono.since(self.moved_at) > self.again_ns / 2;
            if !stands_still || self.frames.numbered_bytes <= SHORT_QUEUE_BYTES || self.again_ns == AGAIN_NS.1 {
                self.offered = 0;
            }
            self.offered_at.clear();
            self.again_ns = (self.again_ns * 2).min(AGAIN_NS.1);
            self.again_at = now_mono + self.again_ns;
        }
        if self.offered == 0 {
            self.again_at = now_mono + self.again_ns;
        }
        let first = self.offered;
        if first == self.numbered.len() && !self.number_one() {
            return None;
        }
        self.newest_at = now_mono;
        let before = self.numbered[first].id.sequence;
        let end = match self.ends.iter().find(|end| **end >= before) {
            Some(end) => *end,
            None => self.end_offer(first),
        };
        self.offered += usize::try_from(end + 1 - before).expect("they are in memory");
        // Behind many others it would wait for these, not for the database.
        if self.frames.numbered_bytes <= SHORT_QUEUE_BYTES {
            self.offered_at.push_back((end, now_mono));
        }
        Some(self.numbered.range(first..self.offered).cloned().collect())
    }

    /// This node has signed what [`Offers::next_offer`] returned.
    pub(crate) fn note_signed(&mut self, offer: &Offer) {
        if let (Some(first), Some(signature)) = (offer.inputs.first(), offer.signature) {
            self.signed.insert(first.id, (offer.inputs.len(), signature));
        }
    }

    /// Whether exactly these inputs are on offer with exactly this signature. Every other node would then accept them, too.
    #[must_use]
    pub(super) fn has_signed(&self, inputs: &[Input], signature: &Signature) -> bool {
        let Some(first) = inputs.first() else { return false };
        let place = self.numbered.partition_point(|input| input.id < first.id);
        self.signed.get(&first.id) == Some(&(inputs.len(), *signature))
            && self.numbered.range(place..).take(inputs.len()).eq(inputs)
    }

    /// The bytes of this frame, while it is numbered and not committed.
    #[must_use]
    pub(super) fn frame(&self, id: InputId) -> Option<&[u8]> {
        let place = self.numbered.binary_search_by_key(&id, |input| input.id).ok()?;
        match &self.numbered[place].payload {
            Payload::Frame { bytes, .. } => Some(bytes),
            _ => None,
        }
    }

    /// The oldest input on offer.
    #[must_use]
    pub(super) fn oldest(&self) -> Option<InputId> {
        self.numbered.front().map(|input| input.id).filter(|_| self.offered > 0)
    }

    /// What was offered together with it.
    #[must_use]
    pub(crate) fn oldest_offer(&self) -> Vec<Input> {
        let end = self.ends.front().copied().unwrap_or_default();
        let first = self.numbered.iter().take_while(|input| input.id.sequence <= end);
        first.cloned().collect()
    }

    /// Decides what is offered together with the input at `first`. Returns the number of the last one.
    fn end_offer(&mut self, first: usize) -> u64 {
        let (mut next, mut bytes) = (first, 0);
        let is_wide = self.frames.window_bytes == WIDE_WINDOW_BYTES;
        let bytes_max = if is_wide { self.bulk_bytes_max } else { Offer::BYTES_MAX };
        while next < self.numbered.len() || self.number_one() {
            bytes += self.numbered[next].encoded_bytes_max();
            if bytes > bytes_max && next > first {
                break;
            }
            next += 1;
        }
        let end = self.numbered[next - 1].id.sequence;
        self.ends.push_back(end);
        end
    }

    /// Give the next input its number; false if none waits, or the windows are full.
    fn number_one(&mut self) -> bool {
        let (control, frames) = (&mut self.control, &mut self.frames);
        let payload = self.control_waiting.pop_front_if(|payload| control.admits(payload));
        let Some(payload) = payload.or_else(|| self.frames_waiting.pop_if(|frame| frames.admits(frame))) else {
            return false;
        };
        let id = InputId {
            origin: self.origin,
            incarnation: self.incarnation,
            sequence: self.next_sequence,
        };
        self.next_sequence += 1;
        self.numbered.push_back(Input { id, payload });
        true
    }

    /// When to look again.
    #[must_use]
    pub(crate) fn again_at(&self) -> Option<Mono> {
        (self.offered > 0).then_some(self.again_at)
    }

    /// Another node is the sequencer: when to make the next offer, so that one signature serves several inputs.
    #[must_use]
    pub(crate) fn next_at(&self, now_mono: Mono) -> Mono {
        let waits = self.offered == self.numbered.len() && self.len() > self.numbered.len();
        if self.offered > 0 && waits {
            now_mono.max(self.newest_at + self.offer_every_ns())
        } else {
            now_mono
        }
    }

    fn offer_every_ns(&self) -> u64 {
        let is_bulk = self.frames.window_bytes == WIDE_WINDOW_BYTES && self.control_waiting.is_empty();
        let is_short = self.frames.bytes - self.frames.numbered_bytes < self.bulk_bytes_max;
        let half_ns = self.distance.lately_ns().filter(|_| is_bulk && is_short).unwrap_or(0) / 2;
        half_ns.clamp(OFFER_EVERY_NS, BULK_OFFER_EVERY_NS_MAX)
    }
}

#[cfg(test)]
mod test;
