//! A node that is told to end, as in `node::drain` and `node::checkpoints`: the last one leaves a checkpoint.

use quorate_protocol::log::NodeId;
use quorate_protocol::replica::{Event, Readiness};
use quorate_store::{AGREED, Store};

use super::World;
use crate::dice::MS;
use crate::fake_log::now_or_never;

const LOOK_EVERY_NS: u64 = 10 * MS;
const DRAFT_WITHIN_NS: u64 = 3_000 * MS;
const GETS_ON_WITHIN_NS: u64 = 15_000 * MS;
const VOTES_WITHIN_NS: u64 = 1_000 * MS;

#[derive(Clone, Copy, Default)]
struct Parting {
    since: Option<u64>,
    uploaded_at: Option<u64>,
}

impl World {
    /// SIGTERM.
    pub fn end(&mut self, node: NodeId) {
        if self.others_serve(node) {
            self.drain(node, true);
        }
        self.look_at_end(node, Parting::default());
    }

    fn others_serve(&self, node: NodeId) -> bool {
        let Some(replica) = self.replica(node) else {
            return false;
        };
        replica.peers(self.read_clock(node).mono).any(|peer| {
            let says = peer.status.filter(|_| peer.fresh).map(|status| status.readiness);
            says == Some(Readiness::Ready) && replica.ready_nodes().contains(&peer.node)
        })
    }

    fn look_at_end(&mut self, node: NodeId, mut parting: Parting) {
        let Some(replica) = self.replica(node) else { return };
        let (stored, is_listed) = (replica.cluster_state().stored(), replica.ready_nodes().contains(&node));
        let ends = match self.others_serve(node) {
            true => !is_listed,
            false => self.part(node, &mut parting),
        };
        if !ends {
            return self.later(LOOK_EVERY_NS, move |world| world.look_at_end(node, parting));
        }
        if let Some(stored) = stored.filter(|_| parting.since.is_some()) {
            now_or_never(self.log.memory.raise(stored, AGREED)).expect("memory");
        }
        self.crash(node, false);
        self.host(node).disk.close();
    }

    /// Whether the node can end.
    fn part(&mut self, node: NodeId, parting: &mut Parting) -> bool {
        let Some(since) = parting.since else {
            parting.since = Some(self.now);
            self.note(|| format!("node {} parts", node.0));
            self.drain(node, true);
            self.tell(node, Event::Part);
            return false;
        };
        let replica = self.replica(node).expect("it runs");
        let (cluster_state, is_last) = (replica.cluster_state(), replica.is_draft_last());
        if is_last && cluster_state.is_uploaded() {
            let counts = cluster_state.stored() == cluster_state.requested().map(|last| last.index);
            let may_count = 2 * cluster_state.present().count() >= usize::from(cluster_state.nodes());
            let waits = self.now - *parting.uploaded_at.get_or_insert(self.now) < VOTES_WITHIN_NS;
            return !waits || replica.applied() == replica.committed() && (counts || !may_count);
        }
        self.now - since > if is_last { GETS_ON_WITHIN_NS } else { DRAFT_WITHIN_NS }
    }
}
