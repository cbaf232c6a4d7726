//! Removing old checkpoints and entries from SQLite, a page at a time: one short transaction each, so that an append gets in
//! between.

use std::time::Instant;

use rusqlite::{Connection, Params, params};

use super::{Failure, column};
use crate::Page;

const REMOVE_CHECKPOINTS: &str = "DELETE FROM checkpoint WHERE rowid IN
    (SELECT rowid FROM checkpoint WHERE machine = ?1 AND state = 2 AND pos < ?2 ORDER BY pos LIMIT ?3)";
const ENTRIES: &str = "SELECT max(pos) FROM (SELECT pos FROM log
    WHERE machine = ?1 AND pos >= ?2 AND pos < ?3 ORDER BY pos LIMIT ?4)";
const REMOVE_ENTRIES: [&str; 5] = [
    "DELETE FROM cpu_register WHERE machine = ?1 AND pos >= ?2 AND pos <= ?3",
    "DELETE FROM device WHERE machine = ?1 AND pos >= ?2 AND pos <= ?3",
    "DELETE FROM serial_output WHERE machine = ?1 AND pos >= ?2 AND pos <= ?3",
    "DELETE FROM frame WHERE machine = ?1 AND pos >= ?2 AND pos <= ?3",
    "DELETE FROM log WHERE machine = ?1 AND pos >= ?2 AND pos <= ?3",
];
const CHANGES: &str = "SELECT pos, space, number FROM block
    WHERE machine = ?1 AND (pos, space, number) > (?2, ?3, ?4) AND pos <= ?5 ORDER BY pos, space, number LIMIT ?6";
const REMOVE_CHANGED: &str =
    "DELETE FROM block WHERE machine = ?1 AND space = ?2 AND number = ?3 AND pos < ?4 RETURNING hash";
const CONTENTS: &str = "SELECT pos, hash FROM content_use
    WHERE machine = ?1 AND (pos, hash) > (?2, ?3) AND pos < ?4 ORDER BY pos, hash LIMIT ?5";
const REMOVE_USE: &str = "DELETE FROM content_use WHERE machine = ?1 AND hash = ?2 AND pos < ?3
    AND NOT EXISTS (SELECT 1 FROM block WHERE machine = ?1 AND hash = ?2)";
const REMOVE_CONTENT: &str = "DELETE FROM content WHERE machine = ?1 AND hash = ?2";

/// See [`Store::remove`](crate::Store::remove).
pub(super) fn remove(
    to: &Connection,
    machine: i64,
    page: Page,
    oldest: i64,
    rows: u32,
) -> Result<Option<Page>, Failure> {
    match page {
        Page::Checkpoints => {
            let removed = to.execute(REMOVE_CHECKPOINTS, params![machine, oldest, rows])?;
            Ok((removed >= rows as usize).then_some(page))
        }
        Page::Entries { from } => {
            let from = column::put("position", from.0)?;
            let last = to.query_row(ENTRIES, params![machine, from, oldest, rows], |row| row.get(0))?;
            let last: Option<i64> = last;
            let Some(last) = last else { return Ok(None) };
            for statement in REMOVE_ENTRIES {
                to.execute(statement, params![machine, from, last])?;
            }
            let from = column::index(last)?.next();
            Ok(Some(Page::Entries { from }))
        }
        Page::Changes { after } => {
            let mut changes = to.prepare_cached(CHANGES)?;
            let key = params![
                machine,
                column::put("position", after.0.0)?,
                after.1,
                after.2,
                oldest,
                rows
            ];
            let page = changes.query_map(key, |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))?;
            let page = page.collect::<Result<Vec<(i64, i64, i64)>, _>>()?;
            let mut changed = to.prepare_cached(REMOVE_CHANGED)?;
            for (pos, space, number) in &page {
                let removed = changed.query_map(params![machine, space, number, pos], |row| row.get(0))?;
                for hash in removed.collect::<Result<Vec<Vec<u8>>, _>>()? {
                    remove_content(to, machine, &hash, oldest)?;
                }
            }
            let Some((pos, space, number)) = page.last() else {
                return Ok(None);
            };
            let after = (column::index(*pos)?, *space, *number);
            Ok(Some(Page::Changes { after }))
        }
        Page::Contents { after } => {
            let mut contents = to.prepare_cached(CONTENTS)?;
            let key = params![machine, column::put("position", after.0.0)?, after.1, oldest, rows];
            let page = contents.query_map(key, |row| Ok((row.get(0)?, row.get(1)?)))?;
            let page = page.collect::<Result<Vec<(i64, Vec<u8>)>, _>>()?;
            for (_, hash) in &page {
                remove_content(to, machine, hash, oldest)?;
            }
            let Some((pos, hash)) = page.last() else {
                return Ok(None);
            };
            let after = (column::index(*pos)?, column::hash(hash)?);
            Ok(Some(Page::Contents { after }))
        }
    }
}

/// Runs a DELETE with a LIMIT as a transaction of its own, and returns whether it removed anything. Then it pauses for as long as that
/// took: SQLite has no queue of writers, so an append gets in only while nobody writes.
pub(super) fn delete_page(to: &Connection, statement: &str, params: impl Params) -> Result<bool, Failure> {
    let begun = Instant::now();
    let removed = to.prepare_cached(statement)?.execute(params)? > 0;
    if removed {
        std::thread::sleep(begun.elapsed());
    }
    Ok(removed)
}

/// Unless a block has them, or a checkpoint from `oldest` on brought them.
fn remove_content(to: &Connection, machine: i64, hash: &[u8], oldest: i64) -> Result<(), Failure> {
    if to.prepare_cached(REMOVE_USE)?.execute(params![machine, hash, oldest])? > 0 {
        to.prepare_cached(REMOVE_CONTENT)?.execute(params![machine, hash])?;
    }
    Ok(())
}
