//! What a change of the settings has to mind that says where the blocks of checkpoints are.

use quorate_guest::config::{Config, Difference, SharedSettings, Store};
use quorate_store::etcd::status;

use crate::{Exit, Failure, runtime};

/// Refuses to leave the blocks on the nodes while a member cannot do that. Returns a note if a key changes that this store ignores.
pub(super) fn check(config: &Config, wanted: &SharedSettings, changes: &[Difference]) -> Result<&'static str, Failure> {
    let (cluster, changes) = (&config.cluster, |key: &str| changes.iter().any(|it| it.key == key));
    let mut planned = config.clone();
    planned.shared = wanted.clone();
    match cluster.store {
        Store::Etcd(_) if planned.keeps_blocks_on_nodes() && !config.keeps_blocks_on_nodes() => {
            let outdated = runtime()?.block_on(status::outdated(&cluster.store.url(), &cluster.machine))?;
            if outdated.is_empty() {
                return Ok("");
            }
            let what = format!(
                "sql_blocks = false needs newer members than those on {}",
                outdated.join(", ")
            );
            let fix = format!(
                "run `systemctl restart quorate-store@{}` on one of these hosts after the other",
                cluster.machine
            );
            Err(Failure::unchanged(Exit::Temporary, what, fix))
        }
        Store::Etcd(_) if changes("checkpoint.database_blocks") => {
            Ok("the built-in store ignores database_blocks: its key is sql_blocks\n")
        }
        Store::Postgresql(_) if changes("checkpoint.sql_blocks") => {
            Ok("a database ignores sql_blocks: its key is database_blocks\n")
        }
        _ => Ok(""),
    }
}
