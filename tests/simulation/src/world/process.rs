//! What a node's process does around its replica: start and end, events in, actions out, the executor.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::log::{Entry, Index, Log, NodeId, Payload, StateDigest};
use quorate_protocol::replica::cluster_state::ClusterEvent;
use quorate_protocol::replica::{
    Action, Applied, Budget, Cause, Detect, Event, Readiness, Replica, Role, Settings, Start, Unsaved, Votes, flow_of,
};

use super::checkpoints::{Job, Uploader};
use super::outside::{CONFIRM_MAX, Edge};
use super::{Coming, Item, Mutation, Order, Process, World};
use crate::dice::{MS, US};
use crate::facts::Fact;
use crate::fake_log::now_or_never;
use crate::fake_net::Sent;
use crate::guest::{Guest, NOISE, Ran};

const BUDGET: Budget = Budget {
    bytes_per_day: 86_400_000_000,
    log_bytes_max: None,
};

impl World {
    pub(super) fn begin(&mut self, node: NodeId, guest: Guest, start: &Start, uploader: Uploader) {
        let Some(nodes) = self.keep_places(node, &start.roll) else {
            return self.note(|| format!("node {} is removed, and ends", node.0));
        };
        self.count_earlier_starts(node);
        let forgets = self.mutation == Mutation::ForgetsIncarnation;
        let incarnation = if forgets {
            1
        } else {
            now_or_never(self.log.memory.incarnate(node)).expect("memory")
        };
        let settings = Settings {
            me: node,
            nodes,
            incarnation,
            lease: Duration::from_secs(1),
            lead_max: Duration::from_millis(50),
            cpus_per_core: 1,
            confirm_max: CONFIRM_MAX,
            lag_max: Duration::from_secs(1),
            watch_every: Duration::from_millis(500),
            entry_bytes_max: 1 << 20,
            transparent: Vec::new(),
            pending_max: 4096,
            checkpoint_every: self.checkpoint_every,
            detect: Detect::default(),
            apart: self.apart,
            votes_urgent: self.votes_urgent,
            seed: 1,
            keys: None,
            operators: Vec::new(),
        };
        let mono = self.read_clock(node).mono.0;
        let mut replica = Replica::new(settings, start).with_budget(self.checkpoint_cost.map(|_| BUDGET));
        if self.has_horizons {
            replica = replica.with_horizons();
        }
        if self.catches_up_fast {
            replica.catch_up_fast();
        }
        let process = Process {
            edge: Edge::new(node, self.policy, &start.roll, mono),
            replica: self.open_disk(node, &start.end, incarnation, replica),
            guest,
            queue: VecDeque::new(),
            running: false,
            readiness: Readiness::Unconfirmed,
            open: Vec::new(),
            confirmed_at: None,
            edge_fit: true,
            votes: Votes::default(),
            own: BTreeMap::new(),
            uploader,
            flipped: false,
        };
        let host = self.host(node);
        host.process = Some(process);
        host.incarnation = incarnation;
        host.paused = false;
        let index = start.end.index;
        self.note(|| format!("node {} starts at {}, incarnation {incarnation}", node.0, index.0));
        self.fact(&Fact::Started { node, index });
        self.deliver(node, Item::Event(Event::Edge { fit: true }));
        self.tell(node, Event::Sessions(self.sessions));
        self.connect_all(node);
    }

    /// kill -9. `silent`: nobody is told for a while (the host lost its power).
    pub fn crash(&mut self, node: NodeId, silent: bool) {
        self.close_room(node, silent);
        let host = self.host(node);
        let Some(process) = host.process.take() else { return };
        host.life += 1;
        host.inbox.clear();
        if self.dice.one_in(2) {
            self.orphan(process.uploader);
        }
        self.happened.crashes += 1;
        self.fact(&Fact::Ended { node });
        self.note(|| format!("node {} crashes{}", node.0, if silent { " silently" } else { "" }));
        let noticed = if silent { 300 * MS } else { 20 * MS };
        let after = self.dice.between(MS, noticed);
        self.route(node, false, after);
        self.cut_all(node, silent);
    }

    pub fn restart(&mut self, node: NodeId, after: u64) {
        self.schedule(after, Coming::Restart { node });
    }

    /// SIGSTOP, for so long.
    pub fn pause(&mut self, node: NodeId, duration: u64) {
        let host = self.host(node);
        if host.process.is_some() && !host.paused {
            host.paused = true;
            self.happened.pauses += 1;
            self.note(|| format!("node {} is stopped for {} ms", node.0, duration / MS));
            self.schedule(duration, Coming::Resume { node });
        }
    }

    /// The host is a virtual machine that is stopped, and its clocks with it. False: it did not run for so long yet.
    pub fn suspend(&mut self, node: NodeId, duration: u64) -> bool {
        let now = self.now;
        let clock = &mut self.host(node).clock;
        let stood = clock.read(now + duration).mono.since(clock.read(now).mono);
        let Some(start) = clock.mono_start.checked_sub(stood) else {
            return false;
        };
        clock.mono_start = start;
        clock.wall_error_ns -= duration as i64;
        self.pause(node, duration);
        true
    }

    pub(super) fn resume(&mut self, node: NodeId) {
        self.host(node).paused = false;
        self.note(|| format!("node {} goes on", node.0));
        while let Some(item) = self.host(node).inbox.pop_front() {
            self.deliver(node, item);
        }
        self.deliver(node, Item::Event(Event::Tick));
        self.unpark(node);
    }

    /// It stops itself, because of its state.
    fn put_out(&mut self, node: NodeId) {
        self.crash(node, false);
        self.host(node).put_out = true;
    }

    /// An input for this node, from its console.
    pub fn tell(&mut self, node: NodeId, event: Event) {
        self.deliver(node, Item::Event(event));
    }

    /// It was evicted, stopped, and was not started again.
    pub fn is_put_out(&self, node: NodeId) -> bool {
        let host = &self.hosts[usize::from(node.0)];
        host.put_out && host.process.is_none() && !host.loading
    }

    /// It is evicted, and its process has not stopped yet.
    pub fn evicted_and_running(&self) -> Option<NodeId> {
        let runs = |node: &NodeId| self.replica(*node).is_some();
        self.cluster_state.evicted().keys().copied().find(runs)
    }

    /// A bit of a node's state is another one, and nobody knows.
    pub fn flip_is_open(&self) -> bool {
        let flipped = |process: &Process| process.flipped;
        self.cluster_state.split().is_none() && self.hosts.iter().any(|host| host.process.as_ref().is_some_and(flipped))
    }

    /// Everybody is ready, linked, reaches the store, and has the right state.
    pub fn is_calm(&self) -> bool {
        let nodes = self.nodes();
        let links = |node: &NodeId| {
            nodes
                .iter()
                .all(|peer| peer == node || self.net.is_fluent(*node, *peer, self.now))
        };
        let fine = |node: &NodeId| {
            let host = &self.hosts[usize::from(node.0)];
            let ready = |process: &Process| process.readiness == Readiness::Ready && !process.flipped;
            let process = host.process.as_ref();
            process.is_some_and(ready) && !host.paused && self.log.outages[usize::from(node.0)] <= self.now
        };
        let unheard = self.log.unheard.iter().any(|(.., until)| *until > self.now);
        let unheard = unheard || self.log.read_hangs_until > self.now;
        let all_fine = nodes.iter().all(|node| fine(node) && links(node));
        self.cluster_state.split().is_none() && !unheard && all_fine && self.cluster_state.ready() == nodes
    }

    /// A bit of this node's state turns over.
    pub fn flip(&mut self, node: NodeId) {
        let host = &mut self.hosts[usize::from(node.0)];
        let Some(process) = &mut host.process else { return };
        process.guest.flip(node, &mut self.dice);
        process.flipped = true;
        let at = process.guest.time();
        self.happened.flips += 1;
        self.note(|| format!("a bit of node {} turns over", node.0));
        self.fact(&Fact::Flipped { node, at });
    }

    /// Its host executes so many instructions a second from now on.
    pub fn set_speed(&mut self, node: NodeId, ticks_per_s: u64) {
        self.host(node).speed = ticks_per_s;
    }

    /// Other programs take most of its processors for a while.
    pub fn share(&mut self, node: NodeId, parts: u64, duration: u64) {
        self.host(node).shared = parts;
        self.note(|| format!("node {} is {parts} times slower for {} ms", node.0, duration / MS));
        self.later(duration, move |world| world.host(node).shared = 1);
    }

    pub fn wish_checkpoint(&mut self, node: NodeId) {
        self.host(node)
            .process
            .iter_mut()
            .for_each(|it| it.replica.wish_checkpoint());
    }

    pub fn is_paused(&self, node: NodeId) -> bool {
        self.hosts[usize::from(node.0)].paused
    }

    pub fn jump_wall(&mut self, node: NodeId, by_ns: i64) {
        self.host(node).clock.wall_error_ns += by_ns;
        self.note(|| format!("node {}'s wall clock jumps by {} ms", node.0, by_ns / 1_000_000));
    }

    /// Before anything happens: clocks that show true time.
    pub fn set_clocks_right(&mut self) {
        assert_eq!(self.now, 0, "or the clocks would jump");
        for host in &mut self.hosts {
            (host.clock.drift_ppm, host.clock.wall_error_ns) = (0, 0);
        }
    }

    pub fn set_edge(&mut self, node: NodeId, fit: bool) {
        if let Some(process) = &mut self.host(node).process {
            process.edge_fit = fit;
            self.deliver(node, Item::Event(Event::Edge { fit }));
        }
    }

    /// Takes a node out of service, or puts it back.
    pub fn drain(&mut self, node: NodeId, draining: bool) {
        self.deliver(node, Item::Event(Event::Drain(draining)));
    }

    /// A frame arrives at a node's edge.
    pub fn input(&mut self, node: NodeId) -> Option<u64> {
        if self.replica(node).is_none() || self.is_paused(node) {
            return None;
        }
        let length = self.dice.between(60, 1500) as usize;
        self.input_of(node, length)
    }

    /// The same, of so many bytes.
    pub fn input_of(&mut self, node: NodeId, length: usize) -> Option<u64> {
        if self.replica(node).is_none() || self.is_paused(node) {
            return None;
        }
        self.numbers += 1;
        let number = NOISE | self.numbers;
        let mut bytes = number.to_le_bytes().to_vec();
        bytes.resize(length, 0);
        self.deliver(node, Item::Event(Event::Local(Payload::frame(bytes))));
        Some(number)
    }

    /// The same, which looks like IPv4 with the addresses of this `flow`.
    pub fn input_in_flow(&mut self, node: NodeId, flow: u8, length: usize) {
        self.numbers = (self.numbers | 0xff) + 0x46;
        let mut bytes = (NOISE | self.numbers).to_le_bytes().to_vec();
        bytes.resize(length, flow);
        self.deliver(node, Item::Event(Event::Local(Payload::frame(bytes))));
    }

    pub(super) fn deliver(&mut self, node: NodeId, item: Item) {
        let host = self.host(node);
        let Some(process) = &host.process else {
            return self.hear_in_room(node, &item);
        };
        if host.paused {
            if !matches!(item, Item::Event(Event::Tick)) {
                host.inbox.push_back(item);
            }
            return;
        }
        match item {
            Item::Event(Event::Log(_, Err(error))) if process.replica.is_left_behind(&error) => {
                self.happened.trimmed += 1;
                self.note(|| format!("node {} finds the log trimmed", node.0));
                self.crash(node, false);
                let after = self.dice.between(10 * MS, 500 * MS);
                self.restart(node, after);
            }
            Item::Event(event) => self.handle(node, event),
            Item::Effect(index, ordinal, effect) => self.let_out(node, index, ordinal, &effect),
            Item::Ran(index, ran, ran_ns, jobs) => self.ran(node, index, &ran, ran_ns, jobs),
            Item::Horizon(from, horizon) => self.hear_horizon(node, from, horizon),
            Item::Repeated(index, ran, ran_ns) => self.repeated(node, index, &ran, ran_ns),
            Item::Missing => self.leave_agreement(node, None),
        }
    }

    /// As the node's loop does: one event, and a vote on what nobody knows.
    pub(super) fn handle(&mut self, node: NodeId, event: Event) {
        self.hand_over(node, event);
        let Some(process) = &mut self.host(node).process else {
            return;
        };
        let split = process.replica.cluster_state().split();
        if let Some(vote) = process.votes.answer(split) {
            self.vote(node, vote);
        }
    }

    pub(super) fn vote(&mut self, node: NodeId, mut vote: Payload) {
        match (self.mutation, &mut vote) {
            (Mutation::NeverVotes, _) => return,
            (Mutation::VotesWrongly, Payload::Digest { index, digest, .. }) if index.0 > 100 && node == NodeId(1) => {
                digest[0] ^= 1;
            }
            _ => {}
        }
        self.hand_over(node, Event::Local(vote));
    }

    fn hand_over(&mut self, node: NodeId, mut event: Event) {
        self.note_status(node, &mut event);
        let now = self.read_clock(node);
        let Some(process) = &mut self.host(node).process else {
            return;
        };
        if let Event::Log(tag, reply) = &event {
            let position = process.open.iter().position(|open| open.0 == *tag).expect("asked");
            let (_, asked_at, _) = process.open.remove(position);
            if reply.is_ok() {
                process.confirmed_at = process.confirmed_at.max(Some(asked_at));
                process.edge.gate.confirm(asked_at);
            }
        }
        let local = match &event {
            Event::Local(payload @ Payload::Frame { bytes, .. }) => {
                let number = u64::from_le_bytes(bytes[..8].try_into().expect("8 bytes"));
                Some((number, flow_of(payload, false)))
            }
            _ => None,
        };
        let mut actions = Vec::new();
        process.replica.handle(event, now, &mut actions);
        let (deadline, of_horizons) = (process.replica.deadline(), process.replica.take_horizon_actions());
        let refused = actions.iter().any(|action| matches!(action, Action::Refused(_)));
        if let Some((number, flow)) = local.filter(|_| !refused) {
            let incarnation = self.incarnation(node);
            self.fact(&Fact::Accepted {
                node,
                incarnation,
                number,
                flow,
            });
        }
        let life = self.host(node).life;
        for action in actions {
            if self.host(node).life == life {
                self.act(node, action);
            }
        }
        for action in of_horizons {
            if self.host(node).life == life && self.replica(node).is_some() {
                self.act_on_horizon(node, action);
            }
        }
        let host = self.host(node);
        host.ticket += 1;
        let ticket = host.ticket;
        if let Some(deadline) = deadline {
            // A timer is never early, and a little late.
            let at = host.clock.when(deadline.0).max(self.now) + 50 * US;
            self.schedule(at - self.now, Coming::Tick { node, ticket });
        }
    }

    pub(super) fn act(&mut self, node: NodeId, action: Action) {
        match action {
            Action::Log(tag, request) => self.ask(node, tag, request),
            Action::Send(to, message) => match self.net.send(node, to, &message, self.now, &mut self.dice) {
                Sent::Arrives(at, generation) => {
                    let coming = Coming::Message {
                        from: node,
                        to,
                        generation,
                        message,
                    };
                    self.schedule(at - self.now, coming);
                }
                Sent::Lost => {}
                Sent::Overflows => {
                    self.cut(node, to, false);
                    self.reconnect(node, to, 50 * MS);
                }
            },
            Action::Execute(entry) => {
                if self.mutation == Mutation::SkipsHole && self.dice.one_in(100) {
                    return;
                }
                self.hand(node, entry);
            }
            // The simulated uploader takes it from the same turn of the guest's roll.
            Action::Refused(_) | Action::Stored(_) => {}
            Action::Acknowledged(id, index) => self.fact(&Fact::Acknowledged { node, id, index }),
            Action::Readiness(readiness) => {
                self.note(|| format!("node {} is {readiness:?}", node.0));
                let ignored = self.mutation == Mutation::IgnoresEviction && readiness == Readiness::Evicted;
                if let (Some(process), false) = (&mut self.host(node).process, ignored) {
                    process.readiness = readiness;
                    process.edge.gate.set_ready(readiness.may_emit());
                }
                let after = self.dice.between(MS, 30 * MS);
                self.route(node, readiness == Readiness::Ready, after);
            }
            Action::Role(role, cause) => {
                self.note(|| format!("node {} is {role:?} {cause:?}", node.0));
                self.happened.moves += u64::from(matches!((role, cause), (Role::Candidate(_), Some(Cause::Moved))));
                if matches!(role, Role::Sequencer(_)) {
                    self.happened.reigns += 1;
                    self.reigns.push((self.now, node));
                }
            }
            Action::PeerEvicted(..) | Action::Ordered(..) | Action::Ignored(..) => {}
            Action::Evicted(_) if self.mutation == Mutation::IgnoresEviction => {}
            Action::Evicted(index) => {
                self.note(|| format!("node {} is evicted for {}", node.0, index.0));
                self.put_out(node);
            }
            Action::Reload(cause) => self.reload(node, &cause),
            Action::Fatal(what) => {
                self.note(|| format!("node {} stops: {what}", node.0));
                self.violate("no node stops itself", format!("node {}: {what}", node.0));
            }
        }
    }

    pub(super) fn hand(&mut self, node: NodeId, entry: Arc<Entry>) {
        self.fact(&Fact::Handed {
            node,
            entry: Arc::clone(&entry),
        });
        let mono = self.read_clock(node).mono.0;
        if let Some(process) = &mut self.host(node).process {
            process.queue.push_back((Order::Apply(entry), mono));
        }
        self.run(node);
    }

    pub(super) fn run(&mut self, node: NodeId) {
        let diverges = self.mutation == Mutation::Diverges && node == NodeId(1);
        let skips = self.mutation == Mutation::SkipsRepeats;
        let (retires, draft_ns) = (self.dice.one_in(2), self.draft_ns);
        let host = self.host(node);
        let (life, speed) = (host.life, host.speed / host.shared);
        let Some(process) = &mut host.process else { return };
        if process.running {
            return;
        }
        let Some((order, received)) = process.queue.pop_front() else {
            return;
        };
        process.running = true;
        let entry = match order {
            Order::Apply(entry) => entry,
            Order::Repeats(horizon) => return self.run_repeats(node, horizon, received),
        };
        process.edge.begin(&entry, received);
        let repeats = process.guest.cluster_state().repeats_before(&entry);
        let repeated = process.guest.repeat(if skips { 0 } else { repeats });
        let mut ran = (process.guest.apply(&entry, u8::from(diverges && entry.index.0 > 20))).after(repeated);
        let takes_ns = |ticks: u64| 2 * US + ticks * 1000 / (speed / 1_000_000);
        let takes_draft = ran.turns.iter().any(|turn| matches!(turn, ClusterEvent::Snapshot(_)));
        let ran_ns = takes_ns(ran.executed) + u64::from(takes_draft) * draft_ns;
        let Process {
            uploader, guest, own, ..
        } = process;
        if let Some(digest) = ran.vote {
            own.insert(entry.index, digest);
        }
        ran.differs = differs(node, own, &ran.turns);
        let jobs = uploader.jobs_of(node, guest, &ran.turns, retires);
        let hashes = ran.vote.map(|digest| (digest, Box::new(guest.hashes())));
        let index = entry.index;
        let flipped = process.flipped;
        self.write_disk(node, &entry, &ran.turns);
        if let Some((digest, hashes)) = hashes {
            if flipped {
                self.wrong.insert((index, digest));
            }
            self.note(|| format!("node {} had {} at {}", node.0, hex::encode(&digest[..2]), index.0));
            self.fact(&Fact::Voted {
                node,
                index,
                digest,
                hashes,
            });
        }
        for (ordinal, (ticks, effect)) in (0..).zip(std::mem::take(&mut ran.effects)) {
            let item = Item::Effect(index, ordinal, effect);
            self.schedule(takes_ns(ticks), Coming::Deliver { node, life, item });
        }
        let item = Item::Ran(index, ran, ran_ns, jobs);
        self.schedule(ran_ns, Coming::Deliver { node, life, item });
    }

    pub(super) fn ran(&mut self, node: NodeId, index: Index, ran: &Ran, ran_ns: u64, jobs: Vec<Job>) {
        let rewritten_bytes = self.checkpoint_cost.unwrap_or(0);
        if let Some(process) = &mut self.host(node).process {
            process.replica.note_unsaved(Unsaved {
                at: index,
                rewritten_bytes,
                ..Unsaved::default()
            });
            process.running = false;
        }
        self.fact(&Fact::Applied {
            node,
            index,
            digest: ran.digest,
        });
        let applied = Applied {
            index,
            activity: ran.activity,
            gateway_pending: ran.gateway_pending,
            executed: ran.executed,
            ran_ns,
            yielded: false,
        };
        if ran.differs && self.mutation != Mutation::IgnoresEviction {
            self.note(|| format!("node {} finds its state to be another one", node.0));
            return self.put_out(node);
        }
        for job in jobs {
            self.upload(node, job);
        }
        self.handle(node, Event::Applied(applied));
        if let Some(digest) = ran.vote {
            self.note_vote(node, StateDigest { index, digest });
        }
        if ran.turns.contains(&ClusterEvent::Switched) {
            return self.cut_over(node);
        }
        self.run(node);
    }

    /// A node's state is known at an entry that is voted on.
    fn note_vote(&mut self, node: NodeId, digest: StateDigest) {
        let Some(process) = &mut self.host(node).process else {
            return;
        };
        let split = process.replica.cluster_state().split();
        let vote = process.votes.note(digest, process.replica.readiness(), split);
        if let Some(vote) = vote.or_else(|| process.replica.vote_on_draft(digest.index, digest.digest)) {
            self.vote(node, vote);
        }
    }
}

/// Whether these turns evict `node` for a state that it had, and that most nodes did not have.
fn differs(node: NodeId, own: &BTreeMap<Index, [u8; 32]>, turns: &[ClusterEvent]) -> bool {
    turns.iter().any(|turn| match turn {
        ClusterEvent::Evicted(evicted, index) if *evicted == node => {
            let right = turns.iter().find_map(|turn| match turn {
                ClusterEvent::Agreed(agreed, digest) if agreed == index => Some(digest),
                _ => None,
            });
            own.get(index)
                .is_some_and(|own| right.is_some_and(|right| right != own))
        }
        _ => false,
    })
}
