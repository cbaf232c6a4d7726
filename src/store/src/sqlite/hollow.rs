//! An archive's **hollow** checkpoints: it has their headers and the tables for people, and the node's [copy](crate::copies) has the rest.

use std::collections::BTreeSet;
use std::io;

use machine::state::parts::ZERO_BLOCK;
use quorate_protocol::log::{Index, LogError};
use rusqlite::{Connection, OptionalExtension, params};

use super::restore::{CLEAR_BLOCKS, CLEAR_USES};
use super::{Failure, Sqlite, call, column};
use crate::checkpoints::Named;
use crate::copies::{Checkpoints, Reader, STUB};
use crate::schema::pieces;
use crate::{Content, Header, Place, Store};

const DIGEST: &str = "SELECT digest FROM checkpoint WHERE machine = ?1 AND pos = ?2 AND description = ?3";
const NEWEST: &str = "SELECT max(pos) FROM checkpoint WHERE machine = ?1 AND description = ?2";
const WHOLE: &str = "SELECT pos, length(description) = length(?2) AND description = ?2 FROM checkpoint WHERE machine = ?1 AND state >= 1";
const FINISH: &str = "UPDATE checkpoint SET state = 1 WHERE machine = ?1 AND pos = ?2 AND state = 0 AND digest = ?3";
const DROP: &str = "DELETE FROM checkpoint WHERE machine = ?1 AND pos = ?2 AND description = ?3";
/// All checkpoints are hollow, and the tables still have blocks.
const HAS_LEFTOVERS: &str = "SELECT coalesce((SELECT min(description = ?2) FROM checkpoint WHERE machine = ?1), 0)
    AND EXISTS (SELECT 1 FROM content WHERE machine = ?1)";
/// A page each.
const LEFTOVERS: [&str; 3] = [
    CLEAR_BLOCKS,
    CLEAR_USES,
    "DELETE FROM content WHERE rowid IN (SELECT rowid FROM content WHERE machine = ?1 LIMIT 2048)",
];
/// Pages of the tables that the copy does not know are zero.
const CLEAR_MEMORY: &str = "INSERT OR IGNORE INTO block (machine, space, number, pos, hash)
    SELECT DISTINCT machine, space, number, ?2, zeroblob(32) FROM block WHERE machine = ?1 AND space = -1";
const DESCRIBE: &str = "UPDATE checkpoint SET description = ?3 WHERE machine = ?1 AND pos = ?2";

pub(super) fn lacks(index: Index) -> LogError {
    let what = "this host's copy of the machine lacks its checkpoint".to_owned();
    LogError::Damaged { index, what }
}

pub(super) fn unreadable(error: io::Error) -> Failure {
    LogError::Unavailable(format!("this host's copy of the machine: {error}")).into()
}

impl Sqlite {
    pub(crate) fn copy(&self) -> Checkpoints {
        Checkpoints::of_archive(&self.file.0)
    }

    /// The digest of the checkpoint at `index`, if that is hollow.
    pub(crate) async fn hollow(&self, index: Index) -> Result<Option<[u8; 32]>, LogError> {
        let at = column::put("position", index.0)?;
        self.with(move |to, machine| {
            let mut digest = to.prepare_cached(DIGEST)?;
            Ok(digest
                .query_row(params![machine, at, STUB], |row| row.get(0))
                .optional()?)
        })
        .await
    }

    pub(crate) async fn newest_hollow(&self) -> Result<Option<Index>, LogError> {
        let newest = self.with(|to, machine| Ok(to.query_row(NEWEST, params![machine, STUB], |row| row.get(0))?));
        let newest: Option<i64> = newest.await?;
        newest.map(column::index).transpose()
    }

    /// The whole checkpoints, without the hollow ones that the copy has lost.
    pub(crate) async fn sendable(&self) -> Result<Vec<Index>, LogError> {
        let (machine, copy) = (self.machine, self.copy());
        let read = move |to: &Connection| {
            let (mut whole, mut found) = (to.prepare_cached(WHOLE)?, Vec::new());
            let mut rows = whole.query(params![machine, STUB])?;
            while let Some(row) = rows.next()? {
                let (index, is_hollow): (_, bool) = (column::index(row.get(0)?)?, row.get(1)?);
                found.extend((!is_hollow || copy.has_blocks_of(index)).then_some(index));
            }
            Ok(found)
        };
        call(&self.read, self.time_limit, read).await
    }

    /// Reads the checkpoint at `index` if it is hollow.
    pub(super) async fn in_copy<T: Send + 'static>(
        &self,
        index: Index,
        read: impl Fn(&Reader) -> io::Result<T> + Send + 'static,
    ) -> Result<Option<T>, LogError> {
        let (Some(digest), copy) = (self.hollow(index).await?, self.copy()) else {
            return Ok(None);
        };
        let read = move |_: &Connection| {
            let reader = copy.open(index, Some(digest)).ok_or_else(|| lacks(index))?;
            read(&reader).map(Some).map_err(unreadable)
        };
        call(&self.read, self.time_limit, read).await
    }

    /// Gives a hollow `header` its description.
    pub(super) fn describe(copy: &Checkpoints, header: &mut Header) -> Result<(), LogError> {
        if header.description == STUB {
            let details = copy.details(header.index, header.digest);
            header.description = details.ok_or_else(|| lacks(header.index))?.description;
        }
        Ok(())
    }

    /// What the copy has of `places`, which are those of the checkpoint at `index`.
    pub(super) async fn hollow_contents_at(&self, index: Index, places: Vec<Place>) -> Result<Vec<Content>, LogError> {
        let copy = self.copy();
        let read = move |_: &Connection| copy.contents_at(index, &places).map_err(unreadable);
        call(&self.read, self.time_limit, read).await
    }

    /// What the copy has of these `hashes`. That is slow, because it has no index by hash.
    pub(super) async fn hollow_contents(&self, mut hashes: BTreeSet<[u8; 32]>) -> Result<Vec<Content>, LogError> {
        hashes.remove(&ZERO_BLOCK);
        if hashes.is_empty() || self.newest_hollow().await?.is_none() {
            return Ok(Vec::new());
        }
        let copy = self.copy();
        let read = move |_: &Connection| {
            let mut found = Vec::new();
            for index in copy.indexes().into_iter().rev() {
                if let Some(reader) = (!hashes.is_empty()).then(|| copy.open(index, None)).flatten() {
                    found.extend(reader.contents_of(&mut hashes).map_err(unreadable)?);
                }
            }
            Ok(found)
        };
        call(&self.read, self.time_limit, read).await
    }

    /// Begins the copy's checkpoint as a hollow one, and makes it whole. False: see [`Store::begin`]; or the copy lacks it.
    pub(crate) async fn put_hollow(&self, header: &Header, base: Option<Index>) -> Result<bool, LogError> {
        let (description, (index, digest)) = (STUB.to_vec(), (header.index, header.digest));
        let Some(details) = self.copy().details(index, digest) else {
            return Ok(false);
        };
        if !self.begin(&Header { description, ..*header }, base).await? {
            return Ok(false);
        }
        self.put_readable(index, details.readable.into()).await?;
        let at = column::put("position", index.0)?;
        self.with(move |to, machine| Ok(to.execute(FINISH, params![machine, at, digest])? > 0))
            .await
    }

    pub(crate) async fn drop_hollow(&self, index: Index) -> Result<(), LogError> {
        let at = column::put("position", index.0)?;
        self.with(move |to, machine| Ok(to.execute(DROP, params![machine, at, STUB])?))
            .await
            .map(drop)
    }

    /// The tables have all blocks of this hollow checkpoint now, so the next one can build on it there.
    pub(crate) async fn end_hollow(&self, (index, digest): Named) -> Result<(), LogError> {
        let (machine, at) = (self.machine, column::put("position", index.0)?);
        let details = self.copy().details(index, digest).ok_or_else(|| lacks(index))?;
        let (description, pieces) = pieces::split(&details.description);
        let description = description.into_owned();
        if !self.put_contents(index, pieces).await? {
            return Err(lacks(index));
        }
        self.change(move |to| {
            to.execute(CLEAR_MEMORY, [machine, at])?;
            Ok(to.execute(DESCRIBE, params![machine, at, description]).map(drop)?)
        })
        .await
    }

    /// Removes some of the tables' blocks if all checkpoints are hollow, and in the end gives the host their space back. Returns whether
    /// nothing of that is left to do.
    pub(crate) async fn drop_leftovers(&self) -> Result<bool, LogError> {
        self.with(|to, machine| {
            let has_some = || to.query_row(HAS_LEFTOVERS, params![machine, STUB], |row| row.get::<_, bool>(0));
            if !has_some()? {
                return Ok(true);
            }
            for statement in LEFTOVERS {
                if to.execute(statement, [machine])? > 0 {
                    break;
                }
            }
            if !has_some()? {
                to.execute_batch("VACUUM")?;
            }
            Ok(false)
        })
        .await
    }
}
