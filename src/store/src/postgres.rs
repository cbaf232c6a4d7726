//! The log in PostgreSQL or CockroachDB: the statements and what their answers mean.
//!
//! Every statement goes through `Connection::run`, which connects, retries and gives up. A store has a connection each
//! for the lease, reading, checkpoints and heartbeats, and a `Pool` of them for appends. So reading a long tail,
//! storing a checkpoint or writing a heartbeat never delays an append or a renewal. Each connection runs one statement at a time.
//!
//! The statements themselves contain the fence: APPEND builds its row from its base, an earlier row that must belong to the
//! appender's term. So it is safe at READ COMMITTED and needs no transaction of several statements. If the result of an
//! append is unknown, the statement simply runs again: the primary key accepts the row only once, and the id shows whether
//! the existing row is this one.
//!
//! Appends that are under way together arrive in any order. The log ends before the first hole, or the first row of an older
//! term; the rows after that are void ([`Log::append_ahead`]). No statement here returns one.
//!
//! Every new statement must follow the rules in `paging.rs`.

mod certificate;
mod changes;
mod checkpoint;
pub mod connection;
#[cfg(test)]
mod dialect;
mod environment;
mod fault;
mod heartbeat;
mod hollow;
mod hosts;
mod licence;
mod machines;
mod paging;
mod parameters;
mod pool;
mod removal;
mod restore;
mod session;
pub mod settings;
mod survey;
mod tls;
pub mod url;
mod url_error;
pub mod wire;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_protocol::log::{APPENDS_MAX, Appended, Head, Index, Lease, Log, LogError, NewRow, NodeId, Row, Term};
use tokio::time::Instant;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use crate::schema::{self, Migrated};
use crate::{Missing, column};
use connection::{Answer, Connection};
use pool::Pool;
use settings::Settings;
pub(super) use survey::survey;

/// The log's last row. The search begins at the base of the table's last row, which is in the log for certain, and among the last
/// [`APPENDS_MAX`] + 1 rows. Every range has constant bounds: CockroachDB would scan the whole table for one that a subquery gives.
macro_rules! end {
    () => {
        "SELECT pos, term, id FROM (SELECT pos, term, id, first_value(pos - ahead - least(ahead, 1)) OVER w AS base,
            lag(pos) OVER w = pos + 1 AND lag(term) OVER w >= term AS goes_on
            FROM (SELECT pos, term, id, ahead FROM log WHERE machine = $1::INT8 ORDER BY pos DESC LIMIT 17) AS newest
            WINDOW w AS (ORDER BY pos DESC)) AS judged
        WHERE pos >= base AND NOT coalesce(goes_on, false) ORDER BY pos LIMIT 1"
    };
}
const _: () = assert!(APPENDS_MAX == 16, "the statements say so");

const SERVER: &str = "SELECT version()";
const VERSION: &str = "SELECT coalesce(max(version), 0)::INT8 FROM quorate_schema";
const VERSION_ADD: &str = "INSERT INTO quorate_schema (version) VALUES ($1::INT8) ON CONFLICT (version) DO NOTHING";
const RUNNING: &str = "SELECT name FROM heartbeat WHERE written > now() - INTERVAL '10 seconds' ORDER BY name";
const MACHINE: &str = "SELECT machine FROM machine WHERE name = $1::TEXT";
const MACHINES: &str = "SELECT name FROM machine ORDER BY name LIMIT 20";
const MACHINE_ADD: &str =
    "INSERT INTO machine (machine, name) SELECT (coalesce(max(machine), 0) + 1)::INT8, $1::TEXT FROM machine";
const LEASE_ADD: &str = "INSERT INTO lease (machine, term, renewal, holder, incarnation, expires)
    VALUES ($1::INT8, 0, 0, 0, 0, now()) ON CONFLICT (machine) DO NOTHING";
const GENESIS: &str = "INSERT INTO log (machine, pos, term, id, entry)
    VALUES ($1::INT8, 0, $2::INT8, $3::UUID, $4::BYTEA) ON CONFLICT (machine, pos) DO NOTHING";
const TAIL: &str = concat!(
    "SELECT pos, term, id, entry FROM log WHERE machine = $1::INT8 AND pos >= $2::INT8 AND pos <= (SELECT pos FROM (",
    end!(),
    ") AS e) ORDER BY pos LIMIT $3::INT8"
);
const HEAD: &str = end!();
const WATCH: &str = concat!(
    "SELECT l.term, l.renewal, l.holder, l.incarnation, e.pos, e.term, e.id FROM lease l, (",
    end!(),
    ") e WHERE l.machine = $1::INT8"
);
const LEASE: &str = "SELECT term, renewal, holder, incarnation FROM lease WHERE machine = $1::INT8";
const TAKE: &str = "UPDATE lease SET term = term + 1, renewal = 0, holder = $4::INT8, incarnation = $5::INT8,
    expires = now() + $6::INT8 * INTERVAL '1 millisecond'
    WHERE machine = $1::INT8 AND term = $2::INT8 AND $3::INT8 IN (renewal, 9223372036854775807) RETURNING term";
const RENEW: &str = "UPDATE lease SET renewal = renewal + 1, expires = now() + $4::INT8 * INTERVAL '1 millisecond'
    WHERE machine = $1::INT8 AND term = $2::INT8 AND holder = $3::INT8 RETURNING renewal";
const BARRIER: &str = concat!(
    "INSERT INTO log (machine, pos, term, id, entry, ahead)
    SELECT machine, pos + 1, $3::INT8, $4::UUID, $5::BYTEA, $6::INT8 FROM log
    WHERE machine = $1::INT8 AND pos = $2::INT8 - 1 AND term < $3::INT8 AND pos <= (SELECT pos FROM (",
    end!(),
    ") AS e)"
);
/// APPEND where neither the row nor its base is ahead. That is usual close to the database, where it saves a seventh of the time.
const APPEND_NEXT: &str = "INSERT INTO log (machine, pos, term, id, entry, ahead)
    SELECT machine, pos + 1, term, $4::UUID, $5::BYTEA, $6::INT8 FROM log
    WHERE machine = $1::INT8 AND pos = $2::INT8 - 1 AND term = $3::INT8 AND ahead = 0";
/// The base must not be void either, as it would be after a failover that lost a row before it.
const APPEND: &str = "INSERT INTO log (machine, pos, term, id, entry, ahead)
    SELECT b.machine, $2::INT8, b.term, $4::UUID, $5::BYTEA, $6::INT8 FROM log b
    WHERE b.machine = $1::INT8 AND b.pos = $2::INT8 - $6::INT8 - 1 AND b.term = $3::INT8 AND (b.ahead = 0 OR b.ahead =
    (SELECT count(*) FROM log r WHERE r.machine = $1::INT8 AND r.pos > $2::INT8 - $6::INT8 - 17 AND r.pos < $2::INT8 - $6::INT8 - 1
        AND r.pos >= b.pos - b.ahead AND r.term = b.term))";
/// The id of the row at a position, and whether it is void: of an older term than a base before it.
const OCCUPANT: &str =
    "SELECT id, term < (SELECT term FROM log WHERE machine = $1::INT8 AND pos = $2::INT8 - $3::INT8 - 1)
    FROM log WHERE machine = $1::INT8 AND pos = $2::INT8";
const REPLACE_VOID: &str = "UPDATE log SET term = $3::INT8, id = $4::UUID, entry = $5::BYTEA, ahead = $6::INT8
    WHERE machine = $1::INT8 AND pos = $2::INT8
    AND term < (SELECT term FROM log WHERE machine = $1::INT8 AND pos = $2::INT8 - $6::INT8 - 1)";
const INCARNATE: &str = "INSERT INTO node (machine, node, incarnation) VALUES ($1::INT8, $2::INT8, 1)
    ON CONFLICT (machine, node) DO UPDATE SET incarnation = node.incarnation + 1 RETURNING incarnation";

/// How long one schema change may take. CockroachDB takes seconds for each, and an index of a large table minutes.
const CHANGE: Duration = Duration::from_secs(600);
/// How often a statement that lost a race for a fresh key is run again. Each loss is somebody else's success.
const RACES_MAX: u32 = 32;

type Params<'a> = &'a [&'a (dyn ToSql + Sync)];

/// One machine's log in PostgreSQL or CockroachDB. Needs a tokio runtime.
#[derive(Debug)]
pub struct Postgres {
    machine: i64,
    time_limit: Duration,
    /// Appends and barriers.
    appends: Pool,
    /// The position after the last row that was appended ahead. [`APPEND_NEXT`] would waste a round trip there.
    after_ahead: AtomicU64,
    /// The lease, the head, small things.
    control: Connection,
    /// Tails.
    read: Connection,
    /// Checkpoints.
    checkpoint: Connection,
    /// Heartbeats.
    heartbeat: Connection,
    /// Who has the blocks of hollow checkpoints.
    copies: Option<crate::copies::Reach>,
}

impl Postgres {
    /// Connect and look the machine up; `missing` says what happens if there is none of that name. Each call of the
    /// store gives up after `time_limit`.
    ///
    /// # Errors
    /// See [`LogError`]; `Unavailable` may be tried again.
    pub async fn open(url: &str, machine: &str, time_limit: Duration, missing: Missing) -> Result<Postgres, LogError> {
        let settings = Settings::parse(url)?;
        let control = Connection::new("control", settings.clone()).hedged();
        let until = Instant::now() + time_limit;
        let machine = find_machine(&control, until, machine, missing).await?;
        let connection = |name| Connection::new(name, settings.clone());
        Ok(Postgres {
            machine,
            time_limit,
            appends: Pool::new(settings.clone(), &[APPEND, APPEND_NEXT, BARRIER]),
            after_ahead: AtomicU64::new(0),
            control,
            read: connection("read").hedged(),
            checkpoint: connection("checkpoint"),
            heartbeat: connection("heartbeat").hedged(),
            copies: None,
        })
    }

    /// Bring the tables to this program's version. `time_limit` is for reaching the database; a change may take longer.
    ///
    /// # Errors
    /// See [`LogError`].
    pub async fn migrate(url: &str, time_limit: Duration) -> Result<Migrated, LogError> {
        let settings = Settings::parse(url)?;
        // A pooler shows only at the second login.
        let until = Instant::now() + time_limit;
        Connection::new("migrate", settings.clone())
            .run(until, SERVER, &[])
            .await?;
        let connection = Connection::new("migrate", settings).answering_within(CHANGE);
        connection.run(until, SERVER, &[]).await?;
        create(&connection, CHANGE, schema::VERSIONS_POSTGRES).await?;
        let from = schema_version(&connection, Instant::now() + CHANGE).await?;
        if from > schema::SCHEMA_VERSION {
            schema::usable(from)?;
        }
        if (schema::HEARTBEATS_SINCE..schema::SCHEMA_VERSION).contains(&from) {
            let rows = connection
                .run(Instant::now() + CHANGE, RUNNING, &[])
                .await?
                .done()?
                .rows;
            let names = rows.iter().map(|row| value::<String>(row, 0));
            schema::nobody_runs(&names.collect::<Result<Vec<_>, _>>()?)?;
        }
        for (version, step) in (1_i64..).zip(schema::STEPS) {
            if column::put("schema version", from)? >= version {
                continue;
            }
            for statement in step.postgres {
                // Another migration may be far ahead, and then an old statement no longer fits the tables.
                if let Err(error) = create(&connection, CHANGE, statement).await
                    && schema_version(&connection, Instant::now() + time_limit).await? < version.cast_unsigned()
                {
                    return Err(error);
                }
            }
            connection
                .run(Instant::now() + CHANGE, VERSION_ADD, &[&version])
                .await?
                .done()?;
        }
        for zone in schema::zones::ZONES.iter().filter(|_| connection.is_cockroach()) {
            if let Err(error) = create(&connection, CHANGE, zone.configure).await {
                tracing::warn!("this database user may not run {}: {error}", zone.configure);
            }
        }
        Ok(Migrated {
            from,
            to: schema::SCHEMA_VERSION,
        })
    }

    /// Rows from `from` on, at most `limit`, as they are, holes included: for looking for damage.
    ///
    /// # Errors
    /// See [`LogError`].
    pub async fn range(&self, from: Index, limit: u32) -> Result<Vec<Row>, LogError> {
        let Ok(from) = i64::try_from(from.0) else {
            return Ok(Vec::new());
        };
        let answer = self
            .read
            .run(self.until(), TAIL, &[&self.machine, &from, &i64::from(limit)])
            .await?;
        answer.done()?.rows.iter().map(row).collect()
    }

    fn until(&self) -> Instant {
        Instant::now() + self.time_limit
    }

    async fn insert(&self, statement: &'static str, new: &NewRow, ahead: u8) -> Result<Appended, LogError> {
        crate::check_size(new)?;
        let until = self.until();
        let index = column::put("position", new.index.0)?;
        let term = column::put("term", new.term.0)?;
        let (id, ahead) = (Uuid::from_u128(new.id), i64::from(ahead));
        let params: Params = &[&self.machine, &index, &term, &id, &new.entry.as_slice(), &ahead];
        let connection = self.appends.lend(until).await?;
        if new.entry.len() >= session::LONG_ENTRY_BYTES
            && !connection.is_cockroach()
            && !connection.has_run(session::KEEP_MEMORY).await
        {
            connection.run(until, session::KEEP_MEMORY, &[]).await?;
        }
        if let Answer::Done(done) = connection.run(until, statement, params).await? {
            return Ok(match done.affected {
                0 => Appended::Fenced,
                _ => Appended::Committed,
            });
        }
        let in_doubt = |what| LogError::Unavailable(format!("position {index} is taken, but its row {what}"));
        let found = connection
            .run(until, OCCUPANT, &[&self.machine, &index, &ahead])
            .await?
            .done()?;
        let found = found.rows.first().ok_or_else(|| in_doubt("cannot be found"))?;
        if value::<Uuid>(found, 0)? == id {
            return Ok(Appended::Committed);
        }
        if value::<Option<bool>>(found, 1)? != Some(true) {
            return Ok(Appended::Taken);
        }
        match connection.run(until, REPLACE_VOID, params).await?.done()?.affected {
            0 => Err(in_doubt("has just been replaced")), // perhaps by an attempt whose answer got lost
            _ => Ok(Appended::Committed),
        }
    }

    async fn control(&self, statement: &'static str, params: Params<'_>) -> Result<Vec<tokio_postgres::Row>, LogError> {
        Ok(self.control.run(self.until(), statement, params).await?.done()?.rows)
    }
}

impl Log for Postgres {
    async fn genesis(&self, new: NewRow) -> Result<Row, LogError> {
        let id = Uuid::from_u128(new.id);
        let term = column::put("term", new.term.0)?;
        let params: Params = &[&self.machine, &term, &id, &new.entry.as_slice()];
        self.control(GENESIS, params).await?;
        self.range(Index(0), 1)
            .await?
            .into_iter()
            .next()
            .filter(|row| row.index == Index(0))
            .ok_or_else(no_genesis)
    }

    async fn tail(&self, from: Index, limit: u32) -> Result<Vec<Row>, LogError> {
        Ok(crate::before_hole(from, self.range(from, limit).await?))
    }

    async fn head(&self) -> Result<Head, LogError> {
        let rows = self.control(HEAD, &[&self.machine]).await?;
        head(rows.first().ok_or_else(no_genesis)?, 0)
    }

    async fn watch(&self) -> Result<(Lease, Head), LogError> {
        let rows = self.control(WATCH, &[&self.machine]).await?;
        let row = rows.first().ok_or_else(no_genesis)?;
        Ok((lease(row)?, head(row, 4)?))
    }

    async fn take(
        &self,
        seen: Lease,
        holder: NodeId,
        incarnation: u64,
        duration: Duration,
    ) -> Result<Option<Term>, LogError> {
        let taken = Lease {
            term: Term(seen.term.0 + 1),
            renewal: 0,
            holder,
            incarnation,
        };
        let seen_term = column::put("term", seen.term.0)?;
        let seen_renewal = column::put("renewal", seen.renewal)?;
        let incarnation = column::put("incarnation", incarnation)?;
        let holder = i64::from(holder.0);
        let params: Params = &[
            &self.machine,
            &seen_term,
            &seen_renewal,
            &holder,
            &incarnation,
            &lease_ms(duration),
        ];
        if !self.control(TAKE, params).await?.is_empty() {
            return Ok(Some(taken.term));
        }
        // Somebody was faster, or it was us: the answer to an earlier attempt got lost.
        let rows = self.control(LEASE, &[&self.machine]).await?;
        let present = lease(rows.first().ok_or_else(no_lease)?)?;
        Ok((present
            == Lease {
                renewal: present.renewal,
                ..taken
            })
        .then_some(taken.term))
    }

    async fn renew(&self, term: Term, holder: NodeId, duration: Duration) -> Result<Option<u64>, LogError> {
        let term = column::put("term", term.0)?;
        let params: Params = &[&self.machine, &term, &i64::from(holder.0), &lease_ms(duration)];
        let rows = self.control(RENEW, params).await?;
        rows.first().map(|row| number(row, 0, "renewal")).transpose()
    }

    async fn barrier(&self, row: NewRow) -> Result<Appended, LogError> {
        self.insert(BARRIER, &row, 0).await
    }

    async fn append(&self, row: NewRow) -> Result<Appended, LogError> {
        self.append_ahead(row, 0).await
    }

    async fn append_ahead(&self, row: NewRow, ahead: u8) -> Result<Appended, LogError> {
        if ahead > 0 {
            self.after_ahead
                .fetch_max(row.index.0.saturating_add(1), Ordering::Relaxed);
        } else if row.index.0 > self.after_ahead.load(Ordering::Relaxed) {
            match self.insert(APPEND_NEXT, &row, 0).await? {
                Appended::Fenced => {} // or only its base was ahead
                answer => return Ok(answer),
            }
        }
        self.insert(APPEND, &row, ahead).await
    }

    fn keep_sessions(&self, wanted: u8) -> u8 {
        self.appends.keep(wanted)
    }

    async fn incarnate(&self, node: NodeId) -> Result<u64, LogError> {
        let rows = self.control(INCARNATE, &[&self.machine, &i64::from(node.0)]).await?;
        number(rows.first().expect("the statement returns its row"), 0, "incarnation")
    }
}

async fn schema_version(connection: &Connection, until: Instant) -> Result<u64, LogError> {
    let rows = connection.run(until, VERSION, &[]).await?.done()?.rows;
    number(rows.first().expect("an aggregate has one row"), 0, "schema version")
}

async fn find_machine(connection: &Connection, until: Instant, name: &str, missing: Missing) -> Result<i64, LogError> {
    schema::usable(schema_version(connection, until).await?)?;
    for _ in 0..RACES_MAX {
        let rows = connection.run(until, MACHINE, &[&name]).await?.done()?.rows;
        if let Some(row) = rows.first() {
            let number = value::<i64>(row, 0)?;
            // Who only looks may have no right to write; and the lease is there once a node has run.
            if missing == Missing::Create {
                connection.run(until, LEASE_ADD, &[&number]).await?.done()?;
            }
            return Ok(number);
        }
        if missing == Missing::Refuse {
            let rows = connection.run(until, MACHINES, &[]).await?.done()?.rows;
            let names = rows
                .iter()
                .map(|row| value::<String>(row, 0))
                .collect::<Result<Vec<_>, _>>()?;
            return Err(crate::no_machine(name, &names));
        }
        connection.run(until, MACHINE_ADD, &[&name]).await?; // a conflict: another node adds it, or another machine
    }
    Err(LogError::Unavailable(format!(
        "machine {name} could not be added: too many machines are being added at the same time"
    )))
}

/// Run a CREATE ... IF NOT EXISTS, within `limit`. PostgreSQL answers a race between two of them with a conflict in its own
/// catalogue.
pub async fn create(connection: &Connection, limit: Duration, statement: &'static str) -> Result<(), LogError> {
    for _ in 0..RACES_MAX {
        if let Answer::Done(_) = connection.run(Instant::now() + limit, statement, &[]).await? {
            return Ok(());
        }
    }
    Err(LogError::Unavailable(
        "another process is changing the tables".to_owned(),
    ))
}

/// A column of a row.
pub fn value<'a, T: tokio_postgres::types::FromSql<'a>>(
    row: &'a tokio_postgres::Row,
    at: usize,
) -> Result<T, LogError> {
    row.try_get(at)
        .map_err(|error| schema::missing(&format!("has a column of an unexpected type ({error})")))
}

fn number(row: &tokio_postgres::Row, at: usize, what: &str) -> Result<u64, LogError> {
    let number = value::<i64>(row, at)?;
    u64::try_from(number).map_err(|_| LogError::Refused(format!("{what} in the database is {number}")))
}

fn row(row: &tokio_postgres::Row) -> Result<Row, LogError> {
    let head = head(row, 0)?;
    Ok(Row {
        index: head.index,
        term: head.term,
        id: head.id,
        entry: value(row, 3)?,
    })
}

fn head(row: &tokio_postgres::Row, at: usize) -> Result<Head, LogError> {
    column::head(
        value(row, at)?,
        value(row, at + 1)?,
        value::<Uuid>(row, at + 2)?.as_u128(),
    )
}

fn lease(row: &tokio_postgres::Row) -> Result<Lease, LogError> {
    column::lease([value(row, 0)?, value(row, 1)?, value(row, 2)?, value(row, 3)?])
}

fn lease_ms(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

fn no_genesis() -> LogError {
    crate::no_genesis()
}

fn no_lease() -> LogError {
    schema::missing("has no lease row for this machine")
}
