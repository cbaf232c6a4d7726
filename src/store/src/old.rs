//! Reads machines whose log has entry format 1, from tables of version 3 or later, for `convert`.
//!
//! The other stores refuse older tables, and these must stay as they are until the machine is known to convert. So this module has
//! its own connection, and its statements use only the columns of version 3. Commit 9885944 could not create its tables in
//! CockroachDB, so only the search for old machines runs there.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_protocol::log::{CodecError, Entry, Index, LogError, NodeId, Row};
use rusqlite::types::Value;
use rusqlite::{Connection, OpenFlags, Transaction, TransactionBehavior, params};
use tokio_postgres::types::{ToSql, Type};
use uuid::Uuid;

use super::postgres::connection;
use super::postgres::settings::Settings;
use super::postgres::value;
use super::sqlite::{connect, persist};
use super::{AGREED, Header, Place, StoredBlock, column, schema};

/// The version of the tables that commit 9885944 made.
pub const SCHEMA_VERSION: u64 = 3;

const VERSION: &str = "SELECT coalesce(max(version), 0) FROM quorate_schema";
const MACHINES: &str = "SELECT machine, name FROM machine ORDER BY name";
const ROWS: &str = "SELECT pos, term, id, entry FROM log WHERE machine = $1 AND pos >= $2 ORDER BY pos LIMIT $3";
const CHECKPOINTS: &str = "SELECT pos FROM checkpoint WHERE machine = $1 AND state = 2 ORDER BY pos DESC";
const HEADER: &str = "SELECT at_ns, digest, description FROM checkpoint WHERE machine = $1 AND pos = $2";
const PLACES: &str =
    "SELECT space, number, pos, hash FROM block WHERE machine = $1 AND (space, number, pos) > ($2, $3, $4)
    ORDER BY space, number, pos LIMIT 16384";
const CONTENTS_SQLITE: &str = "SELECT hash, data FROM content WHERE machine = $1 AND hash = $2";
const CONTENTS_POSTGRES: &str = "SELECT h, (SELECT data FROM content WHERE machine = $1 AND hash = h)
    FROM unnest($2::BYTEA[]) AS wanted (h)";
const RUNNING_SQLITE: &str =
    "SELECT name FROM heartbeat WHERE julianday('now') - julianday(written) < 10.0 / 86400 ORDER BY name";
const RUNNING_POSTGRES: &str = "SELECT name FROM heartbeat WHERE written > now() - INTERVAL '10 seconds' ORDER BY name";
/// Gives the machine `$1` the name `$2`, and its name `$3` to the machine `$4`. Both happen or neither, and only once.
const REPLACE_POSTGRES: &str = "WITH old AS (UPDATE machine SET name = $2 WHERE machine = $1 AND name = $3
        AND EXISTS (SELECT 1 FROM machine WHERE name = $4) RETURNING machine)
    UPDATE machine SET name = $3 WHERE name = $4 AND EXISTS (SELECT 1 FROM old)";
const RENAME_OLD_SQLITE: &str = "UPDATE machine SET name = ?2 WHERE machine = ?1 AND name = ?3";
const RENAME_NEW_SQLITE: &str = "UPDATE machine SET name = ?1 WHERE name = ?2";

/// A large page may take a busy server longer than a node's statements.
const ANSWER: Duration = Duration::from_secs(120);

/// A database with tables of any version.
pub struct OldStore {
    link: Link,
    time_limit: Duration,
}

enum Link {
    Sqlite(Connection),
    Postgres(Box<connection::Connection>),
}

/// A machine in an [`OldStore`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Named {
    /// Its key in the other tables.
    pub number: i64,
    /// As the settings have it.
    pub name: String,
}

/// The columns of a row.
struct Cells(std::vec::IntoIter<Value>);

/// The position in the blocks of a checkpoint.
pub struct Cursor {
    index: i64,
    after: Option<[i64; 3]>,
    /// The last place that was read. The next page may have newer contents for it.
    open: Option<Place>,
}

impl OldStore {
    /// `None`: `url` names no database that could hold an old machine.
    pub async fn open(url: &str, time_limit: Duration) -> Result<Option<OldStore>, LogError> {
        let link = match url.split_once(':') {
            Some(("sqlite", path)) if Path::new(path).exists() => {
                let until = Instant::now() + time_limit;
                Link::Sqlite(persist(until, || connect(Path::new(path), OpenFlags::empty()))?)
            }
            Some(("postgresql" | "postgres", _)) => {
                let connection = connection::Connection::new("convert", Settings::parse(url)?).answering_within(ANSWER);
                connection
                    .run(tokio::time::Instant::now() + time_limit, "SELECT 1", &[])
                    .await?;
                Link::Postgres(Box::new(connection))
            }
            _ => return Ok(None),
        };
        let time_limit = time_limit.max(ANSWER);
        Ok(Some(OldStore { link, time_limit }))
    }

    /// The version of the tables; 0: there are none.
    pub async fn version(&self) -> Result<u64, LogError> {
        match self.ask(VERSION, &[]).await {
            Err(LogError::Schema(_)) => Ok(0),
            rows => rows?.pop().map_or(Ok(0), |mut row| row.count()),
        }
    }

    /// All machines, also those that belong to another one and have a `/` in their name.
    pub async fn machines(&self) -> Result<Vec<Named>, LogError> {
        let named = |mut row: Cells| {
            let (number, name) = (row.number()?, row.text()?);
            Ok(Named { number, name })
        };
        self.ask(MACHINES, &[]).await?.into_iter().map(named).collect()
    }

    /// The machines whose log begins with an entry of format 1.
    pub async fn unconverted(&self) -> Result<Vec<Named>, LogError> {
        let mut found = Vec::new();
        if self.version().await? < SCHEMA_VERSION {
            return Ok(found);
        }
        for machine in self.machines().await? {
            if !machine.name.contains('/')
                && let Some(first) = self.rows(&machine, Index(0), 1).await?.first()
                && Entry::decode(first) == Err(CodecError::FirstFormat)
            {
                found.push(machine);
            }
        }
        Ok(found)
    }

    /// Refuses if a node of any machine wrote a heartbeat just now.
    pub async fn nobody_runs(&self) -> Result<(), LogError> {
        let statement = match self.link {
            Link::Sqlite(_) => RUNNING_SQLITE,
            Link::Postgres(_) => RUNNING_POSTGRES,
        };
        let names = self.ask(statement, &[]).await?.into_iter().map(|mut row| row.text());
        schema::nobody_runs(&names.collect::<Result<Vec<_>, _>>()?)
    }

    /// Rows of the log from `from` on, with holes.
    pub async fn rows(&self, machine: &Named, from: Index, limit: u32) -> Result<Vec<Row>, LogError> {
        let row = |mut row: Cells| {
            let (index, term, id) = (row.number()?, row.number()?, row.bytes()?);
            let head = column::head(
                index,
                term,
                u128::from_be_bytes(id.try_into().map_err(|_| other_type())?),
            )?;
            Ok(Row {
                index: head.index,
                term: head.term,
                id: head.id,
                entry: row.bytes()?,
            })
        };
        let numbers = [machine.number, column::put("position", from.0)?, limit.into()];
        self.ask(ROWS, &numbers).await?.into_iter().map(row).collect()
    }

    /// Where the agreed checkpoints are, the newest first.
    pub async fn checkpoints(&self, machine: &Named) -> Result<Vec<Index>, LogError> {
        let rows = self.ask(CHECKPOINTS, &[machine.number]).await?;
        rows.into_iter().map(|mut row| row.count().map(Index)).collect()
    }

    /// The header of an agreed checkpoint, without its sizes and its uploader.
    pub async fn header(&self, machine: &Named, index: Index) -> Result<Header, LogError> {
        let numbers = [machine.number, column::put("position", index.0)?];
        let row = self.ask(HEADER, &numbers).await?.pop();
        let mut row = row.ok_or_else(|| LogError::Refused(format!("the checkpoint at entry {} is gone", index.0)))?;
        Ok(Header {
            index,
            state: AGREED,
            uploader: NodeId(0),
            at_ns: row.count()?,
            digest: column::hash(&row.bytes()?)?,
            description: row.bytes()?,
            blocks: 0,
            bytes: 0,
        })
    }

    /// The next places of a checkpoint, ascending; `None` after the last ones.
    pub async fn places(&self, machine: &Named, cursor: &mut Cursor) -> Result<Option<Vec<Place>>, LogError> {
        let Some([space, number, position]) = cursor.after.take() else {
            return Ok(None);
        };
        let mut places = Vec::new();
        for mut row in self.ask(PLACES, &[machine.number, space, number, position]).await? {
            let (space, number, position) = (row.number()?, row.number()?, row.number()?);
            cursor.after = Some([space, number, position]);
            places.extend(cursor.open.take_if(|open| (open.space, open.number) != (space, number)));
            if position <= cursor.index {
                let hash = column::hash(&row.bytes()?)?;
                cursor.open = Some(Place { space, number, hash });
            }
        }
        places.extend(cursor.open.take_if(|_| cursor.after.is_none()));
        Ok(Some(places))
    }

    /// `places` with their contents.
    pub async fn blocks(&self, machine: &Named, places: &[Place]) -> Result<Vec<StoredBlock>, LogError> {
        let hashes: Vec<&[u8]> = places.iter().map(|place| &place.hash[..]).collect();
        let mut found: BTreeMap<Vec<u8>, Option<Vec<u8>>> = BTreeMap::new();
        match &self.link {
            Link::Sqlite(to) => persist(Instant::now() + self.time_limit, || {
                let mut statement = to.prepare_cached(CONTENTS_SQLITE)?;
                for hash in &hashes {
                    if let Some(row) = statement.query(params![machine.number, hash])?.next()? {
                        found.insert(row.get(0)?, row.get(1)?);
                    }
                }
                Ok(())
            })?,
            Link::Postgres(connection) => {
                for row in self
                    .run(connection, CONTENTS_POSTGRES, &[&machine.number, &hashes])
                    .await?
                {
                    found.insert(value(&row, 0)?, value(&row, 1)?);
                }
            }
        }
        let block = |place: &Place| StoredBlock {
            place: *place,
            data: found.get(&place.hash[..]).cloned().flatten(),
        };
        Ok(places.iter().map(block).collect())
    }

    /// In one step, the machine called `new` gets the name of `old`, and `old` gets the name `kept`. Nothing happens if one of them
    /// has another name by now.
    pub async fn replace(&self, old: &Named, kept: &str, new: &str) -> Result<(), LogError> {
        match &self.link {
            Link::Sqlite(to) => persist(Instant::now() + self.time_limit, || {
                let changes = Transaction::new_unchecked(to, TransactionBehavior::Immediate)?;
                if changes.execute(RENAME_OLD_SQLITE, params![old.number, kept, old.name])? == 1
                    && changes.execute(RENAME_NEW_SQLITE, params![old.name, new])? == 1
                {
                    changes.commit()?;
                }
                Ok(())
            }),
            Link::Postgres(connection) => {
                let names: [&(dyn ToSql + Sync); 4] = [&old.number, &kept, &old.name, &new];
                self.run(connection, REPLACE_POSTGRES, &names).await.map(drop)
            }
        }
    }

    /// Takes the tables back to version 3, unless a machine needs the newer ones.
    pub async fn revert(&self) -> Result<(), LogError> {
        let mut machines = self.machines().await?;
        machines.retain(|machine| !machine.name.contains('/'));
        if self.version().await? <= SCHEMA_VERSION || machines != self.unconverted().await? {
            return Ok(());
        }
        match &self.link {
            Link::Sqlite(to) => persist(Instant::now() + self.time_limit, || {
                let changes = Transaction::new_unchecked(to, TransactionBehavior::Immediate)?;
                changes.execute_batch(&schema::revert::sqlite())?;
                Ok(changes.commit()?)
            }),
            Link::Postgres(connection) => {
                for statement in schema::revert::POSTGRES {
                    self.run(connection, statement, &[]).await?;
                }
                Ok(())
            }
        }
    }

    async fn run(
        &self,
        connection: &connection::Connection,
        statement: &'static str,
        params: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<tokio_postgres::Row>, LogError> {
        let until = tokio::time::Instant::now() + self.time_limit;
        Ok(connection.run(until, statement, params).await?.done()?.rows)
    }

    /// Runs a statement that both databases understand. Its parameters first appear in the order of their numbers.
    async fn ask(&self, statement: &'static str, numbers: &[i64]) -> Result<Vec<Cells>, LogError> {
        let rows: Vec<Vec<Value>> = match &self.link {
            Link::Sqlite(to) => persist(Instant::now() + self.time_limit, || {
                let mut statement = to.prepare_cached(statement)?;
                let columns = statement.column_count();
                let cells = |row: &rusqlite::Row<'_>| (0..columns).map(|at| row.get(at)).collect();
                let rows = statement.query_map(rusqlite::params_from_iter(numbers), cells)?;
                Ok(rows.collect::<Result<_, _>>()?)
            })?,
            Link::Postgres(connection) => {
                let params: Vec<&(dyn ToSql + Sync)> = numbers.iter().map(|number| number as _).collect();
                let rows = self.run(connection, statement, &params).await?;
                let cells = |row: &tokio_postgres::Row| (0..row.len()).map(|at| cell(row, at)).collect();
                rows.iter().map(cells).collect::<Result<_, _>>()?
            }
        };
        Ok(rows.into_iter().map(|row| Cells(row.into_iter())).collect())
    }
}

fn cell(row: &tokio_postgres::Row, at: usize) -> Result<Value, LogError> {
    Ok(match *row.columns()[at].type_() {
        Type::INT8 => Value::Integer(value(row, at)?),
        Type::UUID => Value::Blob(value::<Uuid>(row, at)?.as_bytes().to_vec()),
        Type::BYTEA => Value::Blob(value(row, at)?),
        _ => Value::Text(value(row, at)?),
    })
}

impl Cells {
    fn number(&mut self) -> Result<i64, LogError> {
        match self.0.next() {
            Some(Value::Integer(number)) => Ok(number),
            _ => Err(other_type()),
        }
    }

    fn count(&mut self) -> Result<u64, LogError> {
        u64::try_from(self.number()?).map_err(|_| other_type())
    }

    fn bytes(&mut self) -> Result<Vec<u8>, LogError> {
        match self.0.next() {
            Some(Value::Blob(bytes)) => Ok(bytes),
            _ => Err(other_type()),
        }
    }

    fn text(&mut self) -> Result<String, LogError> {
        match self.0.next() {
            Some(Value::Text(text)) => Ok(text),
            _ => Err(other_type()),
        }
    }
}

fn other_type() -> LogError {
    LogError::Refused("a column holds a value that no version of quorate writes".to_owned())
}

impl Cursor {
    /// Before the first block of the checkpoint at `index`.
    pub fn new(index: Index) -> Cursor {
        Cursor {
            index: i64::try_from(index.0).unwrap_or(i64::MAX),
            after: Some([i64::MIN; 3]),
            open: None,
        }
    }
}

/// Refuses if newer tables would lock the old program out of a machine that only it can run.
pub(super) async fn none_is_locked_out(url: &str, time_limit: Duration) -> Result<(), LogError> {
    let Some(store) = OldStore::open(url, time_limit).await? else {
        return Ok(());
    };
    if store.version().await? != SCHEMA_VERSION {
        return Ok(());
    }
    match store.unconverted().await?.first() {
        None => Ok(()),
        Some(Named { name, .. }) => Err(LogError::Schema(format!(
            "the database holds the machine {name:?} of an earlier release, which `quorate db migrate` must convert first"
        ))),
    }
}

/// An SQLite file of version 3 that gets a part of a machine, so that the old program can read it whatever tables the database has.
pub struct Excerpt(Connection);

impl Excerpt {
    /// Opens the file at `path`, which has empty tables, and adds the machine `name`.
    pub fn open(path: &Path, name: &str) -> Result<Excerpt, rusqlite::Error> {
        let to = Connection::open(path)?;
        to.execute_batch("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; BEGIN")?;
        to.execute("INSERT INTO machine (machine, name) VALUES (1, ?1)", [name])?;
        Ok(Excerpt(to))
    }

    /// Adds an entry, unless the file has one at that position.
    pub fn add_row(&self, row: &Row) -> Result<(), rusqlite::Error> {
        let values = params![row.index.0 as i64, row.term.0 as i64, row.id.to_be_bytes(), row.entry];
        let statement = "INSERT OR IGNORE INTO log (machine, pos, term, id, entry) VALUES (1, ?1, ?2, ?3, ?4)";
        self.0.prepare_cached(statement)?.execute(values).map(drop)
    }

    /// Adds a checkpoint as an agreed one, without its blocks.
    pub fn add_header(&self, header: &Header) -> Result<(), rusqlite::Error> {
        let statement =
            "INSERT INTO checkpoint (machine, pos, state, uploader, at_ns, digest, description, blocks, bytes)
            VALUES (1, ?1, 2, 0, ?2, ?3, ?4, 0, 0)";
        let (index, at_ns) = (header.index.0 as i64, header.at_ns as i64);
        let values = params![index, at_ns, header.digest, header.description];
        self.0.execute(statement, values).map(drop)
    }

    /// Adds a block to the checkpoint at `index`.
    pub fn add_block(&self, index: Index, StoredBlock { place, data }: &StoredBlock) -> Result<(), rusqlite::Error> {
        let index = index.0 as i64;
        let statement = "INSERT INTO block (machine, space, number, pos, hash) VALUES (1, ?1, ?2, ?3, ?4)";
        let values = params![place.space, place.number, index, place.hash];
        self.0.prepare_cached(statement)?.execute(values)?;
        let Some(data) = data else { return Ok(()) };
        let statement = "INSERT OR IGNORE INTO content (machine, hash, pos, data) VALUES (1, ?1, ?2, ?3)";
        let values = params![place.hash, index, data];
        self.0.prepare_cached(statement)?.execute(values).map(drop)
    }

    /// Commits all that was added.
    pub fn close(self) -> Result<(), rusqlite::Error> {
        self.0.execute_batch("COMMIT")
    }
}
