//! Keeps what both SQL stores write at once small: long descriptions become pieces, and many rows become batches.
//!
//! CockroachDB takes no message above 16 MiB, and in SQLite appends wait for every other write. The pieces of a description are
//! rows of `content`, which no block has. `content_use` keeps them for as long as their checkpoint is kept. The header lists them:
//!
//! ```text
//!   "quorate pieces 1" | hash of the first piece (32 bytes) | hash of the second piece | ...
//! ```

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

use quorate_protocol::log::LogError;

use crate::Content;

/// No zstd frame begins like this, so an older program refuses the list instead of misreading it.
const MAGIC: &[u8; 16] = b"quorate pieces 1";
/// The longest description that stays in its header, where older programs can read it.
const WHOLE_BYTES_MAX: usize = 8 << 20;
/// Small, because old contents are removed by the thousand.
const PIECE_BYTES: usize = 64 << 10;
/// The most that a statement or a transaction writes, unless one row has more.
const BATCH_BYTES_MAX: usize = 2 << 20;
const BATCH_ROWS_MAX: usize = 4096;
/// Pieces that are read at once.
pub(crate) const PIECES_AT_ONCE: usize = BATCH_BYTES_MAX / PIECE_BYTES;

/// `blocks` of a header that a node has only claimed, while it removes what others left behind. No checkpoint has so many, so this
/// one cannot become whole.
pub(crate) const CLAIMED_BLOCKS: i64 = i64::MAX;

/// `digest` of a claimed header. Earlier uploaders of the same entry write only under their own digest, so this ends their writes.
pub(crate) fn claim() -> Result<[u8; 32], LogError> {
    let mut token = [0; 32];
    getrandom::fill(&mut token)
        .map_err(|error| LogError::Unavailable(format!("the host has no random bytes: {error}")))?;
    Ok(token)
}

/// What the header holds of `description`, and the pieces to store before it, each once.
pub(crate) fn split(description: &[u8]) -> (Cow<'_, [u8]>, Vec<Content>) {
    if description.len() <= WHOLE_BYTES_MAX && !description.starts_with(MAGIC) {
        return (Cow::Borrowed(description), Vec::new());
    }
    let (mut list, mut pieces, mut seen) = (MAGIC.to_vec(), Vec::new(), BTreeSet::new());
    for piece in description.chunks(PIECE_BYTES) {
        let hash = hash_of(piece);
        list.extend(hash);
        if seen.insert(hash) {
            let data = piece.to_vec();
            pieces.push(Content { hash, data });
        }
    }
    (Cow::Owned(list), pieces)
}

/// The hashes of the pieces that a header lists. `None`: it holds the description itself.
pub(crate) fn listed(stored: &[u8]) -> Option<&[[u8; 32]]> {
    let (hashes, rest) = stored.strip_prefix(MAGIC)?.as_chunks();
    rest.is_empty().then_some(hashes)
}

/// Adds the piece with `hash` to `description`. False: it is missing or damaged. The caller then returns the list in the place of
/// the description, so that the reader takes the checkpoint for damaged, and uses an older one.
pub(crate) fn join(description: &mut Vec<u8>, hash: &[u8; 32], piece: Option<&[u8]>) -> bool {
    let sound = piece.filter(|piece| hash_of(piece) == *hash);
    description.extend_from_slice(sound.unwrap_or_default());
    sound.is_some()
}

/// Never the hash of a block with the same bytes, whose row would hold them compressed.
fn hash_of(piece: &[u8]) -> [u8; 32] {
    blake3::derive_key("quorate 1 piece of a description", piece)
}

/// Cuts `rows` into runs that are small enough for one write. `bytes` gives the size of a row.
pub(crate) fn batches<T>(rows: &[T], bytes: impl Fn(&T) -> usize) -> Vec<Range<usize>> {
    let (mut batches, mut sum) = (Vec::<Range<usize>>::new(), 0);
    for (at, row) in rows.iter().enumerate() {
        sum += bytes(row);
        match batches.last_mut() {
            Some(last) if sum <= BATCH_BYTES_MAX && last.len() < BATCH_ROWS_MAX => last.end += 1,
            _ => {
                batches.push(at..at + 1);
                sum = bytes(row);
            }
        }
    }
    batches
}

#[cfg(test)]
mod test {
    use super::*;

    #[test]
    fn batches_are_bounded_by_bytes_and_rows() {
        const MIB: usize = 1 << 20;
        assert_eq!(
            batches(&[MIB, MIB, 1, 5 * MIB, 1, 1], |bytes| *bytes),
            [0..2, 2..3, 3..4, 4..6]
        );
        assert_eq!(batches(&[0; 5000], |bytes| *bytes), [0..4096, 4096..5000]);
        assert!(batches(&[], |bytes: &usize| *bytes).is_empty());
    }
}
