//! Why a packet was dropped, as an operator needs to know it.

use serde::{Deserialize, Serialize};

use crate::DropReason;

/// The exact reason of a drop. The replicated counters keep only its [`DropReason`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Discard {
    /// There is no more to say than this.
    Plain(DropReason),
    /// The guest sent from an IP address that is not its own.
    WrongSource,
    /// The guest sent from a MAC address that is not its own, or to another one than the gateway's.
    WrongMac,
    /// The guest sent from an address that holds only on its link.
    LinkLocal,
    /// The guest sent to a group, or to an address of its own network.
    NoRoute,
    /// No client can have the source address.
    Martian,
    /// A rule forwards it, but not for this client.
    SourceNotAllowed,
    /// An ICMP error or an echo reply belongs to no flow.
    NoFlow,
    /// The first fragment of its datagram has not passed.
    FragmentAlone,
    /// It is longer than the MTU.
    TooBig,
}

impl Discard {
    /// Under which reason it is counted.
    #[must_use]
    pub fn reason(self) -> DropReason {
        match self {
            Discard::Plain(reason) => reason,
            Discard::WrongSource | Discard::WrongMac | Discard::LinkLocal => DropReason::NotOurs,
            Discard::NoRoute | Discard::Martian | Discard::SourceNotAllowed | Discard::NoFlow => {
                DropReason::NotForwarded
            }
            Discard::FragmentAlone | Discard::TooBig => DropReason::Fragment,
        }
    }

    /// Its name in counters and captures.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Discard::Plain(reason) => reason.name(),
            Discard::WrongSource => "wrong-source",
            Discard::WrongMac => "wrong-mac",
            Discard::LinkLocal => "link-local",
            Discard::NoRoute => "no-route",
            Discard::Martian => "martian",
            Discard::SourceNotAllowed => "source-not-allowed",
            Discard::NoFlow => "no-flow",
            Discard::FragmentAlone => "fragment-alone",
            Discard::TooBig => "too-big",
        }
    }
}

impl From<DropReason> for Discard {
    fn from(reason: DropReason) -> Discard {
        Discard::Plain(reason)
    }
}
