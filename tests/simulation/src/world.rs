//! The whole cluster in one thread: nodes, store, network, clocks and chance, as one queue of things to come.
//!
//! A node here is what the shell is in production: it hands events to the replica, does what the actions say, and runs the
//! executor. Outputs leave through the real [`Egress`](quorate_node::node::egress::Egress), in the middle of their entry.

mod checkpoints;
mod disk;
mod history;
mod horizons;
mod mutation;
mod outside;
mod parting;
mod places;
mod process;
mod recover;
mod surroundings;
mod waiting;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use netbridge::egress::Policy;
use quorate_guest::state::Effect;
use quorate_protocol::log::{APPENDS_MAX, AgreedTime, Entry, Index, NodeId, Term};
use quorate_protocol::replica::cluster_state::{ClusterEvent, ClusterState};
use quorate_protocol::replica::{Apart, Event, Horizon, LogRequest, Now, PeerMessage, Readiness, Replica, Role, Votes};
use quorate_store::Retention;

use crate::client::Client;
use crate::clock::Clock;
use crate::dice::{Dice, MS, Skip, US};
use crate::facts::{Fact, Happened};
use crate::fake_log::FakeLog;
use crate::fake_net::FakeNet;
use crate::guest::{Guest, Ran};
use crate::invariants::Invariants;
use checkpoints::{Job, Uploader, Work};
use disk::Disk;
use history::History;
pub use mutation::Mutation;
use outside::Operator;
use outside::{Edge, Outside};
pub use recover::Consent;
use waiting::Room;

/// How a run ended early.
#[derive(Debug, Clone)]
pub struct Violation {
    pub invariant: &'static str,
    pub what: String,
}

enum Coming {
    Tick {
        node: NodeId,
        ticket: u64,
    },
    Effect {
        node: NodeId,
        life: u64,
        tag: u64,
        request: LogRequest,
        answered_at: Option<u64>,
    },
    Deliver {
        node: NodeId,
        life: u64,
        item: Item,
    },
    Message {
        from: NodeId,
        to: NodeId,
        generation: u64,
        message: PeerMessage,
    },
    LinkNotice {
        node: NodeId,
        peer: NodeId,
        generation: u64,
        up: bool,
    },
    Reveal(Index),
    Resume {
        node: NodeId,
    },
    Restart {
        node: NodeId,
    },
    /// The checkpoint is read.
    Load {
        node: NodeId,
        life: u64,
        index: Index,
    },
    /// A call of the uploader's reaches the store.
    Call {
        node: NodeId,
        life: u64,
    },
    /// The same of a process that is gone.
    LastCall(Work),
    Reconnect {
        a: NodeId,
        b: NodeId,
    },
    /// Routers hear whether there is a way to a node.
    Route {
        node: NodeId,
        up: bool,
        number: u64,
    },
    /// The client's timer.
    Client {
        ticket: u64,
    },
    /// A packet of the client's.
    Arrive {
        node: NodeId,
        bytes: Vec<u8>,
    },
    /// One for the client.
    Answer(Vec<u8>),
    /// A fault ends, for instance.
    Later(Box<dyn FnOnce(&mut World)>),
}

/// What reaches a process.
enum Item {
    Event(Event),
    /// In the middle of an entry: which output of it, and what.
    Effect(Index, u32, Effect),
    Ran(Index, Ran, u64, Vec<Job>),
    Horizon(NodeId, Horizon),
    Repeated(Index, Ran, u64),
    /// The database does not have the machine.
    Missing,
}

struct Scheduled(u64, u64, Coming);

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        (self.0, self.1) == (other.0, other.1)
    }
}
impl Eq for Scheduled {}
impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.0, self.1).cmp(&(other.0, other.1))
    }
}

/// For an executor.
enum Order {
    Apply(Arc<Entry>),
    /// Those of the last entry's grant, up to so many.
    Repeats(u8),
}

struct Process {
    replica: Replica,
    guest: Guest,
    /// With when the node learned of each (monotonic).
    queue: VecDeque<(Order, u64)>,
    running: bool,
    readiness: Readiness,
    /// When each open question was asked (monotonic).
    open: Vec<(u64, u64, bool)>,
    confirmed_at: Option<u64>,
    edge_fit: bool,
    edge: Edge,
    votes: Votes,
    /// Digests of its own states that were voted on, as its executor knows them.
    own: BTreeMap<Index, [u8; 32]>,
    uploader: Uploader,
    /// A bit of its state turned over.
    flipped: bool,
}

struct Host {
    clock: Clock,
    /// Instructions a second, and in how many parts other programs share them.
    speed: u64,
    shared: u64,
    life: u64,
    incarnation: u64,
    process: Option<Process>,
    /// A process is starting and reads a checkpoint.
    loading: bool,
    /// The last process stopped itself: it was evicted.
    put_out: bool,
    paused: bool,
    inbox: VecDeque<Item>,
    ticket: u64,
    disk: Disk,
    /// A process waits until the database has all that the node has run.
    room: Option<Room>,
    /// How many nodes its settings list, with the removed ones.
    places: u16,
}

impl Host {
    fn new(dice: &mut Dice, places: u16) -> Host {
        Host {
            clock: Clock {
                mono_start: dice.between(0, 1_000_000 * MS),
                drift_ppm: dice.between(0, 400) as i64 - 200,
                wall_error_ns: dice.between(0, 4000 * MS) as i64 - 2_000_000_000,
            },
            speed: dice.between(120, 400) * 1_000_000,
            shared: 1,
            life: 0,
            incarnation: 0,
            process: None,
            loading: false,
            put_out: false,
            paused: false,
            inbox: VecDeque::new(),
            ticket: 0,
            disk: Disk::default(),
            room: None,
            places,
        }
    }
}

pub struct World {
    pub now: u64,
    pub dice: Dice,
    pub log: FakeLog,
    pub net: FakeNet,
    genesis: Entry,
    hosts: Vec<Host>,
    /// So many of them are nodes at the beginning.
    first_places: u16,
    coming: BinaryHeap<Reverse<Scheduled>>,
    scheduled: u64,
    pub invariants: Invariants,
    violation: Option<Violation>,
    /// One of two agreed with itself on a wrong state while the other was away: no vote can find that out.
    pub beyond_votes: bool,
    /// Entries were replaced: there are two histories, and only the invariant about answers says anything any more.
    pub taken_back: bool,
    /// `None`: nodes have no disks, and the database must lose nothing.
    history: Option<History>,
    /// Digests that nodes with a wrong bit had.
    wrong: BTreeSet<(Index, [u8; 32])>,
    mutation: Mutation,
    /// The setting `catch_up = "fast"`.
    pub catches_up_fast: bool,
    /// False: no sequencer opens a grant.
    pub has_horizons: bool,
    /// Lines of what happened, newest last; `None`: not wanted.
    pub transcript: Option<VecDeque<String>>,
    numbers: u64,
    pub healed: bool,
    pub happened: Happened,
    /// What the log says of the cluster.
    pub cluster_state: ClusterState,
    pub operator: Operator,
    outside: Option<Outside>,
    policy: Policy,
    pub checkpoint_every: Option<Duration>,
    /// Checkpoints come by need, and each costs so many bytes. The budget has a million a second.
    pub checkpoint_cost: Option<u64>,
    pub apart: Apart,
    /// For how many appends at once the store has sessions.
    pub sessions: u8,
    /// Each call of an uploader takes so much longer.
    pub upload_call_ns: u64,
    /// An executor needs so long for a draft.
    pub draft_ns: u64,
    /// This node's uploads are lost.
    pub cannot_store: Option<NodeId>,
    /// The first node does as if it did not hear what the second one offers.
    pub leaves_out: Option<(NodeId, NodeId)>,
    votes_urgent: bool,
    pub retention: Retention,
    /// The longest time that a node needs to load a checkpoint.
    pub load_ns_max: u64,
    /// How often a fault was drawn, and which draws are left out.
    pub draws: u64,
    pub skip: Skip,
    /// Instructions granted by all entries.
    pub granted: u64,
    /// The entries, and the repeats before them.
    pub grants: u64,
    /// Agreed time at the end of the log, or at its horizon.
    pub certain_until: AgreedTime,
    /// Of the log's last entry.
    newest: Index,
    newest_term: Term,
    /// Between two commits or horizons.
    pub longest_pause_ns: u64,
    committed_at: u64,
    /// (true time, node) of everybody who became sequencer.
    pub reigns: Vec<(u64, NodeId)>,
    /// The entries that asked for one.
    pub drafts: Vec<Index>,
}

const TRANSCRIPT_LINES: usize = 150_000;

impl World {
    /// Whether checkpoints are stored, and old ones removed.
    pub fn stores(&self) -> bool {
        self.checkpoint_every.is_some()
    }

    pub fn new(seed: u64, nodes: u16, mutation: Mutation, transcript: bool) -> World {
        let mut dice = Dice::new(seed);
        let character = dice.between(0, 3) as u8;
        let genesis = crate::guest::genesis(character, seed % 8 != 7);
        let mut log = FakeLog::new(&genesis, nodes, &mut dice);
        log.upsert = mutation == Mutation::Unfenced;
        let net = FakeNet::new(&mut dice);
        let every_s = [None, Some(1), Some(1), Some(3)][dice.between(0, 3) as usize];
        let checkpoint_every = every_s
            .filter(|_| mutation != Mutation::Unfenced)
            .map(Duration::from_secs);
        let votes_urgent = dice.one_in(3);
        let policies = [
            Policy::IngressOwner,
            Policy::IngressOwner,
            Policy::FlowHash,
            Policy::All,
        ];
        let policy = policies[dice.between(0, 3) as usize];
        let retention = Retention {
            count: dice.between(1, 3),
            age: Duration::from_secs(dice.between(0, 3)),
            bytes: u64::MAX,
        };
        let hosts = (0..nodes).map(|_| Host::new(&mut dice, nodes)).collect();
        let mut world = World {
            now: 0,
            invariants: Invariants::new(&genesis),
            dice,
            log,
            net,
            cluster_state: ClusterState::at(&genesis),
            genesis,
            hosts,
            first_places: nodes,
            coming: BinaryHeap::new(),
            scheduled: 0,
            violation: None,
            beyond_votes: false,
            taken_back: false,
            history: None,
            wrong: BTreeSet::new(),
            mutation,
            catches_up_fast: false,
            has_horizons: true,
            transcript: transcript.then(VecDeque::new),
            numbers: 0,
            healed: false,
            happened: Happened::default(),
            operator: Operator::default(),
            outside: None,
            policy,
            checkpoint_every,
            checkpoint_cost: (seed % 2 == 1).then_some(8_000),
            apart: Apart::default(),
            sessions: APPENDS_MAX,
            upload_call_ns: 0,
            draft_ns: 0,
            cannot_store: None,
            leaves_out: None,
            votes_urgent,
            retention,
            load_ns_max: 300 * MS,
            draws: 0,
            skip: Skip::new(),
            granted: 0,
            grants: 0,
            certain_until: AgreedTime(0),
            newest: Index(0),
            newest_term: Term(0),
            longest_pause_ns: 0,
            committed_at: 0,
            reigns: Vec::new(),
            drafts: Vec::new(),
        };
        for node in world.nodes() {
            let after = world.dice.between(0, 30 * MS);
            world.schedule(after, Coming::Restart { node });
        }
        world
    }

    fn host(&mut self, node: NodeId) -> &mut Host {
        &mut self.hosts[usize::from(node.0)]
    }

    pub fn read_clock(&self, node: NodeId) -> Now {
        self.hosts[usize::from(node.0)].clock.read(self.now)
    }

    pub fn replica(&self, node: NodeId) -> Option<&Replica> {
        let process = self.hosts[usize::from(node.0)].process.as_ref();
        process.map(|process| &process.replica)
    }

    pub fn incarnation(&self, node: NodeId) -> u64 {
        self.hosts[usize::from(node.0)].incarnation
    }

    /// The client, if there is one.
    pub fn client(&self) -> Option<&Client> {
        self.outside.as_ref().map(|outside| &outside.client)
    }

    /// The node that sequences by its own word, if exactly one process does.
    pub fn sequencer(&self) -> Option<NodeId> {
        let is_sequencer = |node: &NodeId| {
            let role = self.replica(*node).map(Replica::role);
            matches!(role, Some(Role::Sequencer(_)))
        };
        let mut sequencers = self.nodes().into_iter().filter(is_sequencer);
        sequencers.next().filter(|_| sequencers.next().is_none())
    }

    /// Let the world run until `until` or the first violation.
    pub fn run_until(&mut self, until: u64) -> Result<(), Violation> {
        while let Some(Reverse(Scheduled(at, _, _))) = self.coming.peek() {
            if *at > until {
                break;
            }
            let Reverse(Scheduled(at, _, coming)) = self.coming.pop().expect("peek() saw it");
            self.now = at;
            self.step(coming);
            if let Some(violation) = self.violation.take() {
                return Err(violation);
            }
        }
        self.now = until;
        Ok(())
    }

    fn step(&mut self, coming: Coming) {
        match coming {
            Coming::Tick { node, ticket } if self.host(node).ticket == ticket => {
                self.deliver(node, Item::Event(Event::Tick))
            }
            Coming::Tick { .. } => {}
            Coming::Effect {
                node,
                life,
                tag,
                request,
                answered_at,
            } => self.effect(node, life, tag, &request, answered_at),
            Coming::Deliver { node, life, item } if self.host(node).life == life => self.deliver(node, item),
            Coming::Deliver { .. } => {}
            Coming::Message {
                from,
                to,
                generation,
                message,
            } => {
                let is_there = self.net.is_up(from, to) && self.net.generation(from, to) == generation;
                if is_there && !self.is_left_out(to, &message) {
                    self.deliver(to, Item::Event(Event::Peer(from, message)));
                }
            }
            Coming::LinkNotice {
                node,
                peer,
                generation,
                up,
            } => {
                if self.net.generation(node, peer) == generation && (!up || self.net.is_up(node, peer)) {
                    let event = if up { Event::PeerUp(peer) } else { Event::PeerDown(peer) };
                    self.deliver(node, Item::Event(event));
                }
            }
            Coming::Reveal(index) => self.log.reveal(index),
            Coming::Load { node, life, index } if self.host(node).life == life => self.read_checkpoint(node, index),
            Coming::Load { .. } => {}
            Coming::Call { node, life } if self.host(node).life == life => self.call(node),
            Coming::Call { .. } => {}
            Coming::LastCall(work) => self.last_call(work),
            Coming::Resume { node } => self.resume(node),
            Coming::Restart { node } => self.start(node),
            Coming::Reconnect { a, b } => self.connect(a, b),
            Coming::Route { node, up, number } => self.routed(node, up, number),
            Coming::Client { ticket } => self.client_wakes(ticket),
            Coming::Arrive { node, bytes } => self.arrive(node, bytes),
            Coming::Answer(bytes) => self.answer(bytes),
            Coming::Later(act) => act(self),
        }
    }

    /// Do this after so long.
    pub fn later(&mut self, after: u64, act: impl FnOnce(&mut World) + 'static) {
        self.schedule(after, Coming::Later(Box::new(act)));
    }

    /// Whether `to` does as if it had not got this.
    fn is_left_out(&self, to: NodeId, message: &PeerMessage) -> bool {
        let (PeerMessage::Offer(offer) | PeerMessage::Overdue(offer)) = message else {
            return false;
        };
        let origin = offer.inputs.first().map(|input| input.id.origin);
        self.leaves_out
            .is_some_and(|(liar, victim)| liar == to && origin == Some(victim))
    }

    fn schedule(&mut self, after: u64, coming: Coming) {
        self.scheduled += 1;
        self.coming
            .push(Reverse(Scheduled(self.now + after, self.scheduled, coming)));
    }

    /// The store has a new entry: what it changes in the roll.
    fn turn(&mut self, entry: &Entry) {
        let size = |world: &World| usize::from(world.places()) + world.cluster_state.removed().len();
        let before = size(self);
        let turns = self.cluster_state.take_in(entry).unwrap_or_default(); // a broken history is another invariant's
        if size(self) > before + 1 {
            self.violate("one node at a time", format!("at {}", entry.index.0));
        }
        for turn in turns {
            match &turn {
                ClusterEvent::Agreed(index, digest) => self.judge(*index, *digest),
                ClusterEvent::Stored(..) => self.happened.checkpoints += 1,
                ClusterEvent::Snapshot(_) => self.drafts.push(entry.index),
                ClusterEvent::Evicted(..) => self.happened.evictions += 1,
                ClusterEvent::Split(_) => self.happened.splits += 1,
                ClusterEvent::Readmitted(_) => self.happened.readmissions += 1,
                _ => {}
            }
            if matches!(
                turn,
                ClusterEvent::Stored(..)
                    | ClusterEvent::Evicted(..)
                    | ClusterEvent::Split(_)
                    | ClusterEvent::Snapshot(_)
                    | ClusterEvent::Adopted
            ) {
                self.note(|| format!("{turn:?}"));
            }
            let index = entry.index;
            self.fact(&Fact::Turned { index, turn });
        }
    }

    fn fact(&mut self, fact: &Fact) {
        if let Err((invariant, what)) = self.invariants.observe_always(fact) {
            self.violation.get_or_insert(Violation { invariant, what });
        }
        if let Err((invariant, what)) = self.invariants.observe(fact) {
            self.violate(invariant, what);
        }
    }

    /// Whether what most agreed on is a wrong state. That can only be in a cluster of two, of which one is alone.
    fn judge(&mut self, index: Index, digest: [u8; 32]) {
        if self.wrong.contains(&(index, digest)) && !self.beyond_votes {
            if self.nodes().len() > 2 {
                return self.violate("agreed states are right", format!("a wrong one counts at {}", index.0));
            }
            self.note(|| format!("most agree on a wrong state at {}", index.0));
            self.beyond_votes = true;
            self.happened.beyond_votes += 1;
        }
    }

    fn violate(&mut self, invariant: &'static str, what: String) {
        if self.beyond_votes || self.taken_back {
            return;
        }
        self.violation.get_or_insert(Violation { invariant, what });
    }

    pub fn note(&mut self, line: impl FnOnce() -> String) {
        let now_us = self.now / US;
        if let Some(transcript) = &mut self.transcript {
            if transcript.len() == TRANSCRIPT_LINES {
                transcript.pop_front();
            }
            transcript.push_back(format!("{:>10}.{:03} ms  {}", now_us / 1000, now_us % 1000, line()));
        }
    }
}
