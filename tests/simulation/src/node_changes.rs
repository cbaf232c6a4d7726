//! An operator adds and removes nodes all the time, amid all faults. Removed nodes come back, and do not know it yet.

use quorate_protocol::log::{Index, NodeId, Payload, Proposal, Step};
use quorate_protocol::replica::Event;

use crate::dice::{MS, Skip};
use crate::world::{Mutation, Violation, World};
use crate::{Failure, explain, faults, operator, progress, seeds};

const HOSTS: u16 = 9;
const CHANGES_NS: u64 = 10_000 * MS;

fn any(world: &mut World) -> NodeId {
    let nodes = world.nodes();
    nodes[world.dice.between(0, nodes.len() as u64 - 1) as usize]
}

/// One node more or fewer, and now and then two at once: that must never count.
fn proposal(world: &mut World) -> Proposal {
    let (mut places, mut removed) = (world.places(), world.cluster_state.removed().to_vec());
    for _ in 0..=u8::from(world.dice.one_in(8)) {
        let nodes = u64::from(places) - removed.len() as u64;
        if places < HOSTS && nodes < world.dice.between(3, 5) {
            places += 1;
        } else if nodes > 2 {
            removed.push(any(world));
        }
    }
    removed.sort_unstable();
    Proposal {
        after: world.cluster_state.settings_entry().map_or(Index(0), |it| it.entry),
        text: places.to_string(),
        outline: None,
        places,
        removed,
    }
}

/// The operator is in haste, and orders the switch whether the nodes have agreed or not.
fn operate(world: &mut World) {
    if world.flip_is_open() {
        return; // as for faults: a majority must be left to find it, and a new node is absent at first
    }
    let state = &world.cluster_state;
    let is_sound = state.proposal().is_some_and(|it| state.check_proposal(it).is_ok());
    let step = match state.active_proposal().map(|active| active.since) {
        Some(since) if is_sound || world.dice.one_in(2) => Step::Adopt { since },
        _ if world.dice.one_in(3) => Step::Propose(Box::new(proposal(world))),
        _ => return,
    };
    let node = any(world);
    world.tell(node, Event::Local(Payload::Upgrade(step)));
}

fn storm(world: &mut World) -> Result<(), Violation> {
    let calm = world.dice.between(40, 200) * MS;
    while world.now < CHANGES_NS && !world.beyond_votes {
        let (next, known) = (world.now + world.dice.between(MS, calm), world.places());
        world.run_until(next)?;
        for new in known..world.places() {
            let after = world.dice.between(0, 2000 * MS);
            world.restart(NodeId(new), after);
        }
        faults::strike(world);
        operator::look(world);
        (0..HOSTS).for_each(|node| world.check_settings(NodeId(node)));
        operate(world);
        if let (Some(&gone), true) = (world.cluster_state.removed().last(), world.dice.one_in(20)) {
            world.restart(gone, 0);
        }
    }
    // Orders that still wait at a node may take effect meanwhile.
    for _ in 0..4 {
        world.heal();
        world.run_until(world.now + 1000 * MS)?;
    }
    progress::recover(world)
}

fn run(seed: u64, transcript: bool) -> (World, Result<(), Violation>) {
    let mut world = World::new(seed, HOSTS, Mutation::None, transcript);
    world.visit(seed, 100 * MS);
    world.begin_with(3);
    let result = storm(&mut world);
    (world, result)
}

#[test]
fn nodes_come_and_go_amid_all_faults() {
    let only = std::env::var("SEED")
        .ok()
        .map(|text| text.parse().expect("SEED is a number"));
    let all = only.map_or(0..seeds() / 3, |seed| seed..seed + 1);
    let (mut added, mut removed) = (0, 0);
    for seed in all.clone() {
        let (world, result) = run(seed, false);
        if let Err(violation) = result {
            let failure = Failure {
                seed,
                violation,
                transcript: run(seed, true).0.transcript.unwrap_or_default(),
                draws: 0,
            };
            explain(&failure, &Skip::new(), "nodes_come_and_go");
        }
        added += usize::from(world.places() - 3);
        removed += world.cluster_state.removed().len();
    }
    println!("{added} nodes were added and {removed} removed");
    assert!(only.is_some() || added.min(removed) >= all.count());
}
