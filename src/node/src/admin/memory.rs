//! The memory of a guest that can get more, and what its hosts have left. Scripts rely on the field names.

use std::fmt;

use machine::{Machine, RamSize};
use quorate_protocol::replica::Room;
use serde::{Deserialize, Serialize};

/// The guest's memory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryStatus {
    /// How much there is.
    #[serde(flatten)]
    pub size: RamSize,
    /// How much of it holds something. Hosts give the rest only when the guest writes to it.
    pub used_bytes: u64,
    /// All nodes.
    pub hosts: Vec<HostStatus>,
}

/// What a node's host has left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostStatus {
    /// The node's name.
    pub node: String,
    /// `None`: the node has not said it in the last seconds.
    pub room: Option<Room>,
}

impl MemoryStatus {
    /// That of `machine`, without hosts; `None`: its memory cannot change.
    #[must_use]
    pub fn of(machine: &Machine) -> Option<MemoryStatus> {
        Some(MemoryStatus {
            size: machine.ram_size()?,
            used_bytes: machine.ram_used_bytes(),
            hosts: Vec::new(),
        })
    }
}

impl fmt::Display for MemoryStatus {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = self.size;
        write!(to, "{} MiB of at most {}", size.bytes >> 20, size.max_bytes >> 20)?;
        if size.wanted_bytes != size.bytes {
            write!(to, "; {} requested", size.wanted_bytes >> 20)?;
        }
        Ok(())
    }
}
