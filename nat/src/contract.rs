//! What all parts of the translation share: plain data, no behaviour.

use std::net::{IpAddr, Ipv4Addr};

use ipnetwork::{Ipv4Network, Ipv6Network};
use serde::{Deserialize, Serialize};

/// The guest's link carries packets up to this size, in bytes. It is also the default MTU.
pub const MTU_BYTES: usize = 1500;

/// Agreed time in nanoseconds (the log's; see the machine crate's type of the same name).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AgreedTime(pub u64);

/// Which node: its position in the cluster's list of nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u16);

/// A transport protocol that can be forwarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// RFC 9293.
    Tcp,
    /// RFC 768.
    Udp,
    /// RFC 792 and RFC 4443, echo only.
    Icmp,
}

/// A kind of traffic that the world may start towards the guest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Forward {
    /// Protocol.
    pub protocol: Protocol,
    /// Ports on the external addresses, both ends included; ignored for ICMP.
    pub ports: (u16, u16),
}

/// Settings of the translation: equal on every node, digested into the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// The guest's canonical address and its network.
    pub guest: Ipv4Network,
    /// The guest's station address.
    pub guest_mac: [u8; 6],
    /// The virtual gateway's address, inside `guest`'s network.
    pub gateway: Ipv4Addr,
    /// The virtual gateway's station address.
    pub gateway_mac: [u8; 6],
    /// External addresses under which the world knows the guest. The first is the source of flows the guest starts.
    pub external: Vec<Ipv4Addr>,
    /// The network in which the guest chooses its IPv6 addresses; the world knows them as they are. 64 bits long. Without
    /// it the guest has no IPv6.
    pub prefix: Option<Ipv6Network>,
    /// The traffic that the world may start.
    pub forward: Vec<Forward>,
    /// Name servers. DHCP hands those of IPv4 to the guest, router advertisements those of IPv6.
    pub dns: Vec<IpAddr>,
    /// Most flows kept at once; finished and old ones make room first.
    pub flows_max: u32,
}

/// Which behaviour a translation has. A log must give the same states whichever program executes it, so a change of behaviour is
/// a new revision, and the log says from where on it holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Revision {
    /// It drops fragments, protocols without ports, and packets of the guest to its own external address. A full table gives up
    /// unanswered flows first, a handshake that was reset stays half-open, and a forgotten flow leaves no trace.
    First,
    /// What the documents describe.
    #[default]
    Second,
}

/// Why a packet was dropped. Each reason has a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DropReason {
    /// Not parseable: too short, bad length, bad header checksum.
    Malformed,
    /// Neither IPv4 nor, where the guest has it, IPv6 (LLDP, ...).
    NotIp,
    /// Not addressed to an external address or the prefix (from the world), or not from the guest's addresses (from the
    /// guest).
    NotOurs,
    /// No rule forwards it and no flow expects it.
    NotForwarded,
    /// A fragment that cannot pass, or a packet that is too long.
    Fragment,
    /// Transport protocol that is not translated.
    Protocol,
    /// Time to live ran out.
    TimeToLive,
    /// The table is full of flows that must not be displaced, or no port is left.
    TableFull,
}

impl DropReason {
    /// Its name in counters and logs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            DropReason::Malformed => "malformed",
            DropReason::NotIp => "not-ip",
            DropReason::NotOurs => "not-ours",
            DropReason::NotForwarded => "not-forwarded",
            DropReason::Fragment => "fragment",
            DropReason::Protocol => "protocol",
            DropReason::TimeToLive => "time-to-live",
            DropReason::TableFull => "table-full",
        }
    }
}
