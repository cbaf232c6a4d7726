//! Doorbells: the sequencer tells the other nodes of each entry that is committed.
//!
//! A node keeps its inputs until they are committed. So the doorbell for a node that took in many bytes is **abridged**: the node
//! puts its own frames in again, and checks the result like any other row. If it cannot, because it was restarted since, it reads the
//! row from the store.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::PeerMessage;
use crate::log::{ENTRY_BYTES_MAX, Entry, Index, InputId, NodeId, Row, Term};

/// Shorter frames are not worth leaving out.
const OMITTED_BYTES_MIN: usize = 256;

/// A committed row without its receiver's frames.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Abridged {
    /// The row's position.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// The name of its append.
    pub id: u128,
    /// What is left of the encoded entry.
    #[serde(with = "crate::log::octets")]
    pub rest: Vec<u8>,
    /// In order: after so many more bytes of `rest` comes the frame of this input.
    pub omitted: Vec<(u32, InputId)>,
}

impl Abridged {
    /// `row` without these frames, which are at these places, ascending.
    fn new(row: &Row, frames: impl Iterator<Item = (InputId, Range<usize>)>) -> Abridged {
        let (mut rest, mut omitted, mut from) = (Vec::new(), Vec::new(), 0);
        for (input, place) in frames {
            rest.extend_from_slice(&row.entry[from..place.start]);
            let between = u32::try_from(place.start - from).expect("an entry has some megabytes");
            omitted.push((between, input));
            from = place.end;
        }
        rest.extend_from_slice(&row.entry[from..]);
        let Row { index, term, id, .. } = *row;
        Abridged {
            index,
            term,
            id,
            rest,
            omitted,
        }
    }

    /// The row, with the frames that `frame` knows. `None`: one is missing, or no row is like that.
    pub(super) fn complete<'a>(&self, frame: impl Fn(InputId) -> Option<&'a [u8]>) -> Option<Row> {
        // No frame twice: a few bytes of a liar must not cost megabytes.
        if !self.omitted.is_sorted_by(|(_, a), (_, b)| a < b) {
            return None;
        }
        let (mut parts, mut rest) = (Vec::new(), self.rest.as_slice());
        for &(between, input) in &self.omitted {
            parts.extend([rest.split_off(..usize::try_from(between).ok()?)?, frame(input)?]);
        }
        parts.push(rest);
        let (Abridged { index, term, id, .. }, entry) = (self, parts.concat());
        (entry.len() <= ENTRY_BYTES_MAX).then_some(Row {
            index: *index,
            term: *term,
            id: *id,
            entry,
        })
    }
}

/// The doorbell with the whole row.
pub(super) fn commit_notice(row: &Row) -> PeerMessage {
    PeerMessage::Committed {
        index: row.index,
        term: row.term,
        id: row.id,
        entry: row.entry.clone(),
    }
}

/// The doorbell of `entry`, which is in `row`, for `node`.
pub(super) fn commit_notice_for(node: NodeId, entry: &Entry, row: &Row) -> PeerMessage {
    let own = entry.frame_places();
    let own = own.filter(|(input, place)| input.origin == node && place.len() >= OMITTED_BYTES_MIN);
    let mut own = own.peekable();
    match own.peek() {
        Some(_) => PeerMessage::Abridged(Abridged::new(row, own)),
        None => commit_notice(row),
    }
}
