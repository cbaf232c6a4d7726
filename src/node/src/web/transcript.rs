//! The guest's last serial output, by entry. All nodes compute the same output for an entry, so a page that moves to another node
//! asks for what follows its last entry, and shows nothing twice.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_protocol::log::{AgreedTime, Index};
use tokio::sync::watch;

/// Memory for all pieces: some thousand lines.
const BYTES_MAX: usize = 512 << 10;

/// The output of one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) index: Index,
    pub(super) time: AgreedTime,
    pub(super) bytes: Bytes,
}

#[derive(Debug, Default)]
struct Kept {
    /// Ascending.
    pieces: VecDeque<Piece>,
    bytes: usize,
    /// The output of all entries from here on is kept.
    first: Option<Index>,
    applied: Index,
}

/// Writing never waits for a slow reader.
#[derive(Debug, Default)]
pub(super) struct Transcript(watch::Sender<Kept>);

impl Transcript {
    /// Notes the output of the next entry, which may be empty.
    pub(super) fn add(&self, index: Index, time: AgreedTime, output: &[u8]) {
        self.0.send_if_modified(|kept| {
            kept.first.get_or_insert(index);
            kept.applied = index;
            if output.is_empty() {
                return false;
            }
            let bytes = Bytes::copy_from_slice(output);
            kept.bytes += size_of::<Piece>() + bytes.len();
            kept.pieces.push_back(Piece { index, time, bytes });
            while let Some(oldest) = kept.pieces.pop_front_if(|_| kept.bytes > BYTES_MAX) {
                kept.bytes -= size_of::<Piece>() + oldest.bytes.len();
                kept.first = Some(oldest.index.next());
            }
            true
        });
    }

    /// Waits for the first piece after the entry `seen`. True: output between them may be missing. Cancel safe.
    pub(super) async fn after(&self, seen: Index) -> (Piece, bool) {
        let mut changes = self.0.subscribe();
        let kept = changes.wait_for(|kept| kept.has_output_after(seen)).await;
        let kept = kept.expect("the sender is here");
        let at = kept.pieces.partition_point(|piece| piece.index <= seen);
        (kept.pieces[at].clone(), kept.has_gap_after(seen))
    }

    /// Moves `seen` over entries that are known to have no output.
    pub(super) fn skip_silence(&self, seen: Index) -> Index {
        let kept = self.0.borrow();
        match kept.has_output_after(seen) || kept.has_gap_after(seen) {
            true => seen,
            false => seen.max(kept.applied),
        }
    }
}

impl Kept {
    fn has_output_after(&self, seen: Index) -> bool {
        self.pieces.back().is_some_and(|piece| piece.index > seen)
    }

    fn has_gap_after(&self, seen: Index) -> bool {
        self.first.is_some_and(|first| first.0.saturating_sub(seen.0) > 1)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_reader_goes_on_where_it_was_and_learns_of_gaps() {
        let transcript = Transcript::default();
        let add = |index, output: &[u8]| transcript.add(Index(index), AgreedTime(0), output);
        let after = |seen| {
            transcript
                .after(Index(seen))
                .now_or_never()
                .map(|(piece, gap)| (piece.index.0, gap))
        };
        (5..)
            .zip(["", "a", "b", ""])
            .for_each(|(index, text)| add(index, text.as_bytes()));
        assert_eq!([3, 4, 6].map(after), [(6, true), (6, false), (7, false)].map(Some));
        assert_eq!([7, u64::MAX].map(after), [None, None]);
        assert_eq!([6, 7, 9].map(|seen| transcript.skip_silence(Index(seen)).0), [6, 8, 9]);
        (9..12).for_each(|index| add(index, &vec![0; BYTES_MAX / 2]));
        assert_eq!([8, 10].map(after), [(11, true), (11, false)].map(Some));
    }
}
