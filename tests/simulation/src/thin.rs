//! A link between two nodes carries less than the log brings: what is said over it arrives late, or not at all.

use quorate_protocol::log::NodeId;
use quorate_protocol::replica::{Readiness, Replica};

use crate::partial::{calm, run};
use crate::world::World;

/// So many frames a second come in at each of the three nodes, of so many bytes: 0.6 MB a second in all.
const FRAMES_PER_S: u64 = 200;
const FRAME_BYTES: usize = 1_000;
const SECONDS: u64 = 30;

/// Let frames come in for so many seconds. In how many each node served at the end.
fn busy(world: &mut World, seconds: u64) -> Vec<u64> {
    let mut serving = vec![0; world.nodes().len()];
    for _ in 0..seconds {
        for _ in 0..FRAMES_PER_S {
            for node in world.nodes() {
                world.input_of(node, FRAME_BYTES);
            }
            run(world, 1_000 / FRAMES_PER_S);
        }
        for node in world.nodes() {
            let readiness = world.replica(node).map(Replica::readiness);
            serving[usize::from(node.0)] += u64::from(readiness == Some(Readiness::Ready));
        }
    }
    serving
}

/// A world whose sequencer has a thin link to another node, after [`SECONDS`]; that node, and how long each served.
fn served(seed: u64, bytes_per_s: u64) -> (World, NodeId, Vec<u64>) {
    let mut world = calm(seed);
    let sequencer = world.sequencer().expect("one sequences");
    let other = NodeId((sequencer.0 + 1) % 3);
    world.thin(sequencer, other, bytes_per_s);
    let reigns = world.reigns.len();
    let serving = busy(&mut world, SECONDS);
    let what = format!("seed {seed}, {bytes_per_s} bytes a second");
    assert_eq!(world.reigns.len(), reigns, "{what}: the leadership moved");
    for node in world.nodes().into_iter().filter(|node| *node != other) {
        assert_eq!(serving[usize::from(node.0)], SECONDS, "{what}: node {}", node.0);
    }
    (world, other, serving)
}

#[test]
fn a_link_of_four_megabits_is_enough() {
    for seed in 0..3 {
        let (_, _, serving) = served(seed, 500_000);
        assert_eq!(serving, [SECONDS; 3], "seed {seed}");
    }
}

/// It comes back with its link.
#[test]
fn a_node_behind_a_thinner_link_harms_nobody_else() {
    for (seed, bytes_per_s) in [(0, 100_000), (1, 10_000), (2, 1_000)] {
        let (mut world, other, _) = served(seed, bytes_per_s);
        world.widen();
        run(&mut world, 5_000);
        assert_eq!(
            busy(&mut world, 5)[usize::from(other.0)],
            5,
            "{bytes_per_s} bytes a second"
        );
    }
}
