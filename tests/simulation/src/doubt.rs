//! Bits that turn over while some nodes are away: a wrong state never counts, no healthy node is put out for it, and nobody has
//! to come.

use quorate_protocol::log::NodeId;

use crate::adversary::{goes_on, settle};
use crate::dice::MS;
use crate::partial::run;
use crate::world::{Mutation, World};

const SEEDS: u64 = 8;

/// Three nodes that have stored a few checkpoints.
fn settled(seed: u64) -> World {
    let mut world = World::new(seed, 3, Mutation::None, true);
    settle(&mut world);
    world
}

#[test]
fn one_away_and_one_wrong_bit_need_no_person() {
    for seed in 0..SEEDS {
        let mut world = settled(seed);
        let nodes = world.nodes();
        let (down, wrong) = (
            nodes[seed as usize % 3],
            nodes[(seed as usize + 1 + seed as usize / 3 % 2) % 3],
        );
        world.crash(down, false);
        run(&mut world, 3_000);
        world.flip(wrong);
        run(&mut world, 12_000);
        assert_eq!(world.happened.splits, 1, "seed {seed}");
        assert!(goes_on(&mut world), "seed {seed}: {:?}", world.transcript);
        assert!(world.cluster_state.evicted().is_empty(), "seed {seed}");
    }
}

#[test]
fn two_away_and_a_wrong_bit_in_the_third_are_no_truth() {
    for seed in 0..SEEDS {
        let mut world = settled(seed);
        let alone = NodeId(seed as u16 % 3);
        let others = || (0..3).map(NodeId).filter(|node| *node != alone);
        others().for_each(|node| world.crash(node, false));
        run(&mut world, 3_000);
        world.flip(alone);
        assert!(goes_on(&mut world), "seed {seed}: it serves alone");
        others().for_each(|node| world.restart(node, MS));
        run(&mut world, 15_000);
        assert!(goes_on(&mut world), "seed {seed}");
        let evicted = world.cluster_state.evicted().keys().copied();
        assert!(evicted.into_iter().all(|node| node == alone), "seed {seed}");
    }
}

/// One is down, one loses the store for a while, and a bit of the third turns over meanwhile.
#[test]
fn whoever_was_healthy_all_the_time_stays() {
    for seed in 0..SEEDS {
        let mut world = settled(seed);
        let wrong = NodeId(seed as u16 % 3);
        let (down, healthy) = (NodeId((wrong.0 + 1) % 3), NodeId((wrong.0 + 2) % 3));
        world.crash(down, false);
        world.log.outages[usize::from(healthy.0)] = world.now + 15_000 * MS;
        run(&mut world, 4_000);
        world.flip(wrong);
        run(&mut world, 10_500);
        world.restart(down, MS);
        run(&mut world, 15_000);
        assert!(goes_on(&mut world), "seed {seed}");
        let evicted = world.cluster_state.evicted().keys().copied();
        assert!(evicted.into_iter().all(|node| node == wrong), "seed {seed}");
    }
}
