//! The table `[checkpoint]` as written. It has three keys more than [`Checkpoints`], which others can build.

use quorate_protocol::replica::Budget;
use serde::Deserialize;

use super::{Bounded, Checkpoints, Config, Store};
use quorate_store::Retention;

/// With the log, that lets an SSD which bears 600 TB last for seven years.
const BUDGET_GB: i64 = 200;
/// Each checkpoint that comes by need may have all of the memory.
const KEPT_BY_NEED: u64 = 2;

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CheckpointTable {
    every_s: Option<Bounded<0, 86_400>>,
    keep: Option<Bounded<1, 100_000>>,
    keep_s: Option<Bounded<0, 31_536_000>>,
    keep_mb: Option<Bounded<0, 100_000_000>>,
    log_max_mb: Option<Bounded<0, 100_000_000>>,
    #[serde(rename = "budget_gb_per_day")]
    _budget: Option<Bounded<1, 1_000_000>>,
    #[serde(rename = "sql_blocks")]
    _sql_blocks: Option<bool>,
    #[serde(rename = "database_blocks")]
    _database_blocks: Option<bool>,
}

impl CheckpointTable {
    pub(super) fn resolve(&self) -> Checkpoints {
        let default = Checkpoints::default();
        Checkpoints {
            every_s: self.every_s.unwrap_or(default.every_s),
            keep: self.keep.unwrap_or(default.keep),
            keep_s: self.keep_s.unwrap_or(default.keep_s),
            keep_mb: self.keep_mb.unwrap_or(default.keep_mb),
            log_max_mb: self.log_max_mb.unwrap_or(default.log_max_mb),
        }
    }
}

impl Config {
    /// What the settings say for `key` of `[checkpoint]`, without defaults.
    #[doc(hidden)]
    #[must_use]
    pub fn checkpoint_key(&self, key: &str) -> Option<&toml::Value> {
        self.shared.0.get("checkpoint")?.get(key)
    }

    /// Which checkpoints are kept.
    #[doc(hidden)]
    #[must_use]
    pub fn retention(&self) -> Retention {
        let retention = self.cluster.checkpoint.retention();
        match self.checkpoint_budget().is_some() && self.checkpoint_key("keep").is_none() {
            true => Retention {
                count: KEPT_BY_NEED,
                ..retention
            },
            false => retention,
        }
    }

    /// `None`: the settings name an interval.
    #[doc(hidden)]
    #[must_use]
    pub fn checkpoint_budget(&self) -> Option<Budget> {
        let Checkpoints {
            every_s, log_max_mb, ..
        } = self.cluster.checkpoint;
        let gb = self
            .checkpoint_key("budget_gb_per_day")
            .and_then(toml::Value::as_integer)
            .unwrap_or(BUDGET_GB);
        (self.checkpoint_key("every_s").is_none() && every_s == Checkpoints::default().every_s).then(|| Budget {
            bytes_per_day: gb.unsigned_abs() * 1_000_000_000,
            log_bytes_max: Some(log_max_mb.get() * 1_000_000).filter(|bytes| *bytes > 0),
        })
    }

    /// Whether only the nodes' copies have the blocks of checkpoints.
    #[doc(hidden)]
    #[must_use]
    pub fn keeps_blocks_on_nodes(&self) -> bool {
        self.store_has_blocks() == Some(false)
    }

    /// What the key for this kind of store says, if the settings name it.
    #[doc(hidden)]
    #[must_use]
    pub fn store_has_blocks(&self) -> Option<bool> {
        let key = match self.cluster.store {
            Store::Sqlite(_) => return None,
            Store::Postgresql(_) => "database_blocks",
            Store::Etcd(_) => "sql_blocks",
        };
        self.checkpoint_key(key)?.as_bool()
    }
}
