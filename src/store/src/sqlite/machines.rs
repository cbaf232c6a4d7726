//! Removing whole machines from an SQLite file, a page at a time: the nodes of other machines append in between.

use std::path::Path;
use std::time::{Duration, Instant};

use quorate_protocol::log::LogError;
use rusqlite::OpenFlags;

use super::removal::delete_page;
use super::{Sqlite, connect, find_machine, persist, schema};
use crate::Missing;

/// `?1` and what belongs to it: `NAME/files`, `NAME/evicted/...`.
const NAMES: &str = "SELECT machine, name FROM machine WHERE name = ?1 OR name LIKE ?1 || '/%' ORDER BY name DESC";
/// Its nodes, if one wrote a heartbeat just now or holds the lease.
const RUNNING: &str = "SELECT h.name FROM heartbeat h JOIN lease l ON l.machine = h.machine
    WHERE h.machine = ?1 AND (julianday('now') - julianday(h.written) < 10.0 / 86400
        OR julianday(l.expires) > julianday('now')) ORDER BY h.name";
macro_rules! page {
    ($table:literal, $key:literal, $rows:literal) => {
        concat!(
            concat!("DELETE FROM ", $table, " WHERE (", $key, ") IN "),
            concat!(
                "(SELECT ",
                $key,
                " FROM ",
                $table,
                " WHERE machine = ?1 LIMIT ",
                $rows,
                ")"
            )
        )
    };
}
/// Checkpoints first: without them nobody takes half of one for whole. The name is last: as long as it is there, the removal can be run
/// again.
const REMOVE: [&str; 13] = [
    page!("checkpoint", "rowid", 16),
    page!("log", "rowid", 256),
    page!("cpu_register", "rowid", 1024),
    page!("device", "rowid", 1024),
    page!("serial_output", "rowid", 1024),
    page!("frame", "rowid", 1024),
    page!("block", "machine, space, number, pos", 1024),
    page!("content_use", "machine, hash", 1024),
    page!("content", "rowid", 1024),
    "DELETE FROM heartbeat WHERE machine = ?1",
    "DELETE FROM lease WHERE machine = ?1",
    "DELETE FROM node WHERE machine = ?1",
    "DELETE FROM machine WHERE machine = ?1",
];

impl Sqlite {
    /// See [`remove`](crate::remove). Blocks the thread.
    pub(crate) fn remove_machine(path: &Path, name: &str, time_limit: Duration) -> Result<Vec<String>, LogError> {
        if !path.exists() {
            return Err(schema::missing(&format!("file {} does not exist", path.display())));
        }
        let until = Instant::now() + time_limit;
        let to = persist(until, || connect(path, OpenFlags::empty()))?;
        let machines = persist(until, || {
            find_machine(&to, name, Missing::Refuse)?;
            let mut names = to.prepare(NAMES)?;
            let names = names.query_map([name], |row| Ok((row.get(0)?, row.get(1)?)))?;
            let machines = names.collect::<Result<Vec<(i64, String)>, _>>()?;
            for (machine, _) in &machines {
                let mut running = to.prepare(RUNNING)?;
                let names = running.query_map([machine], |row| row.get(0))?;
                schema::nobody_runs_it(&names.collect::<Result<Vec<String>, _>>()?)?;
            }
            Ok(machines)
        })?;
        for (machine, _) in &machines {
            for statement in REMOVE {
                while persist(Instant::now() + time_limit, || delete_page(&to, statement, [machine]))? {}
            }
        }
        Ok(machines.into_iter().map(|(_, name)| name).collect())
    }
}
