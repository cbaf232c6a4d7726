//! Pending requests to the store: at most one of each kind, except for appends.

use super::{Action, LogRequest, Mono};
use crate::log::APPENDS_MAX;

/// Pause before a read is repeated that showed less than is known to exist: visibility lags behind a commit.
pub const HOLE_PAUSE_NS: u64 = 10_000_000;

/// Kinds of questions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Rows of the log.
    Tail,
    /// The lease and the head.
    Watch,
    /// Take the lease.
    Take,
    /// Renew it.
    Renew,
    /// Append a row, barriers included.
    Append,
}

impl Kind {
    fn of(request: &LogRequest) -> Kind {
        match request {
            LogRequest::Tail { .. } => Kind::Tail,
            LogRequest::Watch => Kind::Watch,
            LogRequest::Take { .. } => Kind::Take,
            LogRequest::Renew { .. } => Kind::Renew,
            LogRequest::Barrier(_) | LogRequest::Append { .. } => Kind::Append,
        }
    }
}

/// A question.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Open {
    /// Its tag.
    pub tag: u64,
    /// Its kind.
    pub kind: Kind,
    /// When it was asked.
    pub asked_at: Mono,
}

/// The open questions.
#[derive(Debug, Default)]
pub struct Requests {
    tags: u64,
    open: Vec<Open>,
}

impl Requests {
    /// Whether one of this kind is open.
    #[must_use]
    pub fn is_open(&self, kind: Kind) -> bool {
        self.count(kind) > 0
    }

    /// How many of this kind are open.
    #[must_use]
    pub fn count(&self, kind: Kind) -> usize {
        self.open.iter().filter(|open| open.kind == kind).count()
    }

    /// Ask.
    ///
    /// # Panics
    /// If too many of this kind are open.
    pub fn ask(&mut self, request: LogRequest, now_mono: Mono, actions: &mut Vec<Action>) -> u64 {
        let kind = Kind::of(&request);
        let most = if kind == Kind::Append { APPENDS_MAX } else { 1 };
        assert!(self.count(kind) < most.into(), "too many questions of kind {kind:?}");
        self.tags += 1;
        let tag = self.tags;
        self.open.push(Open {
            tag,
            kind,
            asked_at: now_mono,
        });
        actions.push(Action::Log(tag, request));
        tag
    }

    /// The answer to `tag` came: the question, unless it was answered before.
    pub fn answered(&mut self, tag: u64) -> Option<Open> {
        let position = self.open.iter().position(|open| open.tag == tag)?;
        Some(self.open.swap_remove(position))
    }
}
