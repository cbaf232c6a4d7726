//! Takes a running machine from one store to another: its newest checkpoint, and the log since then.
//!
//! ```text
//!   source   open -------------------------------> closed, with a barrier
//!   target   closed <-- checkpoints, entries ----- the last entries --------> open
//! ```
//!
//! A store is **closed** while its lease says [`Lease::RECOVERING`]: no node follows it. Invariants:
//! 1. At most one store is open. The target opens only when the source is closed and fenced by a barrier, and the target has that barrier.
//! 2. The barrier's id names the target, so an interrupted move can be finished only into that one.
//! 3. The source opens again only through the process that has closed it, and only if that has not tried to open the target.
//! 4. The target is cleared only while the source is open.

mod checkpoint;
mod entries;
#[cfg(test)]
mod test;

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use quorate_protocol::log::{Appended, Entry, Grant, Index, Keys, Lease, Log, LogError, NodeId, Term};
use quorate_store::{AnyLog, Restore, Store};

/// The source is closed after a round of copying that is this short.
const ROUND: Duration = Duration::from_millis(100);
/// Or after one that is this short, if rounds get no shorter: the stores are far away.
const ROUND_MAX: Duration = Duration::from_secs(2);
/// So many longer rounds that gain nothing show that the target is too slow.
const SLOW_ROUNDS_MAX: u32 = 5;
/// How often the copy begins again because the source has removed what it needs.
const ATTEMPTS: u32 = 3;
/// A sequencer that has lost its lease has stopped by then.
const BARRIER_WITHIN: Duration = Duration::from_secs(30);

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
    last: Entry,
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

fn is_closed(lease: Lease) -> bool {
    lease.incarnation == Lease::RECOVERING
}

/// Takes the lease for an `incarnation` that no process has, if its term is still `term`.
async fn take(log: &AnyLog, term: Term, holder: NodeId, incarnation: u64) -> Result<Option<Term>, LogError> {
    let seen = Lease {
        term,
        renewal: Lease::ANY_RENEWAL,
        ..Lease::default()
    };
    log.take(seen, holder, incarnation, Duration::ZERO).await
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
        Ok(self.look().await?.0)
    }

    /// The stage, and the term of the target's lease.
    async fn look(&self) -> Result<(Stage, Term), MoveError> {
        let (lease, head) = self.target.watch().await.map_err(MoveError::Target)?;
        let (of_source, end) = self.source.watch().await.map_err(MoveError::Source)?;
        let is_open = !is_closed(lease) && head.index > Index(0);
        let stage = match (is_closed(of_source), is_open) {
            (false, false) if end.index > Index(0) => Stage::Running,
            (true, false) => Stage::Interrupted,
            (true, true) if head.term >= end.term => Stage::Done,
            _ => return Err(MoveError::Occupied),
        };
        Ok((stage, lease.term))
    }

    /// Copies the machine while it runs, until the target lacks only the last moments. `copied` is told of bytes on their way.
    ///
    /// # Errors
    /// See [`MoveError`]. The source is as it was.
    pub async fn copy(&self, copied: impl Fn(u64)) -> Result<Copied, MoveError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (stage, term) = self.look().await?;
            if stage == Stage::Done {
                return Err(MoveError::Contended);
            }
            let term = take(self.target, term, self.keys.me(), Lease::RECOVERING).await;
            let term = term.map_err(MoveError::Target)?.ok_or(MoveError::Contended)?;
            if stage == Stage::Interrupted {
                return self.resume(term).await;
            }
            match async { self.catch_up(self.begin(term, &copied).await?, &copied).await }.await {
                Err(MoveError::Outrun) if attempts < ATTEMPTS => {}
                result => return result,
            }
        }
    }

    /// What an earlier process has copied.
    async fn resume(&self, term: Term) -> Result<Copied, MoveError> {
        let head = self.target.head().await.map_err(MoveError::Target)?;
        let last = entries::at(self.source, head.index).await?;
        let last = last.filter(|last| last.id == head.id && last.index > Index(0));
        Ok(Copied {
            last: last.ok_or(MoveError::Closed)?,
            checkpoint: None,
            term,
        })
    }

    /// Replaces what the target has with the newest checkpoint. Contents that it has already are not written again.
    async fn begin(&self, term: Term, copied: &impl Fn(u64)) -> Result<Copied, MoveError> {
        self.target.clear().await.map_err(MoveError::Target)?;
        let newest = self.source.agreed().await.map_err(MoveError::Source)?.pop();
        let (checkpoint, mut last) = (newest.map(|header| header.index), self.genesis.clone());
        if let Some(index) = checkpoint {
            last = entries::at(self.source, index).await?.ok_or(MoveError::Outrun)?;
            checkpoint::copy(self, None, index, copied).await?;
            self.target
                .put_row(last.to_row_again())
                .await
                .map_err(MoveError::Target)?;
        }
        Ok(Copied { last, checkpoint, term })
    }

    async fn catch_up(&self, mut has: Copied, copied: &impl Fn(u64)) -> Result<Copied, MoveError> {
        let (mut shortest, mut slow_rounds) = (Duration::MAX, 0);
        while slow_rounds < SLOW_ROUNDS_MAX {
            let begun = Instant::now();
            entries::copy(self, &mut has.last, copied).await?;
            for header in self.source.agreed().await.map_err(MoveError::Source)? {
                if Some(header.index) > has.checkpoint && header.index <= has.last.index {
                    checkpoint::copy(self, has.checkpoint, header.index, copied).await?;
                    has.checkpoint = Some(header.index);
                }
            }
            let took = begun.elapsed();
            if took <= ROUND || (shortest..=ROUND_MAX).contains(&took) {
                return Ok(has);
            }
            slow_rounds = if took < shortest { 0 } else { slow_rounds + 1 };
            shortest = shortest.min(took);
        }
        Err(MoveError::Outrun)
    }

    /// Closes the source, copies the rest, and opens the target. Returns the last entry of the source. The guest is paused meanwhile.
    ///
    /// # Errors
    /// See [`MoveError`]. The machine goes on in the source, except after [`MoveError::Paused`].
    pub async fn switch(&self, mut has: Copied) -> Result<Entry, MoveError> {
        let paused = |error| MoveError::Paused(Box::new(error));
        let (before, _) = self.source.watch().await.map_err(MoveError::Source)?;
        let term = take(self.source, before.term, self.keys.me(), Lease::RECOVERING).await;
        let term = term.map_err(|error| paused(MoveError::Source(error)))?;
        let term = term.ok_or(MoveError::Contended)?;
        if let Err(error) = self.complete(&mut has, term, is_closed(before)).await {
            let is_open = !is_closed(before) && matches!(take(self.source, term, before.holder, 0).await, Ok(Some(_)));
            return Err(if is_open { error } else { paused(error) });
        }
        // The former sequencer finds its own name there, and takes over at once.
        match take(self.target, term.max(has.term), before.holder, 0).await {
            Ok(Some(_)) => Ok(has.last),
            Ok(None) => Err(paused(MoveError::Contended)),
            Err(error) => Err(paused(MoveError::Target(error))),
        }
    }

    /// Fences the source in `term`, and gives the target all that it lacks.
    async fn complete(&self, has: &mut Copied, term: Term, was_closed: bool) -> Result<(), MoveError> {
        let begun = Instant::now();
        loop {
            entries::copy(self, &mut has.last, &drop).await?;
            let last = &has.last;
            if was_closed && last.id != self.barrier_id(last.term) && last.id >> 64 == self.barrier_id(last.term) >> 64
            {
                return Err(MoveError::Closed);
            }
            if last.term >= term || begun.elapsed() > BARRIER_WITHIN {
                return Err(MoveError::Contended);
            }
            let grant = Grant { ticks: 0, ..last.grant };
            let mut barrier = Entry::by(self.keys.me(), last, (term, self.barrier_id(term)), Vec::new(), grant);
            self.keys.sign_entry(&mut barrier, Vec::new());
            if self.source.barrier(barrier.to_row()).await.map_err(MoveError::Source)? == Appended::Committed {
                break;
            }
        }
        let count_starts = |node| async move {
            let starts = self.source.incarnate(NodeId(node)).await.map_err(MoveError::Source)?;
            let raised = self.target.raise_incarnation(NodeId(node), starts).await;
            raised.map_err(MoveError::Target)
        };
        let starts = try_join_all((0..self.nodes).map(count_starts));
        tokio::try_join!(entries::copy(self, &mut has.last, &drop), starts)?;
        if self.target.watch().await.map_err(MoveError::Target)?.0.term != has.term {
            return Err(MoveError::Contended);
        }
        self.target.raise_term(term).await.map_err(MoveError::Target)
    }

    /// Its upper half says that it ends a move, and its lower half where to.
    fn barrier_id(&self, term: Term) -> u128 {
        let half = |bytes: &[u8]| {
            let hash = blake3::derive_key("quorate 1 barrier of a move", &[&term.0.to_le_bytes(), bytes].concat());
            u128::from(u64::from_le_bytes(*hash.first_chunk().expect("it has 32 bytes")))
        };
        half(&[]) << 64 | half(&self.target_id)
    }
}
