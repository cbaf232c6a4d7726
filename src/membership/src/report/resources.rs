//! What a node's host has left, and what the guests on it may still take. Sizes are in MiB, and inodes are counted.

use std::fmt;

use quorate_protocol::replica::Room;
use serde::{Deserialize, Serialize};

/// Something that a host can run out of.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Resource {
    /// The host's memory.
    Memory,
    /// What the limits of the node's control group allow.
    Cgroup,
    /// The space of the file system with `state_dir`.
    Disk,
    /// The inodes of that file system.
    Inodes,
    /// One of a later version.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Resource {
    /// Whether the kernel kills a process that takes too much.
    #[must_use]
    pub fn is_memory(self) -> bool {
        matches!(self, Resource::Memory | Resource::Cgroup)
    }

    /// For people.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Resource::Memory => "memory",
            Resource::Cgroup => "memory in the node's cgroup",
            Resource::Disk => "disk space",
            Resource::Inodes => "inodes",
            Resource::Unknown => "a resource of a later version",
        }
    }

    /// So much of it, for people.
    #[must_use]
    pub fn amount(self, count: u64) -> String {
        let unit = if self == Resource::Inodes { "" } else { " MiB of" };
        format!("{count}{unit} {}", self.name())
    }

    /// What to do on a host that has too little.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            Resource::Memory => {
                "stop other programs there, or give the guest less memory with `quorate guest set --ram`"
            }
            Resource::Cgroup => {
                "raise MemoryMax of quorate@ there, or give the guest less memory with `quorate guest set --ram`"
            }
            Resource::Disk => {
                "free space in /var/lib/quorate there, or run `quorate snapshot delete` or `quorate guest trim`"
            }
            Resource::Inodes => "delete files on the file system of /var/lib/quorate there",
            Resource::Unknown => "run this command with the version that the nodes run",
        }
    }
}

/// One resource of one host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stock {
    /// Which one.
    pub resource: Resource,
    /// What nobody uses.
    pub free: u64,
    /// The guest must leave so much to the store, the commands and the host.
    pub floor: u64,
    /// What earlier checkpoints use. They give way to the guest.
    #[serde(skip_serializing_if = "is_zero")]
    pub reclaimable: u64,
    /// What this machine's guest may still take.
    #[serde(skip_serializing_if = "is_zero")]
    pub claimed: u64,
    /// The same for the host's other machines.
    #[serde(skip_serializing_if = "is_zero")]
    pub claimed_by_others: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// What the guest has filled so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Holdings {
    /// Of its memory.
    pub memory: u64,
    /// Of its disks, and in snapshots. `None`: it has no disk, so its snapshots stay in memory.
    pub disks: Option<u64>,
}

impl Holdings {
    /// The size of a checkpoint that has everything.
    #[must_use]
    pub fn total(self) -> u64 {
        self.memory.saturating_add(self.disks.unwrap_or(0))
    }
}

/// A host has reached the floor of a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortage {
    /// Which one.
    pub resource: Resource,
    /// Half of the floor is gone, too.
    pub is_exhausted: bool,
}

impl fmt::Display for Shortage {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "has run out of {}", self.resource.name())
    }
}

/// See the module's documentation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// Nodes that share a kernel have the same number.
    pub kernel: u32,
    /// Those that are known, and limited.
    pub stocks: Vec<Stock>,
    /// Of this machine's guest.
    pub holdings: Holdings,
    /// `None`: the guest may run here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shortage: Option<Shortage>,
}

impl Resources {
    /// `None`: it is not known, or not limited.
    #[must_use]
    pub fn stock(&self, resource: Resource) -> Option<&Stock> {
        self.stocks.iter().find(|stock| stock.resource == resource)
    }

    /// The memory, as the status shows it.
    #[must_use]
    pub fn room(&self) -> Option<Room> {
        let free_bytes = |resource| Some(self.stock(resource)?.free.saturating_mul(1 << 20));
        Some(Room {
            host: self.kernel,
            free_bytes: free_bytes(Resource::Memory)?,
            allowed_bytes: free_bytes(Resource::Cgroup),
        })
    }
}
