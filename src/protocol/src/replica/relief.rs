//! What the hosts' health means for the role of the sequencer.
//!
//! A sick sequencer may be unable to name a successor. So a sound follower takes the lease as if it had been named.

use super::context::Context;
use super::failure_detector::Fitnesses;
use super::{Mono, Readiness, grants};

/// After it has relieved a sequencer, a node relieves none for so long: the role itself may make hosts sick. That time doubles so often at
/// most, and is forgotten after a day.
const REST_NS: u64 = 5_000_000_000;
const DOUBLED_MAX: u32 = 9;
const FORGOTTEN_NS: u64 = 86_400_000_000_000;

/// With more slack, a round trip to the store is worth saving.
const SLACK_NS_MIN: u64 = 100_000_000;

/// Whether this node takes the lease without reading it first: the store is slow, and most hosts miss the sequencer's.
pub(super) fn is_urgent(context: Context<'_>) -> bool {
    let Fitnesses {
        sick, silent, slack_ns, ..
    } = &context.peers.fitnesses;
    *slack_ns >= SLACK_NS_MIN
        && !sick.contains(&context.settings.me)
        && context.holder.newest().is_some_and(|(_, node)| silent.contains(&node))
}

/// How often this node has relieved a sequencer lately, and when last.
#[derive(Debug, Default)]
pub(super) struct Relief(Option<(u32, Mono)>);

impl Relief {
    /// Whether this node should take the lease of a sequencer that still works.
    pub(super) fn is_due(&self, context: Context<'_>) -> bool {
        let Fitnesses { sick, sound, .. } = &context.peers.fitnesses;
        context.holder.newest().is_some_and(|(_, node)| sick.contains(&node))
            && sound.contains(&context.settings.me)
            && context.readiness == Readiness::Ready
            && !grants::is_hopeless(context.work.ticks_per_s(), context.usual_speed())
            && self
                .0
                .is_none_or(|(times, at)| context.now.since(at) >= REST_NS << times)
    }

    pub(super) fn note(&mut self, now: Mono) {
        let lately = self.0.filter(|(_, at)| now.since(*at) < FORGOTTEN_NS);
        self.0 = Some((lately.map_or(0, |(times, _)| DOUBLED_MAX.min(times + 1)), now));
    }
}
