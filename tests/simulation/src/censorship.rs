//! A sequencer that leaves out what one node offers.

use quorate_protocol::replica::Replica;

use crate::adversary::{others, settled};
use crate::partial::run;

#[test]
fn a_sequencer_that_leaves_a_node_out_is_voted_out() {
    for seed in 0..4 {
        let mut world = settled(seed, 3);
        let liar = world.sequencer().expect("one sequences");
        let victim = others(&world, liar)[(seed % 2) as usize];
        world.leaves_out = Some((liar, victim));
        run(&mut world, 500);
        world.input(victim);
        run(&mut world, 5_000);
        assert_ne!(world.sequencer(), Some(liar), "seed {seed}");
        let pending = world.replica(victim).map(Replica::pending);
        assert!(
            pending.is_some_and(|count| count < 5),
            "seed {seed}: {pending:?} inputs wait"
        );
        // It is not given the office again.
        run(&mut world, 60_000);
        assert_ne!(world.sequencer(), Some(liar), "seed {seed}");
    }
}

/// Two nodes cannot tell who lies.
#[test]
fn of_two_nodes_none_is_voted_out() {
    let mut world = settled(1, 2);
    let liar = world.sequencer().expect("one sequences");
    let victim = others(&world, liar)[0];
    world.leaves_out = Some((liar, victim));
    world.input(victim);
    run(&mut world, 10_000);
    assert_eq!(world.sequencer(), Some(liar));
}
