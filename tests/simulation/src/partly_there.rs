//! Nodes that are there in part: stopped for a moment, without database, slow, or with a heartbeat that stands still.

use quorate_protocol::log::NodeId;
use quorate_protocol::replica::{Beat, Event};

use crate::adversary::{FAST, is_ready, others, settled};
use crate::dice::{MS, US};
use crate::partial::run;
use crate::world::{Mutation, World};

/// Nodes on a store that answers in about 0.6 ms, equally fast, without checkpoints.
pub fn equal(seed: u64, nodes: u16) -> World {
    let mut world = World::new(seed, nodes, Mutation::None, true);
    world.log.heal();
    world.log.latency_ns = 600 * US;
    world.healed = true;
    world.checkpoint_every = None;
    for node in world.nodes() {
        world.set_speed(node, FAST);
    }
    run(&mut world, 5_000);
    world
}

/// Frames that stand for the guest's own work, two thirds of what a fast host can do. How often `watched` was ready, of 200 a second.
pub fn work(world: &mut World, at: NodeId, watched: NodeId, seconds: u64) -> u64 {
    let mut served = 0;
    for _ in 0..200 * seconds {
        for _ in 0..16 {
            world.input(at);
        }
        run(world, 5);
        served += u64::from(is_ready(world, watched));
    }
    served
}

/// The fast node sequences, and loses its uplink: whether the slow one, which alone can serve, is left behind.
pub fn leaves_behind(world: &mut World, fast: NodeId, slow: NodeId) -> bool {
    work(world, fast, slow, 5);
    world.set_edge(fast, false);
    work(world, fast, slow, 15);
    work(world, fast, slow, 10) < 1_000
}

/// The follower's row in `heartbeat` is locked: its counter stands still, and everything else of it works.
pub fn watch(world: &mut World, sequencer: NodeId, still: NodeId, seconds: u64) {
    for _ in 0..seconds {
        let beat = Beat {
            node: still,
            counter: 1,
            age_ns: 0,
        };
        world.tell(sequencer, Event::Heartbeats(vec![beat]));
        run(world, 1_000);
    }
}

/// The sequencer's host hangs for 0.6 s now and then. Nobody takes over once such a silence is known; when it goes on, it has
/// heard nobody for longer than `status_max`, and says so in the log before it has read what they said meanwhile.
#[test]
fn a_sequencer_that_was_stopped_for_a_moment_takes_nobody_off_the_network() {
    let mut drops = 0;
    for seed in 0..5 {
        let mut world = settled(seed, 3);
        for _ in 0..8 {
            let sequencer = world.sequencer().expect("one sequences");
            world.pause(sequencer, 600 * MS);
            run(&mut world, 599);
            world.transcript = Some(Default::default());
            run(&mut world, 100);
            for node in others(&world, sequencer) {
                let line = format!("node {} is Unlisted", node.0);
                drops += world
                    .transcript
                    .iter()
                    .flatten()
                    .filter(|said| said.contains(&line))
                    .count();
            }
            run(&mut world, 5_000);
        }
    }
    assert_eq!(
        drops, 0,
        "healthy nodes dropped their carrier because another one had been stopped"
    );
}

/// As `a_fast_node_without_uplink_does_not_leave_the_serving_one_behind`, with a third node, as fast, that has lost its database.
#[test]
fn a_fast_node_without_database_does_not_leave_the_serving_one_behind() {
    let mut dark = Vec::new();
    for seed in 0..4 {
        let mut world = equal(seed, 3);
        let fast = world.sequencer().expect("one sequences");
        let (slow, no_store) = (others(&world, fast)[0], others(&world, fast)[1]);
        world.set_speed(slow, FAST / 3);
        world.log.outages[usize::from(no_store.0)] = u64::MAX;
        run(&mut world, 3_000);
        if leaves_behind(&mut world, fast, slow) {
            dark.push(seed);
        }
    }
    assert!(
        dark.is_empty(),
        "the only node with uplink and database is left behind by two that cannot serve: seeds {dark:?}"
    );
}

/// Two fast hosts are behind a router that died, two slow ones serve, one of them sequences, and the guest works.
#[test]
fn slow_nodes_that_serve_do_not_hand_the_leadership_to_and_fro() {
    for seed in 0..3 {
        let mut world = equal(seed, 4);
        let sequencer = world.sequencer().expect("one sequences");
        let others = others(&world, sequencer);
        for slow in [sequencer, others[0]] {
            world.set_speed(slow, FAST / 3);
        }
        for fast in &others[1..] {
            world.set_edge(*fast, false);
        }
        work(&mut world, sequencer, sequencer, 10);
        let reigns = world.reigns.len();
        work(&mut world, sequencer, sequencer, 20);
        let takeovers = world.reigns.len() - reigns;
        assert!(
            takeovers <= 1,
            "seed {seed}: {takeovers} takeovers in 20 s, and nothing changed"
        );
    }
}

/// As `of_two_nodes_the_one_without_uplink_is_a_silent_node`, for a node that is not listed because its heartbeat stands still.
#[test]
fn of_two_nodes_the_one_whose_heartbeat_stands_still_is_a_silent_node() {
    let mut wrong = Vec::new();
    for seed in 0..8 {
        let mut world = settled(seed, 2);
        for node in world.nodes() {
            world.set_speed(node, FAST);
        }
        let serves = world.sequencer().expect("one sequences");
        let other = others(&world, serves)[0];
        watch(&mut world, serves, other, 10);
        assert!(!is_ready(&world, other), "seed {seed}: as documented, it is not listed");
        world.flip(serves);
        watch(&mut world, serves, other, 5);
        if world.beyond_votes {
            wrong.push(seed);
        }
    }
    assert!(
        wrong.is_empty(),
        "a wrong state is agreed on, though both nodes compute and vote: seeds {wrong:?}"
    );
}

/// One of three is down, and the heartbeat of another one stands still. Two of three vote, and agree on every state.
#[test]
fn checkpoints_go_on_while_a_heartbeat_stands_still() {
    for seed in 0..3 {
        let mut world = settled(seed, 3);
        let serves = world.sequencer().expect("one sequences");
        let (still, down) = (others(&world, serves)[0], others(&world, serves)[1]);
        world.crash(down, false);
        watch(&mut world, serves, still, 15);
        let before = world.happened.checkpoints;
        watch(&mut world, serves, still, 60);
        assert!(
            world.happened.checkpoints > before,
            "seed {seed}: most nodes agree, and nothing is stored: the log grows for as long as the row is locked"
        );
    }
}

/// Of two nodes the sequencer does not reach the checkpoints' tables. The other one stores a checkpoint in a minute, and is not
/// heard for 0.7 s twice a minute.
#[test]
fn an_uploader_that_is_away_for_a_moment_goes_on_storing() {
    let count = |seed, hiccups: bool| {
        let mut world = settled(seed, 2);
        let sequencer = world.sequencer().expect("one sequences");
        let other = others(&world, sequencer)[0];
        world.cannot_store = Some(sequencer);
        world.upload_call_ns = 10_000 * MS; // an upload has six calls
        run(&mut world, 30_000); // what was under way
        let before = world.happened.checkpoints;
        for _ in 0..30 {
            if hiccups {
                world.stall(other, sequencer, 700 * MS);
            }
            run(&mut world, 30_000);
        }
        world.happened.checkpoints - before
    };
    for seed in 0..2 {
        assert!(
            count(seed, false) > 0,
            "seed {seed}: the scenario itself, without hiccups"
        );
        assert!(
            count(seed, true) > 0,
            "seed {seed}: no checkpoint counts in a quarter of an hour: each silence of 0.7 s throws a minute's work away"
        );
    }
}
