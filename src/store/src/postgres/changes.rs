//! Changes between checkpoints, and contents by their hashes, in PostgreSQL or CockroachDB.

use quorate_protocol::log::{Index, LogError};

use super::paging::Forms;
use super::{Params, Postgres, column, value};
use crate::gathering::hashes;
use crate::{ChangeKey, Changes, Content, Place};

pub(super) const CHANGES: &str = "SELECT pos, space, number, hash FROM block
    WHERE machine = $1::INT8 AND (pos, space, number) > ($2::INT8, $3::INT8, $4::INT8) AND pos <= $5::INT8
    ORDER BY pos, space, number LIMIT $6::INT8";
const CONTENTS: Forms = Forms {
    postgres: "SELECT wanted.hash, (SELECT data FROM content c WHERE c.machine = $1::INT8 AND c.hash = wanted.hash)
        FROM unnest($2::BYTEA[]) AS wanted (hash)",
    cockroach: "SELECT hash, data FROM content WHERE machine = $1::INT8 AND hash = ANY($2::BYTEA[])",
};
const HAS: Forms = Forms {
    postgres: "SELECT wanted.hash FROM unnest($2::BYTEA[]) AS wanted (hash)
        WHERE (SELECT c.hash FROM content c WHERE c.machine = $1::INT8 AND c.hash = wanted.hash) IS NOT NULL",
    cockroach: "SELECT hash FROM content WHERE machine = $1::INT8 AND hash = ANY($2::BYTEA[])",
};
/// Who removes old contents waits for these rows, or has removed them with the contents.
const REUSE: Forms = Forms {
    postgres: "UPDATE content_use SET pos = greatest(pos, $3::INT8) WHERE ctid = ANY (ARRAY (
            SELECT (SELECT ctid FROM content_use u
                WHERE u.machine = $1::INT8 AND u.hash >= there.hash AND u.hash <= there.hash ORDER BY u.hash LIMIT 1)
            FROM unnest($2::BYTEA[]) AS there (hash)))
        RETURNING hash",
    cockroach: "UPDATE content_use SET pos = greatest(pos, $3::INT8)
        WHERE machine = $1::INT8 AND hash = ANY($2::BYTEA[]) RETURNING hash",
};

impl Postgres {
    /// See [`Store::reuse`](crate::Store::reuse).
    pub(super) async fn reuse_contents(&self, index: Index, hashes: Vec<[u8; 32]>) -> Result<Vec<[u8; 32]>, LogError> {
        let there = hashes_of(
            &self
                .ask(self.checkpoint.form(HAS), &[&self.machine, &slices(&hashes)])
                .await?,
        )?;
        if there.is_empty() {
            return Ok(there);
        }
        let index = column::put("position", index.0)?;
        hashes_of(
            &self
                .ask(self.checkpoint.form(REUSE), &[&self.machine, &slices(&there), &index])
                .await?,
        )
    }
}

impl Changes for Postgres {
    async fn changes(&self, after: ChangeKey, until: Index, limit: u32) -> Result<Vec<(Index, Place)>, LogError> {
        if let Some(named) = self.hollow(until).await? {
            let answer = self.copies()?.changes(named, after, limit).await;
            return self.unless_removed(until, answer).await;
        }
        let (since, until) = (column::put("position", after.0.0)?, column::put("position", until.0)?);
        let params: Params<'_> = &[&self.machine, &since, &after.1, &after.2, &until, &i64::from(limit)];
        let change = |row: &tokio_postgres::Row| {
            let place = Place {
                space: value(row, 1)?,
                number: value(row, 2)?,
                hash: column::hash(value(row, 3)?)?,
            };
            Ok((column::index(value(row, 0)?)?, place))
        };
        self.ask(CHANGES, params).await?.iter().map(change).collect()
    }

    async fn contents(&self, hashes: Vec<[u8; 32]>) -> Result<Vec<Content>, LogError> {
        let statement = self.checkpoint.form(CONTENTS);
        let mut contents = Vec::new();
        for row in self.ask(statement, &[&self.machine, &slices(&hashes)]).await? {
            let hash = column::hash(value(&row, 0)?)?;
            contents.extend(value::<Option<Vec<u8>>>(&row, 1)?.map(|data| Content { hash, data }));
        }
        Ok(contents)
    }

    async fn contents_at(&self, index: Index, places: Vec<Place>) -> Result<Vec<Content>, LogError> {
        if self.hollow(index).await?.is_some() {
            let answer = self.copies()?.gather(index, places).await.finish();
            return self.unless_removed(index, answer).await;
        }
        self.contents(Vec::from_iter(hashes(&places))).await
    }

    async fn available_at(&self, index: Index, places: Vec<Place>) -> Result<Vec<Content>, LogError> {
        match self.hollow(index).await? {
            Some(_) => Ok(self.copies()?.gather(index, places).await.found),
            None => self.contents(Vec::from_iter(hashes(&places))).await,
        }
    }
}

fn slices(hashes: &[[u8; 32]]) -> Vec<&[u8]> {
    hashes.iter().map(|hash| hash.as_slice()).collect()
}

fn hashes_of(rows: &[tokio_postgres::Row]) -> Result<Vec<[u8; 32]>, LogError> {
    rows.iter().map(|row| column::hash(value(row, 0)?)).collect()
}
