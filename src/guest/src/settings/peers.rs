//! The settings of the links between nodes.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use quorate_protocol::log::{Keys, NodeId};

/// The secret all nodes of a cluster share.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterKey(pub [u8; 32]);

impl ClusterKey {
    /// A secret for another purpose, which `context` names.
    #[must_use]
    pub fn derived(&self, context: &str) -> [u8; 32] {
        blake3::derive_key(context, &self.0)
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(..)")
    }
}

/// The settings of the links.
#[derive(Debug, Clone)]
pub struct PeersConfig {
    /// This node.
    pub me: NodeId,
    /// Start of this process (see [`quorate_protocol::log::Log::incarnate`]).
    pub incarnation: u64,
    /// Where to listen.
    pub listen: SocketAddr,
    /// Every node of the cluster and where it listens; an element for `me` is skipped.
    pub nodes: Vec<(NodeId, SocketAddr)>,
    /// The cluster's key: who does not have it is not talked to.
    pub key: ClusterKey,
    /// This node's own key, and what the others prove theirs with.
    pub keys: Keys,
    /// The machine's name: links of different machines do not mix.
    pub machine: String,
    /// Digest of the settings that must be equal on all nodes.
    pub digest: [u8; 32],
    /// Chain hash of the log's first entry: nodes that follow different logs do not mix.
    pub log: [u8; 32],
    /// The addresses of this host, 64 at most.
    pub addresses: Vec<IpAddr>,
    /// Which build of the CPU engine: must be equal on all nodes.
    pub engine: String,
    /// [`machine::host_processor`]: may differ, which is logged.
    pub processor: Vec<String>,
    /// A link is down when nothing was received for this long. Default 1 s: ten of the replica's status messages.
    pub silence_max: Duration,
}

impl PeersConfig {
    /// Default of [`PeersConfig::silence_max`].
    pub const SILENCE_MAX: Duration = Duration::from_secs(1);
}
