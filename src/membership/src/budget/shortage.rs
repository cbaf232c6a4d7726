//! What follows when a host reaches the floor of a resource.
//!
//! While half of the nodes have room, the guest runs, and a node that has used up half of its floor steps out. Otherwise the guest is
//! paused, and all nodes stay: the cure is a command, and it takes half of the nodes to confirm the checkpoint that frees space.

use crate::report::{Shortage, Stock};

/// Other programs may take the host's memory. The guest has a part in that only if its node grows by so many MiB meanwhile.
const GROWTH: u64 = 16;
/// A node with a full disk steps out after so many milliseconds. By then it has heard whether the other disks are full, too.
const STEPS_OUT_AFTER_MS: u64 = 3000;

/// Finds the shortage of one host in its measurements.
#[derive(Debug, Clone, Copy, Default)]
pub struct Alarm {
    shortage: Option<Shortage>,
    /// The node's memory when the host last had enough.
    resident_before: Option<u64>,
}

impl Alarm {
    /// The host has these `stocks` now, and the node has so many MiB of `resident` memory.
    pub fn look(&mut self, stocks: &[Stock], resident: u64) -> Option<Shortage> {
        let lasts = |stock: &Stock| self.shortage.is_some_and(|it| it.resource == stock.resource);
        let is_low = |stock: &&Stock| stock.free < if lasts(stock) { stock.reserve() } else { stock.floor };
        let low = Vec::from_iter(stocks.iter().filter(is_low));
        let before = self
            .resident_before
            .filter(|_| low.iter().any(|it| it.resource.is_memory()));
        let before = *self.resident_before.insert(before.unwrap_or(resident).min(resident));
        let counts = |stock: &&&Stock| !stock.resource.is_memory() || resident >= before.saturating_add(GROWTH);
        let shortages = low.iter().filter(counts).map(|stock| Shortage {
            resource: stock.resource,
            is_exhausted: stock.free < stock.floor / 2,
        });
        self.shortage = shortages.min_by_key(|shortage| !shortage.is_exhausted);
        self.shortage
    }
}

/// How much a checkpoint must leave free, if so much was `free` at its beginning. It does not bring a running guest down to the `floor`.
/// But below the reserve a checkpoint is what frees space.
#[must_use]
pub fn checkpoint_limit(free: u64, floor: u64) -> u64 {
    if free >= floor + floor / 2 {
        floor / 4 * 5
    } else {
        floor / 8 * 5
    }
}

/// What a node knows of one node, perhaps itself. One that is not heard has the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Carrier {
    /// It executes the log.
    pub follows: bool,
    /// Of its host.
    pub shortage: Option<Shortage>,
}

/// What a node does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Course {
    /// Nothing special.
    #[default]
    Run,
    /// It lets no frame in, and as the sequencer it lets no time pass.
    Pause,
    /// It drops its guest, and waits for room.
    StepOut(Shortage),
}

/// Chooses the course of one node.
#[derive(Debug, Clone, Copy, Default)]
pub struct Pilot {
    /// Since when its host is exhausted, while the others can go on.
    spare_since_ms: Option<u64>,
}

impl Pilot {
    /// `nodes` are all of the settings, and this node has its `own` shortage.
    pub fn choose(&mut self, own: Option<Shortage>, nodes: &[Carrier], now_ms: u64) -> Course {
        let carriers = nodes.iter().filter(|node| node.follows && node.shortage.is_none());
        let can_go_on = 2 * carriers.count() >= nodes.len();
        let exhausted = own.filter(|shortage| shortage.is_exhausted && can_go_on);
        self.spare_since_ms = exhausted.map(|_| self.spare_since_ms.unwrap_or(now_ms));
        match exhausted.zip(self.spare_since_ms) {
            Some((shortage, since)) if shortage.resource.is_memory() || now_ms >= since + STEPS_OUT_AFTER_MS => {
                Course::StepOut(shortage)
            }
            _ if !can_go_on && nodes.iter().any(|node| node.shortage.is_some()) => Course::Pause,
            _ => Course::Run,
        }
    }
}
