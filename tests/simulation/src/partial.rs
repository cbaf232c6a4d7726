//! One part is broken for good and all others work: the machine must go on while it lasts, not only after it was mended.

use std::time::Duration;

use quorate_protocol::log::NodeId;
use quorate_protocol::replica::{LogRequest, Readiness, Replica};

use crate::dice::{MS, US};
use crate::world::{Mutation, World};

const SEEDS: u64 = 5;
/// Nodes wait for an answer for five seconds, notice after a lease that nothing gets into the log, and another one takes over.
const BACK_WITHIN_MS: u64 = 4_000;
/// So many grants a second an idle guest gets at least.
const GRANTS_PER_S: u64 = 10;

/// Three nodes on a store that answers in about 0.6 ms.
pub fn calm(seed: u64) -> World {
    let mut world = World::new(seed, 3, Mutation::None, true);
    world.log.heal();
    world.log.latency_ns = 600 * US;
    world.checkpoint_every = None;
    world.healed = true;
    run(&mut world, 5_000);
    world
}

pub fn run(world: &mut World, ms: u64) {
    let until = world.now + ms * MS;
    world
        .run_until(until)
        .unwrap_or_else(|violation| panic!("{violation:?}"));
}

/// The log goes on within [`BACK_WITHIN_MS`], and does not stop again.
fn goes_on(world: &mut World, what: &str) {
    run(world, BACK_WITHIN_MS);
    for second in 0..30 {
        let before = world.grants;
        run(world, 1_000);
        let grants = world.grants - before;
        assert!(grants >= GRANTS_PER_S, "{what}: {grants} grants in second {second}");
    }
}

pub fn writes(request: &LogRequest) -> bool {
    matches!(request, LogRequest::Append { .. } | LogRequest::Barrier(_))
}

fn touches_the_log(request: &LogRequest) -> bool {
    writes(request) || matches!(request, LogRequest::Tail { .. })
}

/// Its renewals get through, so that nobody else would take over.
#[test]
fn a_sequencer_that_cannot_append_makes_room() {
    for seed in 0..SEEDS {
        let mut world = calm(seed);
        let sequencer = world.sequencer().expect("one sequences");
        world.log.unheard.push((sequencer, writes, u64::MAX));
        goes_on(&mut world, &format!("seed {seed}"));
        assert_ne!(world.sequencer(), Some(sequencer), "seed {seed}");
    }
}

/// The same, and an operator took the others out of service: that they serve nobody does not keep them from sequencing.
#[test]
fn a_sequencer_that_cannot_append_makes_room_for_drained_nodes() {
    for seed in 0..SEEDS {
        let mut world = calm(seed);
        let sequencer = world.sequencer().expect("one sequences");
        for node in world.nodes().into_iter().filter(|node| *node != sequencer) {
            world.drain(node, true);
        }
        run(&mut world, 1_000);
        world.log.unheard.push((sequencer, writes, u64::MAX));
        goes_on(&mut world, &format!("seed {seed}"));
        assert_ne!(world.sequencer(), Some(sequencer), "seed {seed}");
    }
}

/// The log's table is slow for everybody, and an append takes longer than a lease: nobody would do better.
#[test]
fn where_all_appends_are_slow_one_of_them_gets_through() {
    for seed in 0..SEEDS {
        let mut world = calm(seed);
        world.log.slow = Some((writes, 1_200 * MS));
        run(&mut world, 20_000);
        let (before, reigns) = (world.log.end().0, world.reigns.len());
        run(&mut world, 30_000);
        let entries = world.log.end().0 - before;
        assert!(entries >= 20, "seed {seed}: {entries} entries in 30 s");
        assert!(
            world.reigns.len() <= reigns + 1,
            "seed {seed}: {} takeovers",
            world.reigns.len() - reigns
        );
    }
}

/// It takes the lease of a sequencer that died, and does not get to the log.
#[test]
fn a_candidate_that_cannot_read_the_log_makes_room() {
    for seed in 0..SEEDS {
        let mut world = calm(seed);
        let sequencer = world.sequencer().expect("one sequences");
        let first = world.nodes().into_iter().find(|node| *node != sequencer);
        let first = first.expect("there are three");
        world.log.unheard.push((first, touches_the_log, u64::MAX));
        run(&mut world, 100);
        world.crash(sequencer, false);
        goes_on(&mut world, &format!("seed {seed}"));
    }
}

/// It breaks for 200 ms of each second, and later for good. The third node hears the sequencer all the time.
#[test]
fn one_link_that_flaps_does_not_move_the_leadership() {
    for seed in 0..SEEDS {
        let mut world = calm(seed);
        let sequencer = world.sequencer().expect("one sequences");
        let other = world
            .nodes()
            .into_iter()
            .find(|node| *node != sequencer)
            .expect("three");
        let reigns = world.reigns.len();
        for _ in 0..20 {
            world.cut(sequencer, other, false);
            world.reconnect(sequencer, other, 200 * MS);
            run(&mut world, 1_000);
        }
        world.cut(sequencer, other, false);
        run(&mut world, 20_000);
        let takeovers = world.reigns.len() - reigns;
        assert_eq!(takeovers, 0, "seed {seed}");
    }
}

/// The link is cut for good. What comes in through the one that does not reach the sequencer is served all the same.
#[test]
fn nodes_that_reach_each_other_through_a_third_are_served() {
    for seed in 0..SEEDS {
        let mut world = calm(seed);
        let sequencer = world.sequencer().expect("one sequences");
        let other = world.nodes().into_iter().find(|node| *node != sequencer);
        let other = other.expect("there are three");
        world.cut(sequencer, other, false);
        run(&mut world, 2_000);
        for _ in 0..100 {
            world.input(other);
            run(&mut world, 100);
            let waits = world.invariants.inputs.missing(other, world.incarnation(other));
            assert_eq!(waits, 0, "seed {seed}: an input is not in the log after 100 ms");
            let ready = world.replica(other).map(Replica::readiness);
            assert_eq!(ready, Some(Readiness::Ready), "seed {seed}");
        }
    }
}

/// A virtual machine that was stopped for 20 s, and whose clocks stood still, so that it believes what it knew. What was under way
/// leaves late: to prevent that, it would have to ask somebody before each frame. So does what it executes until the store has
/// told it, and nobody else, that there is another sequencer: a millisecond's entries.
#[test]
#[ignore = "make test-all"]
fn a_suspended_host_says_no_more_than_what_was_under_way() {
    let mut suspended = 0;
    for seed in 0..40 {
        let mut world = calm(seed);
        let sequencer = world.sequencer().expect("one sequences");
        let node = NodeId((sequencer.0 + seed as u16 % 2) % 3);
        let inputs = |world: &mut World| {
            for node in world.nodes() {
                world.input(node);
            }
        };
        for _ in 0..50 {
            inputs(&mut world);
            run(&mut world, 7);
        }
        let back = world.now + 20_000 * MS;
        if !world.suspend(node, 20_000 * MS) {
            continue;
        }
        suspended += 1;
        let mut late = 0;
        while world.now < back + 5_000 * MS {
            inputs(&mut world);
            let next = world.now + 7 * MS;
            if let Err(violation) = world.run_until(next) {
                assert_eq!(violation.invariant, "fresh outputs", "seed {seed}: {}", violation.what);
                assert!(world.now < back + 20 * MS, "seed {seed}: {}", violation.what);
                late += 1;
            }
        }
        assert!(late <= 8, "seed {seed}: {late} entries");
    }
    assert!(suspended > 20, "{suspended}");
}

/// Checkpoints that count in ten minutes, one every 10 s being asked for.
fn checkpoints(seed: u64, breaks: impl FnOnce(&mut World)) -> u64 {
    let mut world = calm(seed);
    for node in world.nodes() {
        world.crash(node, false);
    }
    world.checkpoint_every = Some(Duration::from_secs(10));
    for node in world.nodes() {
        world.restart(node, MS);
    }
    breaks(&mut world);
    let before = world.happened.checkpoints;
    run(&mut world, 600_000);
    world.happened.checkpoints - before
}

/// The first checkpoint of a large machine: an upload has five calls here.
#[test]
fn a_checkpoint_may_take_minutes() {
    for (call_s, least) in [(1, 30), (5, 12), (20, 2)] {
        let count = checkpoints(3, |world| world.upload_call_ns = call_s * 1_000 * MS);
        assert!(
            count >= least,
            "{count} checkpoints count where one takes {} s",
            5 * call_s
        );
    }
}

#[test]
fn a_node_that_cannot_store_checkpoints_is_not_asked_for_ever() {
    for node in 0..3 {
        let count = checkpoints(4, |world| world.cannot_store = Some(NodeId(node)));
        assert!(
            count >= 20,
            "{count} checkpoints count while node {node} cannot store any"
        );
    }
}
