//! When the store last showed that this node knows the whole log.

use super::roles::RoleState;
use super::{Mono, Settings, ns};
use crate::log::Index;

/// The newest confirmation, and one that waits for entries.
#[derive(Debug, Default)]
pub(super) struct Confirmation {
    /// The whole log as of then was known here: start of the newest question that proved it.
    at: Option<Mono>,
    /// The log as of that question will be known once its end is this entry.
    awaited: Option<(Index, Mono)>,
}

impl Confirmation {
    /// The store showed, to a question asked at `asked_at`, that the log ended at `end`. That confirms the log here as soon
    /// as this node knows everything up to there; an answer alone, from a log that has moved on, confirms nothing.
    pub(super) fn note(&mut self, end: Index, asked_at: Mono, known: Index) {
        if end <= known {
            self.at = self.at.max(Some(asked_at));
        } else {
            // The older question is answered first.
            self.awaited.get_or_insert((end, asked_at));
        }
    }

    /// This node knows the log up to `known`.
    pub(super) fn reaches(&mut self, known: Index) {
        if let Some((_, asked_at)) = self.awaited.take_if(|(index, _)| *index <= known) {
            self.at = self.at.max(Some(asked_at));
        }
    }

    /// When the newest question was asked that confirmed the log.
    pub(super) fn at(&self) -> Option<Mono> {
        self.at
    }

    /// Whether the log was confirmed within the last `limit_ns`.
    pub(crate) fn is_within(&self, limit_ns: u64, now: Mono) -> bool {
        self.at.is_some_and(|at| now.since(at) <= limit_ns)
    }
}

/// Within how many nanoseconds the store must have confirmed the log: a sequencer that missed its lease may have been
/// replaced.
pub(super) fn limit_ns(settings: &Settings, role: &RoleState) -> u64 {
    let confirm_ns_max = ns(settings.confirm_max);
    match role {
        RoleState::Sequencer(_) => confirm_ns_max.min(ns(settings.lease)),
        _ => confirm_ns_max,
    }
}
