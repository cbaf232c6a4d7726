//! What `quorate drill` asks its node, and the answer.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

/// Asks all nodes for a [`Round`](quorate_protocol::drill::Round).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrillRequest {
    /// The drill's random number.
    pub drill: u64,
    /// It counts the drill's rounds.
    pub number: u32,
    /// The node that is to stand still, if any.
    pub node: Option<String>,
}

/// Whether a round takes place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Consent {
    /// It begins now.
    Given {
        /// Those that the guest has on its bridged NICs.
        addresses: Vec<Ipv4Addr>,
    },
    /// These nodes do not see all nodes serve, have just started, or take part in another drill.
    Withheld(Vec<String>),
}
