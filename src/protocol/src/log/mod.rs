//! The agreed log: its entries, their codec, and the contract that a store must fulfil.
//!
//! This module does not depend on the machine or the network. A [`Log`] is safe even without the lease: each append is
//! built from the row before it, which must belong to the appender's own term. So a sequencer that was replaced cannot
//! append (the log fences itself). The lease only decides which node should try.
//!
//! An entry is read as it was written, and fits its predecessor:
//! ```
//! use quorate_protocol::log::{AgreedTime, Entry, Grant, Term};
//!
//! let genesis = Entry::genesis([0; 32], AgreedTime(0));
//! let grant = Grant { ticks: 1_000, until: AgreedTime(1_000_000) };
//! let entry = Entry::after(&genesis, Term(1), 42, vec![], grant);
//! let read = Entry::decode(&entry.to_row())?;
//! read.follows(&genesis)?;
//! assert_eq!(read, entry);
//! # Ok::<(), quorate_protocol::log::CodecError>(())
//! ```

mod act;
pub(crate) mod codec;
mod contract;
pub mod entry;
mod memory;
pub mod moving;
pub mod octets;
pub mod order;
pub mod pass;
pub mod rows;
mod seat;
pub mod settings;
pub mod signing;
mod snapshot;
pub mod upgrade;

pub use act::ActRef;
pub use codec::{CodecError, ENTRY_BYTES_MAX, INPUT_BYTES_MAX, INPUTS_MAX};
pub use contract::{APPENDS_MAX, Appended, Head, Lease, Log, LogError, NewRow, Row, TAIL_BYTES_MAX};
pub use entry::{Entry, Grant, Input, InputId, Payload};
pub use memory::MemoryLog;
pub use order::{Act, Anchor, Button, Operator, Order, Size};
pub use pass::Pass;
pub use seat::{SeatEvent, SeatInput};
pub use settings::Proposal;
pub(crate) use signing::Signatures;
pub use signing::{Keys, Offer, OfferSignature, Signature, SignatureError};
pub use snapshot::{SnapshotCommand, SnapshotName, SnapshotVerb};
pub use upgrade::{EncodedDeviceConfig, Finding, Step, Version};

use serde::{Deserialize, Serialize};

/// Position of an entry in the log. 0 is the genesis entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Index(pub u64);

/// One reign of one sequencer. Terms only grow; the genesis entry has term 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Term(pub u64);

/// Which node: its position in the cluster's list of nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u16);

/// Guest time in nanoseconds since the UNIX epoch, fixed by the log; never goes backwards, across terms too.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AgreedTime(pub u64);

/// BLAKE3 over the predecessor's chain hash and this entry: an entry fits exactly one history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Chain(pub [u8; 32]);

impl Index {
    /// The position after this one.
    #[must_use]
    pub fn next(self) -> Index {
        Index(self.0 + 1)
    }
}

/// The digest of everything replicated, at an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateDigest {
    /// After this entry.
    pub index: Index,
    /// Machine, translation, gateway answers under way, all outputs so far, the roll, and the log's chain hash.
    pub digest: [u8; 32],
}
