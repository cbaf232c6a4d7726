//! Statements whose cost depends neither on the size of the guest nor on the planner's estimates.
//!
//! **Size.** Work that grows with the guest is done in pages, each of which commits. CockroachDB aborts a statement whose client has
//! given up, so one that is too long would never end. [`Pace`] fits the pages to the database's speed.
//!
//! **Estimates.** PostgreSQL takes a new machine beside a large one for empty, and a prepared statement keeps the plan that it got
//! while its table was empty. Then every plan seems cheap. So a session allows only index scans and nested loops (`session.rs`), and
//! statements leave only one such plan:
//!
//! - On a table with several indexes (`block`, `content_use`), `ORDER BY` names an order that only the wanted index has. An equality
//!   would take its column out of this order, so a lookup says `hash >= x AND hash <= x ORDER BY hash`.
//! - Tables are not joined, and no list is searched with `IN` or `= ANY`: the planner may read all rows of the machine for that. A
//!   subquery looks up one row for each element.
//! - `DELETE` has no order, so it takes the addresses (`ctid`) of rows that such a query has found.
//!
//! CockroachDB has no `ctid`, and turns subqueries into joins, for which it needs the equalities. So some statements have two forms.

use std::time::Duration;

use quorate_protocol::log::LogError;
use tokio::time::{Instant, sleep};
use tokio_postgres::Row;

use super::Params;
use super::connection::Connection;

/// Pages grow while they are faster than the first, and shrink while they are slower than the second. A statement is given up after 5 s.
const QUICK: Duration = Duration::from_millis(100);
const SLOW: Duration = Duration::from_secs(1);
/// Between two attempts at a page.
const PAUSE: Duration = Duration::from_millis(50);

/// A statement in its two forms, which have the same parameters and results.
#[derive(Debug, Clone, Copy)]
pub(super) struct Forms {
    pub(super) postgres: &'static str,
    pub(super) cockroach: &'static str,
}

/// [`Forms`] that delete the rows of `$table` that `$page` selects, and return their keys in order. `$1` is the machine, and `$key`
/// the rest of a unique key. Rows that somebody else deletes meanwhile are returned, too: only the end gives an empty page.
macro_rules! delete_page {
    ($table:literal, $key:literal, $page:literal) => {
        $crate::postgres::paging::Forms {
            postgres: concat!(
                concat!(
                    "WITH page AS (SELECT ctid AS address, ",
                    $key,
                    " FROM ",
                    $table,
                    " ",
                    $page,
                    "), "
                ),
                concat!(
                    "gone AS (DELETE FROM ",
                    $table,
                    " WHERE ctid = ANY (ARRAY (SELECT address FROM page))) "
                ),
                concat!("SELECT ", $key, " FROM page ORDER BY ", $key)
            ),
            cockroach: concat!(
                concat!("WITH page AS (SELECT ", $key, " FROM ", $table, " ", $page, "), "),
                concat!("gone AS (DELETE FROM ", $table, " WHERE machine = $1::INT8 "),
                concat!("AND (", $key, ") IN (SELECT ", $key, " FROM page) RETURNING machine) "),
                concat!("SELECT ", $key, " FROM page ORDER BY ", $key)
            ),
        }
    };
}
pub(super) use delete_page;

/// The size of the pages of one piece of work.
#[derive(Debug)]
pub(super) struct Pace {
    rows: i64,
    rows_max: i64,
}

impl Pace {
    /// The first page is small, because nothing is known of the database yet.
    pub(super) fn up_to(rows_max: i64) -> Pace {
        let rows = (rows_max / 256).max(1);
        Pace { rows, rows_max }
    }

    /// Runs `statement` with `params` and, as its last parameter, the number of rows. A page that fails is tried again with fewer rows.
    ///
    /// # Errors
    /// `Unavailable` if no page succeeds within `time_limit`; others at once.
    pub(super) async fn page(
        &mut self,
        connection: &Connection,
        time_limit: Duration,
        statement: &'static str,
        params: Params<'_>,
    ) -> Result<Vec<Row>, LogError> {
        let until = Instant::now() + time_limit;
        loop {
            let (begun, rows) = (Instant::now(), self.rows);
            let mut params = params.to_vec();
            params.push(&rows);
            match connection.run_once(until, statement, &params).await {
                Ok(done) => {
                    self.rows = match begun.elapsed() {
                        took if took < QUICK => (rows * 4).min(self.rows_max),
                        took if took > SLOW => (rows / 2).max(1),
                        _ => rows,
                    };
                    return Ok(done.rows);
                }
                Err(LogError::Unavailable(_)) if Instant::now() + PAUSE < until => {
                    self.rows = (rows / 8).max(1);
                }
                Err(error) => return Err(error),
            }
            sleep(PAUSE).await;
        }
    }
}
