//! From any later version back to version 3, after a conversion that failed: the program of commit 9885944 refuses newer tables.
//!
//! SQLite does it in one transaction. On PostgreSQL the version goes first, and both the old program and the next migration work with
//! whatever remains. The added columns remain there in any case, because dropping a view's column would also drop its grants.

use super::{SCHEMA_VERSION, Step, checkpoints};

const _: () = assert!(SCHEMA_VERSION == 6, "a new step must be undone here");

const UNDO: Step = Step {
    postgres: &[
        "DELETE FROM quorate_schema WHERE version > 3",
        "CREATE INDEX IF NOT EXISTS block_pos ON block (machine, pos)",
        "DROP INDEX IF EXISTS block_changed",
        "DROP TABLE IF EXISTS content_use",
    ],
    sqlite: &[
        "DELETE FROM quorate_schema WHERE version > 3",
        "DROP VIEW nic_rx",
        "DROP VIEW nic_tx",
        "ALTER TABLE frame DROP COLUMN nic",
        "DROP INDEX block_changed",
        "DROP TABLE content_use",
    ],
};

pub(crate) const POSTGRES: &[&str] = UNDO.postgres;

/// The step to version 2 creates the index and the views again that later versions replaced.
pub(crate) fn sqlite() -> String {
    [UNDO.sqlite, checkpoints::STEP.sqlite].concat().join(";")
}
