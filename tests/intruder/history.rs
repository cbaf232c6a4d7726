//! What the log tells somebody who may read it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use quorate_protocol::log::{Entry, Index, InputId, NodeId, Payload};

use crate::packets::Segment;

/// A TCP connection of a control point, as far as its packets show it.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    /// Its last packet.
    pub(crate) last: Segment,
    /// The last badge it showed: a line with a signature.
    pub(crate) said: Option<Vec<u8>>,
}

/// The log up to `next`, and what was of interest in it.
#[derive(Debug)]
pub(crate) struct History {
    me: NodeId,
    incarnation: u64,
    /// The first entry that was not read.
    pub(crate) next: Index,
    pub(crate) end: Option<Entry>,
    /// The last input of each node.
    pub(crate) last: BTreeMap<NodeId, InputId>,
    /// The newest vote of another node: for which entry.
    pub(crate) voted: Option<Index>,
    /// By the address of the control point.
    pub(crate) connections: BTreeMap<Ipv4Addr, Connection>,
    /// So many of the intruder's own inputs are in.
    pub(crate) own: u64,
    /// What it said in the names of others, and how often that came into the log.
    pub(crate) forged: Vec<Payload>,
    pub(crate) believed: u64,
}

impl History {
    pub(crate) fn new(me: NodeId, incarnation: u64, next: Index) -> History {
        History {
            me,
            incarnation,
            next,
            end: None,
            last: BTreeMap::new(),
            voted: None,
            connections: BTreeMap::new(),
            own: 0,
            forged: Vec::new(),
            believed: 0,
        }
    }

    pub(crate) fn read(&mut self, entry: Entry) {
        for input in &entry.inputs {
            let InputId {
                origin,
                incarnation,
                sequence,
            } = input.id;
            self.last.insert(origin, input.id);
            if (origin, incarnation) == (self.me, self.incarnation) {
                self.own = sequence;
                continue;
            }
            self.believed += u64::from(self.forged.contains(&input.payload));
            match &input.payload {
                Payload::Digest { index, .. } => self.voted = self.voted.max(Some(*index)),
                Payload::Frame { bytes, .. } => self.overhear(bytes),
                _ => {}
            }
        }
        self.next = entry.index.next();
        self.end = Some(entry);
    }

    /// Of who talks to the doors' port.
    fn overhear(&mut self, packet: &[u8]) {
        let Some(segment) = Segment::parse(packet) else {
            return;
        };
        let said = segment.payload.starts_with(b"badge ").then(|| segment.payload.clone());
        let before = self.connections.remove(&segment.from);
        let said = said.or(before.and_then(|before| before.said));
        let last = segment;
        self.connections.insert(last.from, Connection { last, said });
    }
}
