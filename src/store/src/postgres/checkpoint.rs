//! Checkpoints in PostgreSQL or CockroachDB, on a lane of their own. Statements of 1 to 2 MB, by arrays (see
//! [`crate::Store`] for what each must keep).
//!
//! A node that stores a checkpoint writes only while its header exists and no later one does. Its statements lock the
//! header, so a node that removes the header waits for them, and then removes the rows that they wrote. Beginning a
//! checkpoint takes several statements, and two nodes may do it at the same time. Each removes only rows at or before its
//! own index, after its header exists. So the later checkpoint stays complete whatever the node with the earlier one does,
//! and only the later one can count (see [`Store::begin`]).
//!
//! A node first only *claims* its header, with a random digest. It removes what others left behind in pages, which count only while
//! this claim stands: a page that a host kept back and carries out late must not take a whole checkpoint's blocks away. If the node
//! fails, the next one has that much less to remove. The header gets its real contents last.

use std::time::SystemTime;

use quorate_protocol::log::{Index, LogError};

use super::paging::{Forms, Pace, delete_page};
use super::{Params, Postgres, column, number, value};
use crate::copies::STUB;
use crate::schema::pieces::{self, CLAIMED_BLOCKS, PIECES_AT_ONCE, batches};
use crate::{Content, Frame, Header, Page, Place, ReadableState, STORING, Serial, Store, StoredBlock};

/// Rows of `block` that a statement removes, and that one counts.
const CLEARED_MAX: i64 = 8192;
const COUNTED_MAX: i64 = 65_536;
/// Blocks that a statement reads, with their contents.
const READ_MAX: usize = 1024;

const NEWEST: &str = "SELECT coalesce((SELECT pos FROM checkpoint WHERE machine = $1::INT8 AND state = 2
    ORDER BY pos DESC LIMIT 1), -1)::INT8";
/// A later one was begun, or this one is whole.
const HINDERED: &str = "SELECT count(*)::INT8 FROM checkpoint
    WHERE machine = $1::INT8 AND (pos > $2::INT8 OR pos = $2::INT8 AND state > 0)";
/// The base may be whole only: the log agreed on it, whoever should have written that here died.
pub(super) const CONFIRM_BASE: &str =
    "UPDATE checkpoint SET state = 2 WHERE machine = $1::INT8 AND pos = $2::INT8 AND state = 1";
const CLAIM: &str = "INSERT INTO checkpoint (machine, pos, state, uploader, at_ns, digest, description, blocks, bytes)
    VALUES ($1::INT8, $2::INT8, 0, $3::INT8, $4::INT8, $5::BYTEA, ''::BYTEA, $6::INT8, 0)
    ON CONFLICT (machine, pos) DO UPDATE SET uploader = excluded.uploader, at_ns = excluded.at_ns, digest = excluded.digest,
    blocks = excluded.blocks, stored = now() WHERE checkpoint.state = 0";
const CLEAR_EARLIER: &str = "DELETE FROM checkpoint WHERE machine = $1::INT8 AND pos < $2::INT8 AND state < 2";
const CLEAR_BLOCKS: Forms = delete_page!(
    "block",
    "pos, space, number",
    "WHERE machine = $1::INT8 AND (pos, space, number) > ($4::INT8, $5::INT8, $6::INT8) AND pos <= $2::INT8
    AND EXISTS (SELECT 1 FROM checkpoint c WHERE c.machine = $1::INT8 AND c.pos = $2::INT8 AND c.digest = $3::BYTEA)
    ORDER BY pos, space, number LIMIT $7::INT8"
);
const CLEAR_REGISTERS: &str = "DELETE FROM cpu_register WHERE machine = $1::INT8 AND pos > $2::INT8 AND pos < $3::INT8";
const CLEAR_DEVICES: &str = "DELETE FROM device WHERE machine = $1::INT8 AND pos > $2::INT8 AND pos < $3::INT8";
/// It has the real digest already if the answer to an earlier attempt got lost.
const HEADER_SET: &str =
    "UPDATE checkpoint SET digest = $4::BYTEA, description = $5::BYTEA, blocks = $6::INT8, bytes = $7::INT8
    WHERE machine = $1::INT8 AND pos = $2::INT8 AND state = 0 AND digest IN ($3::BYTEA, $4::BYTEA)";
/// Who removes old contents waits for the row in `content_use`, or is waited for; so `content` is written after it.
const CONTENT_ADD: &str = "WITH mine AS (SELECT machine, pos FROM checkpoint
        WHERE machine = $1::INT8 AND pos = $2::INT8 AND state = 0
        AND NOT EXISTS (SELECT 1 FROM checkpoint n WHERE n.machine = $1::INT8 AND n.pos > $2::INT8) FOR UPDATE),
    used AS (INSERT INTO content_use (machine, hash, pos)
        SELECT mine.machine, new.hash, mine.pos FROM mine, unnest($3::BYTEA[]) AS new (hash)
        ON CONFLICT (machine, hash) DO UPDATE SET pos = excluded.pos RETURNING machine, hash, pos),
    added AS (INSERT INTO content (machine, hash, pos, data)
        SELECT $1::INT8, new.hash, $2::INT8, new.data
        FROM unnest($3::BYTEA[], $4::BYTEA[]) AS new (hash, data) WHERE (SELECT count(*) FROM used) > 0
        ON CONFLICT (machine, hash) DO NOTHING RETURNING hash)
    SELECT (SELECT count(*) FROM used)::INT8, (SELECT count(*) FROM added)::INT8";
const PLACE_ADD: &str = "WITH mine AS (SELECT machine, pos FROM checkpoint
        WHERE machine = $1::INT8 AND pos = $2::INT8 AND state = 0 AND digest = $6::BYTEA
        AND NOT EXISTS (SELECT 1 FROM checkpoint n WHERE n.machine = $1::INT8 AND n.pos > $2::INT8) FOR UPDATE)
    INSERT INTO block (machine, space, number, pos, hash)
    SELECT mine.machine, new.space, new.number, mine.pos, new.hash
    FROM mine, unnest($3::INT8[], $4::INT8[], $5::BYTEA[]) AS new (space, number, hash)
    ON CONFLICT (machine, space, number, pos) DO UPDATE SET hash = excluded.hash";
const REGISTER_ADD: &str = "INSERT INTO cpu_register (machine, pos, ordinal, name, value)
    SELECT $1::INT8, $2::INT8, new.ordinal, new.name, new.value
    FROM unnest($3::INT8[], $4::TEXT[], $5::TEXT[]) AS new (ordinal, name, value)
    ON CONFLICT (machine, pos, ordinal) DO NOTHING";
const DEVICE_ADD: &str = "INSERT INTO device (machine, pos, ordinal, name, state)
    SELECT $1::INT8, $2::INT8, new.ordinal, new.name, new.state::JSONB
    FROM unnest($3::INT8[], $4::TEXT[], $5::TEXT[]) AS new (ordinal, name, state)
    ON CONFLICT (machine, pos, ordinal) DO NOTHING";
const SERIAL_ADD: &str = "INSERT INTO serial_output (machine, pos, port, at_ns, text)
    SELECT $1::INT8, new.pos, new.port, new.at_ns, new.text
    FROM unnest($2::INT8[], $3::INT8[], $4::INT8[], $5::TEXT[]) AS new (pos, port, at_ns, text)
    ON CONFLICT (machine, pos, port) DO NOTHING";
const FRAME_ADD: &str = "INSERT INTO frame (machine, pos, direction, ordinal, at_ns, bytes, nic)
    SELECT $1::INT8, new.pos, new.direction, new.ordinal, new.at_ns, new.bytes, new.nic
    FROM unnest($2::INT8[], $3::TEXT[], $4::INT8[], $5::INT8[], $6::BYTEA[], $7::INT8[])
        AS new (pos, direction, ordinal, at_ns, bytes, nic)
    ON CONFLICT (machine, pos, direction, ordinal) DO NOTHING";
const PROGRESS: &str = "SELECT state, blocks, stored FROM checkpoint WHERE machine = $1::INT8 AND pos = $2::INT8";
/// The last of a page of a checkpoint's blocks, and how many the page has.
const COUNT: &str = "SELECT space, number, count(*) OVER () FROM (SELECT space, number FROM block
        WHERE machine = $1::INT8 AND (pos, space, number) > ($2::INT8, $3::INT8, $4::INT8) AND pos <= $2::INT8
        ORDER BY pos, space, number LIMIT $5::INT8) AS page
    ORDER BY space DESC, number DESC LIMIT 1";
/// `stored` shows that nobody has claimed the header, and removed blocks, since they were counted.
const RAISE: &str = "UPDATE checkpoint SET state = greatest(state, $3::INT8)
    WHERE machine = $1::INT8 AND pos = $2::INT8 AND (state > 0 OR stored = $4::TIMESTAMPTZ)";
const LIST: &str = "SELECT pos, state, uploader, at_ns, digest, ''::BYTEA, blocks, bytes FROM checkpoint
    WHERE machine = $1::INT8 AND state = 2 ORDER BY pos";
const HEADER: &str = "SELECT pos, state, uploader, at_ns, digest, description, blocks, bytes FROM checkpoint
    WHERE machine = $1::INT8 AND pos = $2::INT8";
const PIECES: &str = "SELECT (SELECT data FROM content c WHERE c.machine = $1::INT8 AND c.hash = piece.hash)
    FROM unnest($2::INT8[], $3::BYTEA[]) AS piece (ordinal, hash) ORDER BY piece.ordinal";
/// The next places that have rows, among a bounded number of rows. The hash is NULL for a place that only later checkpoints have.
macro_rules! blocks {
    ($newest:literal) => {
        concat!(
            "SELECT b.space, b.number, b.hash, (SELECT data FROM content c WHERE c.machine = $1::INT8 AND c.hash = b.hash)
            FROM (SELECT space, number, (SELECT hash FROM block n ",
            $newest,
            " LIMIT 1) AS hash FROM (SELECT DISTINCT space, number FROM (SELECT space, number FROM block
                WHERE machine = $1::INT8 AND (space, number) > ($3::INT8, $4::INT8) ORDER BY space, number LIMIT 16384) AS versions
                ORDER BY space, number LIMIT $5::INT8) AS place LIMIT $5::INT8) AS b
            ORDER BY b.space, b.number"
        )
    };
}
const BLOCKS: Forms = Forms {
    postgres: blocks!(
        "WHERE n.machine = $1::INT8 AND n.space = place.space AND n.number >= place.number
        AND (n.number, n.pos) <= (place.number, $2::INT8) ORDER BY n.number DESC, n.pos DESC"
    ),
    cockroach: blocks!(
        "WHERE n.machine = $1::INT8 AND n.space = place.space AND n.number = place.number AND n.pos <= $2::INT8 ORDER BY n.pos DESC"
    ),
};

impl Postgres {
    pub(super) async fn change(&self, statement: &'static str, params: Params<'_>) -> Result<u64, LogError> {
        Ok(self
            .checkpoint
            .run(self.until(), statement, params)
            .await?
            .done()?
            .affected)
    }

    pub(super) async fn ask(
        &self,
        statement: &'static str,
        params: Params<'_>,
    ) -> Result<Vec<tokio_postgres::Row>, LogError> {
        Ok(self.checkpoint.run(self.until(), statement, params).await?.done()?.rows)
    }

    pub(super) async fn newest(&self) -> Result<i64, LogError> {
        let rows = self.ask(NEWEST, &[&self.machine]).await?;
        value(rows.first().expect("it has no FROM"), 0)
    }

    /// See [`Store::begin`].
    pub(super) async fn begin_as(&self, new: &Header, base: Option<Index>, is_hollow: bool) -> Result<bool, LogError> {
        let base = base.map_or(Ok(-1), |base| column::put("position", base.0))?;
        let index = column::put("position", new.index.0)?;
        let (at, blocks) = (column::put("time", new.at_ns)?, column::put("blocks", new.blocks)?);
        let bytes = column::put("bytes", new.bytes)?;
        self.change(CONFIRM_BASE, &[&self.machine, &base]).await?;
        let newest = self.newest().await?;
        let rows = self.ask(HINDERED, &[&self.machine, &index]).await?;
        let hindering: i64 = value(rows.first().expect("an aggregate has one row"), 0)?;
        if newest != base || index <= base || hindering > 0 {
            return Ok(false);
        }
        let claim = pieces::claim()?;
        let (claim, uploader) = (claim.as_slice(), i64::from(new.uploader.0));
        if self
            .change(CLAIM, &[&self.machine, &index, &uploader, &at, &claim, &CLAIMED_BLOCKS])
            .await?
            == 0
        {
            return Ok(false);
        }
        // Who stores an earlier one now either sees this header and writes no more, or has its own removed here, after
        // what it is just writing is there; then that is removed, too.
        self.change(CLEAR_EARLIER, &[&self.machine, &index]).await?;
        // One of them may have been agreed on in the meantime, and must keep its blocks.
        if self.newest().await? != base {
            return Ok(false);
        }
        self.clear(base, index, claim).await?;
        if !is_hollow && base >= 0 {
            self.drop_before(column::index(base)?).await?;
        }
        let (description, pieces) = pieces::split(&new.description);
        if !self.put_contents(new.index, pieces).await? {
            return Ok(false);
        }
        let (digest, description) = (
            new.digest.as_slice(),
            [if is_hollow { STUB } else { &[] }, &description].concat(),
        );
        let params: Params<'_> = &[&self.machine, &index, &claim, &digest, &description, &blocks, &bytes];
        Ok(self.change(HEADER_SET, params).await? > 0)
    }

    /// Removes the rows of abandoned checkpoints after `base`, up to `index`, whose header has this `claim`. Their contents stay.
    async fn clear(&self, base: i64, index: i64, claim: &[u8]) -> Result<(), LogError> {
        let (mut pace, mut after) = (Pace::up_to(CLEARED_MAX), (base, i64::MAX, i64::MAX));
        let statement = self.checkpoint.form(CLEAR_BLOCKS);
        loop {
            let params: Params<'_> = &[&self.machine, &index, &claim, &after.0, &after.1, &after.2];
            let rows = pace.page(&self.checkpoint, self.time_limit, statement, params).await?;
            let Some(last) = rows.last() else { break };
            after = (value(last, 0)?, value(last, 1)?, value(last, 2)?);
        }
        for statement in [CLEAR_REGISTERS, CLEAR_DEVICES] {
            self.change(statement, &[&self.machine, &base, &index]).await?;
        }
        Ok(())
    }

    /// How many blocks the checkpoint at `index` has brought so far.
    async fn count(&self, index: i64) -> Result<i64, LogError> {
        let (mut pace, mut after, mut count) = (Pace::up_to(COUNTED_MAX), (i64::MIN, i64::MIN), 0);
        loop {
            let params: Params<'_> = &[&self.machine, &index, &after.0, &after.1];
            let rows = pace.page(&self.checkpoint, self.time_limit, COUNT, params).await?;
            let Some(last) = rows.first() else { return Ok(count) };
            after = (value(last, 0)?, value(last, 1)?);
            count += value::<i64>(last, 2)?;
        }
    }

    /// The description whose pieces have these hashes; `None`: one is missing or damaged.
    async fn joined(&self, hashes: &[[u8; 32]]) -> Result<Option<Vec<u8>>, LogError> {
        let mut description = Vec::new();
        for hashes in hashes.chunks(PIECES_AT_ONCE) {
            let wanted: Vec<&[u8]> = hashes.iter().map(<[u8; 32]>::as_slice).collect();
            let rows = self
                .ask(PIECES, &[&self.machine, &ordinals(0..hashes.len()), &wanted])
                .await?;
            for (at, hash) in hashes.iter().enumerate() {
                let piece = rows.get(at).map(|row| value(row, 0)).transpose()?.flatten();
                if !pieces::join(&mut description, hash, piece) {
                    return Ok(None);
                }
            }
        }
        Ok(Some(description))
    }

    /// Stores names with their values, by `statement`.
    async fn put_named(&self, statement: &'static str, index: i64, rows: &[(String, String)]) -> Result<(), LogError> {
        for batch in batches(rows, |(_, text)| text.len()) {
            let (names, texts): (Vec<&str>, Vec<&str>) = rows[batch.clone()]
                .iter()
                .map(|(name, text)| (name.as_str(), text.as_str()))
                .unzip();
            self.change(statement, &[&self.machine, &index, &ordinals(batch), &names, &texts])
                .await?;
        }
        Ok(())
    }

    async fn put_serial(&self, serial: &[Serial]) -> Result<(), LogError> {
        for batch in batches(serial, |line| line.text.len()) {
            let lines = &serial[batch];
            let positions = numbers(lines.iter().map(|line| line.index.0))?;
            let ports: Vec<i64> = lines.iter().map(|line| i64::from(line.port)).collect();
            let times = numbers(lines.iter().map(|line| line.at_ns))?;
            let texts: Vec<&str> = lines.iter().map(|line| line.text.as_str()).collect();
            self.change(SERIAL_ADD, &[&self.machine, &positions, &ports, &times, &texts])
                .await?;
        }
        Ok(())
    }

    async fn put_frames(&self, frames: &[Frame]) -> Result<(), LogError> {
        for batch in batches(frames, |frame| frame.bytes.len()) {
            let (frames, ordinals) = (&frames[batch.clone()], ordinals(batch));
            let positions = numbers(frames.iter().map(|frame| frame.index.0))?;
            let directions: Vec<&str> = frames.iter().map(|frame| frame.direction()).collect();
            let times = numbers(frames.iter().map(|frame| frame.at_ns))?;
            let bytes: Vec<&[u8]> = frames.iter().map(|frame| frame.bytes.as_slice()).collect();
            let nics: Vec<i64> = frames.iter().map(|frame| i64::from(frame.nic)).collect();
            let params: Params<'_> = &[&self.machine, &positions, &directions, &ordinals, &times, &bytes, &nics];
            self.change(FRAME_ADD, params).await?;
        }
        Ok(())
    }
}

impl Store for Postgres {
    async fn begin(&self, new: &Header, base: Option<Index>) -> Result<bool, LogError> {
        self.begin_as(new, base, false).await
    }

    async fn lacks_blocks(&self, index: Index) -> Result<bool, LogError> {
        Ok(self.hollow(index).await?.is_some())
    }

    async fn put_contents(&self, index: Index, contents: Vec<Content>) -> Result<bool, LogError> {
        let index = column::put("position", index.0)?;
        for batch in batches(&contents, |content| content.data.len()) {
            let contents = &contents[batch];
            let hashes: Vec<&[u8]> = contents.iter().map(|content| content.hash.as_slice()).collect();
            let data: Vec<&[u8]> = contents.iter().map(|content| content.data.as_slice()).collect();
            let rows = self.ask(CONTENT_ADD, &[&self.machine, &index, &hashes, &data]).await?;
            if value::<i64>(rows.first().expect("it has no FROM"), 0)? == 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn put_places(&self, index: Index, digest: [u8; 32], places: Vec<Place>) -> Result<bool, LogError> {
        let index = column::put("position", index.0)?;
        for batch in batches(&places, size_of_val) {
            let places = &places[batch];
            let spaces: Vec<i64> = places.iter().map(|place| place.space).collect();
            let numbers: Vec<i64> = places.iter().map(|place| place.number).collect();
            let hashes: Vec<&[u8]> = places.iter().map(|place| place.hash.as_slice()).collect();
            let params: Params<'_> = &[&self.machine, &index, &spaces, &numbers, &hashes, &digest.as_slice()];
            if self.change(PLACE_ADD, params).await? == 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn put_readable(&self, index: Index, readable: ReadableState) -> Result<(), LogError> {
        let index = column::put("position", index.0)?;
        self.put_named(REGISTER_ADD, index, &readable.registers).await?;
        // Text in JSON may hold any character, text in JSONB not the null character.
        let devices = readable.devices.into_iter();
        let devices: Vec<_> = devices
            .map(|(name, state)| (name, state.to_string().replace("\\u0000", "\\ufffd")))
            .collect();
        self.put_named(DEVICE_ADD, index, &devices).await?;
        self.put_serial(&readable.serial).await?;
        self.put_frames(&readable.frames).await
    }

    async fn raise(&self, index: Index, state: i64) -> Result<bool, LogError> {
        let index = column::put("position", index.0)?;
        let rows = self.ask(PROGRESS, &[&self.machine, &index]).await?;
        let Some(row) = rows.first() else { return Ok(false) };
        let (present, blocks, stored): (i64, i64, SystemTime) = (value(row, 0)?, value(row, 1)?, value(row, 2)?);
        if present == STORING && self.count(index).await? != blocks {
            return Ok(false);
        }
        Ok(self.change(RAISE, &[&self.machine, &index, &state, &stored]).await? > 0)
    }

    async fn agreed(&self) -> Result<Vec<Header>, LogError> {
        let rows = self.ask(LIST, &[&self.machine]).await?;
        rows.iter().map(header).collect()
    }

    async fn header(&self, index: Index) -> Result<Option<Header>, LogError> {
        let index = column::put("position", index.0)?;
        let rows = self.ask(HEADER, &[&self.machine, &index]).await?;
        let Some(mut found) = rows.first().map(header).transpose()? else {
            return Ok(None);
        };
        if found.blocks == 0 && found.description.starts_with(STUB) {
            found.description.drain(..STUB.len());
        }
        if let Some(hashes) = pieces::listed(&found.description) {
            match self.joined(hashes).await? {
                Some(description) => found.description = description,
                None if self.ask(PROGRESS, &[&self.machine, &index]).await?.is_empty() => return Ok(None),
                None => {}
            }
        }
        Ok(Some(found))
    }

    async fn blocks(&self, index: Index, after: Option<(i64, i64)>, limit: u32) -> Result<Vec<StoredBlock>, LogError> {
        let mut after = after.unwrap_or((i64::MIN, i64::MIN));
        if let Some(named) = self.hollow(index).await? {
            let answer = self.copies()?.blocks(named, after, limit).await;
            return self.unless_removed(index, answer).await;
        }
        let (index, limit) = (column::put("position", index.0)?, limit as usize);
        let (mut blocks, mut passed) = (Vec::new(), 0);
        while blocks.len() < limit {
            // Where many places are of later checkpoints only, they are passed in growing steps.
            let wanted = (limit - blocks.len()).max(passed).min(READ_MAX) as i64;
            let params: Params<'_> = &[&self.machine, &index, &after.0, &after.1, &wanted];
            let rows = self.ask(self.checkpoint.form(BLOCKS), params).await?;
            let Some(last) = rows.last() else { break };
            after = (value(last, 0)?, value(last, 1)?);
            for row in &rows {
                let Some(hash) = value::<Option<&[u8]>>(row, 2)? else {
                    passed += 1;
                    continue;
                };
                let (space, number, hash) = (value(row, 0)?, value(row, 1)?, column::hash(hash)?);
                let (place, data) = (Place { space, number, hash }, value(row, 3)?);
                blocks.push(StoredBlock { place, data });
            }
        }
        blocks.truncate(limit);
        Ok(blocks)
    }

    async fn reuse(&self, index: Index, hashes: Vec<[u8; 32]>) -> Result<Vec<[u8; 32]>, LogError> {
        self.reuse_contents(index, hashes).await
    }

    async fn remove(&self, page: Page, oldest: Index, rows: u32) -> Result<Option<Page>, LogError> {
        self.remove_page(page, oldest, rows).await
    }
}

fn header(row: &tokio_postgres::Row) -> Result<Header, LogError> {
    let uploader = number(row, 2, "uploader")?;
    Ok(Header {
        index: Index(number(row, 0, "position")?),
        state: value(row, 1)?,
        uploader: column::node("uploader", uploader)?,
        at_ns: number(row, 3, "time")?,
        digest: column::hash(value::<&[u8]>(row, 4)?)?,
        description: value(row, 5)?,
        blocks: number(row, 6, "blocks")?,
        bytes: number(row, 7, "bytes")?,
    })
}

fn numbers(values: impl Iterator<Item = u64>) -> Result<Vec<i64>, LogError> {
    values.map(|value| column::put("number", value)).collect()
}

fn ordinals(batch: std::ops::Range<usize>) -> Vec<i64> {
    batch.map(|at| at as i64).collect()
}
