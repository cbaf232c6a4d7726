//! A database's **hollow** checkpoints: it has all of them but their blocks, which are in the nodes' copies.
//!
//! [`STUB`] precedes their descriptions. The next checkpoint with blocks brings all of them, so no row of `block` at or before a hollow
//! one is of use to a later one.

use std::time::Duration;

use quorate_protocol::log::{Index, LogError};
use tokio::time::{Instant, sleep};

use super::changes::CHANGES;
use super::checkpoint::CONFIRM_BASE;
use super::paging::{Forms, delete_page};
use super::{Params, Postgres, column, value};
use crate::checkpoints::Named;
use crate::copies::{Holders, Reach, STUB};
use crate::{ChangeKey, ChangedBlocks, Header, Page, ReadableState, Store, WHOLE};

/// Between two rounds of questions to the nodes.
const ASK_EVERY: Duration = Duration::from_millis(100);
const DROPPED_AT_ONCE: u32 = 1024;

const DIGEST: &str = "SELECT digest FROM checkpoint WHERE machine = $1::INT8 AND pos = $2::INT8 AND blocks = 0
    AND description >= $3::BYTEA AND description < $4::BYTEA";
const DROP_BLOCKS: Forms = delete_page!(
    "block",
    "pos, space, number",
    "WHERE machine = $1::INT8 AND (pos, space, number) > ($2::INT8, $3::INT8, $4::INT8) AND pos <= $5::INT8
    ORDER BY pos, space, number LIMIT $6::INT8"
);

impl Postgres {
    pub(crate) fn set_holders(&mut self, holders: Holders) {
        self.copies = Some(Reach::new(holders));
    }

    pub(super) fn copies(&self) -> Result<&Reach, LogError> {
        let why = "only the nodes have the blocks of this checkpoint (database_blocks = false): run the command on a node's host, with \
                   its settings";
        self.copies.as_ref().ok_or_else(|| LogError::Refused(why.to_owned()))
    }

    /// The checkpoint at `index`, if it is hollow.
    pub(super) async fn hollow(&self, index: Index) -> Result<Option<Named>, LogError> {
        let (at, mut end) = (column::put("position", index.0)?, STUB.to_vec());
        end[STUB.len() - 1] += 1;
        let rows = self.ask(DIGEST, &[&self.machine, &at, &STUB, &end]).await?;
        let named = |row| Ok((index, column::hash(value::<&[u8]>(row, 0)?)?));
        rows.first().map(named).transpose()
    }

    /// The nodes' `answer` about the hollow checkpoint at `index`. If they have failed because it has expired meanwhile, the answer is
    /// empty, as that of every store about a checkpoint that it has removed.
    pub(super) async fn unless_removed<T>(
        &self,
        index: Index,
        answer: Result<Vec<T>, LogError>,
    ) -> Result<Vec<T>, LogError> {
        match answer {
            Err(_) if self.header(index).await?.is_none() => Ok(Vec::new()),
            answer => answer,
        }
    }

    /// See [`AnyLog::confirm_copies`](crate::AnyLog::confirm_copies).
    pub(crate) async fn confirm_copies(
        &self,
        (header, readable): (&Header, &ReadableState),
        stored: Option<Index>,
    ) -> Result<bool, LogError> {
        let (index, named, begun) = (header.index, (header.index, header.digest), Instant::now());
        let stored = stored.map_or(Ok(-1), |stored| column::put("position", stored.0))?;
        self.change(CONFIRM_BASE, &[&self.machine, &stored]).await?;
        let base = u64::try_from(self.newest().await?).ok().map(Index);
        let hollow = Header {
            blocks: 0,
            ..header.clone()
        };
        if !self.begin_as(&hollow, base, true).await? {
            let there = self.header(index).await?;
            return Ok(there.is_some_and(|there| there.state >= WHOLE && there.digest == header.digest));
        }
        self.put_readable(index, readable.clone()).await?;
        loop {
            let lacking = self.copies()?.lacking(named, begun.elapsed()).await;
            match lacking {
                _ if self.hollow(index).await? != Some(named) => return Ok(false),
                None => return self.raise(index, WHOLE).await,
                Some(names) if begun.elapsed() >= self.time_limit => {
                    let why = format!("too few nodes have the checkpoint on their disks: it is missing on {names}");
                    return Err(LogError::Unavailable(why));
                }
                Some(_) => sleep(ASK_EVERY).await,
            }
        }
    }

    /// Removes a page of the blocks up to the `hollow` checkpoint, before which none is kept. It begins `after` a key, or else at the
    /// beginning. Returns its last key; `None`: nothing is left.
    pub(super) async fn drop_blocks(
        &self,
        after: ChangeKey,
        hollow: i64,
        rows: u32,
    ) -> Result<Option<ChangeKey>, LogError> {
        for (since, space, number) in [after, ChangedBlocks::after(None)] {
            let since = column::put("position", since.0)?;
            let params: Params<'_> = &[&self.machine, &since, &space, &number, &hollow, &i64::from(rows)];
            let found = self.ask(CHANGES, params).await?;
            let Some(last) = found.last() else { continue };
            self.ask(self.checkpoint.form(DROP_BLOCKS), params).await?;
            self.remove_contents(&found, 3, hollow).await?;
            return Ok(Some((
                column::index(value(last, 0)?)?,
                value(last, 1)?,
                value(last, 2)?,
            )));
        }
        Ok(None)
    }

    /// A checkpoint with blocks follows `base`. If that is hollow, blocks of earlier ones would show through, so those are given up.
    pub(super) async fn drop_before(&self, base: Index) -> Result<(), LogError> {
        let at = column::put("position", base.0)?;
        let any: Params<'_> = &[&self.machine, &0_i64, &i64::MIN, &0_i64, &at, &1_i64];
        if self.hollow(base).await?.is_none() || self.ask(CHANGES, any).await?.is_empty() {
            return Ok(());
        }
        while self.remove_page(Page::Checkpoints, base, 1).await?.is_some() {}
        let mut after = ChangedBlocks::after(None);
        while let Some(last) = self.drop_blocks(after, at, DROPPED_AT_ONCE).await? {
            after = last;
        }
        Ok(())
    }
}
