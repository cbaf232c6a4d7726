//! What the log says of the cluster's settings. It only carries their text; nodes read it (`config/logged.rs` of the guest's crate).

use serde::{Deserialize, Serialize};

use super::{EncodedDeviceConfig, Index, NodeId};

/// Most bytes of a [`Proposal`] in an entry: it fits into the smallest entry that settings allow.
pub(crate) const PROPOSAL_BYTES_MAX: usize = 60 << 10;
/// A cluster has at most so many nodes in its life: the number of a removed node is never given again.
pub const PLACES_MAX: u16 = 256;

/// Settings that an operator wants the cluster to have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The entry that put into force the settings that these replace; 0: they are only in the hosts' files.
    pub after: Index,
    /// `cluster.toml`, without what differs between hosts.
    pub text: String,
    /// The guest's disks and NICs; `None`: the log was begun without.
    pub outline: Option<EncodedDeviceConfig>,
    /// How many nodes the text lists, with the removed ones.
    pub places: u16,
    /// The removed nodes, ascending.
    pub removed: Vec<NodeId>,
}

impl Proposal {
    /// At least the bytes that it takes in an entry.
    #[must_use]
    pub fn encoded_bytes_max(&self) -> usize {
        let outline = self.outline.as_ref().map_or(0, |outline| outline.as_bytes().len());
        32 + self.text.len() + outline + 3 * self.removed.len()
    }
}
