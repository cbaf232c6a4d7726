//! Reads the log: its end from etcd, and what was trimmed there from the archives.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use quorate_protocol::log::{APPENDS_MAX, Head, Index, LogError, Row, TAIL_BYTES_MAX};

use super::Etcd;
use super::keys::{self, Keys, Marker, Meta};
use super::proto::{Outcome, Pair, Txn};
use crate::payloads::Name;

/// Rows and pieces in one read: at most 8 MiB.
const ROWS_AT_ONCE: u64 = 256;
const PIECES_AT_ONCE: u64 = 256;
/// Payloads in one read.
const PAYLOAD_BYTES_AT_ONCE: usize = 8 << 20;
/// How long this host's own member may take, before the leader is asked.
const LOCAL_WITHIN: Duration = Duration::from_secs(1);

/// Which entries a machine has, and where.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Extent {
    pub marker: Marker,
    /// Entries before this one are not kept, except the first.
    pub oldest: Index,
    /// Entries before this one are only in the archives, except the first.
    pub floor: Index,
    /// `None`: the log is empty.
    pub head: Option<Head>,
}

impl Extent {
    pub(super) fn reads(txn: Txn, keys: &Keys) -> Txn {
        let txn = txn.get(&keys.oldest()).get(&keys.floor());
        txn.get_all(&keys.named("row/"), u64::from(APPENDS_MAX) + 1)
    }

    pub(super) fn of(marker: Marker, found: &mut Outcome) -> Result<Extent, LogError> {
        let (oldest, floor) = (Index(keys::number(found.one())), Index(keys::number(found.one())));
        let newest = metas(&found.all())?;
        // From the base of the last row, the log goes on up to a hole, or to a row of an older term.
        let base = newest.last().map(|last| last.base);
        let mut rows = newest.iter().map(Meta::head).filter(|row| Some(row.index) >= base);
        let mut head = rows.next();
        for row in rows {
            match head {
                Some(end) if row.index == end.index.next() && row.term >= end.term => head = Some(row),
                _ => break,
            }
        }
        Ok(Extent {
            marker,
            oldest,
            floor,
            head,
        })
    }
}

/// Ascending.
fn metas(pairs: &[Pair]) -> Result<Vec<Meta>, LogError> {
    pairs.iter().rev().map(Meta::decode).collect()
}

impl Etcd {
    pub(crate) async fn extent(&self) -> Result<Extent, LogError> {
        let (marker, mut found) = self.read(|txn| Extent::reads(txn, &self.keys)).await?;
        Extent::of(marker, &mut found)
    }

    /// Rows from `from` on, at most `limit`, with the hole where old ones were removed.
    ///
    /// # Errors
    /// See [`LogError`].
    pub async fn range(&self, from: Index, limit: u32) -> Result<Vec<Row>, LogError> {
        self.rows(from, limit, true).await
    }

    /// Readers take a short answer for the end of the log, so this reads on until one of the limits is reached.
    pub(super) async fn rows(&self, mut from: Index, limit: u32, skips_hole: bool) -> Result<Vec<Row>, LogError> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while rows.len() < limit as usize && bytes < TAIL_BYTES_MAX {
            let (extent, page) = self.page(from, u64::from(limit) - rows.len() as u64, None).await?;
            let page = self.with_payloads(page).await?;
            from = match page.last() {
                Some(last) => last.index.next(),
                None if skips_hole && from < extent.oldest => extent.oldest,
                None => break,
            };
            bytes += page.iter().map(|row| row.entry.len()).sum::<usize>();
            rows.extend(page);
            if extent.head.is_none_or(|head| from > head.index) {
                break;
            }
        }
        Ok(rows)
    }

    /// The first of `rows`, each with its entry in the place of a stub.
    async fn with_payloads(&self, rows: Vec<Row>) -> Result<Vec<Row>, LogError> {
        let mut bytes = 0;
        let fits = |row: &Row| {
            let more = Name::in_stub(&row.entry).map_or(0, |name| name.bytes);
            let before = bytes;
            bytes = more.saturating_add(before);
            before < PAYLOAD_BYTES_AT_ONCE
        };
        let whole = async |mut row: Row| {
            if let Some(name) = Name::in_stub(&row.entry) {
                row.entry = self.fetch(name).await?.into();
            }
            Ok(row)
        };
        try_join_all(rows.into_iter().take_while(fits).map(whole)).await
    }

    /// Some rows from `from` on, without a hole; none only if the log does not have that one. They may have stubs. With `local`,
    /// that member is asked first, and the newest rows may be missing.
    pub(crate) async fn page(
        &self,
        from: Index,
        limit: u64,
        local: Option<usize>,
    ) -> Result<(Extent, Vec<Row>), LogError> {
        let limit = if from == Index(0) { 1 } else { limit.min(ROWS_AT_ONCE) };
        let end = Index(from.0.saturating_add(limit));
        let reads = |txn| {
            let (newest, oldest) = (self.keys.row(Index(end.0 - 1)), self.keys.row(from) + "/");
            let txn = Extent::reads(txn, &self.keys).range(&newest, &oldest, 0);
            txn.range(&self.keys.pieces(from), &self.keys.pieces(end), PIECES_AT_ONCE)
        };
        let mut near = None;
        if let Some(member) = local {
            let txn = reads(Txn::local(true).get(&self.keys.marker));
            let found = tokio::time::timeout(LOCAL_WITHIN, self.client.txn_at(member, &txn)).await;
            near = found.ok().and_then(|found| self.marked(found.ok()?).ok());
        }
        let (marker, mut found) = match near {
            Some(found) => found,
            None => self.read(reads).await?,
        };
        let extent = Extent::of(marker, &mut found)?;
        // Entries that the store has given up still count for a member while etcd has them, and for a node that has no other way.
        let is_kept = from == Index(0) || from >= extent.oldest || local.is_some() && from >= extent.floor;
        if !is_kept && (local.is_some() || !self.reaches_back(marker, from).await?) {
            return Ok((extent, Vec::new()));
        }
        if from > Index(0) && from < extent.floor {
            let limit = u32::try_from(limit.min(extent.floor.0 - from.0)).expect("at most ROWS_AT_ONCE");
            return Ok((
                extent,
                self.archived_rows(marker, (from, limit), self.time_limit).await?,
            ));
        }
        let mut wanted = metas(&found.all())?;
        wanted.retain(|meta| extent.head.is_some_and(|head| meta.index <= head.index));
        let mut rows = self.joined(&wanted, found.all());
        if let (None, Some(first)) = (rows.first(), wanted.first()) {
            // Pieces of appends that were fenced have filled the answer.
            let own = |txn: Txn| txn.range(&self.keys.piece(first, 0), &self.keys.piece(first, first.pieces), 0);
            rows = self.joined(&[*first], self.read(own).await?.1.all());
            if rows.is_empty() {
                return Err(LogError::Unavailable(format!(
                    "etcd lacks a piece of entry {}",
                    first.index.0
                )));
            }
        }
        Ok((extent, crate::before_hole(from, rows)))
    }

    /// The rows of `wanted`, up to the first one of which a piece is missing.
    fn joined(&self, wanted: &[Meta], pieces: Vec<Pair>) -> Vec<Row> {
        let pieces: BTreeMap<String, _> = pieces.into_iter().map(|pair| (pair.key, pair.value)).collect();
        let whole = |meta: &Meta| {
            let own = (0..meta.pieces).map(|number| pieces.get(&self.keys.piece(meta, number)).map(|it| &it[..]));
            let entry = match meta.payload {
                Some(name) => name.stub(),
                None => own.collect::<Option<Vec<_>>>()?.concat(),
            };
            let Head { index, term, id } = meta.head();
            Some(Row { index, term, id, entry })
        };
        wanted.iter().map_while(whole).collect()
    }
}
