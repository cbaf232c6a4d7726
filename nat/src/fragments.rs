//! Datagrams that pass in fragments.
//!
//! Only the first fragment has ports. It is translated like a whole packet, and opens a **passage**, through which the others
//! get the same addresses. Nothing is reassembled: that is the receiver's work, so a datagram costs no memory here. Passages are
//! replicated state, so the fragments of one datagram may arrive at different nodes.
//!
//! A node's edge keeps a fragment until its view shows the passage, so that fragments without a first one cost no log entry. A
//! few early fragments can wait here, too: some guests send the last one first.

use std::collections::VecDeque;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::flow::{Endpoint, Ends, Flow, Side, Transport};
use crate::ledger::{self, Recent};
use crate::names::Names;
use crate::packet::Tuple;
use crate::packet::fragment::{Fragment, Identity};
use crate::{AgreedTime, NodeId};

/// Passages at once: a sixth of a second at the highest rate that a node admits by default.
const PASSAGES_MAX: usize = 4096;
/// A passage is open for as long as Linux waits for the fragments of an IPv4 datagram, in nanoseconds.
const OPEN_NS: u64 = 30_000_000_000;
/// Fragments that wait for their first one: two datagrams of the largest size.
const EARLY_MAX: usize = 128;
/// For so long, in nanoseconds.
const EARLY_NS: u64 = 2_000_000_000;

/// Who sends a datagram, and which.
pub(crate) type Key = (Side, Identity);

/// What became of a first fragment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Passage {
    pub(crate) at: AgreedTime,
    /// Its addresses after translation.
    pub(crate) source: IpAddr,
    pub(crate) destination: IpAddr,
    /// Its flow's name in the world.
    pub(crate) name: Ends,
    /// As in [`PacketOut`](crate::PacketOut).
    pub(crate) flow: u64,
    pub(crate) owner: Option<NodeId>,
    pub(crate) by_guest: bool,
    /// Of a datagram of the guest: the payload that has passed, and all of it, once its last fragment has.
    passed_bytes: u32,
    total_bytes: Option<u32>,
}

impl Passage {
    /// That of a packet of `flow` which is `translated` like this.
    pub(crate) fn of(flow: &Flow, translated: &Tuple, by_guest: bool, at: AgreedTime) -> Passage {
        Passage {
            at,
            source: translated.source,
            destination: translated.destination,
            name: flow.world,
            flow: flow.id,
            owner: flow.owner,
            by_guest,
            passed_bytes: 0,
            total_bytes: None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Early {
    key: Key,
    at: AgreedTime,
    packet: Vec<u8>,
}

/// Invariant: `inbound` has exactly the passages from the world, under their [`name_of`].
#[derive(Debug, Clone)]
pub(crate) struct Fragments {
    passages: Recent<Key, Passage>,
    inbound: Names<Ends>,
    early: VecDeque<Early>,
}

pub(crate) type Saved = (ledger::Saved<Key, Passage>, VecDeque<Early>);

impl Fragments {
    /// The arguments are those of [`Names::new`].
    pub(crate) fn new(flows_max: u32, seed: u64) -> Self {
        Self {
            passages: Recent::new(PASSAGES_MAX),
            inbound: Names::new(flows_max, seed),
            early: VecDeque::new(),
        }
    }

    /// The flows of the datagrams that pass from the world.
    pub(crate) fn inbound(&self) -> &Names<Ends> {
        &self.inbound
    }

    /// This empty one takes the place of `before`.
    pub(crate) fn follow(&mut self, before: &Fragments) {
        self.inbound.follow(&before.inbound);
    }

    pub(crate) fn passage(&self, key: &Key) -> Option<&Passage> {
        self.passages.get(key)
    }

    /// Opens a passage. Returns the fragments that waited for it.
    pub(crate) fn open(&mut self, key: Key, passage: Passage) -> Vec<Vec<u8>> {
        if let Some((Side::World, oldest)) = self.passages.insert(key, passage) {
            self.inbound.remove(&name_of(&oldest));
        }
        if let (Side::World, identity) = &key {
            self.inbound.insert(name_of(identity), passage.name);
        }
        let (waited, others) = self.early.drain(..).partition(|early| early.key == key);
        self.early = others;
        waited.into_iter().map(|early| early.packet).collect()
    }

    /// A fragment has passed. The passage of the guest's datagram closes when all have: its next datagram with this id may leave from
    /// another address. The world's fragments may come twice, so counting says nothing there; but they all go to one address.
    pub(crate) fn count(&mut self, side: Side, fragment: &Fragment) {
        let key = (side, fragment.of);
        let Some(passage) = (side == Side::Guest).then(|| self.passages.get_mut(&key)).flatten() else {
            return;
        };
        passage.passed_bytes = passage.passed_bytes.saturating_add(fragment.bytes as u32);
        if fragment.is_last {
            passage.total_bytes = Some((fragment.offset + fragment.bytes) as u32);
        }
        if passage.total_bytes.is_some_and(|total| passage.passed_bytes >= total) {
            self.passages.remove(&key);
        }
    }

    /// Keeps a fragment until its passage opens. Returns whether there was room.
    pub(crate) fn keep(&mut self, key: Key, packet: &[u8], at: AgreedTime) -> bool {
        let has_room = self.early.len() < EARLY_MAX;
        if has_room {
            let packet = packet.to_vec();
            self.early.push_back(Early { key, at, packet });
        }
        has_room
    }

    /// Closes old passages. Returns who sent the fragments that have waited in vain.
    pub(crate) fn expire(&mut self, now: AgreedTime) -> Vec<Side> {
        let age_ns = |at: AgreedTime| now.0.saturating_sub(at.0);
        loop {
            let oldest = self.passages.iter().next().copied();
            let Some((key, _)) = oldest.filter(|(_, passage)| age_ns(passage.at) >= OPEN_NS) else {
                break;
            };
            self.passages.remove(&key);
            if let (Side::World, identity) = &key {
                self.inbound.remove(&name_of(identity));
            }
        }
        let late = std::iter::from_fn(|| self.early.pop_front_if(|early| age_ns(early.at) >= EARLY_NS));
        late.map(|early| early.key.0).collect()
    }

    pub(crate) fn save(&self) -> Saved {
        (self.passages.save(), self.early.clone())
    }

    /// Fills an empty one with what was saved; `None`: that breaks an invariant.
    pub(crate) fn restore(&mut self, (passages, early): Saved) -> Option<()> {
        self.passages.restore(passages)?;
        for ((side, identity), passage) in self.passages.iter() {
            let addresses = [identity.destination, passage.source, passage.destination];
            let has_its_version = |address: &IpAddr| address.is_ipv6() == identity.source.is_ipv6();
            addresses.iter().all(has_its_version).then_some(())?;
            if *side == Side::World {
                self.inbound.insert(name_of(identity), passage.name);
            }
        }
        self.early = early;
        (self.early.len() <= EARLY_MAX).then_some(())
    }

    pub(crate) fn settle(&mut self) {
        self.passages.settle();
    }

    /// What stands for it in a digest.
    pub(crate) fn digested(&self) -> impl Serialize {
        (self.passages.digest(), &self.early)
    }
}

/// A datagram's name in [`Names`]: its id stands in the place of the ports.
pub(crate) fn name_of(identity: &Identity) -> Ends {
    let end = |address, port| Endpoint { address, port };
    Ends {
        transport: Transport::Other(identity.protocol),
        peer: end(identity.source, (identity.id >> 16) as u16),
        local: end(identity.destination, identity.id as u16),
    }
}
