//! Open grants: they are safe under faults, and save entries.

use quorate_protocol::log::NodeId;

use crate::clock::EPOCH;
use crate::dice::{MS, US};
use crate::lulls::FIRST_SEED;
use crate::partial::run;
use crate::world::{Mutation, World};
use crate::{check, mutations, seeds, usually};

#[test]
fn seeds_quiet() {
    check(FIRST_SEED..FIRST_SEED + seeds() / 2, |what, runs| match what {
        "repeats" => 50 * runs..=u64::MAX,
        "cuts of grants" | "open takeovers" => runs / 2..=u64::MAX,
        "beyond votes" => usually(what, runs),
        _ => 0..=u64::MAX,
    });
}

/// Three nodes that have run for five seconds without a fault. If the guest `is_busy`, it has work for a minute.
fn calm(seed: u64, is_busy: bool, has_horizons: bool) -> World {
    let mut world = World::new(seed, 3, Mutation::None, true);
    (world.has_horizons, world.healed, world.checkpoint_every) = (has_horizons, true, None);
    world.set_clocks_right();
    world.log.heal();
    world.log.latency_ns = 600 * US;
    run(&mut world, 1_000);
    for _ in 0..if is_busy { 1_000 } else { 0 } {
        (0..200).for_each(|_| _ = world.input_of(NodeId(0), 60));
        run(&mut world, 3);
    }
    run(&mut world, 4_000);
    world
}

/// The entries and the instructions of the next ten seconds, and how far the guest's clock gets from real time, in milliseconds.
fn watch(world: &mut World) -> [u64; 3] {
    let (entries, ticks, mut error_ns) = (world.happened.entries, world.granted, 0);
    for _ in 0..1_000 {
        run(world, 10);
        let real = world
            .certain_until
            .0
            .saturating_add_signed(world.cluster_state.ahead_ns());
        error_ns = error_ns.max(real.abs_diff(EPOCH + world.now));
    }
    [world.happened.entries - entries, world.granted - ticks, error_ns / MS]
}

#[test]
fn a_computing_guest_needs_few_entries_and_keeps_its_speed_and_its_clock() {
    for seed in 0..3 {
        let [with, without] = [true, false].map(|has_horizons| watch(&mut calm(seed, true, has_horizons)));
        assert!(
            with[0] < 170 && without[0] > 2 * with[0],
            "seed {seed}: {with:?}, {without:?}"
        );
        assert!(with[1] > without[1] * 95 / 100, "seed {seed}: {with:?}, {without:?}");
        assert!(with[2] <= 50, "seed {seed}: {with:?}");
    }
}

#[test]
fn an_idle_guests_clock_is_right_again_soon_after_a_failover() {
    let mut open_takeovers = 0;
    for seed in 0..7 {
        let mut world = calm(seed, false, true);
        run(&mut world, seed * 70);
        let (sequencer, ahead_ns) = (
            world.sequencer().expect("one sequences"),
            world.cluster_state.ahead_ns(),
        );
        world.crash(sequencer, false);
        run(&mut world, 5_000);
        assert!(watch(&mut world)[2] <= 55, "seed {seed}");
        assert!(
            world.cluster_state.ahead_ns().abs_diff(ahead_ns) < 10 * MS,
            "seed {seed}"
        );
        open_takeovers += world.happened.open_takeovers;
    }
    assert!(open_takeovers >= 5, "{open_takeovers}");
}

#[test]
fn each_way_to_run_what_the_log_lacks_is_noticed() {
    for (mutation, invariant) in [
        (Mutation::RunsBeyondHorizon, "repeats are in the log"),
        (Mutation::AnnouncesTooFar, "repeats are in the log"),
        (Mutation::BarrierCuts, "repeats are in the log"),
        (Mutation::SkipsRepeats, "equal digests"),
    ] {
        mutations::notices_from(FIRST_SEED, mutation, invariant);
    }
}
