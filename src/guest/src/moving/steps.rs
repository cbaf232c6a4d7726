//! Carries the steps of a move out on the two stores.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use quorate_membership::moving::{Last, Seen, Side, Stores};
use quorate_protocol::log::{Appended, Entry, Head, Index, Lease, Log, LogError, NodeId, Term};
use quorate_protocol::replica::Start;
use quorate_store::{AnyLog, Restore, Store};

use super::{Copied, MoveError, Mover, checkpoint, entries};
use crate::recovery::take_in;

/// The source is closed after a round of copying that is this short.
const ROUND: Duration = Duration::from_millis(100);
/// Or after one that is this short, if rounds get no shorter: the stores are far away.
const ROUND_MAX: Duration = Duration::from_secs(2);
/// So many longer rounds that gain nothing show that the target is too slow.
const SLOW_ROUNDS_MAX: u32 = 5;
/// A sequencer that has lost its lease has stopped by then.
const BARRIER_WITHIN: Duration = Duration::from_secs(30);

pub(super) fn seen((lease, head): (Lease, Head)) -> Seen {
    Seen {
        term: lease.term.0,
        is_closed: lease.incarnation == Lease::RECOVERING,
        last_term: (head.index > Index(0)).then_some(head.term.0),
    }
}

pub(super) struct Steps<'a, F> {
    mover: &'a Mover<'a>,
    /// It is told of bytes on their way.
    copied: &'a F,
    pub has: Copied,
    /// Of the source's lease. The former sequencer finds its own name in the store that opens, and takes over at once.
    holder: NodeId,
    begun: Instant,
}

impl<'a, F: Fn(u64)> Steps<'a, F> {
    pub(super) fn new(mover: &'a Mover<'a>, copied: &'a F) -> Steps<'a, F> {
        Steps {
            has: Copied {
                last: Start::at(mover.genesis),
                checkpoint: None,
                term: Term(0),
            },
            holder: mover.keys.me(),
            begun: Instant::now(),
            mover,
            copied,
        }
    }

    fn store(&self, side: Side) -> (&'a AnyLog, fn(LogError) -> MoveError) {
        match side {
            Side::Source => (self.mover.source, MoveError::Source),
            Side::Target => (self.mover.target, MoveError::Target),
        }
    }

    pub(super) async fn catch_up(&mut self) -> Result<(), MoveError> {
        let (mut shortest, mut slow_rounds, has) = (Duration::MAX, 0, &mut self.has);
        while slow_rounds < SLOW_ROUNDS_MAX {
            let begun = Instant::now();
            entries::copy(self.mover, &mut has.last, self.copied).await?;
            for header in self.mover.source.agreed().await.map_err(MoveError::Source)? {
                if Some(header.index) > has.checkpoint && header.index <= has.last.end.index {
                    checkpoint::copy(self.mover, has.checkpoint, header.index, self.copied).await?;
                    has.checkpoint = Some(header.index);
                }
            }
            let took = begun.elapsed();
            if took <= ROUND || (shortest..=ROUND_MAX).contains(&took) {
                return Ok(());
            }
            slow_rounds = if took < shortest { 0 } else { slow_rounds + 1 };
            shortest = shortest.min(took);
        }
        Err(MoveError::Outrun)
    }
}

/// Its upper half says that it ends a move, and its lower half where to.
pub(super) fn barrier_id(term: Term, target_id: &[u8; 32]) -> u128 {
    let half = |bytes: &[u8]| {
        let hash = blake3::derive_key("quorate 1 barrier of a move", &[&term.0.to_le_bytes(), bytes].concat());
        u128::from(u64::from_le_bytes(*hash.first_chunk().expect("it has 32 bytes")))
    };
    half(&[]) << 64 | half(target_id)
}

impl<F: Fn(u64)> Stores for Steps<'_, F> {
    type Error = MoveError;

    async fn watch(&mut self, side: Side) -> Result<Seen, MoveError> {
        let (log, blame) = self.store(side);
        let (lease, head) = log.watch().await.map_err(blame)?;
        if side == Side::Source && lease.incarnation != Lease::RECOVERING {
            self.holder = lease.holder;
        }
        Ok(seen((lease, head)))
    }

    async fn close(&mut self, side: Side, term: u64) -> Result<Option<u64>, MoveError> {
        let (log, blame) = self.store(side);
        let taken = take_in(log, Term(term), self.mover.keys.me(), Lease::RECOVERING).await;
        Ok(taken.map_err(blame)?.map(|term| term.0))
    }

    async fn open(&mut self, side: Side, term: u64) -> Result<bool, MoveError> {
        let (log, blame) = self.store(side);
        Ok(take_in(log, Term(term), self.holder, 0).await.map_err(blame)?.is_some())
    }

    /// Contents that the target has already are not written again.
    async fn fill(&mut self, claim: u64) -> Result<(), MoveError> {
        let Mover { source, target, .. } = *self.mover;
        target.clear_in(Term(claim)).await.map_err(MoveError::Target)?;
        if self.watch(Side::Target).await?.term != claim {
            return Err(MoveError::Contended);
        }
        let newest = source.agreed().await.map_err(MoveError::Source)?.pop();
        self.has.checkpoint = newest.map(|header| header.index);
        self.has.last = (entries::start(self.mover, self.has.checkpoint).await?).ok_or(MoveError::Outrun)?;
        if let Some(index) = self.has.checkpoint {
            checkpoint::copy(self.mover, None, index, self.copied).await?;
            target
                .put_row(self.has.last.end.to_row_again())
                .await
                .map_err(MoveError::Target)?;
        }
        self.catch_up().await
    }

    async fn resume(&mut self) -> Result<bool, MoveError> {
        let Mover { source, target, .. } = *self.mover;
        // A log is cleared from its checkpoints and its oldest entries on.
        let newest = target.agreed().await.map_err(MoveError::Target)?.pop();
        let checkpoint = newest.map(|header| header.index);
        let first = checkpoint.unwrap_or(Index(1));
        let (rows, head) = tokio::try_join!(target.tail(first, 1), target.head()).map_err(MoveError::Target)?;
        let is_whole = rows.first().is_some_and(|row| row.index == first);
        let Some(mut last) = entries::start(self.mover, checkpoint).await?.filter(|_| is_whole) else {
            return Ok(false);
        };
        match entries::skip(source, &mut last, head.index).await {
            Ok(()) if last.end.id == head.id => self.has.last = last,
            Ok(()) | Err(MoveError::Outrun) => return Ok(false),
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    async fn copy_entries(&mut self) -> Result<Last, MoveError> {
        entries::copy(self.mover, &mut self.has.last, self.copied).await?;
        let last = &self.has.last.end;
        let own = barrier_id(last.term, &self.mover.target_id);
        Ok(Last {
            term: last.term.0,
            leads_elsewhere: last.id != own && last.id >> 64 == own >> 64,
        })
    }

    async fn fence(&mut self, term: u64) -> Result<bool, MoveError> {
        if self.begun.elapsed() > BARRIER_WITHIN {
            return Err(MoveError::Contended);
        }
        let (keys, last, term) = (self.mover.keys, &self.has.last.end, Term(term));
        let grant = self.has.last.roll.barrier_grant(last);
        let mut barrier = Entry::by(
            keys.me(),
            last,
            (term, barrier_id(term, &self.mover.target_id)),
            Vec::new(),
            grant,
        );
        keys.sign_entry(&mut barrier, Vec::new());
        Ok(self
            .mover
            .source
            .barrier(barrier.to_row())
            .await
            .map_err(MoveError::Source)?
            == Appended::Committed)
    }

    async fn copy_rest(&mut self) -> Result<(), MoveError> {
        let Mover {
            source, target, nodes, ..
        } = *self.mover;
        let count_starts = |node| async move {
            let starts = source.incarnate(NodeId(node)).await.map_err(MoveError::Source)?;
            let raised = target.raise_incarnation(NodeId(node), starts).await;
            raised.map_err(MoveError::Target)
        };
        let starts = try_join_all((0..nodes).map(count_starts));
        tokio::try_join!(entries::copy(self.mover, &mut self.has.last, self.copied), starts).map(drop)
    }

    async fn raise(&mut self, term: u64) -> Result<(), MoveError> {
        self.mover
            .target
            .raise_term(Term(term))
            .await
            .map_err(MoveError::Target)
    }
}
