//! Checkpoints always finish: slow uploads, snapshots that take long, and the checkpoint that the last node leaves.

use std::time::Duration;

use quorate_protocol::log::NodeId;
use quorate_protocol::replica::Readiness;

use crate::dice::MS;
use crate::disasters::{is_served, seeds, with_disks};
use crate::partial::run;
use crate::world::{Mutation, World};

/// Runs until another checkpoint counts, for at most `ms`.
fn until_stored(world: &mut World, ms: u64) -> bool {
    let (before, until) = (world.happened.checkpoints, world.now + ms * MS);
    while world.happened.checkpoints == before && world.now < until {
        run(world, 10);
    }
    world.happened.checkpoints > before
}

/// One that says nothing is given up after 20 s.
#[test]
fn an_upload_that_gets_on_is_never_overtaken() {
    for seed in seeds(2) {
        let mut world = with_disks(seed, [3, 1][(seed % 2) as usize], Mutation::None);
        assert!(until_stored(&mut world, 10_000), "seed {seed}");
        world.upload_call_ns = 15_000 * MS; // an upload has six calls
        let (asked, begun) = (world.drafts.len(), world.now);
        assert!(until_stored(&mut world, 100_000), "seed {seed}: it is not confirmed");
        assert!(world.now - begun > 60_000 * MS, "seed {seed}: the upload was not slow");
        assert_eq!(
            world.cluster_state.stored(),
            Some(world.drafts[asked]),
            "seed {seed}: it was overtaken"
        );
    }
}

#[test]
fn the_vote_of_a_node_that_a_draft_leaves_behind_counts() {
    for seed in seeds(3) {
        let mut world = with_disks(seed, 1, Mutation::None);
        assert!(until_stored(&mut world, 10_000), "seed {seed}");
        world.draft_ns = 31_000 * MS;
        let asked = world.drafts.len();
        while world.drafts.len() == asked {
            run(&mut world, 10);
        }
        run(&mut world, 30_900);
        let readiness = world.replica(NodeId(0)).expect("it runs").readiness();
        assert_eq!(readiness, Readiness::CatchingUp, "seed {seed}");
        assert!(until_stored(&mut world, 2_000), "seed {seed}: it is not confirmed");
        assert_eq!(world.cluster_state.stored(), Some(world.drafts[asked]), "seed {seed}");
    }
}

#[test]
fn nodes_that_end_leave_a_checkpoint_of_their_last_entry() {
    for seed in seeds(12) {
        let mut world = World::new(seed, [1, 3, 3][(seed % 3) as usize], Mutation::None, true);
        world.give_disks();
        world.log.heal();
        (world.healed, world.checkpoint_every) = (true, Some(Duration::from_secs(60)));
        world.visit(seed, 100 * MS);
        run(&mut world, 3_000);
        for node in world.nodes() {
            let after = world.dice.between(0, 2 * MS);
            world.later(after, move |world| world.end(node));
        }
        run(&mut world, 2_000);
        let runs = world.nodes().into_iter().find(|node| world.replica(*node).is_some());
        crate::disasters::expect(
            &world,
            seed,
            runs.map_or(Ok(()), |node| Err(format!("node {} runs", node.0))),
        );
        let (left, ran) = (world.newest_checkpoint(), world.last_run());
        let is_last = (left >= Some(ran)).then_some(());
        crate::disasters::expect(
            &world,
            seed,
            is_last.ok_or(format!("{left:?} is left, and {ran:?} was run")),
        );
        world.heal();
        is_served(&mut world, seed);
    }
}

#[test]
fn a_dear_checkpoint_comes_for_any_nodes_wish_also_after_a_loss_of_the_sequencer() {
    for seed in seeds(6).map(|seed| 2 * seed + 1) {
        let mut world = with_disks(seed, 3, Mutation::None);
        world.checkpoint_cost = Some(3_000_000_000);
        run(&mut world, 2_000);
        assert!(
            !until_stored(&mut world, 20_000),
            "seed {seed}: it is beyond the budget"
        );
        for node in world.nodes() {
            world.wish_checkpoint(node);
            assert!(
                until_stored(&mut world, 5_000) && !until_stored(&mut world, 5_000),
                "seed {seed}: {node:?}"
            );
        }
        let sequencer = world.sequencer().expect("one sequences");
        let wished = world.last_run();
        world.wish_checkpoint(NodeId((sequencer.0 + 1) % 3));
        run(&mut world, seed % 12 * 9);
        let before = world.happened.checkpoints;
        world.crash(sequencer, true);
        run(&mut world, 30_000);
        assert!(
            world.cluster_state.stored() == world.drafts.last().copied() && world.happened.checkpoints <= before + 2,
            "seed {seed}"
        );
        assert!(world.cluster_state.stored() > Some(wished), "seed {seed}");
    }
}
