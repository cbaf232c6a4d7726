//! Flows: each one connects a conversation as the outside world sees it with the same conversation as the guest sees it.
//!
//! A flow has two names: the one that the world sees and the one that the guest sees. Both names are [`Ends`], and both are
//! unique. To translate a packet, look up its flow by one name and write the other name into the packet.
//!
//! # Which name is chosen
//!
//! There is one guest, so nearly everything keeps its number: a forwarded port is the guest's port unless a rule maps it, and a
//! flow that the guest starts leaves from the first external address with the guest's own port, or from where a rule has this
//! port. Hence the mapping is independent of the endpoint (RFC 4787 REQ-1, RFC 5382 REQ-1), keeps parity (RFC 4787 REQ-4) and
//! never overlaps a forwarded port of another socket (REQ-3). Two cases collide, and then the port at the far side of the
//! collision changes: a client that talks from one port to the same service under two external addresses or ports (the guest
//! sees another client port), and a guest that starts a flow under a name such a client has in the world (it gets another
//! external port). In other protocols no port changes, and the newer of two flows that collide replaces the older one.
//!
//! With a routed IPv6 prefix the world knows the guest by the addresses it has chosen itself, so both names have the same ones.

use serde::{Deserialize, Serialize};

use crate::names::Answer;
use crate::packet::Payload;
use crate::{AgreedTime, NodeId, Revision};

mod class;
pub(crate) mod forgotten;
mod idle;
mod proxied;
mod sources;
mod table;
mod tcp;
mod worth;

pub(crate) use crate::ends::Endpoint;
pub use crate::ends::{Ends, Side, Transport};
pub(crate) use class::Class;
pub(crate) use proxied::Proxied;
pub use proxied::Syn;
pub use table::{Opened, Table};
pub use tcp::Phase;

/// A further answer after this pause makes an exchange of datagrams a stream, in nanoseconds. Linux waits as long.
const STREAM_NS: u64 = 2_000_000_000;

/// How far a flow's conversation has got, as far as keeping it depends on that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// TCP.
    Tcp(Phase),
    /// UDP, or a protocol without ports.
    Udp {
        /// Both sides have sent.
        answered: bool,
    },
    /// ICMP echo.
    Echo,
    /// Like `Udp`, but it went on after the first answer.
    Stream,
}

/// One entry of the table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flow {
    /// Names the flow; never used again.
    pub id: u64,
    /// Its name in the world: `local` is an external address, or one of the prefix.
    pub world: Ends,
    /// Its name at the guest: `local` is the canonical address, or the same as in the world.
    pub guest: Ends,
    /// Who sent the first packet.
    pub started: Side,
    /// The node that took the last packet from the world.
    pub owner: Option<NodeId>,
    /// How far the conversation has got.
    pub progress: Progress,
    /// Time of the last packet of either side.
    pub last: AgreedTime,
    /// The client's handshake was with a node's edge.
    pub proxied: Option<Proxied>,
}

impl Flow {
    /// When it expires, unless a packet comes.
    pub fn deadline(&self) -> AgreedTime {
        Class::of(self).deadline(self.last)
    }

    /// How far the conversation has got after a packet of `side` at `now`.
    pub(crate) fn after(&self, side: Side, payload: &Payload, now: AgreedTime, revision: Revision) -> Progress {
        let goes_on = side == self.started || now.0.saturating_sub(self.last.0) >= STREAM_NS;
        match (self.progress, payload, revision) {
            (Progress::Tcp(phase), Payload::Tcp(segment), Revision::First) => Progress::Tcp(phase.after(side, segment)),
            (Progress::Tcp(phase), Payload::Tcp(segment), _) => {
                Progress::Tcp(phase.refused_by(side, segment).unwrap_or(phase.after(side, segment)))
            }
            (Progress::Udp { answered: true }, _, Revision::Second) if goes_on => Progress::Stream,
            (Progress::Udp { answered }, ..) => Progress::Udp {
                answered: answered || self.started != side,
            },
            (progress, ..) => progress,
        }
    }

    /// A connection that a client has begun, and not completed.
    pub(crate) fn is_half_open(&self) -> bool {
        self.started == Side::World && matches!(self.progress, Progress::Tcp(Phase::Opening | Phase::Answered { .. }))
    }

    /// What is known of a connection that a client has begun, once it has been answered; `None`: it was not.
    pub fn answer(&self) -> Option<Answer> {
        let (Side::World, Progress::Tcp(phase)) = (self.started, self.progress) else {
            return None;
        };
        match (&self.proxied, phase) {
            (Some(Proxied::Waiting { expected, .. }), _) => Some(Some(*expected)),
            (_, Phase::Opening | Phase::Refused { .. }) => None,
            (proxied, Phase::Answered { expected }) => {
                let shift = proxied.as_ref().map_or(0, Proxied::shift);
                Some(Some(expected.wrapping_add(shift)))
            }
            _ => Some(None),
        }
    }
}
