//! Runs a person's query on an SQLite store or an archive. The views of blocks also show a hollow checkpoint.

use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::path::Path;

use quorate_protocol::log::{Index, LogError};
use rusqlite::functions::FunctionFlags;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, OpenFlags, OptionalExtension, params};

use super::hollow::{lacks, unreadable};
use super::{BUSY, Failure, column, meaning};
use crate::Place;
use crate::copies::Checkpoints;
use crate::copies::STUB;
use crate::copies::index::Record;

const NEWEST_HOLLOW: &str = "SELECT pos, digest FROM checkpoint WHERE description = ?2 AND (machine, pos) IN
    (SELECT machine, max(pos) FROM checkpoint JOIN machine USING (machine) WHERE name = ?1 AND state = 2)";
/// A copy does not know which checkpoint has brought a block, so `pos` is the newest one.
const VIEWS: &str = "CREATE TEMP TABLE copied_checkpoint (machine TEXT, pos INTEGER);
    CREATE TEMP TABLE copied_block (space INTEGER, number INTEGER, hash BLOB, slot INTEGER, PRIMARY KEY (space, number)) WITHOUT ROWID;
    CREATE TEMP VIEW machine_memory AS SELECT machine, number * 4096 AS address, pos, hash, copied_data(slot, hash) AS data
        FROM copied_checkpoint, copied_block WHERE space = -1
        UNION ALL SELECT * FROM main.machine_memory WHERE machine NOT IN (SELECT machine FROM copied_checkpoint);
    CREATE TEMP VIEW machine_disks AS SELECT machine, space AS disk, number * 4096 AS byte_offset, pos, hash,
        copied_data(slot, hash) AS data FROM copied_checkpoint, copied_block WHERE space >= 0
        UNION ALL SELECT * FROM main.machine_disks WHERE machine NOT IN (SELECT machine FROM copied_checkpoint)";
const GONE: &str = "a block of this host's copy is damaged, or its checkpoint has expired during the query";

/// Why a query has no whole answer.
#[derive(Debug)]
pub enum QueryError {
    /// SQLite does not take the query.
    Query(String),
    /// The file, or the node's copy.
    Store(LogError),
}

impl From<Failure> for QueryError {
    fn from(failure: Failure) -> QueryError {
        QueryError::Store(match failure {
            Failure::Sqlite(error) => meaning(&error),
            Failure::Log(error) => error,
        })
    }
}

/// Puts views over the node's copy in front of the file's own, if the newest checkpoint of `machine` is hollow.
fn show_copy(to: &Connection, file: &Path, machine: &str) -> Result<(), Failure> {
    let newest = to.query_row(NEWEST_HOLLOW, params![machine, STUB], |row| {
        <(i64, [u8; 32])>::try_from(row)
    });
    let Some((at, digest)) = newest.optional()? else {
        return Ok(());
    };
    let index: Index = column::index(at)?;
    let reader = Checkpoints::of_archive(file)
        .open(index, Some(digest))
        .ok_or_else(|| lacks(index))?;
    to.execute_batch(&format!("BEGIN; {VIEWS}"))?;
    to.execute("INSERT INTO copied_checkpoint VALUES (?1, ?2)", params![machine, at])?;
    let mut add = to.prepare("INSERT INTO copied_block VALUES (?1, ?2, ?3, ?4)")?;
    for record in reader.all().map_err(unreadable)? {
        let Record { place, slot, .. } = record.map_err(unreadable)?;
        add.execute(params![place.space, place.number, place.hash, slot])?;
    }
    let reader = AssertUnwindSafe(reader);
    to.create_scalar_function("copied_data", 2, FunctionFlags::SQLITE_UTF8, move |call| {
        let (slot, hash, (space, number, sum)) = (call.get(0)?, call.get(1)?, (0, 0, 0));
        let record = Record {
            place: Place { space, number, hash },
            slot,
            sum,
        };
        match reader.content(&record) {
            None if record.is_filled() => Err(rusqlite::Error::UserFunctionError(GONE.into())),
            content => Ok(content.map(|it| it.data)),
        }
    })?;
    Ok(to.execute_batch("COMMIT")?)
}

fn text(value: ValueRef<'_>) -> String {
    match value {
        ValueRef::Null => String::new(),
        ValueRef::Integer(number) => number.to_string(),
        ValueRef::Real(number) => number.to_string(),
        ValueRef::Text(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        ValueRef::Blob(bytes) => hex::encode(bytes),
    }
}

/// Gives `row` the names of the columns, and then each row as text. It changes nothing, and blocks the thread.
///
/// # Errors
/// See [`QueryError`].
pub fn query(
    (file, machine): (&Path, &str),
    sql: &str,
    mut row: impl FnMut(Vec<String>) -> ControlFlow<()>,
) -> Result<(), QueryError> {
    let open = || {
        let to = Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
        to.busy_timeout(BUSY)?;
        // That reads the whole index of the copy.
        if ["machine_memory", "machine_disks"]
            .iter()
            .any(|view| sql.to_lowercase().contains(view))
        {
            show_copy(&to, file, machine)?;
        }
        Ok::<_, Failure>(to)
    };
    let (to, wrong) = (open()?, |error: rusqlite::Error| QueryError::Query(error.to_string()));
    let mut statement = to.prepare(sql).map_err(wrong)?;
    let names = Vec::from_iter(statement.column_names().map(str::to_owned));
    if names.is_empty() || !statement.readonly() {
        return Err(QueryError::Query(
            "it is no query, or it would change the store".to_owned(),
        ));
    }
    let (columns, mut rows) = (0..names.len(), statement.query([]).map_err(wrong)?);
    let mut flow = row(names);
    while flow.is_continue()
        && let Some(found) = rows.next().map_err(|error| QueryError::Store(meaning(&error)))?
    {
        flow = row(columns
            .clone()
            .map(|at| found.get_ref(at).map(text).unwrap_or_default())
            .collect());
    }
    Ok(())
}
