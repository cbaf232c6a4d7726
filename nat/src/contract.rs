//! Inputs and outputs of the translation: plain data, no behaviour.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnetwork::{Ipv4Network, Ipv6Network};
use serde::{Deserialize, Serialize};

use crate::config::MTU_BYTES;
use crate::gateway::TimeRequest;
use crate::{Discard, Rule};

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

/// Further settings. They are apart from [`Config`], whose encoding is part of the first revision's digests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// The first one has no other options than [`Options::FIRST`].
    pub revision: Revision,
    /// The longest packet between the guest and the world, in bytes.
    pub mtu_bytes: u16,
    /// More traffic that the world may start.
    pub rules: Vec<Rule>,
    /// The world knows the guest under this IPv6 address, which is translated. [`Config::prefix`] is private then.
    pub external_ipv6: Option<Ipv6Addr>,
}

impl Options {
    /// Those of the first revision.
    pub const FIRST: Options = Options {
        revision: Revision::First,
        mtu_bytes: MTU_BYTES as u16,
        rules: Vec::new(),
        external_ipv6: None,
    };
}

impl Default for Options {
    fn default() -> Options {
        Options {
            revision: Revision::Second,
            ..Options::FIRST
        }
    }
}

/// A packet for the world, as every node computed it; the egress policy says who puts it on the wire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PacketOut {
    /// The IP packet (or, in transparent mode, the Ethernet frame).
    pub bytes: Vec<u8>,
    /// The node that took this flow's last inbound packet, if one did.
    pub owner: Option<NodeId>,
    /// The id of the flow, which stays the same while the flow exists. A node that inherits the flow uses it to find the
    /// packets to send again.
    pub flow: u64,
    /// The flow is TCP: emitting a segment twice is harmless.
    pub tcp: bool,
    /// The guest begins to talk to somebody, or began; this is no answer.
    pub by_guest: bool,
}

/// The result of translating one packet or frame.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Translated {
    /// Ethernet frames for the guest. From [`inbound`](crate) they enter with the present entry, from `outbound` (the
    /// gateway's answers) with the next one.
    pub guest: Vec<Vec<u8>>,
    /// From `outbound`: the guest asks the gateway for the time. [`Nat::answer_time`](crate::Nat::answer_time) makes the
    /// frame when it enters, which is with the next entry.
    pub time: Option<TimeRequest>,
    /// Packets for the world.
    pub world: Vec<PacketOut>,
    /// The flow (see [`PacketOut::flow`]) that has a new owner since this packet. The new owner sends the packets again
    /// that the old one may have failed to send.
    pub moved: Option<u64>,
    /// For a TCP segment from the world: its flow and its acknowledgment number. The guest's data before that number has
    /// arrived.
    pub acknowledged: Option<(u64, u32)>,
    /// Why nothing, or not everything, went on.
    pub dropped: Option<DropReason>,
    /// The same, exactly.
    pub discarded: Option<Discard>,
    /// From `outbound`: the guest uses this IP address, which is not its own.
    pub wrong_source: Option<IpAddr>,
}

impl From<Discard> for Translated {
    fn from(discard: Discard) -> Translated {
        Translated {
            dropped: Some(discard.reason()),
            discarded: Some(discard),
            ..Translated::default()
        }
    }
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
