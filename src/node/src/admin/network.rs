//! What a node says of the guest's network. Do not rename fields: scripts read `quorate flows --json`.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use serde::{Deserialize, Serialize};

/// Flows in one answer: the guest and the node's main loop each stand still for it, for less than a millisecond.
pub const FLOWS_PAGE: usize = 500;

/// What a node tells its responder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Speaking {
    /// Its host must answer for the floating addresses.
    pub speaks: bool,
    /// Another node is being drained, and may still have packets that are not in the log. Later ones must not overtake them.
    pub relieves: bool,
    /// The external addresses that the log names. The settings may have been edited since.
    pub external: Vec<IpAddr>,
    /// The addresses that the guest has used in its IPv6 prefixes.
    pub in_use: Vec<Ipv6Addr>,
}

/// One flow of the translation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowStatus {
    /// Of which NIC, from 0.
    pub nic: u8,
    /// Its number there.
    pub id: u64,
    /// `tcp`, `udp`, `icmp`, `esp`, ..., or `unknown`.
    pub protocol: String,
    /// The IP protocol number.
    pub protocol_number: u8,
    /// It is forgotten after so many seconds without a packet.
    pub expires_s: u64,
    /// Of a TCP connection, in the words of `conntrack`.
    pub state: Option<String>,
    /// Packets of whoever began it, before translation.
    pub original: Direction,
    /// Packets of the other side, before translation.
    pub reply: Direction,
    /// The other side has not answered.
    pub unreplied: bool,
    /// It is a connection or a stream, which a full table gives up last.
    pub assured: bool,
    /// The node that took its last inbound packet; if there was none or that node is not ready, the speaker.
    pub node: Option<String>,
}

/// What the packets of one side carry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Direction {
    /// Source address.
    pub src: IpAddr,
    /// Destination address.
    pub dst: IpAddr,
    /// Source port, if the protocol has ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sport: Option<u16>,
    /// Destination port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dport: Option<u16>,
    /// The type of an echo message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub icmp_type: Option<u8>,
    /// Its identifier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub icmp_id: Option<u16>,
}

/// A line as `conntrack -L` prints it, with the NIC and the node.
impl fmt::Display for FlowStatus {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{:<8} {} {} ", self.protocol, self.protocol_number, self.expires_s)?;
        if let Some(state) = &self.state {
            write!(to, "{state} ")?;
        }
        let unreplied = if self.unreplied { " [UNREPLIED]" } else { "" };
        let assured = if self.assured { " [ASSURED]" } else { "" };
        let (original, reply, node) = (self.original, self.reply, self.node.as_deref().unwrap_or("-"));
        write!(
            to,
            "{original}{unreplied} {reply}{assured} nic={} node={node}",
            self.nic
        )
    }
}

impl fmt::Display for Direction {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "src={} dst={}", self.src, self.dst)?;
        match (self.sport.zip(self.dport), self.icmp_type.zip(self.icmp_id)) {
            (Some((source, destination)), _) => write!(to, " sport={source} dport={destination}"),
            (_, Some((kind, id))) => write!(to, " type={kind} code=0 id={id}"),
            (None, None) => Ok(()),
        }
    }
}
