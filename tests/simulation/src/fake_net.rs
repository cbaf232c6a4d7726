//! Links between nodes: ordered while they last; they break (noticed at once, late, or by one side first), lose what was on
//! its way, come back, are sometimes announced twice, may stall in one direction, and carry only so much a second.

use std::collections::BTreeMap;

use quorate_protocol::log::NodeId;
use quorate_protocol::replica::PeerMessage;

use crate::dice::{Dice, MS, US};

/// No message is under way for longer, but for a stalled link.
const FLUENT_NS: u64 = 150 * MS;

/// One pair's link.
#[derive(Debug, Clone, Copy, Default)]
struct Link {
    /// Messages pass.
    up: bool,
    /// Counts establishments: messages of an older one are lost.
    generation: u64,
    /// When the last message of each direction arrives: they do not overtake each other.
    last: [u64; 2],
}

#[derive(Debug, Default)]
pub struct FakeNet {
    links: BTreeMap<(NodeId, NodeId), Link>,
    /// Typical time of a message.
    pub latency_ns: u64,
    /// What the way adds to it.
    pub distance_ns: u64,
    /// Bytes of entries and inputs that were sent from one node to another.
    pub carried: BTreeMap<(NodeId, NodeId), u64>,
    /// Bytes a second that a link carries in each direction; all others carry everything at once.
    pub thin: BTreeMap<(NodeId, NodeId), u64>,
}

/// What became of a message.
pub enum Sent {
    /// It arrives then, on this establishment of the link.
    Arrives(u64, u64),
    /// There is no link.
    Lost,
    /// Too much waits for the link: the sender drops it.
    Overflows,
}

/// What a sender keeps for a link at most, as `peers::link` does.
const QUEUE_BYTES_MAX: u64 = 16 << 20;

fn pair(a: NodeId, b: NodeId) -> (NodeId, NodeId) {
    (a.min(b), a.max(b))
}

impl FakeNet {
    pub fn new(dice: &mut Dice) -> FakeNet {
        FakeNet {
            links: BTreeMap::new(),
            thin: BTreeMap::new(),
            distance_ns: 0,
            carried: BTreeMap::new(),
            latency_ns: [60 * US, 300 * US, 2 * MS][dice.between(0, 2) as usize],
        }
    }

    pub fn is_up(&self, a: NodeId, b: NodeId) -> bool {
        self.links.get(&pair(a, b)).is_some_and(|link| link.up)
    }

    pub fn generation(&self, a: NodeId, b: NodeId) -> u64 {
        self.links.get(&pair(a, b)).map_or(0, |link| link.generation)
    }

    /// What `from` sends does not arrive before `until`: the link repeats it.
    pub fn stall(&mut self, from: NodeId, to: NodeId, until: u64) {
        if let Some(link) = self.links.get_mut(&pair(from, to)) {
            let last = &mut link.last[usize::from(from > to)];
            *last = until.max(*last);
        }
    }

    /// Messages pass in both directions without waiting.
    pub fn is_fluent(&self, a: NodeId, b: NodeId, now: u64) -> bool {
        let link = self.links.get(&pair(a, b));
        link.is_some_and(|link| link.up && link.last.iter().all(|last| *last < now + FLUENT_NS))
    }

    /// Establish a link; returns its generation.
    pub fn connect(&mut self, a: NodeId, b: NodeId) -> u64 {
        let link = self.links.entry(pair(a, b)).or_default();
        link.up = true;
        link.generation += 1;
        link.last = [0; 2];
        link.generation
    }

    /// Nothing passes any more.
    pub fn cut(&mut self, a: NodeId, b: NodeId) {
        if let Some(link) = self.links.get_mut(&pair(a, b)) {
            link.up = false;
        }
    }

    /// Send a message.
    pub fn send(&mut self, from: NodeId, to: NodeId, message: &PeerMessage, now: u64, dice: &mut Dice) -> Sent {
        let Some(link) = self.links.get_mut(&pair(from, to)).filter(|link| link.up) else {
            return Sent::Lost;
        };
        let last = &mut link.last[usize::from(from > to)];
        *last = (*last + 1).max(now + self.distance_ns + dice.latency(self.latency_ns));
        *self.carried.entry((from, to)).or_default() += message.carried_bytes() as u64;
        if let Some(bytes_per_s) = self.thin.get(&pair(from, to)) {
            let bytes = postcard::to_stdvec(message).expect("plain data").len() as u64;
            *last += bytes * 1_000 * MS / bytes_per_s;
            if (*last - now) / MS * bytes_per_s / 1_000 > QUEUE_BYTES_MAX {
                return Sent::Overflows;
            }
        }
        Sent::Arrives(*last, link.generation)
    }
}
