//! Appends to the log in etcd, and puts a machine's past back.
//!
//! One transaction checks the term of the row's base, checks that the position is free, and writes the row. A long entry goes ahead of
//! it, as a payload or else in pieces: etcd keeps its last 5,000 requests in memory.

use std::collections::BTreeSet;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::try_join_all;
use quorate_protocol::log::{Appended, Head, Index, Lease, Log, LogError, NewRow, NodeId, Row, Term};

use super::Etcd;
use super::keys::{self, FULL, Keys, Marker, Meta};
use super::proto::Txn;
use super::reading::Extent;
use crate::Restore;

pub(crate) const PIECE_BYTES: usize = 32 << 10;
/// An attempt fails only if somebody else writes the same position, or the same attempt arrives twice.
const ATTEMPTS: usize = 8;

/// What this handle knows to be in the log. An append on such a base needs no read.
#[derive(Debug, Default)]
pub(super) struct Counted {
    end: Option<(Marker, Index, Term)>,
    /// Later rows of the same term that are stored.
    ahead: BTreeSet<Index>,
}

impl Counted {
    fn covers(&self, base: Index) -> Option<Marker> {
        self.end.filter(|(_, end, _)| base <= *end).map(|(marker, ..)| marker)
    }

    /// The row at `index` is stored, and the one at `base` is in the log.
    fn note(&mut self, marker: Marker, base: Index, index: Index, term: Term) {
        let known = self.end.filter(|end| (end.0, end.2) == (marker, term));
        if known.is_none() {
            self.ahead.clear();
        }
        let mut end = known.map_or(base, |(_, end, _)| end.max(base));
        self.ahead.insert(index);
        while self.ahead.contains(&end.next()) {
            end = end.next();
        }
        self.ahead.retain(|index| *index > end);
        self.end = Some((marker, end, term));
    }
}

/// The pieces of `row`, and its meta as a row that builds on `base`.
fn cut(row: &Row, base: Index) -> (Meta, Vec<&[u8]>) {
    let pieces: Vec<&[u8]> = row.entry.chunks(PIECE_BYTES).collect();
    let meta = Meta {
        term: row.term.0.to_be_bytes(),
        index: row.index,
        id: row.id,
        base,
        pieces: pieces.len(),
        payload: None,
    };
    (meta, pieces)
}

/// Adds to `txn` a row that needs no predecessor, with all its pieces.
pub(crate) fn put_whole(txn: Txn, keys: &Keys, row: &Row) -> Txn {
    let (meta, pieces) = cut(row, row.index);
    let put = |txn: Txn, (number, piece): (usize, &[u8])| txn.put(&keys.piece(&meta, number), piece);
    let txn = pieces.into_iter().enumerate().fold(txn, put);
    txn.put(&keys.row(row.index), meta.encode())
}

/// Adds to `txn` the removal of the entries from 1 on and before `end`.
pub(crate) fn remove_before(txn: Txn, keys: &Keys, end: Index) -> Txn {
    let txn = txn.delete(&keys.row(Index(end.0.saturating_sub(1))), &keys.row(Index(0)));
    txn.delete(&keys.pieces(Index(1)), &keys.pieces(end))
}

impl Etcd {
    fn counted(&self) -> MutexGuard<'_, Counted> {
        self.counted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn insert(&self, row: NewRow, ahead: u8, is_barrier: bool) -> Result<Appended, LogError> {
        crate::check_size(&row)?;
        let Some(base) = row.index.0.checked_sub(1 + u64::from(ahead)).map(Index) else {
            return Ok(Appended::Fenced);
        };
        let (meta, pieces) = cut(&row, if ahead == 0 { row.index } else { base });
        let mut known = self.counted().covers(base);
        for attempt in 0..ATTEMPTS {
            let guess = is_barrier && attempt == 0;
            let (marker, revision) = match known.take() {
                Some(marker) => (marker, 0),
                None => match self.look(&row, base, is_barrier, guess).await? {
                    (marker, Ok(revision)) => (marker, revision),
                    (_, Err(_)) if guess => continue,
                    (_, Err(appended)) => return Ok(appended),
                },
            };
            let guarded = || self.unless_cleared(marker).if_revision(FULL, 0);
            let mut txn = guarded().if_revision(&self.keys.row(row.index), revision);
            let durable = self.payloads.send(&self.client, marker, &row).await;
            let meta = Meta {
                payload: durable.as_ref().map(|it| it.name),
                ..meta
            };
            if let Some(durable) = &durable {
                txn = durable.guard(txn);
            } else if let Some((last, early)) = pieces.split_last() {
                let key = |number| self.keys.piece(&meta, number);
                let puts = early
                    .iter()
                    .enumerate()
                    .map(|(at, piece)| guarded().put(&key(at), piece));
                try_join_all(puts.collect::<Vec<Txn>>().iter().map(|put| self.run(put))).await?;
                txn = (0..early.len()).fold(txn, |txn, at| txn.if_exists(&key(at)));
                txn = txn.put(&key(early.len()), last);
            }
            // A meta is its term and more, so it is above that term and below the next.
            let (of_base, next) = (self.keys.row(base), row.term.0.saturating_add(1).to_be_bytes());
            txn = match is_barrier {
                true => txn.if_below(&of_base, &meta.term),
                false => txn.if_above(&of_base, &meta.term).if_below(&of_base, &next),
            };
            if base == Index(0) {
                txn = txn.if_equal(&self.keys.floor(), &1_u64.to_be_bytes());
            }
            if self
                .run(&txn.put(&self.keys.row(row.index), meta.encode()))
                .await?
                .succeeded
            {
                self.counted().note(marker, base, row.index, row.term);
                return Ok(Appended::Committed);
            }
            self.payloads.forget_plan();
        }
        Err(LogError::Unavailable("others keep writing the same entry".to_owned()))
    }

    /// Decides an append without writing; or returns the revision of what `row` may replace, which is 0 for nothing.
    async fn look(
        &self,
        row: &Row,
        base: Index,
        is_barrier: bool,
        guess: bool,
    ) -> Result<(Marker, Result<u64, Appended>), LogError> {
        let reads = |txn| {
            let txn = Extent::reads(txn, &self.keys).get(&self.keys.row(base));
            txn.get(&self.keys.row(row.index)).get(FULL)
        };
        let (marker, mut found) = self.read_or_guess(guess, reads).await?;
        let extent = Extent::of(marker, &mut found)?;
        let is_in_log = extent.head.is_some_and(|head| base <= head.index) && row.index >= extent.floor;
        let of_base = found
            .one()
            .filter(|_| is_in_log)
            .as_ref()
            .map(Meta::decode)
            .transpose()?;
        let may_follow = |term: &Term| {
            if is_barrier {
                *term < row.term
            } else {
                *term == row.term
            }
        };
        let Some(term) = of_base.map(|meta| meta.head().term).filter(may_follow) else {
            return Ok((marker, Err(Appended::Fenced)));
        };
        let present = found.one();
        let decided = match present.as_ref().map(Meta::decode).transpose()? {
            Some(meta) if meta.id == row.id => Err(Appended::Committed),
            Some(meta) if meta.head().term >= term => Err(Appended::Taken),
            _ if found.one().is_some() => {
                let why = "the store is full, because most archives do not keep up; `quorate check` says which";
                return Err(LogError::Unavailable(why.to_owned()));
            }
            _ => Ok(present.map_or(0, |pair| pair.revision)),
        };
        Ok((marker, decided))
    }

    /// Makes the archives drop the log and the checkpoints; also the contents, unless it `keeps_contents`. Nothing happens if the lease has
    /// a later `term`.
    async fn clear_with(&self, keeps_contents: bool, term: Option<Term>) -> Result<(), LogError> {
        let key = self.keys.named("lease");
        let ((before, mut found), mut marker) = (self.read(|txn| txn.get(&key)).await?, Marker::new()?);
        let (lease, mut txn) = (found.one(), self.unless_cleared(before));
        if let Some(term) = term {
            if super::lease::of(lease.as_ref())?.term > term {
                return Ok(());
            }
            txn = txn.if_revision(&key, lease.map_or(0, |pair| pair.revision));
        }
        if keeps_contents {
            marker.contents = before.contents;
        }
        let txn = remove_before(txn, &self.keys, Index(u64::MAX));
        let txn = txn.delete(&self.keys.state(), "");
        let txn = txn.delete_all(&self.keys.named("checkpoint/agreed/"));
        self.run(&super::create(txn, &self.keys, marker)).await.map(drop)
    }
}

impl Log for Etcd {
    async fn genesis(&self, row: NewRow) -> Result<Row, LogError> {
        let new = Txn::default().if_exists(&self.keys.marker);
        let new = new.if_revision(&self.keys.row(Index(0)), 0);
        self.run(&put_whole(new, &self.keys, &row)).await?;
        self.tail(Index(0), 1).await?.pop().ok_or_else(crate::no_genesis)
    }

    async fn tail(&self, from: Index, limit: u32) -> Result<Vec<Row>, LogError> {
        self.rows(from, limit, false).await
    }

    async fn head(&self) -> Result<Head, LogError> {
        self.extent().await?.head.ok_or_else(crate::no_genesis)
    }

    async fn watch(&self) -> Result<(Lease, Head), LogError> {
        let reads = |txn| Extent::reads(txn, &self.keys).get(&self.keys.named("lease"));
        let (marker, mut found) = self.read(reads).await?;
        let head = Extent::of(marker, &mut found)?.head.ok_or_else(crate::no_genesis)?;
        Ok((super::lease::of(found.one().as_ref())?, head))
    }

    async fn take(&self, seen: Lease, holder: NodeId, incarnation: u64, _: Duration) -> Result<Option<Term>, LogError> {
        let taken = Lease {
            term: Term(seen.term.0 + 1),
            renewal: 0,
            holder,
            incarnation,
        };
        let is_seen =
            |lease: Lease| lease.term == seen.term && [lease.renewal, Lease::ANY_RENEWAL].contains(&seen.renewal);
        let now = self.change_lease(|lease| is_seen(lease).then_some(taken)).await?;
        Ok((Lease { renewal: 0, ..now } == taken).then_some(taken.term))
    }

    async fn renew(&self, term: Term, holder: NodeId, _: Duration) -> Result<Option<u64>, LogError> {
        let is_ours = |lease: &Lease| (lease.term, lease.holder) == (term, holder);
        let renewed = |lease: Lease| {
            let renewal = lease.renewal + 1;
            Some(Lease { renewal, ..lease }).filter(is_ours)
        };
        let now = self.change_lease(renewed).await?;
        Ok(is_ours(&now).then_some(now.renewal))
    }

    async fn barrier(&self, row: NewRow) -> Result<Appended, LogError> {
        self.insert(row, 0, true).await
    }

    async fn append(&self, row: NewRow) -> Result<Appended, LogError> {
        self.insert(row, 0, false).await
    }

    async fn append_ahead(&self, row: NewRow, ahead: u8) -> Result<Appended, LogError> {
        self.insert(row, ahead, false).await
    }

    fn keep_sessions(&self, wanted: u8) -> u8 {
        wanted.max(1) // they are streams of one connection
    }

    fn stub_for(&self, host: &str, id: u128) -> Option<Vec<u8>> {
        Some(self.payloads.sent_to(self.client.url().position(host)?, id)?.stub())
    }

    async fn incarnate(&self, node: NodeId) -> Result<u64, LogError> {
        let count = |starts: &mut u64, txn| {
            *starts += 1;
            (*starts, Some(txn))
        };
        self.update(&self.keys.of_node("node", node), count).await
    }
}

impl Restore for Etcd {
    async fn raise_term(&self, term: Term) -> Result<(), LogError> {
        let raised = |lease: Lease| (lease.term < term).then_some(Lease { term, ..lease });
        self.change_lease(raised).await.map(drop)
    }

    async fn raise_incarnation(&self, node: NodeId, incarnation: u64) -> Result<(), LogError> {
        let raise = |starts: &mut u64, txn| {
            (
                (),
                (std::mem::replace(starts, incarnation) < incarnation).then_some(txn),
            )
        };
        self.update(&self.keys.of_node("node", node), raise).await
    }

    async fn clear(&self) -> Result<(), LogError> {
        self.clear_with(true, None).await
    }

    async fn clear_in(&self, term: Term) -> Result<(), LogError> {
        self.clear_with(true, Some(term)).await
    }

    async fn clear_contents(&self) -> Result<(), LogError> {
        self.clear_with(false, None).await
    }

    async fn clear_contents_in(&self, term: Term) -> Result<(), LogError> {
        self.clear_with(false, Some(term)).await
    }

    async fn put_row(&self, row: Row) -> Result<(), LogError> {
        let (marker, mut found) = self.read(|txn| txn.get(&self.keys.floor())).await?;
        let first = keys::number(found.one()).max(row.index.0).to_be_bytes();
        let new = self.unless_cleared(marker).if_revision(&self.keys.row(row.index), 0);
        let new = new.put(&self.keys.floor(), first).put(&self.keys.oldest(), first);
        self.run(&put_whole(new, &self.keys, &row)).await.map(drop)
    }
}
