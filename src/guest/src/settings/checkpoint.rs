//! `[checkpoint]` of `cluster.toml`.

use std::time::Duration;

use quorate_protocol::replica::Budget;
use quorate_store::Retention;
use serde::{Deserialize, Serialize, Serializer};

use super::values::{Bounded, Store};

/// With the log, that lets an SSD which bears 600 TB last for seven years.
const BUDGET_GB: u64 = 200;
/// Each checkpoint that comes by need may have all of the memory.
const KEPT_BY_NEED: u64 = 2;

type Seconds = Bounded<0, 86_400>;
type Count = Bounded<1, 100_000>;

/// When checkpoints are made, and which are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Checkpoints {
    /// Seconds of agreed time between two; 0: never; `None`: they come by need.
    #[serde(serialize_with = "every_s")]
    pub every_s: Option<Seconds>,
    /// So many are kept at least.
    #[serde(serialize_with = "keep")]
    pub keep: Option<Count>,
    /// Checkpoints younger than this many seconds are also kept.
    pub keep_s: Bounded<0, 31_536_000>,
    /// But no more than hold so many megabytes together, with the log between them.
    pub keep_mb: Bounded<0, 100_000_000>,
    /// While the log since the newest one is longer, in megabytes, the database may run full: unknown sources are refused. 0: never.
    pub log_max_mb: Bounded<0, 100_000_000>,
    /// What those that come by need may write.
    #[serde(skip_serializing_if = "is_usual_budget")]
    pub budget_gb_per_day: Option<Bounded<1, 1_000_000>>,
    /// Whether the built-in store has their blocks.
    #[serde(skip_serializing_if = "has_blocks")]
    pub sql_blocks: Option<bool>,
    /// Whether a database has them.
    #[serde(skip_serializing_if = "has_blocks")]
    pub database_blocks: Option<bool>,
}

fn is_usual_budget(gb: &Option<Bounded<1, 1_000_000>>) -> bool {
    gb.is_none_or(|gb| gb.get() == BUDGET_GB)
}

fn has_blocks(key: &Option<bool>) -> bool {
    *key != Some(false)
}

fn every_s<S: Serializer>(value: &Option<Seconds>, to: S) -> Result<S::Ok, S::Error> {
    value.unwrap_or(Checkpoints::EVERY_S).serialize(to)
}

fn keep<S: Serializer>(value: &Option<Count>, to: S) -> Result<S::Ok, S::Error> {
    value.unwrap_or(Checkpoints::KEEP).serialize(to)
}

impl Default for Checkpoints {
    fn default() -> Checkpoints {
        Checkpoints {
            every_s: None,
            keep: None,
            keep_s: Bounded::new(3600),
            keep_mb: Bounded::new(10_000),
            log_max_mb: Bounded::new(50_000),
            budget_gb_per_day: None,
            sql_blocks: None,
            database_blocks: None,
        }
    }
}

impl Checkpoints {
    pub(crate) const EVERY_S: Seconds = Bounded::new(10);
    pub(crate) const KEEP: Count = Bounded::new(6);

    /// Agreed time between two, at least; `None`: there are none.
    #[must_use]
    pub fn every(&self) -> Option<Duration> {
        Some(Duration::from_secs(self.every_s.unwrap_or(Self::EVERY_S).get())).filter(|it| !it.is_zero())
    }

    /// Whether so much of the log must be kept that the database may run full.
    #[must_use]
    pub fn is_log_too_long(&self, uncovered_bytes: u64) -> bool {
        self.log_bytes_max().is_some_and(|max| uncovered_bytes > max)
    }

    fn log_bytes_max(&self) -> Option<u64> {
        Some(self.log_max_mb.get() * 1_000_000).filter(|bytes| *bytes > 0)
    }

    /// Which are kept.
    #[must_use]
    pub fn retention(&self) -> Retention {
        Retention {
            count: self
                .keep
                .or(self.every_s.and(Some(Self::KEEP)))
                .map_or(KEPT_BY_NEED, Bounded::get),
            age: Duration::from_secs(self.keep_s.get()),
            bytes: self.keep_mb.get() * 1_000_000,
        }
    }

    /// `None`: the settings name an interval.
    #[must_use]
    pub fn budget(&self) -> Option<Budget> {
        self.every_s.is_none().then(|| Budget {
            bytes_per_day: self.budget_gb_per_day.map_or(BUDGET_GB, Bounded::get) * 1_000_000_000,
            log_bytes_max: self.log_bytes_max(),
        })
    }

    /// What the key for this kind of `store` says, if the settings name it.
    #[must_use]
    pub(crate) fn has_blocks_in(&self, store: &Store) -> Option<bool> {
        match store {
            Store::Sqlite(_) => None,
            Store::Postgresql(_) => self.database_blocks,
            Store::Etcd(_) => self.sql_blocks,
        }
    }
}
