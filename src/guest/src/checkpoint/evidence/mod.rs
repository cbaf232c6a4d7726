//! Evidence of an evicted node: its whole state, stored as a checkpoint of a separate machine. A small one goes into the database, and a
//! large one stays on its host.
//!
//! `quorate digest diff` compares this state with the state that the log produces. No node ever continues from evidence.

mod diff;
mod locker;

pub use diff::{Difference, Register};
pub(crate) use locker::give_way;
pub use locker::{Locker, STORED_MIB_MAX};

use std::time::Duration;

use quorate_protocol::log::{Index, LogError, NodeId};
use quorate_store as store;
use quorate_store::Missing;
use quorate_store::checkpoints::{AGREED, Store};

use crate::checkpoint::{Draft, store_at_pace};

/// How long the database is tried.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The name in the database for the state that node `node` of `machine` left behind when it was evicted for its vote on
/// `index`.
#[must_use]
pub fn name(machine: &str, node: &str, index: Index) -> String {
    format!("{machine}/evicted/{node}/{}", index.0)
}

/// Stores `draft`, the whole state of an evicted node, unless the database already contains evidence: a node that
/// restarts after its eviction has a correct state but is still evicted.
/// It pauses between its statements only if the store `is_shared` with the log.
///
/// # Errors
/// The database.
pub async fn keep(url: &str, name: &str, (me, draft): (NodeId, &Draft), is_shared: bool) -> Result<(), LogError> {
    let store = store::open(url, name, TIMEOUT, Missing::Create).await?;
    let rest = async |time: Duration| {
        if is_shared {
            tokio::time::sleep(time).await;
        }
    };
    if store.agreed().await?.is_empty() && store_at_pace(&store, me, draft, &rest).await? {
        store.raise(draft.index, AGREED).await?;
    }
    Ok(())
}
