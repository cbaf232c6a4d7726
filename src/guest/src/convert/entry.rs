//! Entries of format 1, as far as a conversion reads them. The header is that of today's entries; there are no signatures.

use quorate_protocol::log::{AgreedTime, CodecError, Entry, Grant, Index, InputId, NodeId, Row};
use quorate_store::old::{Named, OldStore};
use serde::Deserialize;

use super::ConvertError;

const HEADER_BYTES: usize = 48;
const CHAIN_CONTEXT: &str = "quorate log 1 entry chain";
/// Rows read at once: an entry has at most 4 MB.
pub(super) const PAGE: u32 = 64;

#[derive(Deserialize)]
#[allow(dead_code)] // postcard needs every field to find the next one
enum Payload<'a> {
    Frame(&'a [u8]),
    Serial(u8, &'a [u8]),
    Reset,
    Membership(Vec<NodeId>),
    Capture(NodeId),
    Digest(Index, [u8; 32]),
    Stored(Index, [u8; 32]),
    Readmit(NodeId),
}

/// What a conversion needs of an entry.
#[derive(Debug, Clone, Copy)]
pub(super) struct OldEntry {
    pub index: Index,
    pub chain: [u8; 32],
    pub until: AgreedTime,
    previous: [u8; 32],
    guest_inputs: u64,
}

impl OldEntry {
    fn decode(row: &Row) -> Result<OldEntry, ConvertError> {
        let damaged = |what: String| ConvertError::Entry { index: row.index, what };
        match Entry::decode(row) {
            Err(CodecError::FirstFormat) => {}
            Err(CodecError::Version(1)) => return Err(damaged("its checksum does not match".into())),
            Err(error) => return Err(damaged(error.to_string())),
            Ok(_) => return Err(damaged("it has a later format than the log's first entry".into())),
        }
        let (header, payload) = row.entry.split_at(HEADER_BYTES);
        let previous: [u8; 32] = header[16..].try_into().expect("32 bytes");
        let ((inputs, grant), _) = postcard::take_from_bytes::<(Vec<(InputId, Payload<'_>)>, Grant)>(payload)
            .map_err(|error| damaged(error.to_string()))?;
        let is_for_guest =
            |payload: &Payload<'_>| matches!(payload, Payload::Frame(_) | Payload::Serial(..) | Payload::Reset);
        let mut chain = blake3::Hasher::new_derive_key(CHAIN_CONTEXT);
        chain.update(&previous).update(&row.index.0.to_le_bytes());
        chain.update(&row.term.0.to_le_bytes()).update(&row.id.to_le_bytes());
        Ok(OldEntry {
            index: row.index,
            chain: chain.update(payload).finalize().into(),
            until: grant.until,
            previous,
            guest_inputs: inputs.iter().filter(|(_, payload)| is_for_guest(payload)).count() as u64,
        })
    }
}

/// The entries after a checkpoint, or after the first entry.
#[derive(Debug, Clone, Copy)]
pub struct Tail {
    /// The entry before them.
    pub(super) base: OldEntry,
    /// The log's last entry.
    pub(super) last: OldEntry,
    guest_inputs: u64,
}

impl Tail {
    /// Reads the log from the entry at `base` to its end, and checks its chain.
    pub(super) async fn read(store: &OldStore, machine: &Named, base: Index) -> Result<Tail, ConvertError> {
        let missing = |index| ConvertError::Entry {
            index,
            what: "it is missing".into(),
        };
        let first = store.rows(machine, base, 1).await?.pop();
        let base = OldEntry::decode(&first.filter(|row| row.index == base).ok_or_else(|| missing(base))?)?;
        let (mut last, mut guest_inputs) = (base, 0);
        loop {
            let rows = store.rows(machine, last.index.next(), PAGE).await?;
            if rows.is_empty() {
                return Ok(Tail {
                    base,
                    last,
                    guest_inputs,
                });
            }
            for row in &rows {
                let (entry, index) = (OldEntry::decode(row)?, last.index.next());
                if entry.index != index {
                    return Err(missing(index));
                }
                if entry.previous != last.chain {
                    let what = "it does not follow its predecessor".into();
                    return Err(ConvertError::Entry { index, what });
                }
                (last, guest_inputs) = (entry, guest_inputs + entry.guest_inputs);
            }
        }
    }

    /// How many entries there are.
    #[must_use]
    pub fn entries(&self) -> u64 {
        self.last.index.0 - self.base.index.0
    }
}

impl std::fmt::Display for Tail {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let milliseconds = self.last.until.0.saturating_sub(self.base.until.0).div_ceil(1_000_000);
        write!(
            to,
            "the last {:.3} seconds (entries {} to {}, with {} inputs for the guest)",
            milliseconds as f64 / 1e3,
            self.base.index.0 + 1,
            self.last.index.0,
            self.guest_inputs
        )
    }
}
