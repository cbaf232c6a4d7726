//! Whether many clients talk to the guest, and how long each takes from one message to its next.
//!
//! A server that is too slow for them has a queue of its own. Their messages then lose little if they wait for a longer entry, and
//! the hosts save commits. The clients of a fast server wait mostly for the log, and are served sooner if they all share one commit.

use super::Mono;
use super::fair::QUEUES;

/// A crowd has so many flows that send more than once within [`LATELY_NS`].
const FLOWS_MIN: u32 = 8;
const LATELY_NS: u64 = 1_000_000_000;
/// A longer pause of a flow counts as this one.
const CYCLE_NS_MAX: u64 = 200_000_000;
/// A cycle spans at least so many grants. A client that waits only for the log needs fewer, so it makes them shorter and shorter.
const GRANTS_PER_CYCLE: u64 = 4;
/// Clients wait mostly for the log if their cycle is no longer than so many appends.
const APPENDS_PER_CYCLE_MAX: u64 = 4;
const GATHER_NS_MAX: u64 = 3_000_000;
/// The grant of a guest that is busy with [uploads](Crowd::uploads). Those have no cycle.
pub(crate) const UPLOAD_GRANT_NS: u64 = 20_000_000;
/// A share of 1.
const ALL: u64 = 1 << 16;
/// A new sample counts one part in so many.
const WEIGHT: u64 = 32;

#[derive(Debug, Clone, Copy, Default)]
struct Flow {
    seen_at: Option<Mono>,
    counted_at: Mono,
}

#[derive(Debug)]
pub(super) struct Crowd {
    /// By [`flow_of`](super::flow_of).
    flows: Vec<Flow>,
    /// How many have sent again `since` then, and in the period before.
    counts: [u32; 2],
    since: Mono,
    cycle_ns: u64,
    /// When the last two entries came.
    entries_at: [Mono; 2],
    /// The share of the messages that are large, and whose flow had one in the entry before.
    streamed: u64,
}

impl Default for Crowd {
    fn default() -> Crowd {
        Crowd {
            flows: (0..QUEUES).map(|_| Flow::default()).collect(),
            counts: [0; 2],
            since: Mono::default(),
            cycle_ns: 0,
            entries_at: Default::default(),
            streamed: 0,
        }
    }
}

impl Crowd {
    pub(super) fn note_entry(&mut self, now: Mono) {
        if now != self.entries_at[0] {
            self.entries_at = [now, self.entries_at[0]];
        }
    }

    /// A message of `flow` is committed. Those of one entry come at the same time.
    pub(super) fn note(&mut self, flow: u64, is_large: bool, now: Mono) {
        self.note_entry(now);
        if now.since(self.since) >= LATELY_NS {
            (self.counts, self.since) = ([0, self.counts[0] * u32::from(self.is_fresh(now))], now);
        }
        let flow = &mut self.flows[usize::try_from(flow).expect("there are few")];
        let streams = is_large && flow.seen_at == Some(self.entries_at[1]);
        let cycle_ns = match flow.seen_at.replace(now).map(|before| now.since(before)) {
            Some(0) => return,
            Some(pause_ns @ ..LATELY_NS) => {
                self.counts[0] += u32::from(std::mem::replace(&mut flow.counted_at, now) < self.since);
                pause_ns.min(CYCLE_NS_MAX)
            }
            // It may be one hurried client that takes a new port for each request.
            _ => 0,
        };
        self.cycle_ns = self.cycle_ns - self.cycle_ns / WEIGHT + cycle_ns / WEIGHT;
        self.streamed = self.streamed - self.streamed / WEIGHT + u64::from(streams) * ALL / WEIGHT;
    }

    fn is_fresh(&self, now: Mono) -> bool {
        now.since(self.since) < 2 * LATELY_NS
    }

    fn is_there(&self, now: Mono) -> bool {
        self.is_fresh(now) && self.counts.iter().any(|count| *count >= FLOWS_MIN)
    }

    /// Whether the crowd sends in bulk without waiting for answers. Those of a busy guest come too late for the next entry.
    pub(super) fn uploads(&self, now: Mono) -> bool {
        self.is_there(now) && self.streamed > ALL / 8
    }

    /// How long a busy guest's grant may be; 0: there is no crowd.
    pub(crate) fn grant_ns(&self, now: Mono) -> u64 {
        u64::from(self.is_there(now)) * self.cycle_ns / GRANTS_PER_CYCLE
    }

    /// How long an entry may wait for the clients of the last one, if an append takes `append_ns`.
    pub(crate) fn gather_ns(&self, append_ns: u64, now: Mono) -> u64 {
        let waits_for_log = self.is_there(now) && self.cycle_ns <= APPENDS_PER_CYCLE_MAX * append_ns;
        u64::from(waits_for_log) * append_ns.min(GATHER_NS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::grants::BUSY_NS_LIMITS;

    const MS: u64 = 1_000_000;

    /// The grant in ms after three seconds with a message every 2 ms, and after a silence.
    fn grants_ms(flow_of: impl Fn(u64) -> u64) -> [u64; 2] {
        let mut crowd = Crowd::default();
        (0..1500).for_each(|number| crowd.note(flow_of(number), false, Mono(number * 2 * MS)));
        [3000, 5000].map(|ms| (crowd.grant_ns(Mono(ms * MS)) + MS / 2) / MS)
    }

    #[test]
    fn only_many_flows_that_come_back_are_a_crowd() {
        assert_eq!(grants_ms(|number| number % 32), [16, 0]);
        assert_eq!(grants_ms(|number| number % 400), [50, 0]);
        assert_eq!(grants_ms(|number| number % 7), [0, 0]);
        assert_eq!(grants_ms(|number| number % QUEUES), [0, 0]);
    }

    /// An entry comes every 5 ms, and each client has a message in one of so many.
    fn with_messages(every: u64, is_large: bool) -> (Crowd, Mono) {
        let (mut crowd, mut now) = (Crowd::default(), Mono(LATELY_NS));
        for entry in 0..100 {
            now = now + 5 * MS;
            crowd.note_entry(now);
            (0..32)
                .filter(|_| entry % every == 0)
                .for_each(|flow| crowd.note(flow, is_large, now));
        }
        (crowd, now)
    }

    #[test]
    fn large_requests_that_wait_for_their_answers_are_no_uploads() {
        let crowds = [(1, true), (2, true), (1, false)].map(|(every, is_large)| with_messages(every, is_large));
        assert_eq!(crowds.map(|(crowd, now)| crowd.uploads(now)), [true, false, false]);
    }

    #[test]
    fn telephones_do_not_wait_for_each_other() {
        let crowds = [1, 4].map(|every| with_messages(every, false));
        assert_eq!(crowds.map(|(crowd, now)| crowd.gather_ns(2 * MS, now)), [2 * MS, 0]);
    }

    #[test]
    fn a_hurried_client_outweighs_idle_ones() {
        let flow_of = |number: u64| if number % 25 == 12 { 1 + number / 25 % 16 } else { 0 };
        assert_eq!(grants_ms(flow_of), [BUSY_NS_LIMITS.0 / MS, 0]);
    }

    #[test]
    fn clients_that_wait_only_for_the_log_get_short_grants_again() {
        let (mut crowd, mut now, mut grant_ns) = (Crowd::default(), Mono(LATELY_NS), 25 * MS);
        for round in 0..60 {
            now = now + 3 * grant_ns + MS;
            (0..32).for_each(|flow| crowd.note(flow, false, now));
            grant_ns = if round < 10 { grant_ns } else { crowd.grant_ns(now) };
        }
        assert!((MS / 2..2 * MS).contains(&grant_ns), "{grant_ns}");
    }
}
