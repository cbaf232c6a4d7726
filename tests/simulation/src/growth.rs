//! Hours pass, with inputs and a client all the time and a node that dies now and then: what is kept is as small in the end as it
//! was in the beginning. How much that is varies with what is under way, so the smallest sizes are compared.

use quorate_protocol::replica::Replica;

use crate::dice::MS;
use crate::world::{Mutation, World};

const MINUTE: u64 = 60_000 * MS;
const HOURS: u64 = 2 * 60 * MINUTE;
/// Sizes are noted each minute, and so many of the first and of the last are compared.
const COMPARED: usize = 15;

/// Rows of each table, bytes of what the log says of the cluster, and inputs that wait at nodes.
fn sizes(world: &World) -> Vec<(&'static str, usize)> {
    let mut sizes = world.log.memory.rows().to_vec();
    let cluster_state = postcard::to_stdvec(&world.cluster_state).expect("plain data");
    let waiting = |node| world.replica(node).map_or(0, Replica::pending);
    sizes.push(("roll", cluster_state.len()));
    sizes.push(("inputs", world.nodes().into_iter().map(waiting).sum()));
    sizes
}

#[test]
#[ignore = "make test-all"]
fn hours_end_as_they_began() {
    let world = |seed| World::new(seed, 3, Mutation::None, false);
    let mut world = (0..).map(world).find(World::stores).expect("most do");
    world.visit(0, 1_000 * MS);
    let mut noted = Vec::new();
    while world.now < HOURS {
        let next = world.now + 500 * MS;
        if let Err(violation) = world.run_until(next) {
            let at_s = world.now / 1000 / MS;
            panic!("{} after {at_s} s: {}", violation.invariant, violation.what);
        }
        let nodes = world.nodes();
        let node = nodes[world.dice.between(0, nodes.len() as u64 - 1) as usize];
        world.input(node);
        if world.dice.one_in(240) {
            world.crash(node, false);
            world.restart(node, 1000 * MS);
        }
        if world.now > (noted.len() as u64 + 1) * MINUTE {
            noted.push(sizes(&world));
        }
    }
    assert!(world.happened.checkpoints > 1000, "{:?}", world.happened);
    let answers = world.client().expect("it came").answers;
    assert!(answers > 3_600, "{answers}");
    for (place, (what, _)) in noted[0].iter().enumerate() {
        let least = |noted: &[Vec<(&str, usize)>]| noted.iter().map(|sizes| sizes[place].1).min().expect("some");
        let (before, after) = (least(&noted[..COMPARED]), least(&noted[noted.len() - COMPARED..]));
        println!("{what}: {before} in the first minutes, {after} in the last");
        assert!(after <= 2 * before + 20, "{what}: {before}, then {after}");
    }
}
