//! Copies entries, with several appends under way: one at a time would never catch up with a busy sequencer.

use futures_util::future::try_join_all;
use quorate_protocol::log::{APPENDS_MAX, Appended, Entry, Index, Log, LogError, Row};
use quorate_store::AnyLog;

use super::{MoveError, Mover};

/// Rows in one read.
const PAGE: u32 = 1024;

fn decode(row: &Row) -> Result<Entry, MoveError> {
    Entry::decode(row).map_err(|error| MoveError::Source(error.at(row.index)))
}

/// The entry at `index`, if `source` has it.
pub(super) async fn at(source: &AnyLog, index: Index) -> Result<Option<Entry>, MoveError> {
    let rows = source.tail(index, 1).await.map_err(MoveError::Source)?;
    rows.first().filter(|row| row.index == index).map(decode).transpose()
}

/// Appends what the source has now after `last`, with which the target ends, and moves `last` on.
pub(super) async fn copy(mover: &Mover<'_>, last: &mut Entry, copied: &impl Fn(u64)) -> Result<(), MoveError> {
    let end = mover.source.head().await.map_err(MoveError::Source)?.index;
    while last.index < end {
        let rows = mover.source.tail(last.index.next(), PAGE).await;
        let rows = rows.map_err(MoveError::Source)?;
        if rows.first().is_none_or(|row| row.index != last.index.next()) {
            return Err(MoveError::Outrun);
        }
        let mut rest = &rows[..];
        while !rest.is_empty() {
            let sessions = usize::from(mover.target.keep_sessions(APPENDS_MAX).min(APPENDS_MAX));
            let of_term = rest
                .iter()
                .take(sessions)
                .take_while(|row| row.term == last.term)
                .count();
            let some = rest.split_off(..of_term.max(1)).expect("they were counted");
            for row in some {
                let entry = decode(row)?;
                let misfit = |error: quorate_protocol::log::CodecError| MoveError::Source(error.at(row.index));
                entry.follows(last).map_err(misfit)?;
                *last = entry;
            }
            let is_written = match of_term {
                0 => mover
                    .target
                    .barrier(some[0].clone())
                    .await
                    .map(|it| it == Appended::Committed),
                _ => append(mover.target, some).await,
            };
            if !is_written.map_err(MoveError::Target)? {
                return Err(MoveError::Contended);
            }
            copied(some.iter().map(|row| row.entry.len() as u64).sum());
        }
    }
    Ok(())
}

/// False: `target` has other rows.
async fn append(target: &AnyLog, rows: &[Row]) -> Result<bool, LogError> {
    let appends = (0..)
        .zip(rows)
        .map(|(ahead, row)| target.append_ahead(row.clone(), ahead));
    for (appended, row) in try_join_all(appends).await?.into_iter().zip(rows) {
        // A store that has lost a session refuses a row that overtakes another one.
        if appended != Appended::Committed && target.append(row.clone()).await? != Appended::Committed {
            return Ok(false);
        }
    }
    Ok(true)
}
