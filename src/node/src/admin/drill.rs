//! What `quorate drill` asks its node. Others can match [`Request`](super::Request), so this is no variant of it.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

/// One JSON object on one line, like a [`Request`](super::Request).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "lowercase", deny_unknown_fields)]
pub enum DrillRequest {
    /// Ask all nodes for a [`Round`](quorate_protocol::drill::Round): answered by [`Consent`].
    Drill {
        /// The drill's random number.
        drill: u64,
        /// It counts the drill's rounds.
        number: u32,
        /// The node that is to stand still, if any.
        node: Option<String>,
    },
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
