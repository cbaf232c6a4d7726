//! Bounds what entries and inputs use of the link to a peer. Between cities that link may be narrow, or cost money.
//!
//! Beyond the bound a doorbell comes without its entry, and the peer reads the entry from its nearest database host. Inputs wait
//! at their node, where flows take turns. Nothing waits in the link, so statuses are never late.

use super::Mono;

/// So many nanoseconds of the link may be used at once.
const BURST_NS: u64 = 50_000_000;

/// When a link with the allowed bandwidth would have carried all that was sent (the virtual scheduling algorithm of ITU-T I.371).
#[derive(Debug, Clone, Copy, Default)]
pub struct Bandwidth(Mono);

impl Bandwidth {
    /// From when on more may be sent.
    #[must_use]
    pub fn room_at(self) -> Mono {
        self.0.before(BURST_NS)
    }

    /// So many `bytes` were sent.
    pub fn spend(&mut self, bytes: usize, bytes_per_s: Option<u64>, now_mono: Mono) {
        if let Some(bytes_per_s) = bytes_per_s {
            self.0 = self.0.max(now_mono) + bytes as u64 * 1_000_000_000 / bytes_per_s;
        }
    }
}
