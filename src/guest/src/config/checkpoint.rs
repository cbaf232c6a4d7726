//! The table `[checkpoint]` as written. It has one key more than [`Checkpoints`], which others can build.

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
        let written = self
            .shared
            .0
            .get("checkpoint")
            .and_then(|table| table.get("sql_blocks"));
        matches!(self.cluster.store, Store::Etcd(_)) && written.and_then(toml::Value::as_bool) == Some(false)
    }
}
