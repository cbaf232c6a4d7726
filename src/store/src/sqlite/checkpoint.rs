//! Checkpoints in SQLite, on a thread of their own. One writer at a time, whoever it is: every transaction is small enough that an
//! append does not wait long (see [`crate::Store`] for what each call must keep).
//!
//! A node first only *claims* its header, with a random digest. While this claim stands, it removes what others left behind, in pages.
//! The header gets its real contents last.

use std::sync::Arc;
use std::time::Instant;

use quorate_protocol::log::{Index, LogError};
use rusqlite::{Connection, OptionalExtension, Transaction, TransactionBehavior, params};

use super::{Failure, Sqlite, call, column, number, removal};
use crate::copies::STUB;
use crate::schema::pieces::{self, CLAIMED_BLOCKS, batches};
use crate::{Content, Frame, Header, Page, Place, ReadableState, Serial, Store, StoredBlock};

const NEWEST: &str = "SELECT coalesce(max(pos), -1) FROM checkpoint WHERE machine = ?1 AND state = 2";
/// A later one was begun, or this one is whole.
const HINDERED: &str = "SELECT count(*) > 0 FROM checkpoint
    WHERE machine = ?1 AND (pos > ?2 OR pos = ?2 AND state > 0)";
/// The base may be whole only: the log agreed on it, whoever should have written that here died.
const CONFIRM_BASE: &str = "UPDATE checkpoint SET state = 2 WHERE machine = ?1 AND pos = ?2 AND state = 1";
const CLEAR_BLOCKS: &str = "DELETE FROM block WHERE (machine, space, number, pos) IN
    (SELECT machine, space, number, pos FROM block INDEXED BY block_changed WHERE machine = ?1 AND pos > ?2 AND pos <= ?3
        AND EXISTS (SELECT 1 FROM checkpoint c WHERE c.machine = ?1 AND c.pos = ?3 AND c.digest = ?4) LIMIT 1024)";
const CLEAR: [&str; 2] = [
    "DELETE FROM cpu_register WHERE machine = ?1 AND pos > ?2 AND pos <= ?3",
    "DELETE FROM device WHERE machine = ?1 AND pos > ?2 AND pos <= ?3",
];
const CLEAR_EARLIER: &str = "DELETE FROM checkpoint WHERE machine = ?1 AND pos < ?2 AND state < 2";
/// Each claim of a header has a later `stored` than the one before.
const CLAIM: &str = "INSERT INTO checkpoint (machine, pos, state, uploader, at_ns, digest, description, blocks, bytes)
    VALUES (?1, ?2, 0, ?3, ?4, ?5, x'', ?6, 0)
    ON CONFLICT (machine, pos) DO UPDATE SET uploader = ?3, at_ns = ?4, digest = ?5, blocks = ?6,
    stored = max(CURRENT_TIMESTAMP, datetime(stored, '+1 second'))";
const HEADER_SET: &str = "UPDATE checkpoint SET digest = ?4, description = ?5, blocks = ?6, bytes = ?7
    WHERE machine = ?1 AND pos = ?2 AND digest = ?3";
/// An agreed checkpoint gets blocks, too, if it is hollow.
const TAKES_BLOCKS: &str =
    "SELECT 1 FROM checkpoint WHERE machine = ?1 AND pos = ?2 AND (state = 0 OR state = 2 AND description = ?3)";
const SAME: &str = "SELECT digest = ?3 FROM checkpoint WHERE machine = ?1 AND pos = ?2";
const CONTENT_ADD: &str = "INSERT INTO content (machine, hash, pos, data) VALUES (?1, ?2, ?3, ?4)
    ON CONFLICT (machine, hash) DO NOTHING";
const USE_ADD: &str = "INSERT INTO content_use (machine, hash, pos) VALUES (?1, ?2, ?3)
    ON CONFLICT (machine, hash) DO UPDATE SET pos = excluded.pos";
const PLACE_ADD: &str = "INSERT INTO block (machine, space, number, pos, hash) VALUES (?1, ?2, ?3, ?4, ?5)
    ON CONFLICT (machine, space, number, pos) DO UPDATE SET hash = excluded.hash";
const REGISTER_ADD: &str = "INSERT INTO cpu_register (machine, pos, ordinal, name, value) VALUES (?1, ?2, ?3, ?4, ?5)
    ON CONFLICT (machine, pos, ordinal) DO NOTHING";
const DEVICE_ADD: &str = "INSERT INTO device (machine, pos, ordinal, name, state) VALUES (?1, ?2, ?3, ?4, ?5)
    ON CONFLICT (machine, pos, ordinal) DO NOTHING";
const SERIAL_ADD: &str = "INSERT INTO serial_output (machine, pos, port, at_ns, text) VALUES (?1, ?2, ?3, ?4, ?5)
    ON CONFLICT (machine, pos, port) DO NOTHING";
const FRAME_ADD: &str =
    "INSERT INTO frame (machine, pos, direction, ordinal, at_ns, bytes, nic) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)
    ON CONFLICT (machine, pos, direction, ordinal) DO NOTHING";
/// This only reads, so no append waits for the count.
const COMPLETE: &str = "SELECT stored FROM checkpoint WHERE machine = ?1 AND pos = ?2
    AND (state > 0 OR blocks = (SELECT count(*) FROM block INDEXED BY block_changed WHERE machine = ?1 AND pos = ?2))";
/// `stored` shows that nobody has claimed the header, and removed blocks, since they were counted.
const RAISE: &str =
    "UPDATE checkpoint SET state = max(state, ?3) WHERE machine = ?1 AND pos = ?2 AND (state > 0 OR stored = ?4)";
const PIECE: &str = "SELECT data FROM content WHERE machine = ?1 AND hash = ?2";
const LIST: &str = "SELECT pos, state, uploader, at_ns, digest, x'', blocks, bytes FROM checkpoint
    WHERE machine = ?1 AND state = 2 ORDER BY pos";
const HEADER: &str = "SELECT pos, state, uploader, at_ns, digest, description, blocks, bytes FROM checkpoint
    WHERE machine = ?1 AND pos = ?2";
const BLOCKS: &str = "SELECT b.space, b.number, b.hash, c.data FROM block b
    LEFT JOIN content c ON c.machine = b.machine AND c.hash = b.hash
    WHERE b.machine = ?1 AND (b.space, b.number) > (?3, ?4) AND b.pos = (SELECT max(n.pos) FROM block n
        WHERE n.machine = b.machine AND n.space = b.space AND n.number = b.number AND n.pos <= ?2)
    ORDER BY b.space, b.number LIMIT ?5";

impl Sqlite {
    /// Do something in a transaction that writes.
    pub(super) async fn change<T: Send + 'static>(
        &self,
        what: impl Fn(&Transaction<'_>) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, LogError> {
        call(&self.checkpoint, self.time_limit, move |to| {
            let changes = Transaction::new_unchecked(to, TransactionBehavior::Immediate)?;
            let done = what(&changes)?;
            changes.commit()?;
            Ok(done)
        })
        .await
    }

    /// Writes `rows` in transactions of a bounded size, with pauses between them. `put` gets some of the rows, and the position of the
    /// first one; when it returns false, so does this.
    async fn put<T: Send + Sync + 'static>(
        &self,
        rows: Vec<T>,
        bytes: fn(&T) -> usize,
        put: impl Fn(&Transaction<'_>, &[T], i64) -> Result<bool, Failure> + Copy + Send + 'static,
    ) -> Result<bool, LogError> {
        let (rows, mut pause) = (Arc::new(rows), None);
        for batch in batches(&rows, bytes) {
            if let Some(pause) = pause {
                tokio::time::sleep(pause).await;
            }
            let (rows, begun) = (Arc::clone(&rows), Instant::now());
            if !self
                .change(move |to| put(to, &rows[batch.clone()], batch.start as i64))
                .await?
            {
                return Ok(false);
            }
            pause = Some(begun.elapsed());
        }
        Ok(true)
    }

    /// Stores names with their values, by `statement`.
    async fn put_named(
        &self,
        statement: &'static str,
        index: i64,
        rows: Vec<(String, String)>,
    ) -> Result<(), LogError> {
        let machine = self.machine;
        let put = self.put(
            rows,
            |(_, text)| text.len(),
            move |to, rows, first| {
                let mut add = to.prepare_cached(statement)?;
                for (ordinal, (name, text)) in (first..).zip(rows) {
                    add.execute(params![machine, index, ordinal, name, text])?;
                }
                Ok(true)
            },
        );
        put.await.map(drop)
    }
}

impl Store for Sqlite {
    async fn begin(&self, new: &Header, base: Option<Index>) -> Result<bool, LogError> {
        let base = base.map_or(Ok(-1), |base| column::put("position", base.0))?;
        let (machine, index) = (self.machine, column::put("position", new.index.0)?);
        let (at, blocks) = (column::put("time", new.at_ns)?, column::put("blocks", new.blocks)?);
        let bytes = column::put("bytes", new.bytes)?;
        let (uploader, digest, claim) = (new.uploader.0, new.digest, pieces::claim()?);
        let claimed = self.change(move |to| {
            to.execute(CONFIRM_BASE, params![machine, base])?;
            let newest: i64 = to.query_row(NEWEST, [machine], |row| row.get(0))?;
            let hindered: bool = to.query_row(HINDERED, [machine, index], |row| row.get(0))?;
            if newest != base || index <= base || hindered {
                return Ok(false);
            }
            to.execute(CLEAR_EARLIER, [machine, index])?;
            for statement in CLEAR {
                to.execute(statement, params![machine, base, index])?;
            }
            to.execute(CLAIM, params![machine, index, uploader, at, claim, CLAIMED_BLOCKS])?;
            Ok(true)
        });
        if !claimed.await? {
            return Ok(false);
        }
        let clear = move |to: &Connection| removal::delete_page(to, CLEAR_BLOCKS, params![machine, base, index, claim]);
        while call(&self.checkpoint, self.time_limit, clear).await? {}
        let (description, pieces) = pieces::split(&new.description);
        let description = description.into_owned();
        if !self.put_contents(new.index, pieces).await? {
            return Ok(false);
        }
        self.change(move |to| {
            let header = params![machine, index, claim, digest, description, blocks, bytes];
            Ok(to.execute(HEADER_SET, header)? > 0)
        })
        .await
    }

    async fn put_contents(&self, index: Index, contents: Vec<Content>) -> Result<bool, LogError> {
        let (machine, index) = (self.machine, column::put("position", index.0)?);
        let bytes = |content: &Content| content.data.len();
        self.put(contents, bytes, move |to, contents, _| {
            if !takes_blocks(to, machine, index)? {
                return Ok(false);
            }
            let (mut add, mut used) = (to.prepare_cached(CONTENT_ADD)?, to.prepare_cached(USE_ADD)?);
            for content in contents {
                add.execute(params![machine, content.hash, index, content.data])?;
                used.execute(params![machine, content.hash, index])?;
            }
            Ok(true)
        })
        .await
    }

    async fn put_places(&self, index: Index, digest: [u8; 32], places: Vec<Place>) -> Result<bool, LogError> {
        let (machine, index) = (self.machine, column::put("position", index.0)?);
        self.put(places, size_of_val, move |to, places, _| {
            let same: Option<bool> = to
                .query_row(SAME, params![machine, index, digest], |row| row.get(0))
                .optional()?;
            if same != Some(true) || !takes_blocks(to, machine, index)? {
                return Ok(false);
            }
            let mut statement = to.prepare_cached(PLACE_ADD)?;
            for place in places {
                statement.execute(params![machine, place.space, place.number, index, place.hash])?;
            }
            Ok(true)
        })
        .await
    }

    async fn put_readable(&self, index: Index, readable: ReadableState) -> Result<(), LogError> {
        let (machine, index) = (self.machine, column::put("position", index.0)?);
        self.put_named(REGISTER_ADD, index, readable.registers).await?;
        let devices = readable.devices.into_iter();
        let devices = devices.map(|(name, state)| (name, state.to_string()));
        self.put_named(DEVICE_ADD, index, devices.collect()).await?;
        let bytes = |line: &Serial| line.text.len();
        self.put(readable.serial, bytes, move |to, lines, _| {
            let mut serial = to.prepare_cached(SERIAL_ADD)?;
            for line in lines {
                let (pos, at) = (column::put("position", line.index.0)?, column::put("time", line.at_ns)?);
                serial.execute(params![machine, pos, line.port, at, line.text])?;
            }
            Ok(true)
        })
        .await?;
        let bytes = |frame: &Frame| frame.bytes.len();
        self.put(readable.frames, bytes, move |to, frames, first| {
            let mut frame = to.prepare_cached(FRAME_ADD)?;
            for (ordinal, one) in (first..).zip(frames) {
                let (pos, at) = (column::put("position", one.index.0)?, column::put("time", one.at_ns)?);
                frame.execute(params![machine, pos, one.direction(), ordinal, at, one.bytes, one.nic])?;
            }
            Ok(true)
        })
        .await
        .map(drop)
    }

    async fn raise(&self, index: Index, state: i64) -> Result<bool, LogError> {
        let (machine, index) = (self.machine, column::put("position", index.0)?);
        let complete = move |to: &Connection| {
            let stored = to.query_row(COMPLETE, [machine, index], |row| row.get::<_, String>(0));
            Ok(stored.optional()?)
        };
        let Some(stored) = call(&self.checkpoint, self.time_limit, complete).await? else {
            return Ok(false);
        };
        self.change(move |to| Ok(to.execute(RAISE, params![machine, index, state, stored])? > 0))
            .await
    }

    async fn agreed(&self) -> Result<Vec<Header>, LogError> {
        let machine = self.machine;
        call(&self.checkpoint, self.time_limit, move |to| {
            let mut statement = to.prepare_cached(LIST)?;
            let mut rows = statement.query([machine])?;
            let mut headers = Vec::new();
            while let Some(row) = rows.next()? {
                headers.push(header(row)?);
            }
            Ok(headers)
        })
        .await
    }

    async fn header(&self, index: Index) -> Result<Option<Header>, LogError> {
        let (machine, index, copy) = (self.machine, column::put("position", index.0)?, self.copy());
        call(&self.checkpoint, self.time_limit, move |to| {
            let mut statement = to.prepare_cached(HEADER)?;
            let mut rows = statement.query(params![machine, index])?;
            // While this statement is open, the pieces are read from the same state of the file.
            let Some(mut found) = rows.next()?.map(header).transpose()? else {
                return Ok(None);
            };
            if let Some(hashes) = pieces::listed(&found.description)
                && let Some(description) = joined(to, machine, hashes)?
            {
                found.description = description;
            }
            Sqlite::describe(&copy, &mut found)?;
            Ok(Some(found))
        })
        .await
    }

    async fn blocks(&self, index: Index, after: Option<(i64, i64)>, limit: u32) -> Result<Vec<StoredBlock>, LogError> {
        let (space, at) = after.unwrap_or((i64::MIN, i64::MIN));
        if let Some(blocks) = self.in_copy(index, move |it| it.blocks((space, at), limit)).await? {
            return Ok(blocks);
        }
        let (machine, index) = (self.machine, column::put("position", index.0)?);
        call(&self.checkpoint, self.time_limit, move |to| {
            let mut statement = to.prepare_cached(BLOCKS)?;
            let mut rows = statement.query(params![machine, index, space, at, limit])?;
            let mut blocks = Vec::new();
            while let Some(row) = rows.next()? {
                let place = Place {
                    space: row.get(0)?,
                    number: row.get(1)?,
                    hash: column::hash(&row.get::<_, Vec<u8>>(2)?)?,
                };
                let data = row.get(3)?;
                blocks.push(StoredBlock { place, data });
            }
            Ok(blocks)
        })
        .await
    }

    async fn reuse(&self, index: Index, hashes: Vec<[u8; 32]>) -> Result<Vec<[u8; 32]>, LogError> {
        self.reuse_contents(index, hashes).await
    }

    async fn remove(&self, page: Page, oldest: Index, rows: u32) -> Result<Option<Page>, LogError> {
        let (machine, oldest) = (self.machine, column::put("position", oldest.0)?);
        self.change(move |to| removal::remove(to, machine, page, oldest, rows))
            .await
    }
}

/// The description whose pieces have these hashes; `None`: one is missing or damaged.
fn joined(to: &Connection, machine: i64, hashes: &[[u8; 32]]) -> Result<Option<Vec<u8>>, Failure> {
    let (mut statement, mut description) = (to.prepare_cached(PIECE)?, Vec::new());
    for hash in hashes {
        let piece: Option<Vec<u8>> = statement
            .query_row(params![machine, hash], |row| row.get(0))
            .optional()?;
        if !pieces::join(&mut description, hash, piece.as_deref()) {
            return Ok(None);
        }
    }
    Ok(Some(description))
}

/// Whether the checkpoint at `index` is being stored still.
fn takes_blocks(to: &Connection, machine: i64, index: i64) -> Result<bool, Failure> {
    Ok(to.prepare_cached(TAKES_BLOCKS)?.exists(params![machine, index, STUB])?)
}

fn header(row: &rusqlite::Row<'_>) -> Result<Header, Failure> {
    Ok(Header {
        index: Index(number("position", row.get(0)?)?),
        state: row.get(1)?,
        uploader: column::node("uploader", number("uploader", row.get(2)?)?)?,
        at_ns: number("time", row.get(3)?)?,
        digest: column::hash(&row.get::<_, Vec<u8>>(4)?)?,
        description: row.get(5)?,
        blocks: number("blocks", row.get(6)?)?,
        bytes: number("bytes", row.get(7)?)?,
    })
}
