//! Takes a running machine from one store to another: its newest checkpoint, and the log since then.
//!
//! [`quorate_membership::moving`] decides the order of the steps. A store is closed while its lease says
//! [`RECOVERING`](quorate_protocol::log::Lease::RECOVERING).

mod checkpoint;
mod entries;
mod steps;
#[cfg(test)]
mod test;

use quorate_membership::moving::{self, Failed, Refusal};
use quorate_protocol::log::{Entry, Head, Index, Keys, Log, LogError, Term};
use quorate_store::{AnyLog, Restore};

use steps::Steps;

/// How often the copy begins again because the source has removed what it needs.
const ATTEMPTS: u32 = 3;

/// Why a machine has not moved.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// The store that it is in.
    #[error("the present store: {0}")]
    Source(LogError),
    /// The other one.
    #[error("the new store: {0}")]
    Target(LogError),
    /// The name is taken there.
    #[error("the new store has a different machine of this name")]
    OtherMachine,
    /// It is the same store under another URL, or has a restored dump.
    #[error("the new store already has this machine")]
    Occupied,
    /// The source is closed for something else than a move to this target.
    #[error("`quorate db recover`, or a move to another store, is under way or was interrupted")]
    Closed,
    /// Another command writes to one of the stores.
    #[error("another process is moving or recovering this machine")]
    Contended,
    /// The source gets or removes data faster than it is copied.
    #[error("the new store does not keep up with the machine")]
    Outrun,
    /// What failed when the source was closed, which it still is.
    #[error("the guest is paused between two stores: {0}")]
    Paused(Box<MoveError>),
}

impl From<Refusal> for MoveError {
    fn from(refusal: Refusal) -> MoveError {
        match refusal {
            Refusal::Occupied => MoveError::Occupied,
            Refusal::Closed => MoveError::Closed,
            Refusal::Contended => MoveError::Contended,
        }
    }
}

/// How far a move is when a process begins it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The machine runs from the source.
    Running,
    /// The source is closed, and the target is not open.
    Interrupted,
    /// The machine runs from the target.
    Done,
}

/// What the target has.
#[derive(Debug)]
pub struct Copied {
    /// With the cluster state, which the barrier needs.
    last: quorate_protocol::replica::Start,
    checkpoint: Option<Index>,
    /// In which this process holds the target's lease.
    term: Term,
}

/// One move.
pub struct Mover<'a> {
    /// Where the machine is.
    pub source: &'a AnyLog,
    /// Where it goes; [`Mover::stage`] gives it the first entry.
    pub target: &'a AnyLog,
    /// Tells the target from other stores.
    pub target_id: [u8; 32],
    /// The machine's first entry.
    pub genesis: &'a Entry,
    /// Those of this host's node, which signs the barrier.
    pub keys: &'a Keys,
    /// How many nodes the machine has.
    pub nodes: u16,
}

impl Mover<'_> {
    /// Looks at both stores.
    ///
    /// # Errors
    /// The target cannot take the machine.
    pub async fn stage(&self) -> Result<Stage, MoveError> {
        let first = self.target.genesis(self.genesis.to_row()).await;
        if first.map_err(MoveError::Target)?.id != self.genesis.id {
            return Err(MoveError::OtherMachine);
        }
        Ok(match moving::look(&mut Steps::new(self, &drop)).await?.0 {
            moving::Stage::Running => Stage::Running,
            moving::Stage::Interrupted => Stage::Interrupted,
            moving::Stage::Done => Stage::Done,
        })
    }

    /// Copies the machine while it runs, until the target lacks only the last moments. `copied` is told of bytes on their way.
    ///
    /// # Errors
    /// See [`MoveError`]. The source is as it was.
    pub async fn copy(&self, copied: impl Fn(u64)) -> Result<Copied, MoveError> {
        let (mut steps, mut attempts) = (Steps::new(self, &copied), 1);
        loop {
            match moving::copy(&mut steps).await {
                Err(MoveError::Outrun) if attempts < ATTEMPTS => attempts += 1,
                claim => {
                    return claim.map(|claim| Copied {
                        term: Term(claim),
                        ..steps.has
                    });
                }
            }
        }
    }

    /// Closes the source, copies the rest, and opens the target. Returns the last entry of the source. The guest is paused meanwhile.
    ///
    /// # Errors
    /// See [`MoveError`]. The machine goes on in the source, except after [`MoveError::Paused`].
    pub async fn switch(&self, has: Copied) -> Result<Entry, MoveError> {
        let (mut steps, claim) = (Steps::new(self, &drop), has.term.0);
        steps.has = has;
        match moving::switch(&mut steps, claim).await {
            Ok(()) => Ok(steps.has.last.end),
            Err(Failed::Stays(error)) => Err(error),
            Err(Failed::Paused(error)) => Err(MoveError::Paused(Box::new(error))),
        }
    }
}

/// Keeps a move that has closed its source before `term` from opening `target`. Returns false if it has done that.
///
/// # Errors
/// The target.
pub async fn revoke(target: &AnyLog, term: Term) -> Result<bool, LogError> {
    let watch = async || target.watch().await.map(steps::seen);
    moving::revoke(term.0, watch, async |term| target.raise_term(Term(term)).await).await
}

/// Whether a log with this `head` ends with the barrier of a move to none of the `known` stores.
pub fn leads_elsewhere(head: Head, mut known: impl Iterator<Item = [u8; 32]>) -> bool {
    let is_barrier = head.id >> 64 == steps::barrier_id(head.term, &[0; 32]) >> 64;
    is_barrier && known.all(|id| steps::barrier_id(head.term, &id) != head.id)
}
