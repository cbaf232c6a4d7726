//! The contract of a store. One conformance suite tests all stores.

use std::future::Future;
use std::time::Duration;

use crate::log::{Index, NodeId, Term};

/// A store ends a tail after the row at which its entries reach this many bytes: large entries must not fill the memory.
pub const TAIL_BYTES_MAX: usize = 16 << 20;

/// Most appends of one sequencer that are under way at once.
pub const APPENDS_MAX: u8 = 16;

/// A row of the log as a store holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// Position.
    pub index: Index,
    /// Reign that appended it.
    pub term: Term,
    /// Name of the append.
    pub id: u128,
    /// The encoded entry.
    pub entry: Vec<u8>,
}

/// A row to be appended at `index`; its predecessor is at `index - 1`.
pub type NewRow = Row;

/// The last row, without its entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    /// Position.
    pub index: Index,
    /// Reign that appended it.
    pub term: Term,
    /// Name of the append.
    pub id: u128,
}

/// The lease row as last written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lease {
    /// Highest term taken so far; 0: nobody yet.
    pub term: Term,
    /// Counts renewals within the term. A challenger may take when it saw (term, renewal) unchanged for the lease time
    /// on its own monotonic clock, or earlier when it knows that the holder is gone.
    pub renewal: u64,
    /// Who holds it.
    pub holder: NodeId,
    /// Process start of the holder.
    pub incarnation: u64,
}

impl Lease {
    /// As a renewal: whatever it is. For a holder that was voted out, and renews faster than others can read and take.
    pub const ANY_RENEWAL: u64 = i64::MAX as u64;
    /// As an incarnation: `quorate db recover` is writing the log, or was interrupted. No node may follow it or append to it.
    pub const RECOVERING: u64 = i64::MAX as u64;
}

/// How an append ended. Appending the same row again is harmless: the answer is the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Appended {
    /// The row is stored, durably. It is in the log as soon as all rows before it are.
    Committed,
    /// The predecessor is missing or not of this term: another sequencer's barrier came between. Step down.
    Fenced,
    /// Another row holds the position. Step down.
    Taken,
}

/// Why a store could not answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// No connection, no quorum, a timeout, retries used up. For an append: it is in doubt; append the same row again.
    #[error("the database is not available: {0}")]
    Unavailable(String),
    /// The database's URL cannot work, whatever the database says: no host was asked.
    #[error("{0}")]
    Url(String),
    /// The database holds no machine of that name.
    #[error("{0}")]
    Machine(String),
    /// The server has no database of that name.
    #[error("the database refused the request: {0}")]
    NoDatabase(String),
    /// The schema is missing, or the machine has no genesis entry.
    #[error("{0}")]
    Schema(String),
    /// The tables are of another version, and may well hold the machine.
    #[error("{0}")]
    OtherTables(String),
    /// The database refused for good (permission, syntax): an operator must act.
    #[error("the database refused the request: {0}")]
    Refused(String),
    /// The log does not go back that far any more: a checkpoint has to be loaded.
    #[error("the log no longer has entry {}; its oldest checkpoint is at entry {}", asked.0, oldest.0)]
    Trimmed {
        /// What was asked for.
        asked: Index,
        /// The oldest checkpoint.
        oldest: Index,
    },
    /// A row that cannot be right.
    #[error("the log is damaged at entry {}: {what}", index.0)]
    Damaged {
        /// Where.
        index: Index,
        /// What is wrong.
        what: String,
    },
}

impl LogError {
    /// Whether the server answers, but has no such database, no tables, no such machine or an empty log.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        matches!(
            self,
            LogError::NoDatabase(_) | LogError::Schema(_) | LogError::Machine(_)
        )
    }
}

/// One machine's log in one store. Methods retry what may be retried (40001, 40003, a lost connection) within the
/// store's patience and resolve in-doubt appends by reading the id back.
pub trait Log: Send + Sync + 'static {
    /// Create the genesis row unless one exists; either way return the one that is there.
    fn genesis(&self, row: NewRow) -> impl Future<Output = Result<Row, LogError>> + Send;
    /// Rows from `from` on, ascending, without holes (a reader may see n+1 before n: then only what comes before the
    /// hole is returned), at most `limit`.
    fn tail(&self, from: Index, limit: u32) -> impl Future<Output = Result<Vec<Row>, LogError>> + Send;
    /// The last row.
    fn head(&self) -> impl Future<Output = Result<Head, LogError>> + Send;
    /// The lease and the last row in one statement: what a follower looks at as its safety net.
    fn watch(&self) -> impl Future<Output = Result<(Lease, Head), LogError>> + Send;
    /// Take the lease if it still reads (`seen.term`, `seen.renewal`; see [`Lease::ANY_RENEWAL`]). `None`: somebody else was
    /// faster. Asking again (the first answer was lost) gives the same term for as long as nobody took the next.
    fn take(
        &self,
        seen: Lease,
        holder: NodeId,
        incarnation: u64,
        lease: Duration,
    ) -> impl Future<Output = Result<Option<Term>, LogError>> + Send;
    /// Renew a lease held by `holder` in `term`; returns the renewal count. `None`: no longer ours.
    fn renew(
        &self,
        term: Term,
        holder: NodeId,
        lease: Duration,
    ) -> impl Future<Output = Result<Option<u64>, LogError>> + Send;
    /// First row of a term: its predecessor must be of an older term.
    fn barrier(&self, row: NewRow) -> impl Future<Output = Result<Appended, LogError>> + Send;
    /// Append a row: its predecessor must be of the same term.
    fn append(&self, row: NewRow) -> impl Future<Output = Result<Appended, LogError>> + Send;
    /// Append a row while the results of the `ahead` rows before it are not known; `ahead` is less than [`APPENDS_MAX`]. The
    /// row before those, its **base**, must be in the log and of the same term.
    ///
    /// If one of those rows never arrives, this one is **void**: no reader sees it, and a later term replaces it. A store with
    /// only one session answers as for [`Log::append`].
    fn append_ahead(&self, row: NewRow, _ahead: u8) -> impl Future<Output = Result<Appended, LogError>> + Send {
        self.append(row)
    }
    /// Keep sessions for `wanted` appends at once. Returns for how many there are now, at least one. Never waits: call it again
    /// and again.
    fn keep_sessions(&self, _wanted: u8) -> u8 {
        1
    }
    /// A short name for the entry of the recent append `id`, if the store has sent that to `host`.
    fn stub_for(&self, _host: &str, _id: u128) -> Option<Vec<u8>> {
        None
    }
    /// Count this node's start: returns its new incarnation (1, 2, ...).
    fn incarnate(&self, node: NodeId) -> impl Future<Output = Result<u64, LogError>> + Send;
}
