//! `[apart]` of `cluster.toml`: what matters when hosts are far apart, across a WAN.
//!
//! `docs/reference/settings.md` describes the keys.

use std::time::Duration;

use quorate_protocol::log::APPENDS_MAX;
use quorate_protocol::replica;
use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::ConfigError;
use super::error::Source;
use super::values::Bounded;

/// The table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Apart {
    /// So many appends may be under way when the database is close.
    pub appends_min: Bounded<1, { APPENDS_MAX as u64 }>,
    /// The same when it is far.
    pub appends_max: Bounded<1, { APPENDS_MAX as u64 }>,
    /// The sequencer moves to a node that writes clearly faster for so many seconds; 0: never.
    pub move_after_s: Bounded<0, 86_400>,
    /// Entries and inputs use at most so many megabits a second of the link to each other node; 0: no limit.
    pub link_mbit_s: Bounded<0, 1_000_000>,
}

impl Default for Apart {
    fn default() -> Apart {
        let usual = replica::Apart::default();
        Apart {
            appends_min: Bounded::new(usual.appends_min.into()),
            appends_max: Bounded::new(usual.appends_max.into()),
            move_after_s: Bounded::new(usual.move_after.map_or(0, |after| after.as_secs())),
            link_mbit_s: Bounded::new(0),
        }
    }
}

impl From<Apart> for replica::Apart {
    fn from(apart: Apart) -> replica::Apart {
        let count = |appends: u64| u8::try_from(appends).expect("bounded by APPENDS_MAX");
        let unless_0 = |value: u64| (value > 0).then_some(value);
        replica::Apart {
            appends_min: count(apart.appends_min.get()),
            appends_max: count(apart.appends_max.get()),
            move_after: unless_0(apart.move_after_s.get()).map(Duration::from_secs),
            link_bytes_per_s: unless_0(apart.link_mbit_s.get() * 1_000_000 / 8),
        }
    }
}

/// Checks the table, if there is one.
pub(super) fn resolve(source: &Source, table: Option<Spanned<Apart>>) -> Result<Apart, ConfigError> {
    let Some(table) = table else {
        return Ok(Apart::default());
    };
    let (min, max) = (table.get_ref().appends_min.get(), table.get_ref().appends_max.get());
    if min > max {
        let what = format!("{min} is more than appends_max, {max}");
        return Err(source.wrong(&table, "apart.appends_min", what, "lower it, or raise appends_max"));
    }
    Ok(table.into_inner())
}
