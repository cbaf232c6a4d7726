//! What an adversary found that stopped the machine for good, or took healthy nodes off the network.

use std::time::Duration;

use quorate_protocol::log::NodeId;
use quorate_protocol::replica::{Readiness, Replica};

use crate::dice::{MS, US};
use crate::partial::{run, writes};
use crate::world::{Mutation, World};

fn tail(world: &World, lines: usize) -> String {
    let all: Vec<&String> = world.transcript.iter().flatten().collect();
    let from = all.len().saturating_sub(lines);
    all[from..].iter().map(|line| format!("{line}\n")).collect()
}

/// `nodes` ready nodes on a store that answers in about 0.6 ms, with a few checkpoints.
pub fn settled(seed: u64, nodes: u16) -> World {
    let mut world = World::new(seed, nodes, Mutation::None, true);
    world.log.latency_ns = 600 * US;
    settle(&mut world);
    world
}

/// Let a new world without faults store a few checkpoints.
pub fn settle(world: &mut World) {
    world.log.heal();
    world.healed = true;
    for node in world.nodes() {
        world.crash(node, false);
    }
    world.checkpoint_every = Some(Duration::from_secs(3));
    for node in world.nodes() {
        world.restart(node, MS);
    }
    run(world, 10_000);
    assert!(world.happened.checkpoints > 0, "none is stored");
}

/// Grants of the next ten seconds: at least 10 a second while the guest runs.
pub fn goes_on(world: &mut World) -> bool {
    let before = world.grants;
    run(world, 10_000);
    world.cluster_state.split().is_none() && world.grants - before >= 100
}

/// Run until there is a split.
pub fn until_split(world: &mut World) {
    let until = world.now + 10_000 * MS;
    while world.cluster_state.split().is_none() {
        assert!(world.now < until, "no split");
        run(world, 1);
    }
}

/// A host that turned a bit over dies of it.
fn the_wrong_one_dies(seed: u64, nodes: u16, down: u16) -> bool {
    let mut world = settled(seed, nodes);
    for node in 0..down {
        world.crash(NodeId(node), false);
    }
    run(&mut world, 3_000);
    let wrong = NodeId(down);
    world.flip(wrong);
    until_split(&mut world);
    for _ in 0..2_000 {
        world.crash(wrong, false); // as soon as it comes back
        run(&mut world, 1);
    }
    run(&mut world, 60_000);
    goes_on(&mut world)
}

#[test]
fn of_two_nodes_the_wrong_one_dies() {
    let stuck: Vec<u64> = (0..4).filter(|seed| !the_wrong_one_dies(*seed, 2, 0)).collect();
    assert!(
        stuck.is_empty(),
        "the healthy node stands still for good: seeds {stuck:?}"
    );
}

#[test]
fn one_is_away_and_the_wrong_one_dies() {
    let stuck: Vec<u64> = (0..4).filter(|seed| !the_wrong_one_dies(*seed, 3, 1)).collect();
    assert!(
        stuck.is_empty(),
        "the healthy node stands still for good: seeds {stuck:?}"
    );
}

/// Both compute their states again and agree; they are two of five.
#[test]
fn two_of_five_agree_again() {
    let mut stuck = Vec::new();
    for seed in 0..4 {
        let mut world = settled(seed, 5);
        for node in [0, 1, 2] {
            world.crash(NodeId(node), false);
        }
        run(&mut world, 3_000);
        assert!(goes_on(&mut world), "seed {seed}: two of five serve");
        world.flip(NodeId(4));
        until_split(&mut world);
        run(&mut world, 60_000);
        if !goes_on(&mut world) {
            stuck.push(seed);
        }
    }
    assert!(
        stuck.is_empty(),
        "they agree, and stand still for good: seeds {stuck:?}"
    );
}

/// A link breaks, the third node passes everything on, and the link comes back: nothing happened, as a routing daemon sees it.
#[test]
fn a_link_that_comes_back_drops_no_carrier() {
    let mut drops = 0;
    for seed in 0..5 {
        let mut world = settled(seed, 3);
        let sequencer = world.sequencer().expect("one sequences");
        let other = NodeId((sequencer.0 + 1) % 3);
        for _ in 0..10 {
            world.cut(sequencer, other, false);
            run(&mut world, 2_000);
            assert_eq!(
                world.replica(other).map(Replica::readiness),
                Some(Readiness::Ready),
                "seed {seed}"
            );
            world.transcript = Some(Default::default());
            world.reconnect(sequencer, other, MS);
            run(&mut world, 50);
            let line = format!("node {} is Unlisted", other.0);
            drops += tail(&world, 150).matches(&line).count();
            run(&mut world, 500);
        }
    }
    assert_eq!(
        drops, 0,
        "of 50 links that came back so many took a served node out of the membership"
    );
}

/// Nothing comes from a follower any more, nor to it; it reaches the store. That is its own affair.
#[test]
fn a_follower_that_is_cut_off_takes_nobody_off_the_network() {
    for seed in 0..10 {
        let mut world = settled(seed, 3);
        let sequencer = world.sequencer().expect("one sequences");
        let lonely = NodeId((sequencer.0 + 1) % 3);
        for peer in world.nodes().into_iter().filter(|peer| *peer != lonely) {
            world.cut(lonely, peer, true);
        }
        for _ in 0..500 {
            run(&mut world, 10);
            let readiness = world.replica(sequencer).map(Replica::readiness);
            assert_eq!(readiness, Some(Readiness::Ready), "seed {seed}");
        }
    }
}

pub const FAST: u64 = 400_000_000;

pub fn is_ready(world: &World, node: NodeId) -> bool {
    world.replica(node).map(Replica::readiness) == Some(Readiness::Ready)
}

pub fn others(world: &World, than: NodeId) -> Vec<NodeId> {
    world.nodes().into_iter().filter(|node| *node != than).collect()
}

/// The switch between the nodes is gone; each has its uplink and its way to the store. Then the sequencer's appends get no
/// answer, while it renews its lease.
#[test]
fn a_sequencer_that_cannot_append_makes_room_for_nodes_it_does_not_hear() {
    let mut stuck = Vec::new();
    for (seed, nodes) in (0..4).flat_map(|seed| [(seed, 2), (seed, 3)]) {
        let mut world = settled(seed, nodes);
        for a in world.nodes() {
            for b in world.nodes().into_iter().filter(|b| *b > a) {
                world.cut(a, b, false);
            }
        }
        run(&mut world, 10_000);
        assert!(goes_on(&mut world), "seed {seed}: one of {nodes} serves");
        let sequencer = world.sequencer().expect("one sequences");
        world.log.unheard.push((sequencer, writes, u64::MAX));
        run(&mut world, 120_000);
        if !goes_on(&mut world) {
            stuck.push((seed, nodes));
        }
    }
    assert!(
        stuck.is_empty(),
        "healthy nodes with uplink and store, and nothing gets into the log for good: {stuck:?}"
    );
}

#[test]
fn of_two_nodes_the_sequencer_stores_when_the_other_cannot() {
    for seed in 0..4 {
        let mut world = settled(seed, 2);
        let sequencer = world.sequencer().expect("one sequences");
        world.cannot_store = Some(others(&world, sequencer)[0]);
        run(&mut world, 5_000); // what was under way
        let before = world.happened.checkpoints;
        run(&mut world, 600_000);
        assert!(
            world.happened.checkpoints > before,
            "seed {seed}: no checkpoint counts in ten minutes, though a ready node can store them"
        );
    }
}

/// The host whose bit turned over is dying: it starts again, and executes next to nothing.
#[test]
fn a_split_does_not_wait_for_a_host_that_crawls() {
    let mut stuck = Vec::new();
    for seed in 0..8 {
        let mut world = settled(seed, 2);
        for node in world.nodes() {
            world.crash(node, false);
            world.set_speed(node, FAST);
        }
        // None is made between the work and the split, so that there is something to replay.
        world.checkpoint_every = Some(Duration::from_secs(60));
        for node in world.nodes() {
            world.restart(node, MS);
        }
        run(&mut world, 3_000);
        let sequencer = world.sequencer().expect("one sequences");
        let wrong = others(&world, sequencer)[0];
        for _ in 0..300 {
            for _ in 0..16 {
                world.input(sequencer);
            }
            run(&mut world, 5);
        }
        run(&mut world, 500);
        world.flip(wrong);
        until_split(&mut world);
        world.set_speed(wrong, 1_000_000);
        run(&mut world, 90_000); // a minute, and some more
        if !goes_on(&mut world) {
            stuck.push(seed);
        }
    }
    assert!(
        stuck.is_empty(),
        "a healthy node waits for one that does not come back: seeds {stuck:?}"
    );
}

/// Checkpoints took milliseconds so far. Now the guest wrote a lot, or the database is slow: one takes 50 s.
#[test]
fn a_checkpoint_may_take_much_longer_than_the_last_one() {
    let mut never = Vec::new();
    for seed in 0..3 {
        let mut world = settled(seed, 3);
        world.upload_call_ns = 50_000 * MS / 6; // an upload has six calls
        run(&mut world, 60_000); // what was under way
        let before = world.happened.checkpoints;
        run(&mut world, 900_000);
        if world.happened.checkpoints == before {
            never.push(seed);
        }
    }
    assert!(
        never.is_empty(),
        "no checkpoint counts in a quarter of an hour, though every node can store one in 50 s: seeds {never:?}"
    );
}

/// As `where_all_appends_are_slow_one_of_them_gets_through`, for longer than a minute.
#[test]
fn where_all_appends_are_slow_the_leadership_comes_to_rest() {
    for seed in 0..3 {
        let mut world = settled(seed, 3);
        for node in world.nodes() {
            world.set_speed(node, FAST);
        }
        world.log.slow = Some((writes, 1_200 * MS));
        run(&mut world, 20_000);
        let reigns = world.reigns.len();
        run(&mut world, 300_000);
        let takeovers = world.reigns.len() - reigns;
        assert!(takeovers <= 1, "seed {seed}: {takeovers} takeovers in five minutes");
    }
}
