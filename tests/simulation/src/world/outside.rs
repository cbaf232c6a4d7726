//! What is outside: a client, the routes its packets take, and the nodes' wires.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use netbridge::egress::Policy;
use quorate_guest::state::{Effect, Output};
use quorate_node::node::egress::{Egress, Gate, Outlet, Sent};
use quorate_protocol::log::{Index, NodeId, Payload};
use quorate_protocol::replica::cluster_state::ClusterState;
use quorate_protocol::replica::{Event, Readiness, Replica};

use super::{Coming, Item, Mutation, World};
use crate::client::Client;
use crate::dice::{Dice, US};
use crate::facts::Fact;

/// As the settings have it.
pub const CONFIRM_MAX: Duration = Duration::from_millis(1_500);
const STALE_MAX: Duration = Duration::from_secs(1);

/// What a node puts on its network is here until it is on its way.
#[derive(Debug, Default)]
pub struct Line(Mutex<Vec<Vec<u8>>>);

impl Line {
    fn take(&self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.0.lock().expect("nobody panics with it"))
    }
}

impl Outlet for Line {
    fn send(&self, output: &[u8]) -> io::Result<()> {
        self.0.lock().expect("nobody panics with it").push(output.to_vec());
        Ok(())
    }

    fn announce_mac(&self, _: &BTreeSet<u16>) {}
}

/// A node's way out, as in production.
pub struct Edge {
    egress: Egress<Line>,
    pub gate: Arc<Gate>,
    line: Arc<Line>,
}

impl Edge {
    pub fn new(me: NodeId, policy: Policy, cluster_state: &ClusterState, now: u64) -> Edge {
        let (gate, line) = (Arc::new(Gate::new(CONFIRM_MAX)), Arc::new(Line::default()));
        let (shared, wire) = (Arc::clone(&gate), Arc::clone(&line));
        let mut egress = Egress::new(me, [(policy, wire)], shared, Arc::new(Sent::default()), STALE_MAX);
        egress.membership(cluster_state.ready(), cluster_state.leader(), now);
        Edge { egress, gate, line }
    }

    /// An entry begins, which this node learned of at `received`.
    pub fn begin(&mut self, entry: &quorate_protocol::log::Entry, received: u64) {
        self.egress.begin(received);
        self.egress.follow(entry, received);
    }

    pub fn begin_repeats(&mut self, received: u64) {
        self.egress.begin(received);
    }

    /// What leaves because of `effect`.
    fn perform(&mut self, effect: &Effect, now: u64) -> Vec<Vec<u8>> {
        match effect {
            Effect::Emit(output) => self.egress.emit(output, now),
            Effect::Moved { nic, flow, node } => self.egress.inherit(*nic, *flow, *node, now),
            Effect::Acknowledged { nic, flow, number } => self.egress.acknowledged(*nic, *flow, *number),
            Effect::Membership { ready, leader } => self.egress.membership(ready, *leader, now),
        }
        self.line.take()
    }
}

/// The client, and what routers know.
pub struct Outside {
    pub client: Client,
    arrived: Vec<Vec<u8>>,
    /// Only the newest timer counts.
    ticket: u64,
    /// Nodes that routers have a way to, and the number of the last news about each.
    ways: Vec<(bool, u64)>,
    /// Who is nearest to the client: the next one is second.
    nearest: u16,
    /// When the last packet of each direction arrives: they do not overtake each other.
    last: [u64; 2],
}

impl Outside {
    /// How long a packet of this direction is under way.
    fn passes(&mut self, direction: usize, now: u64, dice: &mut Dice) -> u64 {
        let last = &mut self.last[direction];
        *last = (*last + 1).max(now + dice.between(50 * US, 500 * US));
        *last - now
    }
}

impl World {
    /// A client comes, and stays. It pauses between two questions for `pause_ns` at most.
    pub fn visit(&mut self, seed: u64, pause_ns: u64) {
        let is_ready = |node| self.replica(node).map(Replica::readiness) == Some(Readiness::Ready);
        let ways = self.nodes().into_iter().map(|node| (is_ready(node), 0)).collect();
        self.outside = Some(Outside {
            client: Client::new(seed, pause_ns, self.now),
            arrived: Vec::new(),
            ticket: 0,
            ways,
            nearest: 0,
            last: [0; 2],
        });
        self.client_acts();
    }

    /// Routers learn after a while whether there is a way to this node.
    pub(super) fn route(&mut self, node: NodeId, up: bool, after: u64) {
        let Some(outside) = &mut self.outside else { return };
        let news = &mut outside.ways[usize::from(node.0)].1;
        *news += 1;
        let number = *news;
        self.schedule(after, Coming::Route { node, up, number });
    }

    pub(super) fn routed(&mut self, node: NodeId, up: bool, number: u64) {
        let way = self
            .outside
            .as_mut()
            .map(|outside| &mut outside.ways[usize::from(node.0)]);
        if let Some(way) = way.filter(|way| way.1 == number) {
            way.0 = up;
        }
    }

    /// Another node is nearest to the client from now on.
    pub fn reroute(&mut self, node: NodeId) {
        if let Some(outside) = &mut self.outside {
            outside.nearest = node.0;
            self.note(|| format!("node {} is nearest", node.0));
        }
    }

    /// The node that the client's packets reach.
    pub fn serving(&self) -> Option<NodeId> {
        let outside = self.outside.as_ref()?;
        let nodes = self.hosts.len() as u16;
        let by_distance = (0..nodes).map(|step| NodeId((outside.nearest + step) % nodes));
        by_distance.into_iter().find(|node| outside.ways[usize::from(node.0)].0)
    }

    pub(super) fn client_acts(&mut self) {
        let now = self.now;
        let Some(outside) = &mut self.outside else { return };
        let arrived = std::mem::take(&mut outside.arrived);
        let packets = match outside.client.act(now, arrived) {
            Ok(packets) => packets,
            Err(what) => return self.violate("the client is served", what),
        };
        outside.ticket += 1;
        let (ticket, next) = (outside.ticket, outside.client.acts_at(now));
        if let Some(at) = next {
            self.schedule(at - now, Coming::Client { ticket });
        }
        let way = self.serving();
        for bytes in packets {
            self.note(|| format!("the client sends {} bytes to {:?}", bytes.len(), way.map(|node| node.0)));
            if let (Some(node), Some(outside)) = (way, &mut self.outside) {
                let after = outside.passes(0, now, &mut self.dice);
                self.schedule(after, Coming::Arrive { node, bytes });
            }
        }
    }

    pub(super) fn client_wakes(&mut self, ticket: u64) {
        if self.outside.as_ref().is_some_and(|outside| outside.ticket == ticket) {
            self.client_acts();
        }
    }

    /// A packet of the client's reaches a node.
    pub(super) fn arrive(&mut self, node: NodeId, bytes: Vec<u8>) {
        self.deliver(node, Item::Event(Event::Local(Payload::frame(bytes))));
    }

    /// A packet reaches the client.
    pub(super) fn answer(&mut self, bytes: Vec<u8>) {
        if let Some(outside) = &mut self.outside {
            outside.arrived.push(bytes);
            self.client_acts();
        }
    }

    /// The executor did something about the entry at `index`, in the middle of it.
    pub(super) fn let_out(&mut self, node: NodeId, index: Index, ordinal: u32, effect: &Effect) {
        let (mono, at) = (self.read_clock(node).mono.0, self.now);
        let always = self.mutation == Mutation::EmitsUnready;
        let ignores = self.mutation == Mutation::IgnoresEviction;
        let Some(process) = &mut self.host(node).process else {
            return;
        };
        let left = match effect {
            Effect::Membership { ready, .. } if ignores && !ready.contains(&node) => return,
            Effect::Emit(Output { bytes, .. }) if always => vec![bytes.clone()],
            effect => process.edge.perform(effect, mono),
        };
        let ready = process.readiness.may_emit();
        let confirmed_ns_ago = process.confirmed_at.map(|at| mono - at);
        if matches!(effect, Effect::Emit(_)) && !left.is_empty() {
            self.happened.outputs += 1;
            self.fact(&Fact::Emitted {
                node,
                at,
                index,
                ordinal,
                ready,
                confirmed_ns_ago,
            });
        } else {
            self.happened.repeated += left.len() as u64;
        }
        for bytes in left.into_iter().filter(|bytes| bytes[0] == 0x45) {
            self.note_answer(node);
            if let Some(outside) = &mut self.outside {
                let after = outside.passes(1, at, &mut self.dice);
                self.schedule(after, Coming::Answer(bytes));
            }
        }
    }
}

/// What the operator remembers.
#[derive(Default)]
pub struct Operator {
    /// Does nothing until then.
    pub busy_until: u64,
    /// How often `db recover` has written, and how often it was told to accept a loss.
    pub recoveries: u64,
    pub losses_accepted: u64,
}
