//! One step of a [`Removal`](crate::Removal).

use quorate_protocol::log::Index;

/// The next data to remove, and the key from which to continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Page {
    /// Checkpoints that are agreed on, but for their blocks, the oldest first.
    Checkpoints,
    /// Entries of the log, but the first, and what people read of them.
    Entries {
        /// The first one.
        from: Index,
    },
    /// What blocks were before their changes.
    Changes {
        /// Begin behind the change of this index, space and block number.
        after: (Index, i64, i64),
    },
    /// Contents that no block has.
    Contents {
        /// Begin behind the contents that were brought last at this index, and have this hash.
        after: (Index, [u8; 32]),
    },
}
