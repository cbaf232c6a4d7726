//! Removing old checkpoints and entries from PostgreSQL or CockroachDB, a page at a time. Each page is looked up first and
//! then removed by its keys: what a statement takes does not depend on the size of the table, nor on the planner's guesses
//! (see `paging.rs`).

use quorate_protocol::log::{Index, LogError};

use super::paging::{Forms, delete_page};
use super::{Params, Postgres, column, value};
use crate::Page;

const REMOVE_CHECKPOINTS: Forms = delete_page!(
    "checkpoint",
    "pos",
    "WHERE machine = $1::INT8 AND state = 2 AND pos < $2::INT8 ORDER BY pos LIMIT $3::INT8"
);
const ENTRIES: &str = "SELECT max(pos) FROM (SELECT pos FROM log
    WHERE machine = $1::INT8 AND pos >= $2::INT8 AND pos < $3::INT8 ORDER BY pos LIMIT $4::INT8) AS page";
/// The log is last: a removal that was interrupted begins where the log does.
const REMOVE_ENTRIES: [&str; 5] = [
    "DELETE FROM cpu_register WHERE machine = $1::INT8 AND pos >= $2::INT8 AND pos <= $3::INT8",
    "DELETE FROM device WHERE machine = $1::INT8 AND pos >= $2::INT8 AND pos <= $3::INT8",
    "DELETE FROM serial_output WHERE machine = $1::INT8 AND pos >= $2::INT8 AND pos <= $3::INT8",
    "DELETE FROM frame WHERE machine = $1::INT8 AND pos >= $2::INT8 AND pos <= $3::INT8",
    "DELETE FROM log WHERE machine = $1::INT8 AND pos >= $2::INT8 AND pos <= $3::INT8",
];
const CHANGES: &str = "SELECT pos, space, number FROM block
    WHERE machine = $1::INT8 AND (pos, space, number) > ($2::INT8, $3::INT8, $4::INT8) AND pos <= $5::INT8
    ORDER BY pos, space, number LIMIT $6::INT8";
/// The rows that the changes in `$2` to `$4` replace, as `old`.
macro_rules! replaced {
    () => {
        "unnest($2::INT8[], $3::INT8[], $4::INT8[]) AS new (pos, space, number), LATERAL (SELECT ctid AS address, hash FROM block o
            WHERE o.machine = $1::INT8 AND o.space = new.space AND o.number >= new.number AND (o.number, o.pos) < (new.number, new.pos)
            ORDER BY o.number DESC, o.pos DESC) AS old"
    };
}
const CHANGED: Forms = Forms {
    postgres: concat!("SELECT DISTINCT old.hash FROM ", replaced!()),
    cockroach: "SELECT DISTINCT b.hash FROM unnest($2::INT8[], $3::INT8[], $4::INT8[]) AS new (pos, space, number)
        JOIN block b ON b.machine = $1::INT8 AND b.space = new.space AND b.number = new.number AND b.pos < new.pos",
};
const REMOVE_CHANGED: Forms = Forms {
    postgres: concat!("DELETE FROM block b USING ", replaced!(), " WHERE b.ctid = old.address"),
    cockroach: "DELETE FROM block b USING unnest($2::INT8[], $3::INT8[], $4::INT8[]) AS new (pos, space, number)
        WHERE b.machine = $1::INT8 AND b.space = new.space AND b.number = new.number AND b.pos < new.pos",
};
const CONTENTS: &str = "SELECT pos, hash FROM content_use
    WHERE machine = $1::INT8 AND (pos, hash) > ($2::INT8, $3::BYTEA) AND pos < $4::INT8
    ORDER BY pos, hash LIMIT $5::INT8";
/// `pos` is compared in the DELETE itself, which sees what an uploader has just written; `+ 0` keeps the planner from its index.
const REMOVE_CONTENTS: Forms = Forms {
    postgres: "WITH gone AS (DELETE FROM content_use WHERE pos + 0 < $3::INT8 AND ctid = ANY (ARRAY (
            SELECT (SELECT ctid FROM content_use u
                WHERE u.machine = $1::INT8 AND u.hash >= old.hash AND u.hash <= old.hash ORDER BY u.hash LIMIT 1)
            FROM unnest($2::BYTEA[]) AS old (hash)
            WHERE (SELECT b.hash FROM block b
                WHERE b.machine = $1::INT8 AND b.hash >= old.hash AND b.hash <= old.hash ORDER BY b.hash LIMIT 1) IS NULL))
            RETURNING hash)
        DELETE FROM content WHERE ctid = ANY (ARRAY (
            SELECT (SELECT ctid FROM content c WHERE c.machine = $1::INT8 AND c.hash = gone.hash) FROM gone))",
    cockroach: "WITH gone AS (DELETE FROM content_use u
            WHERE u.machine = $1::INT8 AND u.hash = ANY($2::BYTEA[]) AND u.pos < $3::INT8
            AND NOT EXISTS (SELECT 1 FROM block b WHERE b.machine = u.machine AND b.hash = u.hash) RETURNING u.hash)
        DELETE FROM content WHERE machine = $1::INT8 AND hash IN (SELECT hash FROM gone)",
};

impl Postgres {
    /// See [`Store::remove`](crate::Store::remove).
    pub(super) async fn remove_page(&self, page: Page, oldest: Index, rows: u32) -> Result<Option<Page>, LogError> {
        let (before, limit) = (column::put("position", oldest.0)?, i64::from(rows));
        match page {
            Page::Checkpoints => {
                let statement = self.checkpoint.form(REMOVE_CHECKPOINTS);
                let removed = self.ask(statement, &[&self.machine, &before, &limit]).await?;
                Ok((removed.len() >= rows as usize).then_some(page))
            }
            Page::Entries { from } => {
                let from = column::put("position", from.0)?;
                let rows = self.ask(ENTRIES, &[&self.machine, &from, &before, &limit]).await?;
                let last: Option<i64> = value(rows.first().expect("an aggregate has one row"), 0)?;
                let Some(last) = last else { return Ok(None) };
                for statement in REMOVE_ENTRIES {
                    self.change(statement, &[&self.machine, &from, &last]).await?;
                }
                let from = column::index(last)?.next();
                Ok(Some(Page::Entries { from }))
            }
            Page::Changes { after } if self.hollow(oldest).await?.is_some() => Ok(self
                .drop_blocks(after, before, rows)
                .await?
                .map(|after| Page::Changes { after })),
            Page::Changes { after } => {
                let after = (column::put("position", after.0.0)?, after.1, after.2);
                let params: Params<'_> = &[&self.machine, &after.0, &after.1, &after.2, &before, &limit];
                let rows = self.ask(CHANGES, params).await?;
                let column = |at| rows.iter().map(|row| value(row, at)).collect::<Result<Vec<i64>, _>>();
                let (positions, spaces, numbers) = (column(0)?, column(1)?, column(2)?);
                let Some(last) = positions.last() else { return Ok(None) };
                let after = (column::index(*last)?, spaces[rows.len() - 1], numbers[rows.len() - 1]);
                let params: Params<'_> = &[&self.machine, &positions, &spaces, &numbers];
                // Asked first: the answer to the removal may get lost, and nothing is left when it is run again.
                let changed = self.ask(self.checkpoint.form(CHANGED), params).await?;
                self.change(self.checkpoint.form(REMOVE_CHANGED), params).await?;
                self.remove_contents(&changed, 0, before).await?;
                Ok(Some(Page::Changes { after }))
            }
            Page::Contents { after } => {
                let (index, hash) = (column::put("position", after.0.0)?, after.1.as_slice());
                let params: Params<'_> = &[&self.machine, &index, &hash, &before, &limit];
                let rows = self.ask(CONTENTS, params).await?;
                let Some(last) = rows.last() else { return Ok(None) };
                let after = (column::index(value(last, 0)?)?, column::hash(value::<&[u8]>(last, 1)?)?);
                self.remove_contents(&rows, 1, before).await?;
                Ok(Some(Page::Contents { after }))
            }
        }
    }

    /// Remove those of the contents whose hashes are column `at` of `rows` that no block has, and no checkpoint from `oldest` on
    /// brought.
    pub(super) async fn remove_contents(
        &self,
        rows: &[tokio_postgres::Row],
        at: usize,
        oldest: i64,
    ) -> Result<(), LogError> {
        let hashes = rows.iter().map(|row| value::<&[u8]>(row, at));
        let hashes = hashes.collect::<Result<Vec<_>, _>>()?;
        if !hashes.is_empty() {
            let statement = self.checkpoint.form(REMOVE_CONTENTS);
            self.change(statement, &[&self.machine, &hashes, &oldest]).await?;
        }
        Ok(())
    }
}
