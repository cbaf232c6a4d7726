//! Connections whose client completed its handshake with a node's edge, before the guest heard of it (see
//! [`cookies`](crate::cookies)). Then the guest gets the handshake, and its sequence numbers are shifted from then on, because
//! the client was told other ones. Linux' SYNPROXY does the same.
//!
//! ```text
//!  client                edge            this flow                  guest
//!    | SYN C               |                |                         |
//!    |        SYN,ACK K C+1|  (costs no log entry)                    |
//!    | ACK C+1 K+1         | ------------>  | SYN C  (Waiting)        |
//!    |                     |                |            SYN,ACK G C+1|
//!    |                     |                | ACK C+1 G+1  (Shifted by K - G)
//! ```

use serde::{Deserialize, Serialize};

use crate::AgreedTime;

/// See the module's documentation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proxied {
    /// The guest has not answered the SYN yet.
    Waiting {
        /// The SYN, to repeat it.
        syn: Syn,
        /// The sequence number that the client expects next: K + 1.
        expected: u32,
        /// The client's last packet, as it came; it reaches the guest after its answer.
        held: Vec<u8>,
    },
    /// The client sees the guest's sequence numbers larger by this, modulo 2^32.
    Shifted(u32),
}

/// What the guest was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Syn {
    /// C.
    pub sequence: u32,
    /// The client's window.
    pub window: u16,
    /// Most payload bytes in a segment for the client.
    pub mss: u16,
    /// When it was sent last.
    pub at: AgreedTime,
    /// How often.
    pub times: u8,
}

/// The first pause before it is sent again, in nanoseconds, which doubles each time (RFC 6298 section 2), and how often it is
/// sent in all.
const AGAIN_NS: u64 = 1_000_000_000;
const TIMES_MAX: u8 = 6;

impl Syn {
    /// When it is sent again; `None`: never.
    pub(crate) fn again_at(&self) -> Option<AgreedTime> {
        let pause_ns = AGAIN_NS << self.times.saturating_sub(1).min(TIMES_MAX);
        (self.times < TIMES_MAX).then(|| AgreedTime(self.at.0.saturating_add(pause_ns)))
    }
}

impl Proxied {
    /// [`Proxied::Shifted`].
    pub fn shift(&self) -> u32 {
        match self {
            Proxied::Waiting { .. } => 0,
            Proxied::Shifted(by) => *by,
        }
    }

    /// When the guest's SYN must be repeated.
    pub(crate) fn again_at(&self) -> Option<AgreedTime> {
        match self {
            Proxied::Waiting { syn, .. } => syn.again_at(),
            Proxied::Shifted(_) => None,
        }
    }
}
