//! The rules for rows that all databases share.

use super::{ENTRY_BYTES_MAX, Index, LogError, NewRow, Row};

/// `rows` read from `from` on, up to the first position that is missing.
#[must_use]
pub fn before_hole(from: Index, mut rows: Vec<Row>) -> Vec<Row> {
    let whole = rows
        .iter()
        .zip(from.0..)
        .take_while(|(row, index)| row.index.0 == *index)
        .count();
    rows.truncate(whole);
    rows
}

/// The error for a log without its first entry.
#[must_use]
pub fn no_genesis() -> LogError {
    LogError::Schema("this machine's log is empty: no genesis entry".to_owned())
}

/// Checks that a database may take `row`.
///
/// # Errors
/// The entry is too long.
pub fn check_size(row: &NewRow) -> Result<(), LogError> {
    match row.entry.len() {
        length if length > ENTRY_BYTES_MAX => Err(LogError::Refused(format!(
            "the entry has {length} bytes; at most {ENTRY_BYTES_MAX} are allowed"
        ))),
        _ => Ok(()),
    }
}
