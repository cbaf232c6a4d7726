//! Reads only a part of a checkpoint: for a node that has an older one on its own disk.

use std::future::Future;

use quorate_protocol::log::{Index, LogError};

use super::any::each;
use super::{AnyLog, Content, Place, Store};

/// A position among all changes of blocks: the checkpoint, the space, and the block's number.
pub type ChangeKey = (Index, i64, i64);

/// A store that tells what changed between its checkpoints.
pub trait Changes: Store {
    /// The changes that follow `after`, in order, up to those of the agreed checkpoint at `until`; at most `limit`. A change that a
    /// later one replaces may be missing.
    fn changes(
        &self,
        after: ChangeKey,
        until: Index,
        limit: u32,
    ) -> impl Future<Output = Result<Vec<(Index, Place)>, LogError>> + Send;
    /// Those of these contents that are there, in any order.
    fn contents(&self, hashes: Vec<[u8; 32]>) -> impl Future<Output = Result<Vec<Content>, LogError>> + Send;
}

impl Changes for AnyLog {
    async fn changes(&self, after: ChangeKey, until: Index, limit: u32) -> Result<Vec<(Index, Place)>, LogError> {
        each!(self, log => log.changes(after, until, limit))
    }

    async fn contents(&self, hashes: Vec<[u8; 32]>) -> Result<Vec<Content>, LogError> {
        each!(self, log => log.contents(hashes))
    }
}
