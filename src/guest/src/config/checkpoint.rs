//! The table `[checkpoint]` as written. It has two keys more than [`Checkpoints`], which others can build.

use serde::Deserialize;

use super::{Bounded, Checkpoints, Config, Store};

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CheckpointTable {
    every_s: Option<Bounded<0, 86_400>>,
    keep: Option<Bounded<1, 100_000>>,
    keep_s: Option<Bounded<0, 31_536_000>>,
    keep_mb: Option<Bounded<0, 100_000_000>>,
    log_max_mb: Option<Bounded<0, 100_000_000>>,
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
        self.shared.0.get("checkpoint")?.get(key)?.as_bool()
    }
}
