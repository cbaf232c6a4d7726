//! Who looks after the cluster: lets an evicted node come back, and recovers a database. Out of a split the nodes get by themselves.

use quorate_protocol::log::{NodeId, Payload};
use quorate_protocol::replica::{Event, Readiness};

use crate::dice::MS;
use crate::world::{Consent, World};

/// How long a node has waited for the database before the operator acts, and before the operator accepts a loss.
const RECOVERS_NS: u64 = 2_000 * MS;
const ACCEPTS_NS: u64 = 10_000 * MS;

/// Do one thing, if something is to be done.
pub fn look(world: &mut World) {
    if world.now < world.operator.busy_until {
        return;
    }
    let nodes = world.nodes();
    if let Some(node) = nodes.into_iter().find(|node| world.is_put_out(*node)) {
        if world.cluster_state.is_evicted(node) {
            readmit(world, node);
        }
        let after = world.dice.between(10 * MS, 1000 * MS);
        world.restart(node, after);
    } else if let Some(node) = world.evicted_and_running() {
        // In haste: it may not know yet.
        readmit(world, node);
    } else {
        return;
    }
    world.operator.busy_until = world.now + world.dice.between(1000 * MS, 2000 * MS);
}

/// Runs `db recover` where a node waits. A loss is accepted only when nothing else has helped for a while.
pub fn recover(world: &mut World) {
    if world.now < world.operator.busy_until {
        return;
    }
    world.operator.busy_until = world.now + 1_000 * MS;
    for (consent, after_ns) in [
        (Consent::NoLoss, RECOVERS_NS),
        (Consent::Loss, ACCEPTS_NS),
        (Consent::FromDatabase, ACCEPTS_NS),
    ] {
        for node in world.nodes() {
            if world.waits_ns(node) >= Some(after_ns) && world.recover(node, consent).is_ok() {
                return;
            }
        }
    }
}

fn readmit(world: &mut World, evicted: NodeId) {
    let is_ready = |node: &NodeId| {
        let replica = world.replica(*node);
        replica.is_some_and(|replica| replica.readiness() == Readiness::Ready) && !world.is_paused(*node)
    };
    if let Some(node) = world.nodes().into_iter().find(is_ready) {
        world.note(|| format!("the operator readmits node {}", evicted.0));
        world.tell(node, Event::Local(Payload::Readmit { node: evicted }));
    }
}
