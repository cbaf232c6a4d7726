//! Tables and indexes that allow removing old checkpoints in small steps, however much there is.
//!
//! - `content_use`: for each block content, the newest checkpoint that stored it. A checkpoint that stores the same content
//!   again only updates this separate table, so the content itself need not be written again
//! - `block_changed`: an index of the blocks in the order of their changes, to find the older blocks that a new one
//!   replaces

use super::Step;

/// From version 3 to version 4.
pub(super) const STEP: Step = Step {
    postgres: &[
        "CREATE TABLE IF NOT EXISTS content_use (
            machine INT8 NOT NULL, hash BYTEA NOT NULL, pos INT8 NOT NULL, PRIMARY KEY (machine, hash))",
        "INSERT INTO content_use (machine, hash, pos) SELECT machine, hash, pos FROM content
            ON CONFLICT (machine, hash) DO NOTHING",
        "CREATE INDEX IF NOT EXISTS content_use_pos ON content_use (machine, pos, hash)",
        "CREATE INDEX IF NOT EXISTS block_changed ON block (machine, pos, space, number)",
        "DROP INDEX IF EXISTS block_pos",
    ],
    sqlite: &[
        "CREATE TABLE IF NOT EXISTS content_use (
            machine INTEGER NOT NULL, hash BLOB NOT NULL, pos INTEGER NOT NULL, PRIMARY KEY (machine, hash))
            STRICT, WITHOUT ROWID",
        "INSERT INTO content_use (machine, hash, pos) SELECT machine, hash, pos FROM content WHERE true
            ON CONFLICT (machine, hash) DO NOTHING",
        "CREATE INDEX IF NOT EXISTS content_use_pos ON content_use (machine, pos, hash)",
        "CREATE INDEX IF NOT EXISTS block_changed ON block (machine, pos, space, number)",
        "DROP INDEX IF EXISTS block_pos",
    ],
};
