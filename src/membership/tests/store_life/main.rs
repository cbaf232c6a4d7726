//! The life of the built-in store under seeded faults and commands: real controllers on two to five hosts, and a model of etcd.
//!
//! `QUORATE_STORE_SEEDS` says how many runs there are, and `QUORATE_SEED` names the only one.

#![allow(clippy::unwrap_used)] // also in the helpers of tests: a broken assumption is a failed test
#![allow(unreachable_pub)] // a test program has no interface

mod commands;
#[allow(clippy::disallowed_types, clippy::disallowed_methods)] // it runs real processes
mod conformance;
mod etcd;
mod faults;
mod hosts;
mod member;
mod moves;
mod rules;
mod world;

use rules::{Broken, Rule};
use world::{Flaw, World};

const FAULTS: usize = 40;

fn live(world: &mut World) -> Result<(), Broken> {
    let image = world.image(0);
    world.hosts[0].images.push(image);
    (0..world.hosts.len()).for_each(|at| world.power_on(at));
    for _ in 0..FAULTS {
        for _ in 0..[1, 4, 16, 64, 256][world.below(5)] {
            world.stir()?;
        }
        match world.below(12) {
            0 => world.try_verdict()?,
            1 | 2 => world.try_return()?,
            3 => world.rest()?,
            _ => {}
        }
        world.strike();
        world.check_consent()?;
    }
    world.check_one_store()?;
    world.check_way_back()
}

/// The broken rule, if any, and what has happened.
fn run(seed: u64, flaw: Option<Flaw>) -> (Option<Broken>, Vec<String>) {
    let mut world = World::new(seed, flaw);
    let mut broken = live(&mut world).err();
    let trace = broken.as_mut().and_then(|broken| broken.trace.take());
    (broken, trace.unwrap_or(world.trace))
}

#[allow(clippy::disallowed_methods)] // the test, not the controller
fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

#[test]
fn no_order_of_faults_and_commands_breaks_a_rule() {
    let seeds = number("QUORATE_SEED").map_or(0..number("QUORATE_STORE_SEEDS").unwrap_or(500), |seed| seed..seed + 1);
    let failed = seeds.filter_map(|seed| Some((seed, run(seed, None).0?)));
    let failed: Vec<_> = failed.take(12).map(|(seed, it)| (seed, it.rule, it.what)).collect();
    if let Some((seed, ..)) = failed.first() {
        panic!(
            "{}\nseeds and their broken rules: {failed:?}",
            run(*seed, None).1.join("\n")
        );
    }
}

#[test]
fn rare_orders_break_no_rule() {
    // A roster from a history that was given up; a node without its member; a quorum that rests on a removed member.
    for seed in [1006, 3759, 10829] {
        assert!(run(seed, None).0.is_none(), "seed {seed}");
    }
}

#[test]
fn a_member_that_only_misses_the_leader_keeps_its_vote() {
    let keeps = |seed, flaw| {
        let mut world = World::new(seed, flaw);
        (0..world.hosts.len()).for_each(|at| world.power_on(at));
        (0..5).for_each(|_| world.rest().unwrap());
        let id = |world: &World| world.etcds.servers[1].data.as_ref().map(|data| data.id);
        let before = id(&world).unwrap();
        (world.etcds.servers[1].side, world.is_cut_partial) = (1, true);
        world.etcds.settle();
        for _ in 0..10 {
            world.hosts[1].clock += std::time::Duration::from_secs(30);
            world.rest().unwrap();
        }
        id(&world) == Some(before)
    };
    assert!((0..12).all(|seed| keeps(seed, None)));
    assert!(!(0..12).all(|seed| keeps(seed, Some(Flaw::BlamesItsData))));
}

#[test]
fn a_seed_decides_the_whole_run() {
    assert_eq!(run(7, None).1, run(7, None).1);
    assert_ne!(run(7, None).1, run(8, None).1);
}

#[test]
fn each_rule_catches_a_broken_variant() {
    for (flaw, rule) in [
        (Flaw::NoRanks, Rule::OneStore),
        (Flaw::RemovesBlindly, Rule::KeepsQuorum),
        (Flaw::ObeysOldOrders, Rule::HarmlessReturn),
        (Flaw::IgnoresCallers, Rule::HarmlessReturn),
        (Flaw::ForgetsRemoved, Rule::HarmlessReturn),
        (Flaw::Deletes, Rule::KeepsData),
        (Flaw::NeverDisarms, Rule::WayBack),
        (Flaw::CountsAnswers, Rule::TrueVerdict),
        (Flaw::AsksNobody, Rule::Consent),
    ] {
        let is_caught = |seed| run(seed, Some(flaw)).0.is_some_and(|broken| broken.rule == rule);
        let first = if flaw == Flaw::ForgetsRemoved { 1791 } else { 0 }; // few orders show it
        assert!((first..first + 1000).any(is_caught), "{flaw:?} does not break {rule:?}");
    }
}
