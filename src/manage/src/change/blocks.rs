//! What a change of the settings has to mind that says where the blocks of checkpoints are.

use quorate_guest::settings::{Checkpoints, Config, Difference, Store};

use crate::{Failure, versions};

/// Refuses to leave the blocks on the nodes while a member is too old to know that. Returns a note if a key is set that has no effect.
pub(super) fn check(config: &Config, wanted: &Checkpoints, changes: &[Difference]) -> Result<&'static str, Failure> {
    let sets = |key: &str| changes.iter().any(|it| it.key == key && it.after.is_some());
    let cluster = &config.cluster;
    match cluster.store {
        Store::Etcd(_) if wanted.sql_blocks == Some(false) && !cluster.keeps_blocks_on_nodes() => {
            versions::check_members(cluster).map(|()| "")
        }
        Store::Etcd(_) if sets("checkpoint.database_blocks") => {
            Ok("the built-in store ignores database_blocks: its key is sql_blocks\n")
        }
        Store::Postgresql(_) if sets("checkpoint.sql_blocks") => {
            Ok("a database ignores sql_blocks: its key is database_blocks\n")
        }
        _ if sets("checkpoint.every_s") && wanted.every().is_none() => {
            Ok("with every_s = 0 there are no checkpoints, and the log grows; without the key, they come by need\n")
        }
        _ if (sets("checkpoint.budget_gb_per_day") || sets("checkpoint.every_s"))
            && wanted.every_s.and(wanted.budget_gb_per_day).is_some() =>
        {
            Ok("budget_gb_per_day has no effect until you remove every_s\n")
        }
        _ => Ok(""),
    }
}
