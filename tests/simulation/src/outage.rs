//! The database is away. The guest learns what time it is, and its timers keep their pace unless a setting lets them catch up.

use quorate_protocol::log::{Entry, Index, Log, Payload};

use crate::clock::EPOCH;
use crate::dice::{MS, US};
use crate::fake_log::now_or_never;
use crate::world::{Mutation, World};

const OUTAGE_NS: u64 = 660_000 * MS;
/// An idle guest's entry leads by as much, and the append of the next one takes a moment.
const LEAD_NS: i64 = 50 * MS as i64;
/// While no timer is due, its clock may be behind by so much.
const REST_NS: i64 = 45_000_000;
const APPEND_NS: i64 = 5 * MS as i64;

/// Three nodes whose clocks are right, on a store that answers in about 0.6 ms.
fn calm(seed: u64, catches_up_fast: bool) -> World {
    let mut world = World::new(seed, 3, Mutation::None, true);
    world.catches_up_fast = catches_up_fast;
    world.set_clocks_right();
    world.log.heal();
    world.log.latency_ns = 600 * US;
    world.checkpoint_every = None;
    world.healed = true;
    run(&mut world, 5_000 * MS);
    world
}

fn run(world: &mut World, ns: u64) {
    let until = world.now + ns;
    world
        .run_until(until)
        .unwrap_or_else(|violation| panic!("{violation:?}"));
}

fn entries(world: &World, from: Index) -> Vec<Entry> {
    let rows = now_or_never(world.log.memory.tail(from, 10_000)).expect("memory");
    rows.iter().map(|row| Entry::decode(row).expect("an entry")).collect()
}

/// How far agreed time, and what the log says real time is, are ahead of true time, at the log's end or its horizon.
fn ahead_ns(world: &World) -> (i64, i64) {
    let agreed = world.certain_until.0 as i64 - (EPOCH + world.now) as i64;
    (agreed, agreed + world.cluster_state.ahead_ns())
}

fn assert_right(world: &World, what: &str) {
    let (_, real) = ahead_ns(world);
    assert!(
        (-REST_NS - APPEND_NS..=LEAD_NS + APPEND_NS).contains(&real),
        "{what}: {real} ns off"
    );
}

#[test]
fn real_time_is_known_after_an_outage_and_agreed_time_does_not_leap() {
    for seed in 0..3 {
        let mut world = calm(seed, false);
        assert_right(&world, "before");
        let (before, _) = ahead_ns(&world);
        let until = world.now + OUTAGE_NS;
        world.log.outages.fill(until);
        run(&mut world, OUTAGE_NS);
        // That it does not leap is an invariant of every run. Five seconds are made up for within a minute.
        run(&mut world, 60_000 * MS);
        assert_right(&world, "a minute after");
        let missed = before - ahead_ns(&world).0;
        let expected = (OUTAGE_NS - 5_300 * MS) as i64..=OUTAGE_NS as i64;
        assert!(expected.contains(&missed), "seed {seed}: {missed} ns missed");
        // Another sequencer goes on from what the log says.
        let sequencer = world.sequencer().expect("one sequences");
        world.crash(sequencer, false);
        run(&mut world, 5_000 * MS);
        assert_right(&world, "after a takeover");
    }
}

#[test]
fn timers_keep_their_pace_after_three_minutes() {
    let mut world = calm(0, false);
    let until = world.now + 180_000 * MS;
    world.log.outages.fill(until);
    run(&mut world, 185_000 * MS);
    assert_right(&world, "five seconds after");
    for _ in 0..12 {
        let (before, _) = ahead_ns(&world);
        run(&mut world, 10_000 * MS);
        let gained = ahead_ns(&world).0 - before;
        assert!(
            gained <= 1_000 * MS as i64 + LEAD_NS + REST_NS,
            "{gained} ns in ten seconds"
        );
    }
}

#[test]
fn with_the_fast_setting_three_minutes_are_made_up_for_within_five_whoever_sequences() {
    let mut world = calm(0, true);
    let until = world.now + 180_000 * MS;
    world.log.outages.fill(until);
    run(&mut world, 240_000 * MS);
    let (agreed, real) = ahead_ns(&world);
    assert!(
        agreed < -60_000 * MS as i64 && agreed.abs_diff(real) < 1_000 * MS,
        "{agreed} {real}"
    );
    let sequencer = world.sequencer().expect("one sequences");
    world.crash(sequencer, false);
    run(&mut world, 240_000 * MS);
    assert_right(&world, "five minutes after");
    assert!(ahead_ns(&world).0.unsigned_abs() < 1_000 * MS);
}

/// Somebody sets a host's clock again and again: the log says so once a second at most.
#[test]
fn a_clock_that_jumps_does_not_fill_the_log() {
    let mut world = calm(1, false);
    let sequencer = world.sequencer().expect("one sequences");
    let from = world.log.end();
    for step in 0..500 {
        world.jump_wall(sequencer, if step % 2 == 0 { 1 } else { -1 } * 3_000 * MS as i64);
        run(&mut world, 20 * MS);
    }
    let inputs = entries(&world, from).into_iter().flat_map(|entry| entry.inputs);
    let times = inputs
        .filter(|input| matches!(input.payload, Payload::RealTime { .. }))
        .count();
    assert!((5..=11).contains(&times), "{times} times in ten seconds");
}
