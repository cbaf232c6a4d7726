//! Evidence of an evicted node: its whole state, stored in the database as a checkpoint of a separate machine.
//!
//! `quorate digest diff` compares this state with the state that the log produces. No node ever continues from evidence.

mod diff;

pub use diff::{Difference, Different, Register};

use std::time::Duration;

use quorate_protocol::log::{Index, LogError, NodeId};
use quorate_store as store;
use quorate_store::Missing;
use quorate_store::checkpoints::{AGREED, Store};

use crate::checkpoint::{Draft, store_draft};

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
///
/// # Errors
/// The database.
pub async fn keep(url: &str, name: &str, me: NodeId, draft: &Draft) -> Result<(), LogError> {
    let store = store::open(url, name, TIMEOUT, Missing::Create).await?;
    if store.agreed().await?.is_empty() && store_draft(&store, me, draft).await? {
        store.raise(draft.index, AGREED).await?;
    }
    Ok(())
}
