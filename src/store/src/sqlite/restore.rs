//! Puts a machine's past back into an SQLite file.

use quorate_protocol::log::{LogError, NodeId, Row, Term};
use rusqlite::params;

use super::{Sqlite, call, column};
use crate::Restore;

const RAISE_TERM: &str = "UPDATE lease SET term = ?2 WHERE machine = ?1 AND term < ?2";
const RAISE_INCARNATION: &str = "INSERT INTO node (machine, node, incarnation) VALUES (?1, ?2, ?3)
    ON CONFLICT (machine, node) DO UPDATE SET incarnation = max(node.incarnation, excluded.incarnation)";
const ROW_ADD: &str = "INSERT INTO log (machine, pos, term, id, entry) VALUES (?1, ?2, ?3, ?4, ?5)
    ON CONFLICT (machine, pos) DO NOTHING";
const UNTIL_TERM: &str = "coalesce((SELECT term FROM lease WHERE machine = ?1), 0) <= ?2";
pub(super) const CLEAR_BLOCKS: &str = "DELETE FROM block WHERE (machine, space, number, pos) IN
        (SELECT machine, space, number, pos FROM block WHERE machine = ?1 LIMIT 4096)";
pub(super) const CLEAR_USES: &str = "DELETE FROM content_use WHERE machine = ?1 AND hash IN (SELECT hash FROM content_use WHERE machine = ?1 LIMIT 4096)";
/// A page each. Checkpoints first: without them nobody takes half of one for whole.
const CLEAR: [&str; 7] = [
    "DELETE FROM checkpoint WHERE machine = ?1 AND pos IN (SELECT pos FROM checkpoint WHERE machine = ?1 LIMIT 64)",
    "DELETE FROM log WHERE machine = ?1 AND pos IN (SELECT pos FROM log WHERE machine = ?1 AND pos > 0 LIMIT 256)",
    "DELETE FROM cpu_register WHERE rowid IN (SELECT rowid FROM cpu_register WHERE machine = ?1 LIMIT 1024)",
    "DELETE FROM device WHERE rowid IN (SELECT rowid FROM device WHERE machine = ?1 LIMIT 1024)",
    "DELETE FROM serial_output WHERE rowid IN (SELECT rowid FROM serial_output WHERE machine = ?1 LIMIT 1024)",
    "DELETE FROM frame WHERE rowid IN (SELECT rowid FROM frame WHERE machine = ?1 LIMIT 1024)",
    CLEAR_BLOCKS,
];
const CLEAR_CONTENTS: [&str; 2] = [
    CLEAR_USES,
    "DELETE FROM content WHERE rowid IN (SELECT rowid FROM content WHERE machine = ?1 LIMIT 1024)",
];

impl Sqlite {
    /// Runs each of `statements` until it removes nothing more, or the lease has a later `term`.
    async fn remove_pages(&self, statements: &[&'static str], term: i64) -> Result<(), LogError> {
        let machine = self.machine;
        for &statement in statements {
            let page = || {
                call(&self.write, self.time_limit, move |to| {
                    Ok(to.execute(&format!("{statement} AND {UNTIL_TERM}"), [machine, term])?)
                })
            };
            while page().await? > 0 {}
        }
        Ok(())
    }
}

impl Restore for Sqlite {
    async fn raise_term(&self, term: Term) -> Result<(), LogError> {
        let values = (self.machine, column::put("term", term.0)?);
        let raised = call(&self.write, self.time_limit, move |to| {
            Ok(to.execute(RAISE_TERM, values)?)
        });
        raised.await.map(drop)
    }

    async fn raise_incarnation(&self, node: NodeId, incarnation: u64) -> Result<(), LogError> {
        let values = (self.machine, node.0, column::put("incarnation", incarnation)?);
        let raised = call(&self.write, self.time_limit, move |to| {
            Ok(to.execute(RAISE_INCARNATION, values)?)
        });
        raised.await.map(drop)
    }

    async fn clear(&self) -> Result<(), LogError> {
        self.remove_pages(&CLEAR, i64::MAX).await
    }

    async fn clear_in(&self, term: Term) -> Result<(), LogError> {
        self.remove_pages(&CLEAR, column::put("term", term.0)?).await
    }

    async fn clear_contents(&self) -> Result<(), LogError> {
        self.remove_pages(&CLEAR_CONTENTS, i64::MAX).await
    }

    async fn clear_contents_in(&self, term: Term) -> Result<(), LogError> {
        self.remove_pages(&CLEAR_CONTENTS, column::put("term", term.0)?).await
    }

    async fn put_row(&self, row: Row) -> Result<(), LogError> {
        let (index, term) = (column::put("position", row.index.0)?, column::put("term", row.term.0)?);
        let machine = self.machine;
        call(&self.write, self.time_limit, move |to| {
            to.execute(ROW_ADD, params![machine, index, term, row.id.to_be_bytes(), row.entry])?;
            Ok(())
        })
        .await
    }
}
