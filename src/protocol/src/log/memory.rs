//! A log in this process' memory: for tests and simulation. Clones share the log.
//!
//! It behaves like a database. It can also imitate a short delay that databases may have: a row that is committed but not
//! yet visible to a reader ([`MemoryLog::conceal`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::rows::{before_hole, check_size, no_genesis};
use super::{Appended, Head, Index, Lease, Log, LogError, NewRow, NodeId, Row, Term};

/// The log. Cheap to clone; all clones are the same log.
#[derive(Debug, Clone, Default)]
pub struct MemoryLog {
    shared: Arc<Mutex<Tables>>,
}

#[derive(Debug, Default)]
struct Tables {
    rows: BTreeMap<Index, Row>,
    /// Of rows that were appended ahead: the position of their base.
    bases: BTreeMap<Index, Index>,
    /// Rows that exist but that readers do not see yet.
    concealed: BTreeSet<Index>,
    lease: Lease,
    incarnations: BTreeMap<NodeId, u64>,
}

impl MemoryLog {
    /// From now on readers do not see the row at `index`, whether it exists already or not.
    pub fn conceal(&self, index: Index) {
        self.tables().concealed.insert(index);
    }

    /// Undo [`MemoryLog::conceal`].
    pub fn reveal(&self, index: Index) {
        self.tables().concealed.remove(&index);
    }

    /// Rows from `from` on, at most `limit`, as they are, holes included: for looking for damage.
    #[must_use]
    pub fn range(&self, from: Index, limit: u32) -> Vec<Row> {
        self.tables().visible(from, limit)
    }

    /// Put a row into the log unchecked, over any that is there: to damage a log in a test.
    pub fn overwrite(&self, row: Row) {
        self.tables().rows.insert(row.index, row);
    }

    /// The row at `index`, if it is in the log, whether readers see it or not.
    #[must_use]
    pub fn committed(&self, index: Index) -> Option<Row> {
        let tables = self.tables();
        tables.counts(index).then(|| tables.rows[&index].clone())
    }

    /// Loses the entries from `from` on. The lease becomes `lease`.
    pub fn take_back(&self, from: Index, lease: Lease) {
        let mut tables = self.tables();
        tables.rows.split_off(&from);
        tables.bases.split_off(&from);
        tables.lease = lease;
    }

    /// Removes at most `rows` entries from `from` on and before `oldest`. Returns the last one that it removed.
    #[must_use]
    pub fn remove(&self, from: Index, oldest: Index, rows: usize) -> Option<Index> {
        let mut tables = self.tables();
        let page = tables.rows.range(from..oldest.max(from));
        let page: Vec<Index> = page.map(|(index, _)| *index).take(rows).collect();
        for index in &page {
            tables.rows.remove(index);
            tables.bases.remove(index);
        }
        page.last().copied()
    }

    /// Adds `row` unchecked, unless its position is taken.
    pub fn put_row(&self, row: Row) {
        self.tables().rows.entry(row.index).or_insert(row);
    }

    /// Sets the term of the lease to at least `term`.
    pub fn raise_term(&self, term: Term) {
        let lease = &mut self.tables().lease;
        lease.term = lease.term.max(term);
    }

    /// Sets the count of the starts of `node` to at least `incarnation`.
    pub fn raise_incarnation(&self, node: NodeId, incarnation: u64) {
        let mut tables = self.tables();
        let counted = tables.incarnations.entry(node).or_default();
        *counted = incarnation.max(*counted);
    }

    /// The lease, also if the log is empty.
    #[must_use]
    pub fn lease(&self) -> Lease {
        self.tables().lease
    }

    /// The number of rows.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.tables().rows.len()
    }

    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.shared.lock().expect("no method panics while it holds the tables")
    }
}

impl Tables {
    fn visible(&self, from: Index, limit: u32) -> Vec<Row> {
        let end = self.head().map_or(Index(0), |head| head.index);
        let rows = self.rows.range(from..).map(|(_, row)| row);
        let rows = rows
            .take_while(|row| row.index <= end)
            .filter(|row| self.shows(row.index));
        rows.take(limit as usize).cloned().collect()
    }

    /// Whether readers see this position. Who sees a row sees its base, because the append has read it.
    fn shows(&self, index: Index) -> bool {
        !self.concealed.contains(&index) && !self.concealed.contains(&self.base(index))
    }

    /// The newest row that was known to be in the log when the one at `index` was stored; that one itself if it was not ahead.
    fn base(&self, index: Index) -> Index {
        self.bases.get(&index).copied().unwrap_or(index)
    }

    /// The last of `rows` before a hole, or before a row of an older term.
    fn end_of<'a>(rows: impl Iterator<Item = &'a Row>) -> Option<&'a Row> {
        let mut rows = rows.peekable();
        let mut end = rows.next()?;
        while let Some(next) = rows.next_if(|next| next.index == end.index.next() && next.term >= end.term) {
            end = next;
        }
        Some(end)
    }

    /// Whether the row at `index` exists, and is not void.
    fn counts(&self, index: Index) -> bool {
        let Some(last) = self.rows.keys().next_back() else {
            return false;
        };
        let end = Tables::end_of(self.rows.range(self.base(*last)..).map(|(_, row)| row));
        self.rows.contains_key(&index) && end.is_some_and(|end| index <= end.index)
    }

    fn head(&self) -> Result<Head, LogError> {
        let last = self.rows.keys().rev().find(|index| self.shows(**index));
        let rows = self.rows.range(last.map_or(Index(0), |last| self.base(*last))..);
        let rows = rows
            .map(|(_, row)| row)
            .filter(|row| !self.concealed.contains(&row.index));
        let end = Tables::end_of(rows).ok_or_else(no_genesis)?;
        Ok(Head {
            index: end.index,
            term: end.term,
            id: end.id,
        })
    }

    /// Like the databases' INSERT ... SELECT from the base, whose term must pass.
    fn insert(&mut self, row: NewRow, ahead: u8, may_follow: impl Fn(Term) -> bool) -> Appended {
        let base = row.index.0.checked_sub(1 + u64::from(ahead)).map(Index);
        let base = base.filter(|base| self.counts(*base)).map(|base| &self.rows[&base]);
        let Some(&Row { index: base, term, .. }) = base.filter(|base| may_follow(base.term)) else {
            return Appended::Fenced;
        };
        match self.rows.get(&row.index) {
            Some(present) if present.id == row.id => Appended::Committed,
            Some(present) if present.term >= term => Appended::Taken,
            _ => {
                match ahead {
                    0 => self.bases.remove(&row.index),
                    _ => self.bases.insert(row.index, base),
                };
                self.rows.insert(row.index, row);
                Appended::Committed
            }
        }
    }
}

impl Log for MemoryLog {
    async fn genesis(&self, row: NewRow) -> Result<Row, LogError> {
        Ok(self.tables().rows.entry(Index(0)).or_insert(row).clone())
    }

    async fn tail(&self, from: Index, limit: u32) -> Result<Vec<Row>, LogError> {
        Ok(before_hole(from, self.range(from, limit)))
    }

    async fn head(&self) -> Result<Head, LogError> {
        self.tables().head()
    }

    async fn watch(&self) -> Result<(Lease, Head), LogError> {
        let tables = self.tables();
        Ok((tables.lease, tables.head()?))
    }

    async fn take(&self, seen: Lease, holder: NodeId, incarnation: u64, _: Duration) -> Result<Option<Term>, LogError> {
        let lease = &mut self.tables().lease;
        let taken = Term(seen.term.0 + 1);
        if lease.term == seen.term && [lease.renewal, Lease::ANY_RENEWAL].contains(&seen.renewal) {
            *lease = Lease {
                term: taken,
                renewal: 0,
                holder,
                incarnation,
            };
        }
        let ours = (lease.term, lease.holder, lease.incarnation) == (taken, holder, incarnation);
        Ok(ours.then_some(taken))
    }

    async fn renew(&self, term: Term, holder: NodeId, _: Duration) -> Result<Option<u64>, LogError> {
        let lease = &mut self.tables().lease;
        if (lease.term, lease.holder) != (term, holder) {
            return Ok(None);
        }
        lease.renewal += 1;
        Ok(Some(lease.renewal))
    }

    async fn barrier(&self, row: NewRow) -> Result<Appended, LogError> {
        check_size(&row)?;
        let term = row.term;
        Ok(self.tables().insert(row, 0, |base| base < term))
    }

    async fn append(&self, row: NewRow) -> Result<Appended, LogError> {
        self.append_ahead(row, 0).await
    }

    async fn append_ahead(&self, row: NewRow, ahead: u8) -> Result<Appended, LogError> {
        check_size(&row)?;
        let term = row.term;
        Ok(self.tables().insert(row, ahead, |base| base == term))
    }

    fn keep_sessions(&self, wanted: u8) -> u8 {
        wanted.max(1)
    }

    async fn incarnate(&self, node: NodeId) -> Result<u64, LogError> {
        let mut tables = self.tables();
        let incarnation = tables.incarnations.entry(node).or_insert(0);
        *incarnation += 1;
        Ok(*incarnation)
    }
}
