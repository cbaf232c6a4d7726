//! Several nodes whose TAPs are bridged to one segment all get its broadcasts. Only one of them, the speaker, answers ARP there
//! and lets broadcasts in. The others hold back once they know that they share a segment: nodes with a segment each must all act.

use std::collections::VecDeque;
use std::net::Ipv6Addr;

use crate::mac::Mac;

/// Addresses that the guest uses in its prefix at once: a stable one, and a week of temporary ones.
const IN_USE_MAX: usize = 16;

/// What an edge knows of the other nodes on its segment.
#[derive(Debug, Default)]
pub struct Segment {
    /// Another node is the speaker.
    pub defers: bool,
    /// Another node is on this segment.
    pub is_shared: bool,
    /// The MAC addresses of the other nodes' edges. Their claims are no conflict.
    pub peers: Vec<Mac>,
    in_use: VecDeque<Ipv6Addr>,
}

impl Segment {
    /// Whether broadcasts are another node's business.
    pub(crate) fn holds_back(&self) -> bool {
        self.defers && self.is_shared
    }

    /// The guest uses this address of its prefix, so a new speaker has to announce it.
    pub fn note_in_use(&mut self, address: Ipv6Addr) {
        if self.in_use.front() != Some(&address) {
            self.in_use.retain(|other| *other != address);
            self.in_use.push_front(address);
            self.in_use.truncate(IN_USE_MAX);
        }
    }

    /// The addresses that it used last.
    pub fn in_use(&self) -> impl Iterator<Item = Ipv6Addr> {
        self.in_use.iter().copied()
    }
}

/// The node that speaks for the guest on a segment: the `leader` while it is ready, because its loss is noticed soonest; otherwise
/// the first of the `ready` nodes.
pub fn speaker<T: Copy + Ord>(ready: &[T], leader: Option<T>) -> Option<T> {
    let leader = leader.filter(|leader| ready.contains(leader));
    leader.or_else(|| ready.iter().copied().min())
}
