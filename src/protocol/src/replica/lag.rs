//! How long the executor may be behind the log. If all nodes are equally slow, clients gain nothing when one withdraws.

use super::context::Context;
use super::{Mono, ns};
use crate::log::Index;

/// An executor that needs so many times `lag_max` is taken to hang, whatever the others do.
const SHARED_FACTOR: u64 = 30;
/// One whose disk hangs gets only this part of it: the others send its answers when it has withdrawn.
const HANGING_DIVISOR: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct Lag {
    /// Since then, a ready peer has applied this entry and this node has not.
    outpaced: Option<(Index, Mono)>,
}

impl Lag {
    pub(crate) fn limit_ns(&mut self, context: Context<'_>, is_sequencer: bool) -> u64 {
        let (now, applied, limit_ns) = (context.now, context.follower.applied(), ns(context.settings.lag_max));
        let heard = || {
            context
                .peers
                .views(now)
                .filter_map(|peer| peer.status.filter(|_| peer.fresh))
        };
        let furthest = heard()
            .filter(|it| it.readiness.takes_part())
            .map(|it| (it.applied, now))
            .max();
        self.outpaced = self
            .outpaced
            .into_iter()
            .chain(furthest)
            .find(|(index, _)| *index > applied);
        if context.peers.fitnesses.hangs && self.outpaced.is_some() {
            return limit_ns / HANGING_DIVISOR;
        }
        let is_shared = context.readiness.votes()
            && (is_sequencer || heard().any(|it| it.sequencing.is_some()))
            && self
                .outpaced
                .is_none_or(|(_, since)| now.since(since) <= limit_ns * 3 / 4);
        if is_shared { SHARED_FACTOR * limit_ns } else { limit_ns }
    }
}
