//! What a node's process does with horizons: it announces them, and runs the repeats of open grants.

use quorate_protocol::log::{Entry, Index, NodeId};
use quorate_protocol::replica::{Applied, Event, Horizon, HorizonAction, LogRequest, PeerMessage};

use super::{Coming, Item, Mutation, Order, World};
use crate::dice::US;
use crate::facts::Fact;
use crate::fake_net::Sent;
use crate::guest::Ran;

/// The outputs of an entry's repeats are numbered after its own, this far apart.
const ORDINALS: u32 = 1 << 20;

impl World {
    pub(super) fn act_on_horizon(&mut self, node: NodeId, action: HorizonAction) {
        match action {
            HorizonAction::Announce(horizon) => self.announce(node, horizon),
            HorizonAction::Run(horizon) => {
                let mono = self.read_clock(node).mono.0;
                if let Some(process) = &mut self.host(node).process {
                    process.queue.push_back((Order::Repeats(horizon.repeats), mono));
                }
                self.run(node);
            }
        }
    }

    fn announce(&mut self, from: NodeId, mut horizon: Horizon) {
        self.note(|| format!("node {} announces {horizon:?}", from.0));
        horizon.repeats += u8::from(self.mutation == Mutation::AnnouncesTooFar);
        let is_newest = self.replica(from).is_some_and(|it| it.committed() == self.newest);
        if let Some(open) = self.cluster_state.open_grant().filter(|_| is_newest) {
            self.note_time_passes();
            let (until, at) = (open.after(horizon.repeats), self.now);
            self.certain_until = until;
            self.fact(&Fact::Announced { until, at });
        }
        for to in self.others(from) {
            let of_its_size = PeerMessage::Storing(horizon.index);
            if let Sent::Arrives(at, generation) = self.net.send(from, to, &of_its_size, self.now, &mut self.dice) {
                self.later(at - self.now, move |world| {
                    if world.net.is_up(from, to) && world.net.generation(from, to) == generation {
                        world.deliver(to, Item::Horizon(from, horizon));
                    }
                });
            }
        }
    }

    pub(super) fn hear_horizon(&mut self, node: NodeId, from: NodeId, horizon: Horizon) {
        if let Some(process) = &mut self.host(node).process {
            process.replica.hear_horizon(from, horizon);
        }
        self.handle(node, Event::Tick);
    }

    /// The executor of `node` begins with the repeats up to `horizon`, of which the node has learned at `received`.
    pub(super) fn run_repeats(&mut self, node: NodeId, mut horizon: u8, received: u64) {
        let is_eager = self.mutation == Mutation::RunsBeyondHorizon;
        let host = self.host(node);
        let (life, speed) = (host.life, host.speed / host.shared);
        let Some(process) = &mut host.process else { return };
        let open = process.guest.cluster_state().open_grant().expect("it has a horizon");
        if is_eager {
            horizon = open.repeats();
        }
        process.edge.begin_repeats(received);
        let (index, first) = (process.guest.applied(), u32::from(process.guest.repeats()) + 1);
        let mut ran = process.guest.repeat(horizon);
        let takes_ns = |ticks: u64| 2 * US + ticks * 1000 / (speed / 1_000_000);
        self.happened.repeats += 1;
        self.fact(&Fact::Repeated {
            node,
            index,
            repeats: horizon,
        });
        for (ordinal, (ticks, effect)) in (first * ORDINALS..).zip(std::mem::take(&mut ran.effects)) {
            let item = Item::Effect(index, ordinal, effect);
            self.schedule(takes_ns(ticks), Coming::Deliver { node, life, item });
        }
        let ran_ns = takes_ns(ran.executed);
        let item = Item::Repeated(index, ran, ran_ns);
        self.schedule(ran_ns, Coming::Deliver { node, life, item });
    }

    pub(super) fn repeated(&mut self, node: NodeId, index: Index, ran: &Ran, ran_ns: u64) {
        self.host(node).process.iter_mut().for_each(|it| it.running = false);
        let applied = Applied {
            index,
            activity: ran.activity,
            gateway_pending: ran.gateway_pending,
            executed: ran.executed,
            ran_ns,
            yielded: false,
        };
        self.handle(node, Event::Applied(applied));
        self.run(node);
    }

    /// `entry` is committed, and the cluster state is that before it.
    pub(super) fn note_cut(&mut self, entry: &Entry) {
        let (open, repeats) = (
            self.cluster_state.open_grant(),
            self.cluster_state.repeats_before(entry),
        );
        if let Some(open) = open {
            self.granted += open.grant.ticks * u64::from(repeats);
            self.happened.cuts_of_grants += u64::from(repeats < open.repeats());
            self.happened.open_takeovers += u64::from(entry.term > self.newest_term);
        }
        let index = std::mem::replace(&mut self.newest, entry.index);
        (self.newest_term, self.certain_until) = (entry.term, entry.grant.until);
        self.grants += 1 + u64::from(repeats);
        self.fact(&Fact::Cut { index, repeats });
    }

    /// A candidate with the mutation asks for a barrier that lets no time pass, as if no grant were open.
    pub(super) fn mutate_barrier(&self, node: NodeId, request: &mut LogRequest) {
        let open = self.replica(node).and_then(|it| it.cluster_state().open_grant());
        if let (Mutation::BarrierCuts, LogRequest::Barrier(row), Some(open)) = (self.mutation, request, open) {
            let it = Entry::decode(row).expect("its own entry");
            let grant = quorate_protocol::log::Grant { ticks: 0, ..open.grant };
            let previous = (Index(it.index.0 - 1), it.previous);
            *row = Entry::by(it.author, previous, (it.term, it.id), it.inputs, grant).to_row();
        }
    }
}
