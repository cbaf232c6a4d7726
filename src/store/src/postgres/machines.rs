//! Removes whole machines from PostgreSQL or CockroachDB, a page at a time. Each page begins after the last one, because a
//! scan from the start would have to pass all recently deleted rows again.

use quorate_protocol::log::LogError;
use tokio::time::Instant;

use super::connection::Connection;
use super::paging::{Forms, Pace, delete_page};
use super::settings::Settings;
use super::{CHANGE, Params, Postgres, find_machine, schema, value};
use crate::Missing;

/// `$1` and what belongs to it: `NAME/files`, `NAME/evicted/...`.
const NAMES: &str =
    "SELECT machine, name FROM machine WHERE name = $1::TEXT OR name LIKE $1::TEXT || '/%' ORDER BY name DESC";
/// Its nodes, if one wrote a heartbeat just now or holds the lease.
const RUNNING: &str = "SELECT h.name FROM heartbeat h JOIN lease l ON l.machine = h.machine
    WHERE h.machine = $1::INT8 AND (h.written > now() - INTERVAL '10 seconds' OR l.expires > now()) ORDER BY h.name";
macro_rules! by_position {
    ($table:literal, $key:literal) => {
        delete_page!(
            $table,
            $key,
            "WHERE machine = $1::INT8 AND pos >= $2::INT8 AND coalesce((SELECT term FROM lease WHERE machine = $1::INT8), 0) <= $3::INT8
             ORDER BY pos LIMIT $4::INT8"
        )
    };
}
/// With the most rows in a page. Checkpoints first: without them nobody takes half of one for whole.
const BY_POSITION: [(Forms, i64); 6] = [
    (by_position!("checkpoint", "pos"), 16),
    (by_position!("log", "pos"), 256),
    (by_position!("cpu_register", "pos, ordinal"), ROWS_MAX),
    (by_position!("device", "pos, ordinal"), ROWS_MAX),
    (by_position!("serial_output", "pos, port"), ROWS_MAX),
    (by_position!("frame", "pos, direction, ordinal"), ROWS_MAX),
];
const BLOCKS: Forms = delete_page!(
    "block",
    "space, number, pos",
    "WHERE machine = $1::INT8 AND (space, number, pos) > ($2::INT8, $3::INT8, $4::INT8)
     AND coalesce((SELECT term FROM lease WHERE machine = $1::INT8), 0) <= $5::INT8 ORDER BY space, number, pos LIMIT $6::INT8"
);
macro_rules! by_hash {
    ($table:literal) => {
        delete_page!(
            $table,
            "hash",
            "WHERE machine = $1::INT8 AND hash > $2::BYTEA AND coalesce((SELECT term FROM lease WHERE machine = $1::INT8), 0) <= $3::INT8
             ORDER BY hash LIMIT $4::INT8"
        )
    };
}
const BY_HASH: [Forms; 2] = [by_hash!("content_use"), by_hash!("content")];
const ROWS_MAX: i64 = 1024;
/// What is small. The name is last: as long as it is there, the removal can be run again.
const REST: [&str; 4] = [
    "DELETE FROM heartbeat WHERE machine = $1::INT8",
    "DELETE FROM lease WHERE machine = $1::INT8",
    "DELETE FROM node WHERE machine = $1::INT8",
    "DELETE FROM machine WHERE machine = $1::INT8",
];

impl Postgres {
    /// See [`remove`](crate::remove). `time_limit` is for reaching the database.
    pub(crate) async fn remove_machine(
        url: &str,
        name: &str,
        time_limit: std::time::Duration,
    ) -> Result<Vec<String>, LogError> {
        let connection = Connection::new("remove", Settings::parse(url)?).answering_within(CHANGE);
        find_machine(&connection, Instant::now() + time_limit, name, Missing::Refuse).await?;
        let (mut machines, mut names) = (Vec::new(), Vec::new());
        for row in ask(&connection, NAMES, &[&name]).await? {
            let machine = value::<i64>(&row, 0)?;
            let running = ask(&connection, RUNNING, &[&machine]).await?;
            let running = running.iter().map(|row| value::<String>(row, 0));
            schema::nobody_runs_it(&running.collect::<Result<Vec<_>, _>>()?)?;
            machines.push(machine);
            names.push(value::<String>(&row, 1)?);
        }
        for machine in machines {
            clear(&connection, machine).await?;
        }
        Ok(names)
    }
}

async fn ask(
    connection: &Connection,
    statement: &'static str,
    params: Params<'_>,
) -> Result<Vec<tokio_postgres::Row>, LogError> {
    let answer = connection.run(Instant::now() + CHANGE, statement, params).await?;
    Ok(answer.done()?.rows)
}

/// Removes a page, and returns the key of its last row.
async fn last_of(
    connection: &Connection,
    pace: &mut Pace,
    forms: Forms,
    params: Params<'_>,
) -> Result<Option<tokio_postgres::Row>, LogError> {
    Ok(pace
        .page(connection, CHANGE, connection.form(forms), params)
        .await?
        .pop())
}

/// Removes all blocks, and the checkpoints and entries from position `first` on, until the lease has a later `term`.
pub(super) async fn clear_history(
    connection: &Connection,
    machine: i64,
    first: i64,
    term: i64,
) -> Result<(), LogError> {
    for (forms, rows_max) in BY_POSITION {
        let (mut pace, mut from) = (Pace::up_to(rows_max), first);
        while let Some(last) = last_of(connection, &mut pace, forms, &[&machine, &from, &term]).await? {
            from = value(&last, 0)?;
        }
    }
    let (mut pace, mut after) = (Pace::up_to(ROWS_MAX), (i64::MIN, 0_i64, 0_i64));
    while let Some(last) = last_of(
        connection,
        &mut pace,
        BLOCKS,
        &[&machine, &after.0, &after.1, &after.2, &term],
    )
    .await?
    {
        after = (value(&last, 0)?, value(&last, 1)?, value(&last, 2)?);
    }
    Ok(())
}

pub(super) async fn clear_contents(connection: &Connection, machine: i64, term: i64) -> Result<(), LogError> {
    for forms in BY_HASH {
        let (mut pace, mut after) = (Pace::up_to(ROWS_MAX), Vec::<u8>::new());
        while let Some(last) = last_of(connection, &mut pace, forms, &[&machine, &after, &term]).await? {
            after = value(&last, 0)?;
        }
    }
    Ok(())
}

async fn clear(connection: &Connection, machine: i64) -> Result<(), LogError> {
    clear_history(connection, machine, 0, i64::MAX).await?;
    clear_contents(connection, machine, i64::MAX).await?;
    for statement in REST {
        ask(connection, statement, &[&machine]).await?;
    }
    Ok(())
}
