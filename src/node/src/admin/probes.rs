//! What a node and its responder tell each other about probes, and what `quorate status` shows of them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use quorate_protocol::log::NodeId;
use quorate_protocol::reach::{Hop, Seen};
use serde::{Deserialize, Serialize};

use super::Speaking;

/// What a responder is to probe.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The guest gets input.
    pub is_busy: bool,
    /// The number of a NIC, a node, and the MAC address at which it is probed there.
    pub targets: Vec<(u8, NodeId, [u8; 6])>,
    /// The number of a NIC, and an address that may be on its network.
    pub neighbours: Vec<(u8, Ipv4Addr)>,
    /// The same for the addresses of a bridged guest.
    pub bridged: Vec<(u8, Ipv4Addr)>,
    /// The IPv6 addresses of the nodes and the store.
    #[serde(default)]
    pub hosts_ipv6: Vec<std::net::Ipv6Addr>,
    /// The nodes answer probes of full size and of IPv6. The responder of release 0.5.0 sends those only if this is set.
    #[serde(default)]
    pub knows_all_probes: bool,
}

/// One line from a node to its responder, which answers a `plan` with lines of [`Findings`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Instructions {
    #[serde(flatten)]
    pub speaking: Speaking,
    /// `None`: the node is of a version without probes.
    pub plan: Option<Plan>,
}

/// One line from a responder to its node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// It answers for floating addresses, or has done so. Otherwise it only probes in bridges.
    pub floats: bool,
    /// By the number of the NIC.
    pub seen: BTreeMap<u8, Seen>,
    /// How many probes of each node have been lost so far, at all NICs.
    #[serde(default)]
    pub lost: BTreeMap<NodeId, u32>,
    /// The MAC address of a device that claims a floating address.
    #[serde(default)]
    pub rival: Option<[u8; 6]>,
}

/// Whether probes reach one node at one NIC.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathStatus {
    /// The node's name.
    pub node: String,
    /// The NIC's number.
    pub nic: u8,
    /// `None`: no other host probes it.
    pub reached: Option<bool>,
    /// Where the path is broken, if the node has left the clients to the others for that.
    pub hop: Option<Hop>,
}

/// What the main loop shares with the admin socket's tasks.
#[derive(Debug, Default)]
pub struct Probes(Mutex<Posted>);

#[derive(Debug, Default)]
pub(crate) struct Posted {
    pub plan: Plan,
    /// The responder's last line, and when it came.
    pub findings: Option<(Findings, Instant)>,
}

impl Probes {
    pub(crate) fn get(&self) -> MutexGuard<'_, Posted> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
