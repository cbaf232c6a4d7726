//! What a store must offer so that nodes can write their machine into it again. All of it may be repeated.

use std::future::Future;

use quorate_protocol::log::{Head, Lease, Log, LogError, NodeId, Row, Term};

/// A log whose past can be put back.
pub trait Restore: Log {
    /// From now on, the lease gives only terms above `term`.
    fn raise_term(&self, term: Term) -> impl Future<Output = Result<(), LogError>> + Send;
    /// From now on, `node` gets only incarnations above this one.
    fn raise_incarnation(&self, node: NodeId, incarnation: u64) -> impl Future<Output = Result<(), LogError>> + Send;
    /// Removes all checkpoints, and all entries but the first, page by page. Contents stay: the next checkpoint has most of them.
    fn clear(&self) -> impl Future<Output = Result<(), LogError>> + Send;
    /// The same, but it removes nothing more once the lease has a later `term`: another command may be filling the log by then.
    fn clear_in(&self, term: Term) -> impl Future<Output = Result<(), LogError>> + Send {
        unless_later(self.watch(), term, self.clear())
    }
    /// Removes the contents from a cleared log, too.
    fn clear_contents(&self) -> impl Future<Output = Result<(), LogError>> + Send;
    /// The same until the lease has a later `term`.
    fn clear_contents_in(&self, term: Term) -> impl Future<Output = Result<(), LogError>> + Send {
        unless_later(self.watch(), term, self.clear_contents())
    }
    /// Puts a row into a cleared log, without its predecessor.
    fn put_row(&self, row: Row) -> impl Future<Output = Result<(), LogError>> + Send;
}

async fn unless_later(
    seen: impl Future<Output = Result<(Lease, Head), LogError>>,
    term: Term,
    cleared: impl Future<Output = Result<(), LogError>>,
) -> Result<(), LogError> {
    if seen.await?.0.term <= term {
        cleared.await
    } else {
        Ok(())
    }
}
