//! A storm with lulls: the guest is left alone most of the time, so that its grants are open when faults strike.

use crate::dice::MS;
use crate::world::{Violation, World};
use crate::{faults, operator};

/// Every fourth of these seeds has hosts that are far apart.
pub const FIRST_SEED: u64 = 2 * crate::apart::FIRST_SEED;
const FAULTS_NS: u64 = 10_000 * MS;

pub fn has_lulls(seed: u64) -> bool {
    seed >= FIRST_SEED
}

pub fn storm(world: &mut World, seed: u64) -> Result<(), Violation> {
    world.has_horizons = seed % 11 != 10;
    world.checkpoint_every = world.checkpoint_every.map(|every| 3 * every);
    world.visit(seed, 4_000 * MS);
    while world.now < FAULTS_NS && !world.beyond_votes {
        let next = world.now + world.dice.between(MS, 1_200 * MS);
        world.run_until(next)?;
        if world.dice.one_in(3) && !world.flip_is_open() {
            faults::crash_sequencer(world);
        }
        for _ in 0..world.dice.between(0, 3) {
            faults::strike(world);
        }
        operator::look(world);
    }
    Ok(())
}
