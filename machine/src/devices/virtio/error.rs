//! Mistakes of drivers.

use serde::{Deserialize, Serialize};

use crate::cpu::NoMemory;

/// What a driver did wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum QueueError {
    /// A queue of a size it cannot have.
    #[error("a queue of {size}, at most {max} and a power of two")]
    Size {
        /// Asked for.
        size: u32,
        /// Largest possible.
        max: u16,
    },
    /// A ring that is not aligned, or reaches beyond the address space.
    #[error("a ring at {address:#x}, not aligned to {align} or with its end beyond 2^64")]
    Ring {
        /// Where it should be.
        address: u64,
        /// Alignment it needs.
        align: u64,
    },
    /// More chains than the ring has entries.
    #[error("available index {index} where {next} is next, in a ring of {size}")]
    Available {
        /// The driver's index.
        index: u16,
        /// The next one to take.
        next: u16,
        /// Size of the queue.
        size: u16,
    },
    /// A descriptor beyond the table.
    #[error("descriptor {index} in a table of {size}")]
    Descriptor {
        /// Its number.
        index: u16,
        /// Size of the queue.
        size: u16,
    },
    /// A chain that is longer than the table: it comes back to itself.
    #[error("a chain without end")]
    Loop,
    /// A buffer to read behind one to write.
    #[error("a readable buffer behind a writable one")]
    Order,
    /// An indirect table that was not negotiated, or is malformed.
    #[error("an indirect descriptor")]
    Indirect,
    /// A buffer that reaches beyond the address space.
    #[error("a buffer of {length} at {address:#x} ends beyond 2^64")]
    Overflow {
        /// First byte.
        address: u64,
        /// How many.
        length: u32,
    },
    /// A chain longer than 2^32 bytes.
    #[error("a chain of {total} bytes")]
    TooManyBytes {
        /// How many.
        total: u64,
    },
    /// A chain that ends before what it must hold.
    #[error("a chain too short for a request")]
    Short,
    /// A ring or buffer where no memory is.
    #[error("no memory at {address:#x} for {length} bytes")]
    Memory {
        /// First address.
        address: u64,
        /// How many bytes.
        length: u64,
    },
}

impl From<NoMemory> for QueueError {
    fn from(error: NoMemory) -> Self {
        QueueError::Memory {
            address: error.address,
            length: error.length as u64,
        }
    }
}
