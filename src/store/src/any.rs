//! Opens the store that a URL selects.

use std::path::Path;
use std::time::Duration;

use quorate_protocol::log::{Appended, Head, Index, Lease, Log, LogError, NewRow, NodeId, Row, Term};

use crate::copies::Holders;
use crate::heartbeats::{Heartbeat, Heartbeats, Seen};
use crate::postgres::url::{is_postgresql, shown};
use crate::schema::{self, Migrated};
use crate::{
    ChangeKey, Changes, Content, Etcd, Header, Memory, Missing, Page, Place, Postgres, ReadableState, Restore, Sqlite,
    Store, StoredBlock,
};

/// How long a call keeps trying before it answers [`LogError::Unavailable`]: CockroachDB moves the leases of a dead node
/// within 13 s at worst.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// One machine's log in whichever store its URL names.
#[derive(Debug)]
pub enum AnyLog {
    /// `memory:`
    Memory(Memory),
    /// `sqlite:PATH`
    Sqlite(Sqlite),
    /// `postgresql://...`
    Postgres(Box<Postgres>),
    /// `etcd://...`
    Etcd(Box<Etcd>),
}

enum Url<'a> {
    Memory,
    Sqlite(&'a Path),
    Postgres,
    Etcd,
}

impl Url<'_> {
    fn parse(url: &str) -> Result<Url<'_>, LogError> {
        match url.split_once(':') {
            Some(("memory", "")) => Ok(Url::Memory),
            Some(("sqlite", path)) if !path.is_empty() => Ok(Url::Sqlite(Path::new(path))),
            _ if is_postgresql(url) => Ok(Url::Postgres),
            Some(("etcd", _)) => Ok(Url::Etcd),
            _ => Err(LogError::Url(format!(
                "{}: a database URL is sqlite:PATH or postgresql://USER@HOST[,HOST...]/DATABASE, or that of the built-in store",
                shown(url)
            ))),
        }
    }
}

/// Names or addresses of the hosts that a store's URL names; none if it is on this host.
#[must_use]
pub fn hosts(url: &str) -> Vec<String> {
    match Url::parse(url) {
        Ok(Url::Postgres) => super::postgres::url::hosts(url),
        Ok(Url::Etcd) => {
            let members = crate::etcd::url::Url::parse(url).map_or(Vec::new(), |url| url.members);
            members.iter().map(|member| member.address.ip().to_string()).collect()
        }
        _ => Vec::new(),
    }
}

/// Open the log of the machine named `machine` in the database at `url`. Each call gives up after `time_limit` (usually
/// [`TIMEOUT`]), this one too.
///
/// # Errors
/// See [`LogError`]. `Unavailable` may be tried again.
pub async fn open(url: &str, machine: &str, time_limit: Duration, missing: Missing) -> Result<AnyLog, LogError> {
    Ok(match Url::parse(url)? {
        Url::Memory => AnyLog::Memory(Memory::new()),
        Url::Sqlite(path) => AnyLog::Sqlite(Sqlite::open(path, machine, time_limit, missing).await?),
        Url::Postgres => AnyLog::Postgres(Box::new(Postgres::open(url, machine, time_limit, missing).await?)),
        Url::Etcd => AnyLog::Etcd(Box::new(Etcd::open(url, machine, time_limit, missing).await?)),
    })
}

/// Bring the tables of the database at `url` to this program's version. Harmless if they are; may be run by several
/// programs at once. Blocks the thread shortly in the case of SQLite.
///
/// # Errors
/// See [`LogError`]; `Schema` if the old tables hold a machine that `convert` must read first.
pub async fn migrate(url: &str, time_limit: Duration) -> Result<Migrated, LogError> {
    super::old::none_is_locked_out(url, time_limit).await?;
    migrate_tables(url, time_limit).await
}

/// The same, whatever machines the tables hold.
pub async fn migrate_tables(url: &str, time_limit: Duration) -> Result<Migrated, LogError> {
    match Url::parse(url)? {
        Url::Memory | Url::Etcd => Ok(Migrated {
            from: schema::SCHEMA_VERSION,
            to: schema::SCHEMA_VERSION,
        }),
        Url::Sqlite(path) => Sqlite::migrate(path, time_limit),
        Url::Postgres => Postgres::migrate(url, time_limit).await,
    }
}

/// Permanently removes the machine `name` from the database at `url`, with everything that belongs to it (states of evicted
/// nodes, its files on their way to other hosts). Returns the removed names. If it was interrupted, run it again.
///
/// # Errors
/// See [`LogError`]; `Refused` while one of its nodes runs.
pub async fn remove(url: &str, name: &str, time_limit: Duration) -> Result<Vec<String>, LogError> {
    match Url::parse(url)? {
        Url::Memory => Err(crate::no_machine(name, &[])),
        Url::Sqlite(path) => Sqlite::remove_machine(path, name, time_limit),
        Url::Postgres => Postgres::remove_machine(url, name, time_limit).await,
        Url::Etcd => Etcd::remove_machine(url, name, time_limit).await,
    }
}

impl AnyLog {
    /// Rows from `from` on, at most `limit`, unchanged and with gaps: for inspecting a log. (To execute entries, use
    /// [`Log::tail`].)
    ///
    /// # Errors
    /// See [`LogError`].
    pub async fn read_range(&self, from: Index, limit: u32) -> Result<Vec<Row>, LogError> {
        match self {
            AnyLog::Memory(log) => Ok(log.range(from, limit)),
            AnyLog::Sqlite(log) => log.range(from, limit).await,
            AnyLog::Postgres(log) => log.range(from, limit).await,
            AnyLog::Etcd(log) => log.range(from, limit).await,
        }
    }

    /// Lets a database read the checkpoints whose blocks only the `holders` have.
    #[doc(hidden)]
    #[must_use]
    pub fn with_holders(mut self, holders: Option<Holders>) -> AnyLog {
        if let (AnyLog::Postgres(log), Some(holders)) = (&mut self, holders) {
            log.set_holders(holders);
        }
        self
    }

    /// Lists a checkpoint that each node keeps in its own copy, and makes it whole when enough hosts have it on disk. `stored`: the newest
    /// one that the log counts. Returns false if another one has replaced it.
    ///
    /// # Errors
    /// Too few hosts have it after this handle's time limit.
    #[doc(hidden)]
    pub async fn confirm_copies(
        &self,
        (header, readable): (&Header, &ReadableState),
        stored: Option<Index>,
    ) -> Result<bool, LogError> {
        match self {
            AnyLog::Etcd(log) => log.confirm_copies(header, stored).await,
            AnyLog::Postgres(log) => log.confirm_copies((header, readable), stored).await,
            _ => Err(LogError::Url(
                "this store needs the blocks of every checkpoint".to_owned(),
            )),
        }
    }

    /// Whether a statement about a checkpoint makes appends wait.
    #[must_use]
    pub fn has_one_writer(&self) -> bool {
        matches!(self, AnyLog::Sqlite(_))
    }
}

/// The same call on whichever store it is.
macro_rules! each {
    ($self:ident, $log:ident => $call:expr) => {
        match $self {
            AnyLog::Memory($log) => $call.await,
            AnyLog::Sqlite($log) => $call.await,
            AnyLog::Postgres($log) => $call.await,
            AnyLog::Etcd($log) => $call.await,
        }
    };
}

impl Store for AnyLog {
    async fn begin(&self, header: &Header, base: Option<Index>) -> Result<bool, LogError> {
        each!(self, log => log.begin(header, base))
    }

    async fn lacks_blocks(&self, index: Index) -> Result<bool, LogError> {
        each!(self, log => log.lacks_blocks(index))
    }

    async fn put_contents(&self, index: Index, contents: Vec<Content>) -> Result<bool, LogError> {
        each!(self, log => log.put_contents(index, contents))
    }

    async fn reuse(&self, index: Index, hashes: Vec<[u8; 32]>) -> Result<Vec<[u8; 32]>, LogError> {
        each!(self, log => log.reuse(index, hashes))
    }

    async fn put_places(&self, index: Index, digest: [u8; 32], places: Vec<Place>) -> Result<bool, LogError> {
        each!(self, log => log.put_places(index, digest, places))
    }

    async fn put_readable(&self, index: Index, readable: ReadableState) -> Result<(), LogError> {
        each!(self, log => log.put_readable(index, readable))
    }

    async fn raise(&self, index: Index, state: i64) -> Result<bool, LogError> {
        each!(self, log => log.raise(index, state))
    }

    async fn agreed(&self) -> Result<Vec<Header>, LogError> {
        each!(self, log => log.agreed())
    }

    async fn header(&self, index: Index) -> Result<Option<Header>, LogError> {
        each!(self, log => log.header(index))
    }

    async fn blocks(&self, index: Index, after: Option<(i64, i64)>, limit: u32) -> Result<Vec<StoredBlock>, LogError> {
        each!(self, log => log.blocks(index, after, limit))
    }

    async fn remove(&self, page: Page, oldest: Index, rows: u32) -> Result<Option<Page>, LogError> {
        each!(self, log => log.remove(page, oldest, rows))
    }
}

impl Heartbeats for AnyLog {
    async fn beat(&self, heartbeat: &Heartbeat) -> Result<(), LogError> {
        each!(self, log => log.beat(heartbeat))
    }

    async fn heartbeats(&self) -> Result<Vec<Seen>, LogError> {
        each!(self, log => log.heartbeats())
    }
}

impl Log for AnyLog {
    async fn genesis(&self, row: NewRow) -> Result<Row, LogError> {
        each!(self, log => log.genesis(row))
    }

    async fn tail(&self, from: Index, limit: u32) -> Result<Vec<Row>, LogError> {
        each!(self, log => log.tail(from, limit))
    }

    async fn head(&self) -> Result<Head, LogError> {
        each!(self, log => log.head())
    }

    async fn watch(&self) -> Result<(Lease, Head), LogError> {
        each!(self, log => log.watch())
    }

    async fn take(
        &self,
        seen: Lease,
        holder: NodeId,
        incarnation: u64,
        lease: Duration,
    ) -> Result<Option<Term>, LogError> {
        each!(self, log => log.take(seen, holder, incarnation, lease))
    }

    async fn renew(&self, term: Term, holder: NodeId, lease: Duration) -> Result<Option<u64>, LogError> {
        each!(self, log => log.renew(term, holder, lease))
    }

    async fn barrier(&self, row: NewRow) -> Result<Appended, LogError> {
        each!(self, log => log.barrier(row))
    }

    async fn append(&self, row: NewRow) -> Result<Appended, LogError> {
        each!(self, log => log.append(row))
    }

    async fn append_ahead(&self, row: NewRow, ahead: u8) -> Result<Appended, LogError> {
        each!(self, log => log.append_ahead(row, ahead))
    }

    fn keep_sessions(&self, wanted: u8) -> u8 {
        match self {
            AnyLog::Memory(log) => log.keep_sessions(wanted),
            AnyLog::Sqlite(log) => log.keep_sessions(wanted),
            AnyLog::Postgres(log) => log.keep_sessions(wanted),
            AnyLog::Etcd(log) => log.keep_sessions(wanted),
        }
    }

    fn write_as_before(&self, is_needed: bool) {
        if let AnyLog::Etcd(log) = self {
            log.write_as_before(is_needed);
        }
    }

    async fn incarnate(&self, node: NodeId) -> Result<u64, LogError> {
        each!(self, log => log.incarnate(node))
    }
}

impl Changes for AnyLog {
    async fn changes(&self, after: ChangeKey, until: Index, limit: u32) -> Result<Vec<(Index, Place)>, LogError> {
        each!(self, log => log.changes(after, until, limit))
    }

    async fn contents(&self, hashes: Vec<[u8; 32]>) -> Result<Vec<Content>, LogError> {
        each!(self, log => log.contents(hashes))
    }

    async fn contents_at(&self, index: Index, places: Vec<Place>) -> Result<Vec<Content>, LogError> {
        each!(self, log => log.contents_at(index, places))
    }
}

impl Restore for AnyLog {
    async fn raise_term(&self, term: Term) -> Result<(), LogError> {
        each!(self, log => log.raise_term(term))
    }

    async fn raise_incarnation(&self, node: NodeId, incarnation: u64) -> Result<(), LogError> {
        each!(self, log => log.raise_incarnation(node, incarnation))
    }

    async fn clear(&self) -> Result<(), LogError> {
        each!(self, log => log.clear())
    }

    async fn clear_in(&self, term: Term) -> Result<(), LogError> {
        each!(self, log => log.clear_in(term))
    }

    async fn clear_contents(&self) -> Result<(), LogError> {
        each!(self, log => log.clear_contents())
    }

    async fn clear_contents_in(&self, term: Term) -> Result<(), LogError> {
        each!(self, log => log.clear_contents_in(term))
    }

    async fn put_row(&self, row: Row) -> Result<(), LogError> {
        each!(self, log => log.put_row(row))
    }
}
