//! The whole cluster in one thread: the real replicas with a fake store, network and clocks, a toy guest, and faults drawn
//! from a seed. After every step every invariant looks at what happened.
//!
//! `SEED=n` runs one seed and prints its transcript, without the faults that `SKIP` names; `QUORATE_SEEDS=n` runs so many. A seed
//! that fails is run again with ever fewer faults, and the command that repeats the shortest run is printed.

#![allow(unreachable_pub)] // a test program has no interface

mod adversary;
mod apart;
#[path = "../../../machine/tests/support/cable.rs"]
mod cable;
mod censorship;
mod client;
mod clock;
mod dice;
mod disasters;
mod doubt;
mod drill;
mod facts;
mod failover;
mod fake_log;
mod fake_net;
mod faults;
mod flood;
mod gated_store;
mod growth;
mod guest;
mod health;
mod invariants;
mod lasting;
mod lost;
mod lulls;
mod monitors;
mod mutations;
mod node_changes;
mod operator;
mod outage;
mod pace;
mod partial;
mod partly_there;
mod progress;
mod quiet;
mod reach;
mod service;
mod shortage;
mod shorten;
mod takeover;
mod thin;
mod uplink;
mod uploads;
mod waits;
mod world;

use std::ops::RangeInclusive;
use std::time::Instant;

use dice::{MS, Skip};
use facts::Happened;
use shorten::Failure;
use world::{Mutation, Violation, World};

/// How long faults strike, and how often one is drawn at most.
const FAULTS_NS: u64 = 6_000 * MS;

/// One run: faults, then calm in which the cluster must recover.
fn run(seed: u64, mutation: Mutation, transcript: bool) -> Result<World, Box<Failure>> {
    run_without(seed, mutation, transcript, &Skip::new())
}

/// The same, but some faults are left out.
fn run_without(seed: u64, mutation: Mutation, transcript: bool, skip: &Skip) -> Result<World, Box<Failure>> {
    let nodes = [3, 3, 3, 2, 5][(seed % 5) as usize];
    let mut world = World::new(seed, nodes, mutation, transcript);
    world.skip = skip.clone();
    if seed % 7 == 6 {
        world.load_ns_max = 2_000 * MS; // long enough for the store to remove the checkpoint meanwhile
    }
    if seed >= apart::FIRST_SEED && (!lulls::has_lulls(seed) || seed.is_multiple_of(4)) {
        apart::vary(&mut world, seed);
    }
    let result = match lulls::has_lulls(seed) {
        true => lulls::storm(&mut world, seed),
        false => storm(&mut world, seed),
    };
    let result = result.and_then(|()| progress::recover(&mut world));
    match result {
        Ok(()) => Ok(world),
        Err(violation) => Err(Box::new(Failure {
            seed,
            violation,
            transcript: world.transcript.take().unwrap_or_default(),
            draws: world.draws,
        })),
    }
}

fn storm(world: &mut World, seed: u64) -> Result<(), Violation> {
    world.visit(seed, [20, 100, 1_000][(seed % 3) as usize] * MS);
    let calm = world.dice.between(20, 120) * MS;
    while world.now < FAULTS_NS && !world.beyond_votes {
        let next = world.now + world.dice.between(MS, calm);
        world.run_until(next)?;
        faults::strike(world);
        operator::look(world);
    }
    Ok(())
}

/// Run `seeds`; panics at the first failure with its seed and the end of its transcript. A simulation in which nothing
/// happens proves nothing: what did happen is counted.
fn check(seeds: impl Iterator<Item = u64>, expected: fn(&str, u64) -> RangeInclusive<u64>) {
    let started = Instant::now();
    let (mut runs, mut happened) = (0, Happened::default());
    for seed in seeds {
        match run(seed, Mutation::None, false) {
            Ok(world) => happened.add(&world.happened),
            Err(failure) => {
                let again = |skip: &Skip| {
                    run_without(seed, Mutation::None, true, skip)
                        .err()
                        .map(|failure| *failure)
                };
                let failure = again(&Skip::new()).unwrap_or(*failure);
                let draws = failure.draws;
                let (skip, failure) = shorten::shorten(failure, draws, again);
                explain(&failure, &skip, "one_seed")
            }
        }
        runs += 1;
    }
    let a_minute = runs as f64 * 60.0 / started.elapsed().as_secs_f64();
    println!("{runs} seeds hold, {a_minute:.0} a minute: {happened:?}");
    for (what, count) in happened.counts() {
        assert!(
            expected(what, runs).contains(&count),
            "{what} {count} times in {runs} seeds"
        );
    }
}

/// How often something happens in so many runs.
fn usually(what: &str, runs: u64) -> RangeInclusive<u64> {
    match what {
        "beyond votes" => 0..=runs / 50,
        "replaced" | "moves" | "cuts of grants" | "open takeovers" => 0..=u64::MAX,
        "overtaken" | "late calls" | "trimmed" | "too late" => runs / 600..=u64::MAX,
        _ => runs / 8..=u64::MAX,
    }
}

fn explain(failure: &Failure, skip: &Skip, test: &str) -> ! {
    let lines: Vec<&str> = failure.transcript.iter().map(String::as_str).collect();
    let Violation { invariant, what } = &failure.violation;
    panic!(
        "{}\nSEED={} breaks \"{invariant}\": {what}\nrun it again: SEED={} SKIP={} cargo test --profile=quick -p simulation {test} -- \
         --nocapture",
        lines.join("\n"),
        failure.seed,
        failure.seed,
        shorten::show(skip)
    );
}

fn seeds() -> u64 {
    let text = std::env::var("QUORATE_SEEDS").unwrap_or_else(|_| "600".into());
    text.parse().expect("QUORATE_SEEDS is a number")
}

#[test]
fn one_seed() {
    let Ok(text) = std::env::var("SEED") else { return };
    let seed = text.parse().expect("SEED is a number");
    let skip = std::env::var("SKIP").map_or(Skip::new(), |text| shorten::parse(&text));
    match run_without(seed, Mutation::None, true, &skip) {
        Ok(world) => {
            let lines = world.transcript.expect("asked for");
            lines.iter().for_each(|line| println!("{line}"));
            println!("seed {seed} holds");
        }
        Err(failure) => explain(&failure, &skip, "one_seed"),
    }
}

/// Two halves, so that two cores share them.
#[test]
fn seeds_even() {
    check((0..seeds()).step_by(2), usually);
}

#[test]
fn seeds_odd() {
    check((1..seeds()).step_by(2), usually);
}

/// With several appends under way.
#[test]
fn seeds_apart() {
    check(
        apart::FIRST_SEED..apart::FIRST_SEED + seeds() / 2,
        |what, runs| match what {
            "replaced" | "moves" => runs / 8..=u64::MAX,
            "overtaken" => 0..=u64::MAX,
            "splits" => runs / 20..=u64::MAX,
            _ => usually(what, runs),
        },
    );
}

/// The same seed gives the same world.
#[test]
fn a_run_is_reproducible() {
    let end = |seed| {
        let world =
            run(seed, Mutation::None, true).unwrap_or_else(|failure| explain(&failure, &Skip::new(), "one_seed"));
        (world.log.statements, world.transcript)
    };
    assert!(end(7) == end(7));
}
