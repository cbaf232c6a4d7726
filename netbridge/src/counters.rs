//! Counts the frames from the host by what happened to them.

use std::ops::AddAssign;

/// Why a frame was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Reason {
    /// Too short, impossible lengths, wrong header checksum, a group address as source.
    Malformed,
    /// Longer than the limit: an offload that should be off, or another MTU.
    Oversized,
    /// Neither IPv4 nor ARP nor, where the guest has it, IPv6 (VLAN tags, spanning tree, ...).
    NotIp,
    /// For another station, or for a group.
    OtherStation,
    /// For an address that is not one of ours.
    OtherAddress,
    /// From an address nothing can come from (RFC 1122 3.2.1.3), or from one of ours.
    Martian,
    /// ARP that needs no answer: for others, replies, announcements.
    ArpIgnored,
    /// The same of neighbour discovery.
    DiscoveryIgnored,
    /// Another station claims one of our addresses (RFC 5227 2.4).
    AddressConflict,
    /// Between neighbouring bridges only: spanning tree, pause, LLDP.
    BridgeLocal,
    /// The guest's own frame, as another node put it on the segment.
    OwnFrame,
    /// IPv6 multicast that neighbour discovery can do without, switched off.
    Ipv6Multicast,
    /// Unicast for a station other than the guest, switched off.
    ForeignUnicast,
    /// The node's rules do not forward it.
    NotAdmitted(&'static str),
    /// Only reports a segment that arrived twice.
    DuplicateAck,
    /// More broadcasts than the limit.
    BroadcastLimit,
    /// More from this source than its limit.
    SourceLimit,
    /// More from all sources than the limit.
    TotalLimit,
    /// Little room is left, and this source has had more of it than others.
    ShareLimit,
    /// The same of the source's network.
    NetworkLimit,
    /// The same of all strangers together.
    StrangerLimit,
    /// A broadcast or multicast that the speaker lets in.
    NotSpeaker,
}

impl Reason {
    /// Names of the counters, in the order of [`Reason::position`].
    const NAMES: [&'static str; 22] = [
        "malformed",
        "oversized",
        "not_ip",
        "other_station",
        "other_address",
        "martian",
        "arp_ignored",
        "discovery_ignored",
        "address_conflict",
        "bridge_local",
        "own_frame",
        "ipv6_multicast",
        "foreign_unicast",
        "not_admitted",
        "duplicate_ack",
        "broadcast_limit",
        "source_limit",
        "total_limit",
        "share_limit",
        "network_limit",
        "stranger_limit",
        "not_speaker",
    ];

    fn position(self) -> usize {
        match self {
            Reason::Malformed => 0,
            Reason::Oversized => 1,
            Reason::NotIp => 2,
            Reason::OtherStation => 3,
            Reason::OtherAddress => 4,
            Reason::Martian => 5,
            Reason::ArpIgnored => 6,
            Reason::DiscoveryIgnored => 7,
            Reason::AddressConflict => 8,
            Reason::BridgeLocal => 9,
            Reason::OwnFrame => 10,
            Reason::Ipv6Multicast => 11,
            Reason::ForeignUnicast => 12,
            Reason::NotAdmitted(_) => 13,
            Reason::DuplicateAck => 14,
            Reason::BroadcastLimit => 15,
            Reason::SourceLimit => 16,
            Reason::TotalLimit => 17,
            Reason::ShareLimit => 18,
            Reason::NetworkLimit => 19,
            Reason::StrangerLimit => 20,
            Reason::NotSpeaker => 21,
        }
    }

    /// The exact reason, with hyphens: for [`Reason::NotAdmitted`] its text.
    pub fn exact(self) -> String {
        match self {
            Reason::NotAdmitted(text) => text.to_owned(),
            other => other.name().replace('_', "-"),
        }
    }

    /// The counter's name.
    pub fn name(self) -> &'static str {
        Self::NAMES[self.position()]
    }
}

/// Distinct texts of [`Reason::NotAdmitted`] counted one by one; the node has a handful, further ones only count in the
/// sum.
const ADMIT_TEXTS_MAX: usize = 32;

/// Counts since the start. Every frame is in exactly one of `offered`, `replied` and the drops.
#[derive(Debug, Clone, Default)]
pub struct Counters {
    /// Frames the host gave us.
    pub frames: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Frames that went on to the log.
    pub offered: u64,
    /// Bytes that went on: of the packet (routed) or the frame (transparent).
    pub offered_bytes: u64,
    /// Frames answered here (ARP, neighbour discovery).
    pub replied: u64,
    dropped: [u64; Reason::NAMES.len()],
    not_admitted: Vec<(&'static str, u64)>,
}

impl Counters {
    pub(crate) fn drop(&mut self, reason: Reason) {
        self.dropped[reason.position()] += 1;
        if let Reason::NotAdmitted(text) = reason {
            self.add_text(text, 1);
        }
    }

    fn add_text(&mut self, text: &'static str, more: u64) {
        if let Some((_, count)) = self.not_admitted.iter_mut().find(|(known, _)| *known == text) {
            *count += more;
        } else if self.not_admitted.len() < ADMIT_TEXTS_MAX {
            self.not_admitted.push((text, more));
        }
    }

    /// Frames dropped for this reason (whatever its text).
    pub fn dropped(&self, reason: Reason) -> u64 {
        self.dropped[reason.position()]
    }

    /// Frames dropped for any reason.
    pub fn dropped_total(&self) -> u64 {
        self.dropped.iter().sum()
    }

    /// Every reason's name and count, zeroes included, in a fixed order.
    pub fn drops(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        Reason::NAMES.into_iter().zip(self.dropped)
    }

    /// The drops by their [exact](Reason::exact) reasons, without zeroes.
    pub fn exact_drops(&self) -> impl Iterator<Item = (String, u64)> + '_ {
        let own = self
            .drops()
            .filter(|(name, count)| *count > 0 && *name != Reason::NotAdmitted("").name());
        own.chain(self.not_admitted())
            .map(|(name, count)| (name.replace('_', "-"), count))
    }

    /// The texts behind `not_admitted` and their counts, in the order they first occurred.
    pub fn not_admitted(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        self.not_admitted.iter().copied()
    }
}

/// Those of several devices together.
impl AddAssign<&Counters> for Counters {
    fn add_assign(&mut self, other: &Counters) {
        self.frames += other.frames;
        self.bytes += other.bytes;
        self.offered += other.offered;
        self.offered_bytes += other.offered_bytes;
        self.replied += other.replied;
        for (sum, more) in self.dropped.iter_mut().zip(other.dropped) {
            *sum += more;
        }
        for (text, count) in other.not_admitted() {
            self.add_text(text, count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_positions_fit() {
        assert_eq!(Reason::Malformed.name(), "malformed");
        assert_eq!(Reason::NotAdmitted("x").name(), "not_admitted");
        assert_eq!(Reason::StrangerLimit.name(), "stranger_limit");
        assert_eq!(Reason::NotSpeaker.position(), Reason::NAMES.len() - 1);
    }

    #[test]
    fn texts_are_counted_one_by_one() {
        let mut counters = Counters::default();
        for text in ["closed", "fragment", "closed"] {
            counters.drop(Reason::NotAdmitted(text));
        }
        assert_eq!(
            counters.not_admitted().collect::<Vec<_>>(),
            [("closed", 2), ("fragment", 1)]
        );
        assert_eq!(counters.dropped(Reason::NotAdmitted("")), 3);
        assert_eq!(counters.dropped_total(), 3);
        let mut sum = counters.clone();
        sum += &counters;
        assert_eq!(sum.not_admitted().collect::<Vec<_>>(), [("closed", 4), ("fragment", 2)]);
        assert_eq!(sum.dropped_total(), 6);
    }
}
