//! The databases that hold a machine: its log, its checkpoints and the heartbeats of its nodes.
//!
//! [`AnyLog`] is the store that a URL selects: memory (tests), an SQLite file (one host), the built-in [`etcd`], PostgreSQL or
//! CockroachDB. The traits [`Log`](quorate_protocol::log::Log), [`Store`] and [`Heartbeats`](heartbeats::Heartbeats)
//! define their contract. One test suite runs on all of them (`tests/log`). The tables are described in [`schema`].

mod any;
mod changes;
mod check;
pub mod checked;
pub mod checkpoints;
mod column;
pub mod copies;
mod damage;
pub mod etcd;
mod finding;
mod gathering;
pub mod heartbeats;
pub mod keys;
pub mod member;
pub mod memory;
pub mod notes;
pub mod old;
mod page;
mod payloads;
pub mod postgres;
pub mod recorders;
pub mod removal;
mod restore;
mod retention;
mod rpc;
mod schema;
pub mod sqlite;
mod survey;
pub mod transfer;
pub mod watch;

pub use any::migrate_tables;
pub use any::{AnyLog, TIMEOUT, hosts, kind, migrate, open, remove};
pub(crate) use changes::ChangeKey;
pub use changes::{ChangedBlocks, Changes};
pub use check::{CheckReport, Damage, check, check_log};
pub use checkpoints::AtHand;
pub use checkpoints::{
    AGREED, Content, Frame, Header, Place, ReadableState, STORING, Serial, Store, StoredBlock, WHOLE, space_number,
    space_of,
};
pub use damage::damage;
pub use etcd::Etcd;
pub use finding::{Finding, Verdict};
pub use memory::Memory;
pub use page::Page;
pub use payloads::OwnPayloads;
pub use postgres::Postgres;
pub use removal::Removal;
pub use restore::Restore;
pub use retention::Retention;
pub use schema::{Migrated, SCHEMA_VERSION};
pub use sqlite::Sqlite;
pub use survey::survey;
pub use survey::survey_without_hosts;

use quorate_protocol::log::LogError;
use quorate_protocol::log::rows::{before_hole, check_size, no_genesis};

/// Terms in an era: a loss of entries that an operator accepts begins the next one. Several takeovers a second would not use them up in ten
/// years.
pub const ERA_TERMS: u64 = 1_000_000_000;

/// What to do if the database does not contain the requested machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Missing {
    /// Add it: a node starts a cluster.
    Create,
    /// Refuse and name those there are: somebody wants to look at a log.
    Refuse,
}

fn no_machine(name: &str, there_are: &[String]) -> LogError {
    LogError::Machine(match there_are {
        [] => format!("no machine {name:?}: the database has no machines yet"),
        names => format!("no machine {name:?}; there are: {}", names.join(", ")),
    })
}
