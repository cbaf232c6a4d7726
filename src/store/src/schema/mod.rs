//! Tables of the databases, by version. `quorate db migrate` creates them; everything else only checks the version.
//!
//! Statements say `IF NOT EXISTS` and stand alone: CockroachDB wants no schema change in a larger transaction, and a
//! migration that was interrupted is simply run again. A change of the tables adds a step; steps are never edited.
//!
//! - `machine`: name of a machine -> its number in the other tables
//! - `node`: how often each node was started (its incarnation)
//! - `lease`: which node should append; `expires` is only for people to read, no decision depends on it
//! - `checkpoint`, `content`, `block` and what goes with them: see `checkpoints`
//! - `content_use`: see `removal`
//! - `heartbeat`: see `heartbeats`
//! - `log`: the agreed sequence; its rows are immutable. Position 0 is genesis, term 0. The last row is never deleted: an
//!   append is built from it. Behind it there may be void rows: see `pipeline`.

mod checkpoints;
mod heartbeats;
mod nics;
pub(super) mod pieces;
mod pipeline;
mod removal;
pub(super) mod revert;
pub(super) mod zones;

use quorate_protocol::log::LogError;

/// Version of the tables this program works with.
pub const SCHEMA_VERSION: u64 = STEPS.len() as u64;

/// What leads from one version to the next.
pub(super) struct Step {
    /// For PostgreSQL and CockroachDB.
    pub(super) postgres: &'static [&'static str],
    /// For SQLite.
    pub(super) sqlite: &'static [&'static str],
}

/// `STEPS[n]` leads from version n to n + 1.
pub(super) const STEPS: &[Step] = &[
    LOG,
    checkpoints::STEP,
    heartbeats::STEP,
    removal::STEP,
    nics::STEP,
    pipeline::STEP,
];

/// Machines, nodes, leases, and the log.
const LOG: Step = Step {
    postgres: &[
        "CREATE TABLE IF NOT EXISTS machine (
            machine INT8 NOT NULL, name TEXT NOT NULL, PRIMARY KEY (machine),
            CONSTRAINT machine_name_key UNIQUE (name))",
        "CREATE TABLE IF NOT EXISTS node (
            machine INT8 NOT NULL, node INT8 NOT NULL, incarnation INT8 NOT NULL, PRIMARY KEY (machine, node))",
        "CREATE TABLE IF NOT EXISTS lease (
            machine INT8 NOT NULL, term INT8 NOT NULL, renewal INT8 NOT NULL, holder INT8 NOT NULL,
            incarnation INT8 NOT NULL, expires TIMESTAMPTZ NOT NULL, PRIMARY KEY (machine))",
        "CREATE TABLE IF NOT EXISTS log (
            machine INT8 NOT NULL, pos INT8 NOT NULL, term INT8 NOT NULL, id UUID NOT NULL, entry BYTEA NOT NULL,
            PRIMARY KEY (machine, pos))",
    ],
    sqlite: &[
        "CREATE TABLE IF NOT EXISTS machine (machine INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE) STRICT",
        "CREATE TABLE IF NOT EXISTS node (
            machine INTEGER NOT NULL, node INTEGER NOT NULL, incarnation INTEGER NOT NULL,
            PRIMARY KEY (machine, node)) STRICT",
        "CREATE TABLE IF NOT EXISTS lease (
            machine INTEGER PRIMARY KEY, term INTEGER NOT NULL, renewal INTEGER NOT NULL, holder INTEGER NOT NULL,
            incarnation INTEGER NOT NULL, expires TEXT NOT NULL) STRICT",
        "CREATE TABLE IF NOT EXISTS log (
            machine INTEGER NOT NULL, pos INTEGER NOT NULL, term INTEGER NOT NULL, id BLOB NOT NULL,
            entry BLOB NOT NULL, PRIMARY KEY (machine, pos)) STRICT",
    ],
};

/// One row a version reached; the highest counts.
pub(super) const VERSIONS_POSTGRES: &str = "CREATE TABLE IF NOT EXISTS quorate_schema (
    version INT8 NOT NULL, at TIMESTAMPTZ NOT NULL DEFAULT now(), PRIMARY KEY (version))";
/// The same for SQLite.
pub(super) const VERSIONS_SQLITE: &str = "CREATE TABLE IF NOT EXISTS quorate_schema (
    version INTEGER PRIMARY KEY, at TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP) STRICT";

/// What `migrate` did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Migrated {
    /// Version found; 0: nothing was there.
    pub from: u64,
    /// Version now.
    pub to: u64,
}

/// Whether this program can work with the version found.
pub(super) fn usable(version: u64) -> Result<(), LogError> {
    match version {
        SCHEMA_VERSION => Ok(()),
        0 => Err(missing("has no tables yet")),
        older if older < SCHEMA_VERSION => Err(LogError::OtherTables(format!(
            "the database has tables of version {older}, but this program needs version {SCHEMA_VERSION}: run `quorate db migrate`"
        ))),
        newer => Err(LogError::OtherTables(format!(
            "the database has tables of version {newer}, but this program is too old: it supports only version {SCHEMA_VERSION}"
        ))),
    }
}

/// The version from which on nodes write heartbeats.
pub(super) const HEARTBEATS_SINCE: u64 = 3;

/// Tables are not changed under nodes of an earlier version: what these write and remove would not fit the new ones. `running`:
/// names of those that wrote a heartbeat just now.
pub(super) fn nobody_runs(running: &[String]) -> Result<(), LogError> {
    match running {
        [] => Ok(()),
        names => Err(LogError::Refused(format!(
            "the tables can change only while no node runs, but {} wrote a heartbeat just now: stop all nodes, and try again \
             after ten seconds",
            names.join(", ")
        ))),
    }
}

/// A machine is not removed under its nodes. `running`: see [`nobody_runs`].
pub(super) fn nobody_runs_it(running: &[String]) -> Result<(), LogError> {
    match running {
        [] => Ok(()),
        names => Err(LogError::Refused(format!(
            "these nodes of the machine still run: {}. Stop all of them, and try again after ten seconds",
            names.join(", ")
        ))),
    }
}

/// What is wrong with the tables, and what helps.
pub(super) fn missing(what: &str) -> LogError {
    LogError::Schema(format!("the database {what}: run `quorate db migrate`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_with_other_tables_is_not_missing() {
        assert!(usable(0).unwrap_err().is_missing());
        for version in [1, SCHEMA_VERSION - 1, SCHEMA_VERSION + 1] {
            assert!(!usable(version).unwrap_err().is_missing(), "{version}");
        }
    }
}
