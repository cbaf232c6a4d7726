//! The bounded table of flows.
//!
//! Invariants, checked again when a saved table is restored:
//! 1. At most `flows_max` flows.
//! 2. Every flow is found by its id, by its name in the world and by its name at the guest, and nothing else is.
//! 3. Every flow is in `idle` once, at its present place.
//! 4. `visitors` holds the names in the world of exactly the flows that the guest started.
//! 5. `forgotten` has no name at the guest that a flow has.
//! 6. `answered` holds exactly what [`Flow::answer`] says of each, `waiting` the times of [`Proxied::again_at`], and `half_open`
//!    counts those for which [`Flow::is_half_open`] holds.
//! 7. `due` is no later than the first deadline. (It may be earlier; it only saves looking.)

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use super::forgotten::Forgotten;
use super::idle::{Idle, Place};
use super::worth::Worth;
use super::{Class, Endpoint, Ends, Flow, Progress, Proxied, Side, Transport};
use crate::config::Settings;
use crate::ledger::Ledger;
use crate::names::{Answer, Names};
use crate::{AgreedTime, DropReason, NodeId, Revision};

/// Ports given out when the wanted one is taken: the dynamic ones (RFC 6335 section 6).
const DYNAMIC_PORT_FIRST: u16 = 49152;
const DYNAMIC_PORTS: u16 = u16::MAX - DYNAMIC_PORT_FIRST + 1;

/// So many ports are tried before a flow is refused. Collisions are rare; a stranger who provokes them all on purpose
/// must not make every packet search 16,384 ports.
const PORT_TRIES_MAX: u16 = 128;

/// See the module's documentation.
#[derive(Debug, Clone)]
pub struct Table {
    flows: Ledger<Flow>,
    by_world: BTreeMap<Ends, u64>,
    by_guest: BTreeMap<Ends, u64>,
    idle: Idle,
    visitors: Names<()>,
    pub(crate) forgotten: Forgotten,
    answered: Names<Answer>,
    waiting: BTreeSet<(AgreedTime, u64)>,
    half_open: u32,
    due: AgreedTime,
    next_id: u64,
    flows_max: u32,
    seed: u64,
    revision: Revision,
    /// The guest's own flows leave from this address.
    usual: Ipv4Addr,
}

/// A flow was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Opened {
    /// Its id.
    pub id: u64,
    /// Another flow had to go.
    pub displaced: bool,
}

impl Table {
    /// An empty table. `seed`: of the settings; see [`Names`].
    pub fn new(flows_max: u32, seed: u64) -> Self {
        Self {
            flows: Ledger::default(),
            by_world: BTreeMap::new(),
            by_guest: BTreeMap::new(),
            idle: Idle::default(),
            visitors: Names::new(flows_max, seed),
            forgotten: Forgotten::default(),
            answered: Names::new(flows_max, seed),
            waiting: BTreeSet::new(),
            half_open: 0,
            due: AgreedTime(u64::MAX),
            next_id: 0,
            flows_max,
            seed,
            revision: Revision::default(),
            usual: Ipv4Addr::UNSPECIFIED,
        }
    }

    /// The empty table of a translation.
    pub(crate) fn of(settings: &Settings) -> Self {
        Self {
            revision: settings.options().revision,
            usual: settings.config().external[0],
            ..Self::new(settings.config().flows_max, settings.seed())
        }
    }

    /// Makes this empty table the one that held `flows`; `None` if they break an invariant.
    pub(crate) fn filled(mut self, next_id: u64, flows: Vec<Flow>) -> Option<Self> {
        if flows.len() > self.flows_max as usize {
            return None;
        }
        self.next_id = next_id;
        for flow in flows {
            let taken = self.flows.get(flow.id).is_some()
                || self.by_world.contains_key(&flow.world)
                || self.by_guest.contains_key(&flow.guest);
            if taken || flow.id >= next_id {
                return None;
            }
            self.insert(flow);
        }
        Some(self)
    }

    /// This empty table takes the place of `before`, and these of its `flows`, for which it has room. No id is given out twice.
    pub fn inherit(&mut self, before: &Table, flows: Vec<&Flow>) {
        self.next_id = before.next_id;
        self.visitors.follow(&before.visitors);
        self.answered.follow(&before.answered);
        for flow in flows {
            self.insert(flow.clone());
        }
    }

    /// Forgets all flows, even if they break an invariant. No id is given out twice.
    pub fn clear(&mut self) {
        let mut empty = Self::new(self.flows_max, self.seed);
        std::mem::swap(&mut empty.visitors, &mut self.visitors);
        std::mem::swap(&mut empty.answered, &mut self.answered);
        empty.visitors.clear();
        empty.answered.clear();
        (empty.next_id, empty.revision, empty.usual) = (self.next_id, self.revision, self.usual);
        *self = empty;
    }

    /// All flows, by id.
    pub fn flows(&self) -> impl Iterator<Item = &Flow> {
        self.flows_from(0)
    }

    /// The flows with this id or a higher one.
    pub fn flows_from(&self, id: u64) -> impl Iterator<Item = &Flow> {
        self.flows.from(id).map(|(_, flow)| flow)
    }

    /// Hashes what has changed, so that [`Table::digested`] need not.
    pub(crate) fn settle(&mut self) {
        self.flows.settle();
        self.forgotten.settle();
    }

    /// What stands for its flows in a digest.
    pub(crate) fn digested(&self) -> impl serde::Serialize {
        (self.flows.digest(), self.forgotten.digests())
    }

    /// How many flows there are.
    pub fn count(&self) -> usize {
        self.flows.len()
    }

    /// The id the next flow gets.
    pub(crate) fn next_id(&self) -> u64 {
        self.next_id
    }

    /// Names in the world of the flows that the guest started.
    pub(crate) fn visitors(&self) -> &Names<()> {
        &self.visitors
    }

    /// Names in the world of the connections that clients began and that were answered.
    pub fn answered(&self) -> &Names<Answer> {
        &self.answered
    }

    /// How many connections clients have begun and not completed.
    pub(crate) fn half_open(&self) -> u32 {
        self.half_open
    }

    /// The flow of this id.
    pub fn get(&self, id: u64) -> Option<&Flow> {
        self.flows.get(id)
    }

    /// The flow that the world knows by `name`.
    pub(crate) fn by_world(&self, name: &Ends) -> Option<&Flow> {
        self.by_world
            .get(name)
            .map(|id| self.flows.get(*id).expect("invariant 2: an index names a flow"))
    }

    /// The flow that the guest knows by `name`.
    pub fn by_guest(&self, name: &Ends) -> Option<&Flow> {
        self.by_guest
            .get(name)
            .map(|id| self.flows.get(*id).expect("invariant 2: an index names a flow"))
    }

    /// Opens a flow that the world starts under the name `world` (not in the table) with the guest at `local`.
    pub(crate) fn open_from_world(
        &mut self,
        world: Ends,
        local: Endpoint,
        owner: Option<NodeId>,
        now: AgreedTime,
    ) -> Result<Opened, DropReason> {
        let mut name = Ends { local, ..world };
        // The guest has sent to this client from an address that the client does not use, or there is no port to change.
        let gives_way = |flow: &&Flow| {
            let is_guess = flow.started == Side::Guest && flow.progress == Progress::Udp { answered: false };
            self.revision > Revision::First && (is_guess || matches!(world.transport, Transport::Other(_)))
        };
        if let Some(id) = self.by_guest(&name).filter(gives_way).map(|flow| flow.id) {
            self.remove(id);
        }
        if self.by_guest.contains_key(&name) {
            name = dynamic_ports(&world)
                .map(|port| Ends {
                    peer: Endpoint { port, ..name.peer },
                    ..name
                })
                .find(|name| !self.by_guest.contains_key(name))
                .ok_or(DropReason::TableFull)?;
        }
        self.open(world, name, Side::World, owner, now)
    }

    /// Opens a flow that the guest starts under the name `guest` (not in the table); it leaves from `address`,
    /// and from `port` if that is free. It takes no other port for which `is_forwarded` says yes.
    pub(crate) fn open_from_guest(
        &mut self,
        guest: Ends,
        (address, port): (IpAddr, Option<u16>),
        is_forwarded: impl Fn(u16) -> bool,
        now: AgreedTime,
    ) -> Result<Opened, DropReason> {
        let at = |port| Ends {
            local: Endpoint { address, port },
            ..guest
        };
        if let (Transport::Other(_), Some(&id)) = (guest.transport, self.by_world.get(&at(guest.local.port))) {
            self.remove(id); // of another IPv6 address of the guest
        }
        let others = dynamic_ports(&guest).filter(|&port| !is_forwarded(port));
        let mut names = port.into_iter().chain(others).map(at);
        let name = names.find(|name| !self.by_world.contains_key(name));
        self.open(name.ok_or(DropReason::TableFull)?, guest, Side::Guest, None, now)
    }

    /// Opens the flow again that the guest knew by the name `guest` (not in the table), if its name in the world is remembered
    /// and free.
    pub(crate) fn reopen(&mut self, guest: Ends, now: AgreedTime) -> Option<Opened> {
        let former = self.forgotten.take(&guest);
        let (world, started) = former.filter(|(world, _)| !self.by_world.contains_key(world))?;
        self.open(world, guest, started, None, now).ok()
    }

    fn open(
        &mut self,
        world: Ends,
        guest: Ends,
        started: Side,
        owner: Option<NodeId>,
        now: AgreedTime,
    ) -> Result<Opened, DropReason> {
        let displaced = self.flows.len() >= self.flows_max as usize;
        if displaced {
            let victim = self.idle.victim(self.revision, self.flows_max, now);
            self.forget(victim.expect("a full table has flows, and one of them can go"));
        }
        let progress = match world.transport {
            Transport::Tcp => Progress::Tcp(super::Phase::Opening),
            Transport::Udp | Transport::Other(_) => Progress::Udp { answered: false },
            Transport::EchoToGuest | Transport::EchoToWorld => Progress::Echo,
        };
        let id = self.next_id;
        self.next_id += 1;
        self.insert(Flow {
            id,
            world,
            guest,
            started,
            owner,
            progress,
            last: now,
            proxied: None,
        });
        Ok(Opened { id, displaced })
    }

    /// A packet of flow `id` passed at `now`.
    pub fn touch(&mut self, id: u64, progress: Progress, owner: Option<NodeId>, now: AgreedTime) {
        self.change(id, |flow| {
            flow.progress = progress;
            flow.owner = owner.or(flow.owner);
            flow.last = now;
        });
    }

    /// Changes how flow `id` is proxied.
    pub(crate) fn set_proxied(&mut self, id: u64, proxied: Option<Proxied>) {
        self.change(id, |flow| flow.proxied = proxied);
    }

    /// The next flow whose guest must get its SYN again at `now`.
    pub fn unanswered(&self, now: AgreedTime) -> Option<u64> {
        let (at, id) = self.waiting.first()?;
        (*at <= now).then_some(*id)
    }

    /// How many flows wait for the guest's answer to a client that has one.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Changes a flow, and what follows from it.
    fn change(&mut self, id: u64, change: impl FnOnce(&mut Flow)) {
        let flow = self.flows.get_mut(id).expect("the caller has just found this flow");
        let before = Place::of(flow);
        let (was_half_open, said, was_due) = (flow.is_half_open(), flow.answer(), again_at(flow));
        change(flow);
        let after = Place::of(flow);
        let (name, deadline, says, is_due) = (flow.world, flow.deadline(), flow.answer(), again_at(flow));
        self.half_open = self.half_open + u32::from(flow.is_half_open()) - u32::from(was_half_open);
        match says {
            _ if says == said => {}
            Some(answer) => self.answered.insert(name, answer),
            None => self.answered.remove(&name),
        }
        if was_due != is_due {
            was_due.map(|at| self.waiting.remove(&(at, id)));
            is_due.map(|at| self.waiting.insert((at, id)));
        }
        if before != after {
            self.idle.remove(name.peer.address, before);
            self.idle.insert(name.peer.address, after);
            self.due = self.due.min(deadline);
        }
    }

    /// Removes the flows that are idle for too long at `now`; returns how many.
    pub fn expire(&mut self, now: AgreedTime) -> u64 {
        if now < self.due {
            return 0;
        }
        let mut expired = 0;
        self.due = AgreedTime(u64::MAX);
        for class in Class::ALL {
            while let Some((last, id)) = self.idle.oldest(&[class], &Worth::ALL) {
                let deadline = class.deadline(last);
                if now < deadline {
                    self.due = self.due.min(deadline);
                    break;
                }
                self.forget(id);
                expired += 1;
            }
        }
        expired
    }

    /// Removes a flow whose conversation may go on.
    fn forget(&mut self, id: u64) {
        let flow = self.remove(id);
        if self.revision > Revision::First {
            self.forgotten.note(&flow, self.usual);
        }
    }

    fn insert(&mut self, flow: Flow) {
        self.due = self.due.min(flow.deadline());
        self.idle.insert(flow.world.peer.address, Place::of(&flow));
        self.forgotten.take(&flow.guest);
        self.by_world.insert(flow.world, flow.id);
        self.by_guest.insert(flow.guest, flow.id);
        if flow.started == Side::Guest {
            self.visitors.insert(flow.world, ());
        }
        if let Some(answer) = flow.answer() {
            self.answered.insert(flow.world, answer);
        }
        self.waiting.extend(again_at(&flow).map(|at| (at, flow.id)));
        self.half_open += u32::from(flow.is_half_open());
        self.flows.insert(flow.id, flow);
    }

    fn remove(&mut self, id: u64) -> Flow {
        let flow = self
            .flows
            .remove(id)
            .expect("invariants 2 and 3: the indexes name flows");
        self.idle.remove(flow.world.peer.address, Place::of(&flow));
        self.by_world.remove(&flow.world);
        self.by_guest.remove(&flow.guest);
        if flow.started == Side::Guest {
            self.visitors.remove(&flow.world);
        }
        if flow.answer().is_some() {
            self.answered.remove(&flow.world);
        }
        again_at(&flow).map(|at| self.waiting.remove(&(at, id)));
        self.half_open -= u32::from(flow.is_half_open());
        flow
    }
}

/// See [`Proxied::again_at`].
fn again_at(flow: &Flow) -> Option<AgreedTime> {
    flow.proxied.as_ref().and_then(Proxied::again_at)
}

/// Ports to try for a flow, in an order that depends on its name alone.
fn dynamic_ports(name: &Ends) -> impl Iterator<Item = u16> {
    let [a, b, c, d] = match name.local.address {
        IpAddr::V4(address) => address.octets(),
        IpAddr::V6(address) => (address.to_bits() as u32).to_be_bytes(),
    };
    let seed =
        name.peer.port ^ name.local.port ^ u16::from_be_bytes([a, b]) ^ u16::from_be_bytes([c, d]).rotate_left(5);
    let first = seed % DYNAMIC_PORTS;
    (0..PORT_TRIES_MAX).map(move |step| DYNAMIC_PORT_FIRST + (first + step) % DYNAMIC_PORTS)
}
