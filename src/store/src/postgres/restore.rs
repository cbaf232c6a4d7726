//! Puts a machine's past back into PostgreSQL or CockroachDB.

use quorate_protocol::log::{LogError, NodeId, Row, Term};
use uuid::Uuid;

use super::{Params, Postgres, column, machines};
use crate::Restore;

const RAISE_TERM: &str = "UPDATE lease SET term = $2::INT8 WHERE machine = $1::INT8 AND term < $2::INT8";
const RAISE_INCARNATION: &str = "INSERT INTO node (machine, node, incarnation) VALUES ($1::INT8, $2::INT8, $3::INT8)
    ON CONFLICT (machine, node) DO UPDATE SET incarnation = greatest(node.incarnation, excluded.incarnation)";
const ROW_ADD: &str = "INSERT INTO log (machine, pos, term, id, entry)
    VALUES ($1::INT8, $2::INT8, $3::INT8, $4::UUID, $5::BYTEA) ON CONFLICT (machine, pos) DO NOTHING";

impl Restore for Postgres {
    async fn raise_term(&self, term: Term) -> Result<(), LogError> {
        let term = column::put("term", term.0)?;
        self.control(RAISE_TERM, &[&self.machine, &term]).await.map(drop)
    }

    async fn raise_incarnation(&self, node: NodeId, incarnation: u64) -> Result<(), LogError> {
        let incarnation = column::put("incarnation", incarnation)?;
        let params: Params<'_> = &[&self.machine, &i64::from(node.0), &incarnation];
        self.control(RAISE_INCARNATION, params).await.map(drop)
    }

    async fn clear(&self) -> Result<(), LogError> {
        machines::clear_history(&self.checkpoint, self.machine, 1, i64::MAX).await
    }

    async fn clear_in(&self, term: Term) -> Result<(), LogError> {
        machines::clear_history(&self.checkpoint, self.machine, 1, column::put("term", term.0)?).await
    }

    async fn clear_contents(&self) -> Result<(), LogError> {
        machines::clear_contents(&self.checkpoint, self.machine, i64::MAX).await
    }

    async fn clear_contents_in(&self, term: Term) -> Result<(), LogError> {
        machines::clear_contents(&self.checkpoint, self.machine, column::put("term", term.0)?).await
    }

    async fn put_row(&self, row: Row) -> Result<(), LogError> {
        let (index, term) = (column::put("position", row.index.0)?, column::put("term", row.term.0)?);
        let id = Uuid::from_u128(row.id);
        let params: Params<'_> = &[&self.machine, &index, &term, &id, &row.entry.as_slice()];
        self.change(ROW_ADD, params).await.map(drop)
    }
}
