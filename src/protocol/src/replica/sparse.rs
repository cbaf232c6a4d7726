//! Whether somebody sends short messages while somebody else sends in bulk. RFC 8290 (section 1.3) calls the first a sparse flow.
//!
//! Its frame goes first into the next entry (`fair.rs`). But it waits for the append under way, for its own, and for the guest to
//! take what they bring, and all that is as long as the bulk transfer makes it. Every node sees all frames in the log, so the two
//! clients need not be at the same node.

use std::collections::BTreeMap;

use etherparse::{SlicedPacket, TransportSlice};

use super::Mono;

/// A flow counts for so many nanoseconds after its last frame.
const LATELY_NS: u64 = 1_000_000_000;
/// Acknowledgements are those of a download if they go on for so long after the last other frame. A delayed one comes sooner.
const DOWNLOAD_NS: u64 = 250_000_000;

/// Whether `packet` is a TCP segment that only acknowledges. That is no message: a transfer through a router would give way to its own.
pub(crate) fn is_bare_ack(packet: &[u8]) -> bool {
    let transport = SlicedPacket::from_ip(packet).ok().and_then(|packet| packet.transport);
    matches!(transport, Some(TransportSlice::Tcp(tcp)) if tcp.ack() && !tcp.syn() && tcp.payload().is_empty())
}

/// The flows that were in the log lately, by [`flow_of`](super::flow_of), which has few values.
#[derive(Debug, Default)]
pub(super) struct Sparse {
    /// When each flow had a large frame last, and when any had.
    bulk_at: BTreeMap<u64, Mono>,
    any_bulk_at: Option<Mono>,
    /// The flow that had a small frame beside them last, and when.
    last: Option<(u64, Mono)>,
    /// When the last bare acknowledgement came, and the last other frame.
    ack_at: Mono,
    other_at: Mono,
}

impl Sparse {
    /// A frame of `flow` is committed, and is no bare acknowledgement.
    pub(super) fn note(&mut self, flow: u64, is_large: bool, now: Mono) {
        self.other_at = now;
        if is_large {
            self.bulk_at.insert(flow, now);
            self.any_bulk_at = Some(now);
            self.last.take_if(|(last, _)| *last == flow); // that was only its handshake
        } else if self.has_bulk(now) && self.bulk_at.get(&flow).is_none_or(|at| now.since(*at) >= LATELY_NS) {
            self.last = Some((flow, now));
        }
    }

    pub(super) fn note_ack(&mut self, now: Mono) {
        self.ack_at = now;
    }

    /// Whether the guest sends in bulk, and nobody waits for an answer beside that.
    pub(super) fn has_only_downloads(&self, now: Mono) -> bool {
        self.ack_at.since(self.other_at) >= DOWNLOAD_NS && now.since(self.ack_at) < DOWNLOAD_NS
    }

    /// Whether a bulk transfer goes on.
    #[must_use]
    pub(crate) fn has_bulk(&self, now: Mono) -> bool {
        self.any_bulk_at.is_some_and(|at| now.since(at) < LATELY_NS)
    }

    /// Whether a sparse flow is likely to send again.
    #[must_use]
    pub(crate) fn is_active(&self, now: Mono) -> bool {
        self.last.is_some_and(|(_, at)| now.since(at) < LATELY_NS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(frames: &[(u64, bool)]) -> Sparse {
        let mut sparse = Sparse::default();
        for &(flow, is_large) in frames {
            sparse.note(flow, is_large, Mono(0));
        }
        sparse
    }

    #[test]
    fn short_messages_beside_a_transfer_count_for_a_while() {
        let sparse = after(&[(1, true), (2, false), (1, true)]);
        assert!(sparse.is_active(Mono(LATELY_NS - 1)));
        assert!(!sparse.is_active(Mono(LATELY_NS)));
    }

    #[test]
    fn a_download_ends_with_a_message_or_with_its_acknowledgements() {
        let (mut sparse, ms) = (after(&[(1, false)]), |ms: u64| Mono(ms * 1_000_000));
        sparse.note_ack(ms(200));
        assert!(!sparse.has_only_downloads(ms(300)), "that may be a delayed one");
        sparse.note_ack(ms(300));
        assert_eq!([300, 600].map(|at| sparse.has_only_downloads(ms(at))), [true, false]);
        sparse.note(2, false, ms(310));
        assert!(!sparse.has_only_downloads(ms(310)));
    }

    #[test]
    fn short_frames_of_transfers_do_not_count() {
        assert!(!after(&[(1, false), (1, true), (1, false)]).is_active(Mono(0)));
        assert!(!after(&[(1, true), (2, false), (2, true), (1, false)]).is_active(Mono(0)));
    }
}
