//! Opens the store that a URL selects.
//!
//! An `async fn` is compiled in each crate that awaits it, with all that it awaits. So the functions here await a plain one, `boxed`,
//! and the stores are compiled only in this crate.

use std::path::Path;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_membership::survey::StoreKind;
use quorate_protocol::log::{Appended, Head, Index, Lease, Log, LogError, NewRow, NodeId, Row, Term};

use crate::copies::Holders;
use crate::heartbeats::{Heartbeat, Heartbeats, Seen};
use crate::postgres::url::{is_postgresql, shown};
use crate::schema::{self, Migrated};
use crate::{
    AtHand, ChangeKey, Changes, Content, Etcd, Header, Memory, Missing, Page, Place, Postgres, ReadableState, Restore,
    Sqlite, Store, StoredBlock,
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

/// What the survey needs to know of the store with this URL.
#[must_use]
pub fn kind(url: &str) -> StoreKind {
    match Url::parse(url) {
        Ok(Url::Etcd) => StoreKind::BuiltIn,
        Ok(Url::Sqlite(_)) => StoreKind::File,
        Ok(Url::Postgres | Url::Memory) | Err(_) => StoreKind::Database,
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
    fn boxed<'a>(
        url: &'a str,
        machine: &'a str,
        time_limit: Duration,
        missing: Missing,
    ) -> BoxFuture<'a, Result<AnyLog, LogError>> {
        Box::pin(async move {
            Ok(match Url::parse(url)? {
                Url::Memory => AnyLog::Memory(Memory::new()),
                Url::Sqlite(path) => AnyLog::Sqlite(Sqlite::open(path, machine, time_limit, missing).await?),
                Url::Postgres => AnyLog::Postgres(Box::new(Postgres::open(url, machine, time_limit, missing).await?)),
                Url::Etcd => AnyLog::Etcd(Box::new(Etcd::open(url, machine, time_limit, missing).await?)),
            })
        })
    }
    boxed(url, machine, time_limit, missing).await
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
    fn boxed(url: &str, time_limit: Duration) -> BoxFuture<'_, Result<Migrated, LogError>> {
        Box::pin(async move {
            match Url::parse(url)? {
                Url::Memory | Url::Etcd => Ok(Migrated {
                    from: schema::SCHEMA_VERSION,
                    to: schema::SCHEMA_VERSION,
                }),
                Url::Sqlite(path) => Sqlite::migrate(path, time_limit),
                Url::Postgres => Postgres::migrate(url, time_limit).await,
            }
        })
    }
    boxed(url, time_limit).await
}

/// Permanently removes the machine `name` from the database at `url`, with everything that belongs to it (states of evicted
/// nodes, its files on their way to other hosts). Returns the removed names. If it was interrupted, run it again.
///
/// # Errors
/// See [`LogError`]; `Refused` while one of its nodes runs.
pub async fn remove(url: &str, name: &str, time_limit: Duration) -> Result<Vec<String>, LogError> {
    fn boxed<'a>(url: &'a str, name: &'a str, time_limit: Duration) -> BoxFuture<'a, Result<Vec<String>, LogError>> {
        Box::pin(async move {
            match Url::parse(url)? {
                Url::Memory => Err(crate::no_machine(name, &[])),
                Url::Sqlite(path) => Sqlite::remove_machine(path, name, time_limit),
                Url::Postgres => Postgres::remove_machine(url, name, time_limit).await,
                Url::Etcd => Etcd::remove_machine(url, name, time_limit).await,
            }
        })
    }
    boxed(url, name, time_limit).await
}

impl AnyLog {
    /// Rows from `from` on, at most `limit`, unchanged and with gaps: for inspecting a log. (To execute entries, use
    /// [`Log::tail`].)
    ///
    /// # Errors
    /// See [`LogError`].
    pub async fn read_range(&self, from: Index, limit: u32) -> Result<Vec<Row>, LogError> {
        fn boxed(log: &AnyLog, from: Index, limit: u32) -> BoxFuture<'_, Result<Vec<Row>, LogError>> {
            match log {
                AnyLog::Memory(log) => Box::pin(std::future::ready(Ok(log.range(from, limit)))),
                AnyLog::Sqlite(log) => Box::pin(log.range(from, limit)),
                AnyLog::Postgres(log) => Box::pin(log.range(from, limit)),
                AnyLog::Etcd(log) => Box::pin(log.range(from, limit)),
            }
        }
        boxed(self, from, limit).await
    }

    /// Lets a database read the checkpoints whose blocks only the `holders` have.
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

type Hash = [u8; 32];

/// Methods of a trait, which make the same call on whichever store it is.
macro_rules! each {
    ($(fn $name:ident($($argument:ident: $(&$borrowed:ident)? $($owned:path)?),*) -> $output:ty;)*) => {$(
        async fn $name(&self, $($argument: $(&$borrowed)? $($owned)?),*) -> Result<$output, LogError> {
            fn boxed<'a>(
                log: &'a AnyLog,
                $($argument: $(&'a $borrowed)? $($owned)?),*
            ) -> BoxFuture<'a, Result<$output, LogError>> {
                match log {
                    AnyLog::Memory(log) => Box::pin(log.$name($($argument),*)),
                    AnyLog::Sqlite(log) => Box::pin(log.$name($($argument),*)),
                    AnyLog::Postgres(log) => Box::pin(log.$name($($argument),*)),
                    AnyLog::Etcd(log) => Box::pin(log.$name($($argument),*)),
                }
            }
            boxed(self, $($argument),*).await
        }
    )*};
}

impl Store for AnyLog {
    each! {
        fn begin(header: &Header, base: Option<Index>) -> bool;
        fn lacks_blocks(index: Index) -> bool;
        fn put_contents(index: Index, contents: Vec<Content>) -> bool;
        fn reuse(index: Index, hashes: Vec<Hash>) -> Vec<Hash>;
        fn put_places(index: Index, digest: Hash, places: Vec<Place>) -> bool;
        fn put_readable(index: Index, readable: ReadableState) -> ();
        fn raise(index: Index, state: i64) -> bool;
        fn at_hand() -> AtHand;
        fn agreed() -> Vec<Header>;
        fn header(index: Index) -> Option<Header>;
        fn blocks(index: Index, after: Option<(i64, i64)>, limit: u32) -> Vec<StoredBlock>;
        fn remove(page: Page, oldest: Index, rows: u32) -> Option<Page>;
    }
}

impl Heartbeats for AnyLog {
    each! {
        fn beat(heartbeat: &Heartbeat) -> ();
        fn heartbeats() -> Vec<Seen>;
    }
}

impl Log for AnyLog {
    each! {
        fn genesis(row: NewRow) -> Row;
        fn tail(from: Index, limit: u32) -> Vec<Row>;
        fn head() -> Head;
        fn watch() -> (Lease, Head);
        fn take(seen: Lease, holder: NodeId, incarnation: u64, lease: Duration) -> Option<Term>;
        fn renew(term: Term, holder: NodeId, lease: Duration) -> Option<u64>;
        fn barrier(row: NewRow) -> Appended;
        fn append(row: NewRow) -> Appended;
        fn append_ahead(row: NewRow, ahead: u8) -> Appended;
        fn incarnate(node: NodeId) -> u64;
    }

    fn keep_sessions(&self, wanted: u8) -> u8 {
        match self {
            AnyLog::Memory(log) => log.keep_sessions(wanted),
            AnyLog::Sqlite(log) => log.keep_sessions(wanted),
            AnyLog::Postgres(log) => log.keep_sessions(wanted),
            AnyLog::Etcd(log) => log.keep_sessions(wanted),
        }
    }

    fn stub_for(&self, host: &str, id: u128) -> Option<Vec<u8>> {
        match self {
            AnyLog::Etcd(log) => log.stub_for(host, id),
            _ => None,
        }
    }
}

impl Changes for AnyLog {
    each! {
        fn changes(after: ChangeKey, until: Index, limit: u32) -> Vec<(Index, Place)>;
        fn contents(hashes: Vec<Hash>) -> Vec<Content>;
        fn contents_at(index: Index, places: Vec<Place>) -> Vec<Content>;
        fn available_at(index: Index, places: Vec<Place>) -> Vec<Content>;
    }
}

impl Restore for AnyLog {
    each! {
        fn raise_term(term: Term) -> ();
        fn raise_incarnation(node: NodeId, incarnation: u64) -> ();
        fn clear() -> ();
        fn clear_in(term: Term) -> ();
        fn clear_contents() -> ();
        fn clear_contents_in(term: Term) -> ();
        fn put_row(row: Row) -> ();
    }
}
