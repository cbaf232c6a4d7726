//! What a switch learns of a bridged guest: its MAC addresses, and the multicast groups that it has joined.
//!
//! The next speaker is behind another port of the switch, and tells the switch all of this again. So it is replicated state.

mod reports;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use etherparse::EtherType;
use serde::{Deserialize, Serialize};

use crate::AgreedTime;
use crate::packet::ethernet::{Frame, is_group};
use reports::Membership;

/// Of each of its tables. The MAC address that was silent for longest makes room, and otherwise the first entry.
pub(crate) const ENTRIES_MAX: usize = 1024;
/// A switch forgets a MAC address after this time (IEEE 802.1Q 8.8.3), in seconds. The address may be elsewhere by then.
const AGEING_S: u64 = 300;

type Mac = [u8; 6];
/// 0: none.
type Vlan = u16;

/// See the module's documentation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stations {
    /// When each has sent last, in seconds of agreed time.
    macs: BTreeMap<(Mac, Vlan), u64>,
    groups: BTreeMap<(Mac, Vlan, IpAddr), Membership>,
    /// The IPv4 addresses that the guest has named as its own in ARP.
    addresses: BTreeSet<[u8; 4]>,
    generation: u64,
}

impl Stations {
    /// The guest has sent `frame`.
    pub fn sent(&mut self, frame: &[u8], at: AgreedTime) {
        let Some((vlan, frame)) = untagged(frame) else { return };
        let before = self.sizes();
        self.macs.insert((frame.source, vlan), at.0 / 1_000_000_000);
        if let (EtherType::ARP, Some(sender)) = (frame.ethertype, frame.payload.get(14..).and_then(<[u8]>::first_chunk))
        {
            self.addresses.insert(*sender);
        }
        let mut has_changed = before != self.sizes();
        let reports = is_group(frame.destination).then(|| reports::parse(&frame));
        for (group, report) in reports.into_iter().flatten() {
            let key = (frame.source, vlan, group);
            let before = self.groups.remove(&key);
            let was_member = before.is_some();
            self.groups.extend(report.follow(before).map(|after| (key, after)));
            has_changed |= was_member != self.groups.contains_key(&key);
        }
        if has_changed {
            self.generation = self.generation.wrapping_add(1);
            self.make_room();
        }
    }

    /// `frame` has come from the segment. If its sender was the guest's, it has moved, as the MAC address of VRRP does.
    pub fn heard(&mut self, frame: &[u8]) {
        if let Some((vlan, frame)) = untagged(frame)
            && self.macs.remove(&(frame.source, vlan)).is_some()
        {
            self.generation = self.generation.wrapping_add(1);
        }
    }

    fn sizes(&self) -> [usize; 3] {
        [self.macs.len(), self.groups.len(), self.addresses.len()]
    }

    fn make_room(&mut self) {
        if self.macs.len() > ENTRIES_MAX {
            let oldest = self.macs.iter().min_by_key(|(_, at_s)| **at_s).map(|(key, _)| *key);
            self.macs.remove(&oldest.unwrap_or_default());
        }
        while self.groups.len() > ENTRIES_MAX {
            self.groups.pop_first();
        }
        if self.addresses.len() > ENTRIES_MAX {
            self.addresses.pop_first();
        }
    }

    /// Whether a guest can have left this state.
    pub fn is_sound(&self) -> bool {
        let is_sound = |((_, _, group), membership): (&(Mac, Vlan, IpAddr), &Membership)| membership.is_sound(*group);
        self.sizes().iter().all(|size| *size <= ENTRIES_MAX) && self.groups.iter().all(is_sound)
    }

    /// It changes whenever one of the next three does.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The guest's MAC addresses. `None`: it may have more than fit.
    pub fn macs(&self) -> Option<impl Iterator<Item = Mac>> {
        (self.macs.len() < ENTRIES_MAX).then(|| self.macs.keys().map(|(mac, _)| *mac))
    }

    /// The MAC addresses of its groups.
    pub fn groups(&self) -> impl Iterator<Item = Mac> {
        self.groups.keys().map(|(_, _, group)| reports::mac_of(*group))
    }

    /// Its IPv4 addresses.
    pub fn addresses(&self) -> impl Iterator<Item = [u8; 4]> {
        self.addresses.iter().copied()
    }

    /// The MAC addresses that a switch still knows `at` this time, with their VLANs.
    pub fn active(&self, at: AgreedTime) -> impl Iterator<Item = (Mac, Vlan)> {
        let since_s = (at.0 / 1_000_000_000).saturating_sub(AGEING_S);
        self.macs
            .iter()
            .filter(move |(_, at_s)| **at_s >= since_s)
            .map(|(key, _)| *key)
    }

    /// A frame without a tag that reports each membership, in the version that the guest has used; and its VLAN.
    pub fn reports(&self) -> impl Iterator<Item = (Vec<u8>, Vlan)> {
        let all = self.groups.iter();
        let of_known = all.filter(|((mac, vlan, _), _)| self.macs.contains_key(&(*mac, *vlan)));
        of_known.map(|((mac, vlan, group), membership)| (membership.report(*mac, *group), *vlan))
    }
}

/// A frame of one station, without its tag (IEEE 802.1Q 9.6).
fn untagged(bytes: &[u8]) -> Option<(Vlan, Frame<'_>)> {
    let frame = Frame::parse(bytes)
        .ok()
        .filter(|it| !is_group(it.source) && it.source != [0; 6])?;
    let (EtherType::VLAN_TAGGED_FRAME, [a, b, c, d, payload @ ..]) = (frame.ethertype, frame.payload) else {
        return Some((0, frame));
    };
    let ethertype = EtherType(u16::from_be_bytes([*c, *d]));
    let inner = Frame {
        ethertype,
        payload,
        ..frame
    };
    Some((u16::from_be_bytes([*a, *b]) & 0x0fff, inner))
}

#[cfg(test)]
mod test;
