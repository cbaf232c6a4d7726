//! Nodes that lost their uplink: they compute and vote, and must neither stop those that could serve nor be left out as witnesses.

use std::time::Duration;

use quorate_protocol::log::NodeId;

use crate::adversary::{FAST, goes_on, is_ready, others, settled, until_split};
use crate::dice::{MS, US};
use crate::partial::{run, writes};
use crate::partly_there::{equal, leaves_behind, watch};
use crate::world::{Mutation, World};

/// As `a_sequencer_that_cannot_append_makes_room`, and the others have no uplink at the moment.
#[test]
fn a_sequencer_that_cannot_append_makes_room_for_a_node_without_uplink() {
    for seed in 0..4 {
        let mut world = settled(seed, 3);
        let sequencer = world.sequencer().expect("one sequences");
        for node in world.nodes().into_iter().filter(|node| *node != sequencer) {
            world.set_edge(node, false);
        }
        run(&mut world, 1_000);
        world.log.unheard.push((sequencer, writes, u64::MAX));
        run(&mut world, 60_000);
        assert!(goes_on(&mut world), "seed {seed}: nothing gets into the log for good");
    }
}

/// One cable of two nodes: uplink and peer link of the sequencer, not its way to the store.
#[test]
fn one_cable_of_two_nodes_breaks() {
    let mut dark = Vec::new();
    for seed in 0..20 {
        let mut world = settled(seed, 2);
        let sequencer = world.sequencer().expect("one sequences");
        let other = NodeId(1 - sequencer.0);
        world.set_edge(sequencer, false);
        world.cut(sequencer, other, true);
        run(&mut world, 30_000);
        if !is_ready(&world, other) {
            dark.push(seed);
        }
    }
    assert!(
        dark.is_empty(),
        "a healthy node with an uplink, and nobody serves: seeds {dark:?}"
    );
}

/// One of two lost its uplink, nothing else. A bit of the other one turns over.
#[test]
fn of_two_nodes_the_one_without_uplink_is_a_silent_node() {
    for seed in 0..4 {
        let mut world = settled(seed, 2);
        let serves = world.sequencer().expect("one sequences");
        world.set_edge(others(&world, serves)[0], false);
        run(&mut world, 2_000);
        world.flip(serves);
        run(&mut world, 5_000);
        assert!(
            !world.beyond_votes,
            "seed {seed}: a wrong state is agreed on, though both nodes are there"
        );
    }
}

/// Two of three are behind a router that died. They compute, see the log, and reach each other.
#[test]
fn of_three_nodes_the_two_without_uplink_are_silent_nodes() {
    for seed in 0..4 {
        let mut world = settled(seed, 3);
        let serves = world.sequencer().expect("one sequences");
        for node in others(&world, serves) {
            world.set_edge(node, false);
        }
        run(&mut world, 2_000);
        world.flip(serves);
        run(&mut world, 10_000);
        assert!(
            world.happened.evictions + world.happened.splits > 0,
            "seed {seed}: a wrong state serves for as long as two uplinks are away"
        );
    }
}

/// One has no link, one no store, and the sequencer no uplink. The first could serve.
#[test]
fn a_node_without_store_does_not_keep_a_sequencer_without_uplink() {
    let mut dark = Vec::new();
    for seed in 0..4 {
        let mut world = settled(seed, 3);
        let sequencer = world.sequencer().expect("one sequences");
        let (sound, no_store) = (others(&world, sequencer)[0], others(&world, sequencer)[1]);
        world.cut(sound, sequencer, true);
        world.cut(sound, no_store, true);
        run(&mut world, 5_000);
        let sequencer_stayed = world.sequencer() == Some(sequencer);
        assert!(
            sequencer_stayed,
            "seed {seed}: a follower that is cut off takes nothing"
        );
        world.log.outages[usize::from(no_store.0)] = u64::MAX;
        run(&mut world, 5_000);
        world.set_edge(sequencer, false);
        run(&mut world, 60_000);
        if !is_ready(&world, sound) {
            dark.push(seed);
        }
    }
    assert!(dark.is_empty(), "a sound node, and nobody serves: seeds {dark:?}");
}

/// Somebody's transaction has locked the follower's row in `heartbeat`. Then the sequencer loses its uplink.
#[test]
fn a_node_that_is_not_listed_for_its_heartbeat_takes_over_from_one_without_uplink() {
    let mut dark = Vec::new();
    for seed in 0..4 {
        let mut world = settled(seed, 2);
        let sequencer = world.sequencer().expect("one sequences");
        let other = others(&world, sequencer)[0];
        watch(&mut world, sequencer, other, 10);
        assert!(!is_ready(&world, other), "seed {seed}: as documented, it is not listed");
        world.set_edge(sequencer, false);
        watch(&mut world, sequencer, other, 60);
        if !is_ready(&world, other) {
            dark.push(seed);
        }
    }
    assert!(
        dark.is_empty(),
        "the only node with an uplink reaches log and peer, and nobody serves: seeds {dark:?}"
    );
}

/// Of two hosts one is three times slower. The fast one sequences, and loses its uplink.
#[test]
fn a_fast_node_without_uplink_does_not_leave_the_serving_one_behind() {
    let mut dark = Vec::new();
    for seed in 0..4 {
        let mut world = equal(seed, 2);
        let fast = world.sequencer().expect("one sequences");
        let slow = others(&world, fast)[0];
        world.set_speed(slow, FAST / 3);
        if leaves_behind(&mut world, fast, slow) {
            dark.push(seed);
        }
    }
    assert!(
        dark.is_empty(),
        "the only node with an uplink is left behind by one without: seeds {dark:?}"
    );
}

/// The host without uplink is the one that is dying: a bit of it turns over, and it is gone. Whoever is sound goes on.
#[test]
fn a_split_does_not_wait_for_a_silent_node_that_died() {
    let mut stuck = Vec::new();
    for (seed, nodes, down) in (0..4).flat_map(|seed| [(seed, 2, 0), (seed, 3, 1)]) {
        let mut world = settled(seed, nodes);
        for node in 0..down {
            world.crash(NodeId(node), false);
        }
        run(&mut world, 3_000);
        let serves = world.sequencer().expect("one sequences");
        let silent_node = others(&world, serves).into_iter().find(|node| node.0 >= down);
        let silent_node = silent_node.expect("two are there");
        world.set_edge(silent_node, false);
        run(&mut world, 3_000);
        world.flip(silent_node);
        until_split(&mut world);
        for _ in 0..2_000 {
            world.crash(silent_node, false); // as soon as it comes back
            run(&mut world, 1);
        }
        run(&mut world, 90_000); // a minute, and some more
        if !goes_on(&mut world) {
            stuck.push((seed, nodes));
        }
    }
    assert!(
        stuck.is_empty(),
        "the healthy node waits for a witness that does not come back: {stuck:?}"
    );
}

/// One of two lost its uplink, and died some seconds later. The other one stores its checkpoints, which take 100 s.
#[test]
fn a_silent_node_that_died_does_not_keep_checkpoints_from_counting() {
    let count = |seed, uplink_goes_first: bool| {
        let mut world = World::new(seed, 2, Mutation::None, true);
        world.log.heal();
        world.log.latency_ns = 600 * US;
        world.healed = true;
        world.checkpoint_every = Some(Duration::from_secs(10));
        world.upload_call_ns = 100_000 * MS / 6; // an upload has six calls
        run(&mut world, 5_000);
        let serves = world.sequencer().expect("one sequences");
        let other = others(&world, serves)[0];
        if uplink_goes_first {
            world.set_edge(other, false);
        }
        run(&mut world, 3_000); // it votes meanwhile
        world.crash(other, false);
        run(&mut world, 900_000);
        world.happened.checkpoints
    };
    for seed in 0..2 {
        assert!(
            count(seed, false) > 0,
            "seed {seed}: the scenario itself, without a witness"
        );
        assert!(
            count(seed, true) > 0,
            "seed {seed}: no checkpoint counts, because a node that is gone voted without being listed"
        );
    }
}

/// As `of_two_nodes_the_one_without_uplink_is_a_silent_node`, but uplink and bit go within the same second.
#[test]
fn a_node_is_a_silent_node_from_the_moment_it_loses_its_uplink() {
    let mut wrong = Vec::new();
    for seed in 0..8 {
        let mut world = settled(seed, 2);
        let serves = world.sequencer().expect("one sequences");
        world.set_edge(others(&world, serves)[0], false);
        world.flip(serves);
        run(&mut world, 5_000);
        if world.beyond_votes {
            wrong.push(seed);
        }
    }
    assert!(
        wrong.is_empty(),
        "a wrong state is agreed on, though both nodes are there: seeds {wrong:?}"
    );
}

/// The same shortly before a snapshot, and what the silent node says takes 0.4 s. Then the wrong state is what both nodes start from.
#[test]
fn a_wrong_checkpoint_does_not_count_because_the_silent_node_is_late() {
    use quorate_store::Store;

    let mut wrong = Vec::new();
    for seed in 0..8 {
        let mut world = settled(seed, 2);
        let serves = world.sequencer().expect("one sequences");
        let silent_node = others(&world, serves)[0];
        let requested = |world: &World| world.cluster_state.requested().map(|requested| requested.index);
        let last = requested(&world);
        while requested(&world) == last {
            run(&mut world, 1);
        }
        run(&mut world, 2_700); // the next one is due after three seconds
        world.set_edge(silent_node, false);
        run(&mut world, 20);
        world.flip(serves);
        for _ in 0..200 {
            world.stall(silent_node, serves, 400 * MS);
            run(&mut world, 5);
            let (Some(stored), Some((index, digest))) =
                (world.cluster_state.stored(), world.cluster_state.vote(silent_node))
            else {
                continue;
            };
            let header = crate::fake_log::now_or_never(world.log.memory.header(stored)).expect("memory");
            if stored == index && header.is_some_and(|header| header.digest != digest) {
                wrong.push(seed);
                break;
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "a checkpoint counts that is not the healthy node's state: seeds {wrong:?}"
    );
}

/// Two of three are behind a router that died, for days. All three compute and vote, and agree.
#[test]
fn checkpoints_go_on_while_two_of_three_have_no_uplink() {
    for seed in 0..3 {
        let mut world = settled(seed, 3);
        let serves = world.sequencer().expect("one sequences");
        for node in others(&world, serves) {
            world.set_edge(node, false);
        }
        run(&mut world, 5_000); // what was under way
        let before = world.happened.checkpoints;
        run(&mut world, 120_000);
        assert!(
            world.happened.checkpoints > before,
            "seed {seed}: three nodes agree on every state, and none is stored: the log grows for as long as it lasts"
        );
    }
}
