//! How many appends were under way before a row of `log`: so many rows before it may be missing, and then it is void.

use super::Step;

/// From version 5 to version 6.
pub(super) const STEP: Step = Step {
    postgres: &["ALTER TABLE log ADD COLUMN IF NOT EXISTS ahead INT8 NOT NULL DEFAULT 0"],
    // It has one writer, so appends follow each other.
    sqlite: &[],
};
