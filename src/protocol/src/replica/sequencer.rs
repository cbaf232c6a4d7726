//! The work of a sequencer during its term: collect inputs, decide when the next entry is due, and build it. `pipeline.rs` takes it
//! from there.

use crate::log::{AgreedTime, Entry, Grant, INPUTS_MAX, Index, Input, NodeId, Offer, OfferSignature, Payload, Term};

use super::clock::AgreedClock;
use super::grants::{self, Purpose};
use super::pipeline::Pipeline;
use super::queue::Queue;
use super::repeats::{self, Repeating};
use super::stretch::Stretch;
use super::{Activity, Mono, Now};
use crate::replica::cluster_state::{ClusterState, Marks, Place, Quiet};

/// Committed entries that are not executed: enough for many small ones, few enough that a frame does not queue long.
const ENTRIES_AHEAD_MAX: u64 = 64;
/// Most bytes of inputs in an entry, unless the database is far: half of `WIDE_WINDOW_BYTES` in `offers.rs`.
const NEAR_BYTES_MAX: usize = 768 << 10;
/// Real time is put into the log again when it is this far from what the log says, in nanoseconds: what NTP reaches in a local
/// network, and an entry's input in five seconds while the clock leans towards it.
const REAL_TIME_OFF_NS: u64 = 1_000_000;
/// But no more often than this, in nanoseconds: a wall clock that jumps about does not fill the log.
const REAL_TIME_EVERY_NS: u64 = 1_000_000_000;

/// An idle guest's lead and its rest together stay below [`grants::STEP_NS_MAX`].
const IDLE_NS_MAX: u64 = 95_000_000;

/// The data for the decision about the next entry.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outlook {
    /// Now.
    pub now: Now,
    /// Agreed time at the end of the last entry that was built, and of its repeats within the horizon.
    pub end: AgreedTime,
    /// [`Pipeline::until_max`].
    pub until_max: AgreedTime,
    /// Entries committed and not applied here. Repeats that were handed out together count as one.
    pub ahead_entries: u64,
    /// How long the slowest ready node needs to execute all committed entries, in nanoseconds; for a busy guest also those under way.
    pub work_ns: u64,
    /// [`Pipeline::early_ns`].
    pub early_ns: u64,
    /// What the guest does.
    pub activity: Activity,
    /// [`Applied::gateway_pending`](super::Applied::gateway_pending).
    pub wants_entry: bool,
    /// There is a split, the last node ends, or the hosts lack room, so no time passes for the guest.
    pub frozen: bool,
    /// [`grants::busy_ns`].
    pub busy_ns: u64,
    /// [`grants::rate`].
    pub rate: u64,
    /// The same, but no more than this node runs.
    pub speed: u64,
    /// Whether the shell runs repeats before the next entry.
    pub has_horizons: bool,
    /// [`Outlook::rate`] as the nodes really run it, if grants may be [stretched](super::stretch); otherwise 0.
    pub steady_rate: u64,
    /// How long a [crowd](super::crowd) lets the grant be.
    pub crowd_ns: u64,
    /// How long the entry may wait for more of that crowd.
    pub gather_ns: u64,
    /// The lowest `rate` lately.
    pub rate_min: u64,
    /// How far an idle grant leads.
    pub lead_ns_max: u64,
    /// See [`grants::Situation::cpus_per_core`].
    pub cpus_per_core: u64,
}

impl Outlook {
    /// Up to when an idle guest needs no entry. The next input would meet a clock that is late by that much, and make it catch up.
    fn rests_until(&self) -> AgreedTime {
        let Activity::Idle { next_timer } = self.activity else {
            return self.end;
        };
        let latest = AgreedTime(
            self.end
                .0
                .saturating_add(self.lead_ns_max.min(IDLE_NS_MAX.saturating_sub(self.lead_ns_max))),
        );
        // The timer must not wait for the append.
        next_timer.map_or(latest, |at| {
            AgreedTime(at.0.saturating_sub(self.busy_ns + self.early_ns)).clamp(self.end, latest)
        })
    }
}

/// When the next entry is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Due {
    /// Now, for this.
    Now(Purpose),
    /// At this time.
    At(Mono),
    /// When the executor has come further.
    WhenApplied,
}

/// A node in its term.
#[derive(Debug)]
pub(super) struct Sequencer {
    me: NodeId,
    pub clock: AgreedClock,
    /// When an entry got real time last.
    real_time_at: Mono,
    marks: Marks,
    /// Votes do not wait for an entry that is due anyway.
    votes_urgent: bool,
    queue: Queue,
    /// So many of them cannot wait for an entry that is due anyway.
    queue_urgent: usize,
    /// So many were in the last entry. Their clients send again when they have their answers.
    built_urgent: usize,
    /// For how many the next entry waits, and since when.
    gathering: Option<(usize, Option<Mono>)>,
    pub stretch: Stretch,
    /// After the newest entry that was built. `None`: the log has no open grants.
    quiet: Option<Quiet>,
    /// So many repeats of that entry are certain.
    horizon: u8,
    /// The appends under way.
    pub pipeline: Pipeline,
    /// Offered inputs that were dropped: known already, early, too large, or too many.
    pub dropped: u64,
}

impl Sequencer {
    /// After the `barrier` is committed. `cluster_state` is that before it.
    #[must_use]
    pub(super) fn new(
        me: NodeId,
        (cluster_state, barrier): (&ClusterState, &Entry),
        clock: AgreedClock,
        now: Now,
        votes_urgent: bool,
    ) -> Sequencer {
        let mut quiet = cluster_state.quiet();
        quiet.iter_mut().for_each(|quiet| quiet.take_in(barrier));
        Sequencer {
            me,
            clock,
            quiet,
            horizon: 0,
            real_time_at: Mono::default(),
            marks: cluster_state.marks().clone(),
            votes_urgent,
            queue: Queue::default(),
            queue_urgent: 0,
            built_urgent: 0,
            gathering: None,
            stretch: Stretch::new(now.mono),
            pipeline: Pipeline::default(),
            dropped: 0,
        }
    }

    /// Queues an offer of `origin` if its inputs are the next ones of that node, and `is_signed` says that they are its own.
    /// That is asked last, because it takes long.
    pub(crate) fn enqueue(&mut self, origin: NodeId, offer: Offer, is_signed: impl FnOnce(&Offer) -> bool) {
        let inputs = &offer.inputs;
        let is_next = inputs
            .first()
            .is_some_and(|first| self.marks.place(first.id) == Place::Next);
        let fits = offer.is_sound(origin) && self.queue.has_room(origin, &offer);
        if !(is_next && fits && is_signed(&offer)) {
            self.dropped += inputs.len() as u64;
            return;
        }
        inputs.iter().for_each(|input| self.marks.advance(input.id));
        self.queue_urgent += self.urgent(&offer);
        self.queue.push(origin, offer);
    }

    /// How many of its inputs cannot wait for an entry that is due anyway.
    fn urgent(&self, offer: &Offer) -> usize {
        let is_urgent = |input: &&Input| self.is_urgent(input);
        offer.inputs.iter().filter(is_urgent).count()
    }

    fn is_urgent(&self, input: &Input) -> bool {
        let is_urgent_vote = self.votes_urgent && matches!(input.payload, Payload::Digest { .. });
        is_urgent_vote || !input.payload.may_wait()
    }

    /// The real-time value that should be added to the log, if the current one (`says_ns` ahead) is outdated.
    #[must_use]
    pub(crate) fn real_time(&self, says_ns: i64, now_mono: Mono) -> Option<Payload> {
        let ahead_ns = self.clock.ahead_ns();
        let is_due = now_mono.since(self.real_time_at) >= REAL_TIME_EVERY_NS;
        (is_due && ahead_ns.abs_diff(says_ns) > REAL_TIME_OFF_NS).then_some(Payload::RealTime { ahead_ns })
    }

    /// Of the inputs that no entry has yet.
    #[must_use]
    pub(super) fn waiting_bytes(&self) -> usize {
        self.queue.bytes()
    }

    /// Whether an input waits that makes an entry due.
    #[must_use]
    pub(crate) fn has_urgent(&self) -> bool {
        self.queue_urgent > 0
    }

    /// Nothing came in for the guest lately.
    #[must_use]
    pub(super) fn is_quiet(&self, now_mono: Mono) -> bool {
        self.queue_urgent == 0 && now_mono.since(self.stretch.input_at) > grants::QUIET_NS
    }

    /// Since when inputs wait for the clients of the last entry. `None`: as many have come as that had.
    fn gathers_since(&mut self, now: Mono) -> Option<Mono> {
        let (expected, since) = self
            .gathering
            .get_or_insert((self.queue_urgent + self.built_urgent, None));
        (1..*expected)
            .contains(&self.queue_urgent)
            .then(|| *since.get_or_insert(now))
    }

    /// When the next entry is due, if the pipeline has room (rule 4 of ARCHITECTURE.md).
    pub(super) fn due(&mut self, outlook: &Outlook) -> Due {
        let Outlook {
            now,
            ahead_entries,
            work_ns,
            early_ns,
            busy_ns,
            ..
        } = *outlook;
        let unapplied = ahead_entries + self.pipeline.len() as u64;
        if unapplied >= ENTRIES_AHEAD_MAX {
            return Due::WhenApplied;
        }
        let grant_ns = grants::takes_ns(outlook.rate, busy_ns);
        // No more than so many thousandths of a grant are left to execute when the entry arrives.
        let within = |permille: u64| match work_ns.checked_sub(early_ns + grant_ns.saturating_mul(permille) / 1000) {
            None | Some(0) => Due::Now(Purpose::Work),
            Some(wait_ns) => Due::At(now.mono + wait_ns),
        };
        let is_wanted = outlook.wants_entry && unapplied == 0;
        if outlook.frozen {
            return if self.queue.is_empty() {
                Due::WhenApplied
            } else {
                Due::Now(Purpose::Frozen)
            };
        }
        let gathers_until = self.gathers_since(now.mono).map(|since| since + outlook.gather_ns);
        if self.queue_urgent > 0 || is_wanted {
            self.stretch.note_waiting(now.mono);
            if let Some(at) = gathers_until.filter(|at| *at > now.mono && !is_wanted) {
                return Due::At(at);
            }
            return within(2000);
        }
        let end = outlook.end;
        let mut read = |purpose: Purpose| self.clock.read(now, end, purpose.step_ns_max());
        match outlook.activity {
            // The next grant is appended while this one runs, and early enough to be there before its end although the
            // host's processors are busy.
            Activity::Busy if ahead_entries <= 2 || early_ns > 0 => within(1500),
            _ if ahead_entries > 0 => Due::WhenApplied,
            Activity::Busy => within(1000),
            _ if end >= outlook.until_max => Due::WhenApplied,
            Activity::Idle { .. } => match outlook.rests_until().0.saturating_sub(read(Purpose::Idle).0) {
                0 => Due::Now(Purpose::Idle),
                lead_ns => Due::At(now.mono + lead_ns),
            },
            Activity::Stopped => {
                let next = end.0.saturating_add(grants::STOPPED_NS);
                match next.saturating_sub(read(Purpose::Stopped).0) {
                    0 => Due::Now(Purpose::Stopped),
                    wait_ns => Due::At(now.mono + wait_ns),
                }
            }
        }
    }

    /// The grant of the newest entry that was built, if it is open.
    #[must_use]
    pub(crate) fn repeating(&self) -> Option<Repeating> {
        let (open, horizon) = (self.quiet?.open()?, self.horizon);
        Some(Repeating { open, horizon })
    }

    /// A horizon that makes the entry needless which is due for `purpose`.
    pub(crate) fn next_horizon(&mut self, purpose: Purpose, outlook: &Outlook) -> Option<u8> {
        let repeating = self
            .repeating()
            .filter(|_| outlook.has_horizons && !self.has_urgent())?;
        let now = self.clock.read(outlook.now, outlook.end, purpose.step_ns_max());
        repeating.advance(purpose, outlook, now)
    }

    /// No entry of this term will cut so many `repeats` of the newest one. Returns whether that entry is committed.
    pub(crate) fn advance_horizon(&mut self, repeats: u8) -> bool {
        self.horizon = repeats;
        let newest = self.pipeline.pending_mut().last_mut();
        newest.map(|pending| pending.horizon = repeats).is_none()
    }

    /// Builds the next entry from the queued offers, after those under way or else after `end`,
    /// and returns it with the signatures of other nodes' offers.
    /// This node's membership inputs get the contents of `membership`, and its real time is read now: what it wrote when it
    /// offered them may be outdated.
    pub(super) fn build(
        &mut self,
        (end, term, id): (&Entry, Term, u128),
        purpose: Purpose,
        outlook: &Outlook,
        bytes_max: usize,
        membership: &Payload,
    ) -> (Entry, Vec<OfferSignature>) {
        self.clock.read(outlook.now, outlook.end, purpose.step_ns_max()); // for the real time among the inputs
        let near_bytes_max = if self.pipeline.distance().is_far() {
            bytes_max
        } else {
            NEAR_BYTES_MAX
        };
        let waiting = self.queue_urgent;
        let (inputs, signatures) = self.dequeue(bytes_max.min(near_bytes_max), membership, outlook.now.mono);
        (self.built_urgent, self.gathering) = (waiting - self.queue_urgent, None);
        if inputs.iter().any(|input| input.payload.is_for_guest()) {
            self.stretch.note_input(outlook.now.mono);
        }
        let opens = outlook.has_horizons && self.quiet.is_some_and(|quiet| quiet.opens(&inputs, outlook.end));
        let index = self.pipeline.newest().unwrap_or(end).index.next();
        let mut grant = self.grant(index, purpose, outlook, opens);
        if let Some(repeating) = self.repeating() {
            grant.until = repeating.cut(grant.until, purpose, waiting > 0);
            assert!(
                repeating.open.repeats_by(grant.until) >= repeating.horizon,
                "no entry cuts a repeat within the horizon"
            );
        }
        let end = self.pipeline.newest().unwrap_or(end);
        let entry = Entry::by(self.me, end, (term, id), inputs, grant);
        self.quiet.iter_mut().for_each(|quiet| quiet.take_in(&entry));
        self.horizon = 0;
        (entry, signatures)
    }

    /// `opens`: the entry is going to be open.
    fn grant(&mut self, index: Index, purpose: Purpose, outlook: &Outlook, opens: bool) -> Grant {
        let Outlook { now, rate, busy_ns, .. } = *outlook;
        let situation = grants::Situation {
            purpose,
            end: outlook.end,
            now: self.clock.read(now, outlook.end, purpose.step_ns_max()),
            rate,
            rate_min: outlook.rate_min,
            busy_ns,
            lead_ns_max: outlook.lead_ns_max,
            cpus_per_core: outlook.cpus_per_core,
        };
        if opens && let Some(open) = repeats::open_grant(&situation, outlook) {
            self.stretch.note_built(index, now.mono, 0);
            let until = open.until.min(outlook.until_max);
            return Grant { until, ..open };
        }
        let silence_ns = self.stretch.silence_ns(now.mono);
        // The expected input finds as much work before it as it would with short grants.
        let surplus_ns = outlook.work_ns.saturating_sub(grants::takes_ns(rate, busy_ns) * 3 / 2);
        let more = grants::ticks(outlook.steady_rate, silence_ns.saturating_sub(surplus_ns));
        let more = more.max(grants::more_for_crowd(&situation, outlook.crowd_ns));
        let (mut grant, added) = grants::stretched(&situation, more);
        self.stretch.note_built(index, now.mono, added);
        if purpose == Purpose::Work && matches!(outlook.activity, Activity::Idle { .. }) && silence_ns > 2 * busy_ns {
            // The timers that this input sets then need no entry before the next input.
            let lead_ns_max = outlook.lead_ns_max.min(silence_ns * 3 / 2);
            grant.until = grant.until.max(
                grants::grant(&grants::Situation {
                    purpose: Purpose::Idle,
                    lead_ns_max,
                    ..situation
                })
                .until,
            );
        }
        grant.until = grant.until.min(outlook.until_max);
        grant
    }

    fn dequeue(&mut self, bytes_max: usize, membership: &Payload, now_mono: Mono) -> (Vec<Input>, Vec<OfferSignature>) {
        let (mut inputs, mut signatures) = (Vec::new(), Vec::new());
        let mut bytes = 0;
        while let Some(mut offer) = self.queue.pop_if(|next| {
            let is_small = bytes + next.encoded_bytes_max() <= bytes_max;
            inputs.is_empty() || is_small && inputs.len() + next.inputs.len() <= INPUTS_MAX
        }) {
            self.queue_urgent -= self.urgent(&offer);
            bytes += offer.encoded_bytes_max();
            // A peer can hand back what this node signed as a follower. No node would accept the entry with that signature.
            let is_own = offer.inputs.iter().any(|input| input.id.origin == self.me);
            if let Some(signature) = offer.signature.filter(|_| !is_own) {
                let inputs = u32::try_from(offer.inputs.len()).expect("it has some kilobytes");
                signatures.push(OfferSignature { inputs, signature });
            }
            let own = offer.inputs.iter_mut().filter(|input| input.id.origin == self.me);
            for input in own {
                match &mut input.payload {
                    Payload::Membership { .. } => input.payload = membership.clone(),
                    Payload::RealTime { ahead_ns } => {
                        *ahead_ns = self.clock.ahead_ns();
                        self.real_time_at = now_mono;
                    }
                    _ => {}
                }
            }
            inputs.append(&mut offer.inputs);
        }
        (inputs, signatures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{Button, Index, InputId, NodeId};

    fn sequencer(me: NodeId) -> Sequencer {
        let clock = AgreedClock::new(Default::default(), AgreedTime(0), 0, Now::default());
        let barrier = Entry::genesis([0; 32], AgreedTime(0));
        Sequencer::new(me, (&ClusterState::default(), &barrier), clock, Now::default(), false)
    }

    #[test]
    fn an_own_offer_that_comes_back_loses_its_signature() {
        let mut sequencer = sequencer(NodeId(1));
        let id = InputId {
            origin: NodeId(1),
            incarnation: 1,
            sequence: 1,
        };
        let payload = Payload::frame(vec![0]);
        let offer = Offer {
            inputs: vec![Input { id, payload }],
            signature: Some(Default::default()),
        };
        sequencer.enqueue(id.origin, offer, |_| true);
        let (inputs, signatures) = sequencer.dequeue(1 << 20, &Payload::Button(Button::Reset), Mono(0));
        assert_eq!((inputs.len(), signatures), (1, vec![]));
    }

    #[test]
    fn a_vote_is_in_the_next_entry_however_many_nodes_are_flooded() {
        let mut sequencer = sequencer(NodeId(30));
        let mut offer = |origin, sequence, payload| {
            let id = InputId {
                origin: NodeId(origin),
                incarnation: 1,
                sequence,
            };
            let offer = Offer {
                inputs: vec![Input { id, payload }],
                signature: None,
            };
            sequencer.enqueue(id.origin, offer, |_| true);
        };
        for origin in 0..20 {
            (1..=30).for_each(|sequence| offer(origin, sequence, Payload::frame(vec![0; 60_000])));
        }
        let vote = Payload::Digest {
            index: Index(1),
            digest: [7; 32],
            nodes: 21,
        };
        offer(20, 1, vote.clone());
        assert_eq!(sequencer.dropped, 0);
        let (inputs, _) = sequencer.dequeue(1 << 20, &Payload::Button(Button::Reset), Mono(0));
        assert!(inputs.iter().any(|input| input.payload == vote));
    }
}
