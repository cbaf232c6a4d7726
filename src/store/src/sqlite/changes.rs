//! Changes between checkpoints, and contents by their hashes, in SQLite.

use std::collections::BTreeSet;

use quorate_protocol::log::{Index, LogError};
use rusqlite::{OptionalExtension, Transaction, TransactionBehavior, params};

use super::{Sqlite, call, column};
use crate::{ChangeKey, Changes, Content, Place};

const CHANGES: &str = "SELECT pos, space, number, hash FROM block INDEXED BY block_changed
    WHERE machine = ?1 AND (pos, space, number) > (?2, ?3, ?4) AND pos <= ?5 ORDER BY pos, space, number LIMIT ?6";
const CONTENT: &str = "SELECT data FROM content WHERE machine = ?1 AND hash = ?2";
const HAS: &str = "SELECT 1 FROM content WHERE machine = ?1 AND hash = ?2";
const REUSE: &str = "UPDATE content_use SET pos = max(pos, ?3) WHERE machine = ?1 AND hash = ?2";

impl Sqlite {
    async fn in_tables(&self, hashes: Vec<[u8; 32]>) -> Result<Vec<Content>, LogError> {
        let machine = self.machine;
        call(&self.checkpoint, self.time_limit, move |to| {
            let (mut statement, mut contents) = (to.prepare_cached(CONTENT)?, Vec::new());
            for &hash in &hashes {
                let data = statement.query_row(params![machine, hash], |row| row.get(0));
                contents.extend(data.optional()?.map(|data| Content { hash, data }));
            }
            Ok(contents)
        })
        .await
    }

    /// See [`Store::reuse`](crate::Store::reuse).
    pub(super) async fn reuse_contents(&self, index: Index, hashes: Vec<[u8; 32]>) -> Result<Vec<[u8; 32]>, LogError> {
        let (machine, index) = (self.machine, column::put("position", index.0)?);
        call(&self.checkpoint, self.time_limit, move |to| {
            // Before the file is locked: usually there are none.
            let mut there = Vec::new();
            for hash in &hashes {
                there.extend(to.prepare_cached(HAS)?.exists(params![machine, hash])?.then_some(*hash));
            }
            if there.is_empty() {
                return Ok(there);
            }
            let (changes, mut kept) = (
                Transaction::new_unchecked(to, TransactionBehavior::Immediate)?,
                Vec::new(),
            );
            for hash in there {
                let changed = changes.prepare_cached(REUSE)?.execute(params![machine, hash, index])?;
                kept.extend((changed > 0).then_some(hash));
            }
            changes.commit()?;
            Ok(kept)
        })
        .await
    }
}

impl Changes for Sqlite {
    async fn changes(&self, after: ChangeKey, until: Index, limit: u32) -> Result<Vec<(Index, Place)>, LogError> {
        if let Some(changes) = self.in_copy(until, move |it| it.changes(after, limit)).await? {
            return Ok(changes);
        }
        let (machine, (since, space, number)) = (self.machine, after);
        let (since, until) = (column::put("position", since.0)?, column::put("position", until.0)?);
        call(&self.checkpoint, self.time_limit, move |to| {
            let mut statement = to.prepare_cached(CHANGES)?;
            let mut rows = statement.query(params![machine, since, space, number, until, limit])?;
            let mut changes = Vec::new();
            while let Some(row) = rows.next()? {
                let place = Place {
                    space: row.get(1)?,
                    number: row.get(2)?,
                    hash: column::hash(&row.get::<_, Vec<u8>>(3)?)?,
                };
                changes.push((column::index(row.get(0)?)?, place));
            }
            Ok(changes)
        })
        .await
    }

    async fn contents(&self, hashes: Vec<[u8; 32]>) -> Result<Vec<Content>, LogError> {
        let (mut lacking, mut found) = (BTreeSet::from_iter(hashes.clone()), self.in_tables(hashes).await?);
        found.iter().for_each(|content| _ = lacking.remove(&content.hash));
        found.extend(self.hollow_contents(lacking).await?);
        Ok(found)
    }

    async fn contents_at(&self, index: Index, mut places: Vec<Place>) -> Result<Vec<Content>, LogError> {
        let mut found = self.in_tables(places.iter().map(|place| place.hash).collect()).await?;
        let has: BTreeSet<[u8; 32]> = found.iter().map(|content| content.hash).collect();
        places.retain(|place| !has.contains(&place.hash));
        found.extend(self.hollow_contents_at(index, places).await?);
        Ok(found)
    }
}
