//! Checkpoints that the log counts as stored are gone from the database: the nodes store a new one that contains everything.

use crate::adversary::{goes_on, settled};
use crate::dice::MS;
use crate::partial::run;

/// Each node tries once in vain, at the latest after twice the time that an upload may take.
const STORED_WITHIN_MS: u64 = 180_000;

#[test]
fn lost_checkpoints_are_replaced() {
    for seed in 0..8 {
        for count in [1, usize::MAX] {
            let mut world = settled(seed, 3);
            let what = format!("seed {seed}, {count} lost");
            let lost = world.newest_checkpoint().expect("one is stored");
            world.taken_back = true; // the store does not hold what it should
            world.log.memory.lose_checkpoints(count);
            let begun = world.now;
            while world.newest_checkpoint() <= Some(lost) {
                assert!(
                    world.now - begun < STORED_WITHIN_MS * MS,
                    "{what}: none is stored again"
                );
                run(&mut world, 1_000);
            }
            // Later ones build on it, and it can be loaded.
            run(&mut world, 10_000);
            let loaded = world.happened.loaded;
            for node in world.nodes() {
                world.crash(node, false);
                world.restart(node, 100 * MS);
            }
            assert!(goes_on(&mut world), "{what}: it stands still");
            assert!(world.happened.loaded >= loaded + 3, "{what}: nothing was loaded");
        }
    }
}
