//! A database whose commits wait for no standby fails over: the newest rows are gone, though nodes executed them.

use quorate_protocol::replica::Readiness;

use crate::adversary::{goes_on, settle};
use crate::dice::{MS, US};
use crate::fake_log::Kind;
use crate::partial::{run, writes};
use crate::world::{Mutation, World};

const BACK_WITHIN_MS: u64 = 10_000;

/// Three ready nodes with disks.
fn settled(seed: u64) -> World {
    let mut world = World::new(seed, 3, Mutation::None, true);
    world.give_disks();
    world.log.latency_ns = 600 * US;
    settle(&mut world);
    world
}

/// Nodes find it out by themselves and write it again, whether they have executed what is gone, or lag behind, or hold a
/// lease that was never given.
#[test]
fn the_machine_goes_on_from_what_a_failover_left() {
    for seed in 0..10 {
        for rows in [1, 2, 10, 60] {
            let mut world = settled(seed);
            let what = format!("seed {seed}, {rows} rows");
            let sequencer = world.sequencer().expect("one sequences");
            // A quiet guest's log is too short.
            for _ in 0..rows {
                world.input(sequencer);
                run(&mut world, 10);
            }
            run(&mut world, seed % 2 * 700);
            match world.dice.between(0, 2) {
                0 => {
                    world.crash(sequencer, false);
                    world.restart(sequencer, 100 * MS);
                    let after = world.dice.between(0, 400);
                    run(&mut world, after);
                }
                1 => {
                    let node = world.nodes()[(usize::from(sequencer.0) + 1) % 3];
                    world.pause(node, 1_500 * MS);
                    run(&mut world, 300);
                }
                _ => {}
            }
            world.take_back(rows);
            let outage = world.dice.between(0, 1) * 2_000 * MS;
            let until = world.now + outage;
            world.log.outages.fill(until);
            run(&mut world, BACK_WITHIN_MS);
            assert!(goes_on(&mut world), "{what}: it stands still");
            for node in world.nodes() {
                let replica = world.replica(node).expect("it runs");
                assert_eq!(replica.readiness(), Readiness::Ready, "{what}: node {}", node.0);
                assert!(replica.cluster_state().evicted().is_empty(), "{what}");
            }
        }
    }
}

/// Only a lease is lost, that everybody heard of: nobody could take the one after it.
#[test]
fn a_lease_that_a_failover_took_back_is_forgotten() {
    for seed in 0..5 {
        let mut world = settled(seed);
        let sequencer = world.sequencer().expect("one sequences");
        world.crash(sequencer, false);
        world.restart(sequencer, 100 * MS);
        while world.log.lease().term == world.log.last_row_lease().term {
            let soon = world.now + 100 * US; // the barrier follows within a millisecond
            world.run_until(soon).expect("nothing breaks");
        }
        let last = world.log.memory.committed(world.log.end()).expect("it is the last one");
        assert!(
            last.term < world.log.lease().term,
            "seed {seed}: the barrier is not written yet"
        );
        // The others learn of it.
        let until = world.now + 700 * MS;
        world
            .log
            .unheard
            .extend(world.nodes().into_iter().map(|node| (node, writes as Kind, until)));
        run(&mut world, 700);
        world.take_back(0);
        run(&mut world, BACK_WITHIN_MS);
        assert!(goes_on(&mut world), "seed {seed}: it stands still");
    }
}
