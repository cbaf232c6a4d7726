//! Removes whole machines from PostgreSQL or CockroachDB, a page at a time. Each page begins after the last one, because a
//! scan from the start would have to pass all recently deleted rows again.

use tokio::time::Instant;

use super::lane::Lane;
use super::settings::Settings;
use super::{CHANGE, Params, Postgres, find_machine, schema, value};
use crate::log::LogError;
use crate::store::Missing;

/// `$1` and what belongs to it: `NAME/files`, `NAME/evicted/...`.
const NAMES: &str =
    "SELECT machine, name FROM machine WHERE name = $1::TEXT OR name LIKE $1::TEXT || '/%' ORDER BY name DESC";
/// Its nodes, if one wrote a heartbeat just now or holds the lease.
const RUNNING: &str = "SELECT h.name FROM heartbeat h JOIN lease l ON l.machine = h.machine
    WHERE h.machine = $1::INT8 AND (h.written > now() - INTERVAL '10 seconds' OR l.expires > now()) ORDER BY h.name";
/// By position. Checkpoints first: without them nobody takes half of one for whole.
const BY_POSITION: [&str; 6] = [
    "DELETE FROM checkpoint WHERE machine = $1::INT8 AND pos IN (SELECT pos FROM checkpoint
        WHERE machine = $1::INT8 AND pos >= $2::INT8 ORDER BY pos LIMIT 64) RETURNING pos",
    "DELETE FROM log WHERE machine = $1::INT8 AND pos IN (SELECT pos FROM log
        WHERE machine = $1::INT8 AND pos >= $2::INT8 ORDER BY pos LIMIT 256) RETURNING pos",
    "DELETE FROM cpu_register WHERE machine = $1::INT8 AND pos IN (SELECT pos FROM cpu_register
        WHERE machine = $1::INT8 AND pos >= $2::INT8 ORDER BY pos LIMIT 256) RETURNING pos",
    "DELETE FROM device WHERE machine = $1::INT8 AND pos IN (SELECT pos FROM device
        WHERE machine = $1::INT8 AND pos >= $2::INT8 ORDER BY pos LIMIT 256) RETURNING pos",
    "DELETE FROM serial_output WHERE machine = $1::INT8 AND pos IN (SELECT pos FROM serial_output
        WHERE machine = $1::INT8 AND pos >= $2::INT8 ORDER BY pos LIMIT 256) RETURNING pos",
    "DELETE FROM frame WHERE machine = $1::INT8 AND pos IN (SELECT pos FROM frame
        WHERE machine = $1::INT8 AND pos >= $2::INT8 ORDER BY pos LIMIT 256) RETURNING pos",
];
const BLOCKS: &str = "DELETE FROM block WHERE machine = $1::INT8 AND (space, number, pos) IN
    (SELECT space, number, pos FROM block WHERE machine = $1::INT8 AND (space, number, pos) > ($2::INT8, $3::INT8, $4::INT8)
    ORDER BY space, number, pos LIMIT 1024) RETURNING space, number, pos";
const BY_HASH: [&str; 2] = [
    "DELETE FROM content_use WHERE machine = $1::INT8 AND hash IN (SELECT hash FROM content_use
        WHERE machine = $1::INT8 AND hash > $2::BYTEA ORDER BY hash LIMIT 1024) RETURNING hash",
    "DELETE FROM content WHERE machine = $1::INT8 AND hash IN (SELECT hash FROM content
        WHERE machine = $1::INT8 AND hash > $2::BYTEA ORDER BY hash LIMIT 1024) RETURNING hash",
];
/// What is small. The name is last: as long as it is there, the removal can be run again.
const REST: [&str; 4] = [
    "DELETE FROM heartbeat WHERE machine = $1::INT8",
    "DELETE FROM lease WHERE machine = $1::INT8",
    "DELETE FROM node WHERE machine = $1::INT8",
    "DELETE FROM machine WHERE machine = $1::INT8",
];

impl Postgres {
    /// See [`remove`](crate::store::remove). `patience` is for reaching the database.
    pub(in crate::store) async fn remove_machine(
        url: &str,
        name: &str,
        patience: std::time::Duration,
    ) -> Result<Vec<String>, LogError> {
        let lane = Lane::new("remove", Settings::parse(url)?).answering_within(CHANGE);
        find_machine(&lane, Instant::now() + patience, name, Missing::Refuse).await?;
        let (mut machines, mut names) = (Vec::new(), Vec::new());
        for row in ask(&lane, NAMES, &[&name]).await? {
            let machine = value::<i64>(&row, 0)?;
            let running = ask(&lane, RUNNING, &[&machine]).await?;
            let running = running.iter().map(|row| value::<String>(row, 0));
            schema::nobody_runs_it(&running.collect::<Result<Vec<_>, _>>()?)?;
            machines.push(machine);
            names.push(value::<String>(&row, 1)?);
        }
        for machine in machines {
            clear(&lane, machine).await?;
        }
        Ok(names)
    }
}

async fn ask(lane: &Lane, statement: &'static str, params: Params<'_>) -> Result<Vec<tokio_postgres::Row>, LogError> {
    let answer = lane.run(Instant::now() + CHANGE, statement, params).await?;
    Ok(answer.done()?.rows)
}

/// Removes all blocks, and checkpoints and entries from `first` on.
pub(super) async fn clear_history(lane: &Lane, machine: i64, first: crate::log::Index) -> Result<(), LogError> {
    for statement in BY_POSITION {
        let mut from = Some(super::column::put("position", first.0)?);
        while let Some(position) = from {
            let rows = ask(lane, statement, &[&machine, &position]).await?;
            let positions = rows.iter().map(|row| value::<i64>(row, 0));
            from = positions.collect::<Result<Vec<_>, _>>()?.into_iter().max();
        }
    }
    let mut after = Some((i64::MIN, 0, 0));
    while let Some((space, number, position)) = after {
        let rows = ask(lane, BLOCKS, &[&machine, &space, &number, &position]).await?;
        let keys = rows
            .iter()
            .map(|row| Ok((value(row, 0)?, value(row, 1)?, value(row, 2)?)));
        after = keys
            .collect::<Result<Vec<(i64, i64, i64)>, LogError>>()?
            .into_iter()
            .max();
    }
    Ok(())
}

async fn clear(lane: &Lane, machine: i64) -> Result<(), LogError> {
    clear_history(lane, machine, crate::log::Index(0)).await?;
    for statement in BY_HASH {
        let mut after = Some(Vec::new());
        while let Some(hash) = after {
            let rows = ask(lane, statement, &[&machine, &hash]).await?;
            let hashes = rows.iter().map(|row| value::<Vec<u8>>(row, 0));
            after = hashes.collect::<Result<Vec<_>, _>>()?.into_iter().max();
        }
    }
    for statement in REST {
        ask(lane, statement, &[&machine]).await?;
    }
    Ok(())
}
