//! What an edge knows of a bridged guest: its addresses and its groups. The log has them, and the node passes them on.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{BuildHasher, RandomState};

use crate::mac::Mac;

/// So many broadcasts of further MAC addresses are remembered: those that a former speaker may still send.
const SENT_MAX: usize = 64;
/// Until the node's next word, so many MAC addresses are kept.
const MACS_MAX: usize = 2048;

/// As of some entry.
#[derive(Debug, Clone)]
pub struct Inside {
    /// `None`: it has too many to tell.
    pub macs: Option<BTreeSet<Mac>>,
    /// The MAC addresses of the groups that it has joined.
    pub groups: BTreeSet<Mac>,
    /// Its IPv4 addresses.
    pub addresses: BTreeSet<[u8; 4]>,
}

impl Default for Inside {
    fn default() -> Inside {
        Inside {
            macs: Some(BTreeSet::new()),
            groups: BTreeSet::new(),
            addresses: BTreeSet::new(),
        }
    }
}

/// The same, with what the guest has sent since.
#[derive(Debug, Default)]
pub(crate) struct Known {
    pub(crate) inside: Inside,
    /// The guest may use other MAC addresses than its NIC's.
    pub(crate) has_any_mac: bool,
    key: RandomState,
    sent: VecDeque<u64>,
}

impl Known {
    /// The guest sends this frame from a further MAC address. The answer may be here before the entry has ended.
    pub(crate) fn note_sent(&mut self, frame: &[u8], (from, to): (Mac, Mac)) {
        if let Some(macs) = self.inside.macs.as_mut().filter(|macs| macs.len() < MACS_MAX) {
            macs.insert(from);
        }
        if to.is_group() {
            self.sent.truncate(SENT_MAX - 1);
            self.sent.push_front(self.hash(frame));
        }
    }

    /// Whether `mac` is one of the guest's further addresses.
    pub(crate) fn has(&self, mac: Mac) -> bool {
        self.has_any_mac && self.inside.macs.as_ref().is_none_or(|macs| macs.contains(&mac))
    }

    /// Whether another node has put this very `frame` on the segment. The same sender may be elsewhere, too: VRRP's routers share one.
    pub(crate) fn is_own(&self, frame: &[u8], from: Mac) -> bool {
        let is_announcement = || frame.starts_with(&crate::arp::station_announcement(from));
        self.has(from) && (self.sent.contains(&self.hash(frame)) || is_announcement())
    }

    /// A switch pads a short frame with zeroes.
    fn hash(&self, frame: &[u8]) -> u64 {
        let padding = frame.iter().rev().take_while(|byte| **byte == 0).count();
        self.key.hash_one(&frame[..frame.len() - padding])
    }
}
