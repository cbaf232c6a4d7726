//! Pending requests to the store: at most one of each kind, except for appends.

use super::{Action, LogRequest, Mono, Settings};
use crate::log::{APPENDS_MAX, Term};

/// Pause before a read is repeated that showed less than is known to exist: visibility lags behind a commit.
pub(crate) const HOLE_PAUSE_NS: u64 = 10_000_000;

/// Kinds of questions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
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
pub(super) struct Open {
    /// Its tag.
    pub tag: u64,
    /// Its kind.
    pub kind: Kind,
    /// When it was asked.
    pub asked_at: Mono,
}

/// The open questions.
#[derive(Debug)]
pub(super) struct Requests {
    tags: u64,
    open: Vec<Open>,
    /// For how many appends at once the store has sessions.
    sessions: u8,
    /// The term of the last renewal of the lease, and when that was asked for.
    renewal: (Term, Mono),
    /// Rows asked for by id so far: makes the next id.
    ids: u64,
}

impl Requests {
    /// None is open, and the store has one session.
    #[must_use]
    pub(super) fn new() -> Requests {
        Requests {
            tags: 0,
            open: Vec::new(),
            sessions: 1,
            renewal: (Term(0), Mono::default()),
            ids: 0,
        }
    }

    /// For how many appends at once the store has sessions.
    #[must_use]
    pub(super) fn sessions(&self) -> u8 {
        self.sessions
    }

    /// The store has sessions for `count` appends now.
    pub(crate) fn set_sessions(&mut self, count: u8) {
        self.sessions = count.clamp(1, APPENDS_MAX);
    }

    /// Whether a session is free for another append.
    #[must_use]
    pub(crate) fn may_append(&self) -> bool {
        self.count(Kind::Append) < self.sessions.into()
    }

    /// The term of the last renewal of the lease, and when that was asked for.
    #[must_use]
    pub(crate) fn last_renewal(&self) -> (Term, Mono) {
        self.renewal
    }

    /// A name no other append has: of this node, this start of it, and this attempt.
    pub(crate) fn append_id(&mut self, settings: &Settings) -> u128 {
        self.ids += 1;
        let mut hash = blake3::Hasher::new();
        hash.update(&settings.seed.to_le_bytes());
        hash.update(&settings.me.0.to_le_bytes());
        hash.update(&settings.incarnation.to_le_bytes());
        hash.update(&self.ids.to_le_bytes());
        let bytes = hash.finalize().as_bytes()[..16]
            .try_into()
            .expect("a hash has 32 bytes");
        u128::from_le_bytes(bytes)
    }

    /// Whether one of this kind is open.
    #[must_use]
    pub(super) fn is_open(&self, kind: Kind) -> bool {
        self.count(kind) > 0
    }

    /// How many of this kind are open.
    fn count(&self, kind: Kind) -> usize {
        self.open.iter().filter(|open| open.kind == kind).count()
    }

    /// Ask.
    ///
    /// # Panics
    /// If too many of this kind are open.
    pub(super) fn ask(&mut self, request: LogRequest, now_mono: Mono, actions: &mut Vec<Action>) -> u64 {
        let kind = Kind::of(&request);
        let most = if kind == Kind::Append { APPENDS_MAX } else { 1 };
        assert!(self.count(kind) < most.into(), "too many questions of kind {kind:?}");
        if let LogRequest::Renew { term, .. } = request {
            self.renewal = (term, now_mono);
        }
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
    pub(super) fn answered(&mut self, tag: u64) -> Option<Open> {
        let position = self.open.iter().position(|open| open.tag == tag)?;
        Some(self.open.swap_remove(position))
    }
}
