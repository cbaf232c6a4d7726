//! Databases that lose entries, and hosts that lose their power. Nodes have disks here, and a client keeps one connection.

use std::fmt::Debug;
use std::ops::Range;
use std::time::Duration;

use quorate_protocol::log::NodeId;
use quorate_protocol::replica::{Readiness, Replica};

use crate::dice::{MS, US};
use crate::world::{Consent, Mutation, Violation, World};
use crate::{faults, operator};

/// The client's stack waits for up to a minute before it sends a segment again.
const SERVED_WITHIN_MS: u64 = 90_000;

/// `count` seeds by default, and in proportion to `QUORATE_SEEDS`; only `SEED` if that is set.
pub fn seeds(count: u64) -> Range<u64> {
    match std::env::var("SEED").map(|text| text.parse::<u64>().expect("SEED is a number")) {
        Ok(seed) => seed..seed + 1,
        Err(_) => 0..(count * crate::seeds()).div_ceil(600),
    }
}

/// Ready nodes with disks, a checkpoint and a client.
pub fn with_disks(seed: u64, nodes: u16, mutation: Mutation) -> World {
    let mut world = World::new(seed, nodes, mutation, true);
    world.give_disks();
    world.log.heal();
    world.log.latency_ns = 600 * US;
    if seed % 5 == 4 {
        world.apart.appends_min = 8;
    }
    (world.healed, world.checkpoint_every) = (true, Some(Duration::from_secs(3)));
    world.visit(seed, 100 * MS);
    run(&mut world, seed, 4_000);
    assert!(world.happened.checkpoints > 0, "seed {seed}: none is stored");
    world
}

pub fn pass(world: &mut World, ms: u64) -> Result<(), Violation> {
    world.run_until(world.now + ms * MS)
}

/// Panics at an error, with the seed and the transcript.
pub fn expect(world: &World, seed: u64, result: Result<(), impl Debug>) {
    if let Err(error) = result {
        let lines: Vec<&str> = world.transcript.iter().flatten().map(String::as_str).collect();
        let shown = if std::env::var("SEED").is_ok() { lines.len() } else { 40 };
        let lines = lines[lines.len().saturating_sub(shown)..].join("\n");
        panic!("{lines}\nSEED={seed} shows all that led to {error:?}");
    }
}

fn run(world: &mut World, seed: u64, ms: u64) {
    let result = pass(world, ms);
    expect(world, seed, result);
}

/// The database fails over to a standby that has got nothing for `lag_ms`.
pub fn fail_over(world: &mut World, lag_ms: u64) -> Result<(), Violation> {
    let standby = world.dump();
    pass(world, lag_ms)?;
    world.replace_database(Some(standby));
    Ok(())
}

fn all_serve(world: &World) -> bool {
    let serves = |node| {
        world
            .replica(node)
            .is_some_and(|replica| replica.readiness() == Readiness::Ready)
    };
    world.nodes().into_iter().all(serves)
}

/// Runs until all nodes serve and, unless entries were replaced, the client gets two more answers on its connection.
fn until_served(world: &mut World, seed: u64, mut each_step: impl FnMut(&mut World)) {
    let answers = |world: &World| world.client().expect("there is one").answers;
    let (before, mut calm) = (answers(world), 0);
    for _ in 0..SERVED_WITHIN_MS / 100 {
        run(world, seed, 100);
        each_step(world);
        calm = if all_serve(world) { calm + 1 } else { 0 };
        // A node needs a second to be sure that entries are lost.
        if calm > 20 && (world.taken_back || answers(world) > before + 1) {
            return;
        }
    }
    expect(world, seed, Err("the machine does not serve again"));
}

/// The nodes need no operator, and no entry was replaced.
pub fn is_served(world: &mut World, seed: u64) {
    until_served(world, seed, |_| ());
    expect(
        world,
        seed,
        if world.taken_back {
            Err("entries were replaced")
        } else {
            Ok(())
        },
    );
}

/// All nodes wait and write nothing, for longer than any of their timers.
fn all_wait(world: &mut World, seed: u64) {
    run(world, seed, 3_000);
    let end = world.log.end();
    run(world, seed, 4_000);
    let wait = world.nodes().into_iter().all(|node| world.waits_ns(node).is_some());
    let is_so = (wait && world.log.end() == end).then_some(());
    expect(world, seed, is_so.ok_or("not all nodes wait"));
}

/// Tries the command on one host after the other.
fn recover(world: &mut World, consent: Consent) -> Result<(), String> {
    let mut refusals = Vec::new();
    for node in world.nodes() {
        match world.recover(node, consent) {
            Ok(()) => return Ok(()),
            Err(why) => refusals.push(why),
        }
    }
    Err(refusals.join(" / "))
}

fn restart_all(world: &mut World, stop: fn(&mut World, NodeId)) {
    for node in world.nodes() {
        stop(world, node);
        let after = world.dice.between(100 * MS, 1_000 * MS);
        world.restart(node, after);
    }
}

fn follower(world: &World) -> NodeId {
    NodeId((world.sequencer().expect("one sequences").0 + 1) % 3)
}

#[test]
fn nodes_mend_a_failover_by_themselves() {
    for seed in seeds(16) {
        let mut world = with_disks(seed, 3, Mutation::None);
        let (sequencer, follower) = (world.sequencer().expect("one sequences"), follower(&world));
        let lag_ms = world.dice.between(150, 4_000);
        match seed % 4 {
            0 => {}
            1 => world.pause(follower, (lag_ms + 200) * MS),
            // The standby lacks a term and a start.
            kind => {
                let node = if kind == 2 { sequencer } else { follower };
                world.crash(node, false);
                let after = world.dice.between(10, lag_ms + 500);
                world.restart(node, after * MS);
            }
        }
        let result = fail_over(&mut world, lag_ms);
        expect(&world, seed, result);
        is_served(&mut world, seed);
    }
}

/// Only a follower that lacks the lost entries reaches the new database, for much longer than a lease.
pub fn lagging_follower_comes_first(seed: u64, mutation: Mutation) -> Result<World, Violation> {
    let mut world = with_disks(seed, 3, mutation);
    let follower = follower(&world);
    world.crash(follower, false);
    fail_over(&mut world, 2_000)?;
    world.log.outages.fill(world.now + 10_000 * MS);
    world.log.outages[usize::from(follower.0)] = 0;
    world.restart(follower, 2_000 * MS);
    pass(&mut world, 10_000)?;
    Ok(world)
}

#[test]
fn a_follower_that_lags_waits_for_peers_that_cannot_reach_the_database() {
    for seed in seeds(3) {
        let mut world = lagging_follower_comes_first(seed, Mutation::None).expect("nothing breaks");
        is_served(&mut world, seed);
    }
}

/// The database has all when the node compares, and loses entries while the node loads its checkpoint.
#[test]
fn a_failover_while_the_only_node_loads_is_noticed() {
    for seed in seeds(3) {
        let mut world = with_disks(seed, 1, Mutation::None);
        let standby = world.dump();
        run(&mut world, seed, 500);
        world.crash(NodeId(0), false);
        world.restart(NodeId(0), 0);
        world.later(US, |world| world.replace_database(Some(standby)));
        is_served(&mut world, seed);
    }
}

#[test]
fn an_empty_or_older_database_is_recovered_without_loss() {
    for seed in seeds(8) {
        let mut world = with_disks(seed, [3, 3, 1][(seed % 3) as usize], Mutation::None);
        let (is_older, restarts) = (seed & 1 == 1, seed & 2 == 2);
        let dump = is_older.then(|| world.dump());
        // Running nodes take the loss of up to 30 s for a failover.
        run(&mut world, seed, if is_older && !restarts { 36_000 } else { 2_000 });
        // An entry that no node has run may get lost.
        while world.replica(NodeId(0)).map(Replica::applied) != Some(world.log.end()) {
            run(&mut world, seed, 1);
        }
        if restarts {
            restart_all(&mut world, |world, node| world.crash(node, false));
        }
        world.replace_database(dump);
        all_wait(&mut world, seed);
        let result = recover(&mut world, Consent::NoLoss);
        expect(&world, seed, result);
        is_served(&mut world, seed);
    }
}

#[test]
fn nodes_go_back_to_a_dump_when_the_operator_accepts_the_loss() {
    for seed in seeds(3) {
        let mut world = with_disks(seed, 3, Mutation::None);
        let dump = world.dump();
        run(&mut world, seed, 4_000);
        restart_all(&mut world, |world, node| world.crash(node, false));
        world.replace_database(Some(dump));
        all_wait(&mut world, seed);
        // This one learns of it later.
        world.crash(NodeId(2), false);
        world.restart(NodeId(2), 2_000 * MS);
        let result = world.recover(NodeId(0), Consent::FromDatabase);
        expect(&world, seed, result);
        until_served(&mut world, seed, |_| ());
        assert!(world.taken_back, "seed {seed}: nothing was lost");
    }
}

#[test]
fn a_power_cut_of_all_hosts_loses_nothing_that_the_database_has() {
    for seed in seeds(4) {
        let mut world = with_disks(seed, 3, Mutation::None);
        for _ in 0..2 {
            restart_all(&mut world, World::cut_power);
            is_served(&mut world, seed);
        }
    }
}

#[test]
fn torn_copies_are_written_into_an_empty_database_only_with_consent() {
    for seed in seeds(6) {
        let mut world = with_disks(seed, 3, Mutation::None);
        let ms = world.dice.between(0, 1_000);
        run(&mut world, seed, ms);
        restart_all(&mut world, World::cut_power);
        world.replace_database(None);
        all_wait(&mut world, seed);
        let refusal = recover(&mut world, Consent::NoLoss).expect_err("the copies may lack something");
        assert!(refusal.contains("the host went down"), "seed {seed}: {refusal}");
        let result = recover(&mut world, Consent::Loss);
        expect(&world, seed, result);
        until_served(&mut world, seed, |_| ());
    }
}

/// The exception of the invariant: the node that has the entries is away, and the other one serves alone.
#[test]
fn a_node_that_comes_back_to_another_history_waits_for_the_operator() {
    for seed in seeds(2) {
        let mut world = with_disks(seed, 2, Mutation::None);
        world.crash(NodeId(1), false);
        let standby = world.dump();
        run(&mut world, seed, 2_500);
        world.crash(NodeId(0), false);
        world.replace_database(Some(standby));
        world.restart(NodeId(1), 0);
        run(&mut world, seed, 2_000);
        assert!(world.taken_back, "seed {seed}: nothing was replaced");
        world.restart(NodeId(0), 0);
        run(&mut world, seed, 5_000);
        assert!(
            world.waits_ns(NodeId(0)) > Some(4_000 * MS),
            "seed {seed}: it does not wait"
        );
        assert!(world.recover(NodeId(0), Consent::NoLoss).is_err(), "seed {seed}");
        let result = world.recover(NodeId(0), Consent::FromDatabase);
        expect(&world, seed, result);
        until_served(&mut world, seed, |_| ());
    }
}

/// The usual faults and power cuts; in their midst the database goes back or is lost.
fn storm(world: &mut World, seed: u64) {
    let (begun, nodes) = (world.now, world.nodes());
    let dumped_at = begun + world.dice.between(0, 2_000) * MS;
    let lost_at = dumped_at + world.dice.between(0, 2_000) * MS;
    let is_emptied = world.dice.one_in(4);
    world.later(dumped_at - begun, move |world| {
        let dump = (!is_emptied).then(|| world.dump());
        world.later(lost_at - dumped_at, |world| world.replace_database(dump));
    });
    (world.healed, world.log.trouble, world.log.invisible) = (false, 100, 50);
    while world.now < begun + 6_000 * MS {
        let ms = world.dice.between(1, 100);
        run(world, seed, ms);
        faults::strike(world);
        match world.dice.between(0, 199) {
            0 => restart_all(world, World::cut_power),
            1..4 => {
                let node = nodes[world.dice.between(0, nodes.len() as u64 - 1) as usize];
                world.cut_power(node);
                let after = world.dice.between(100 * MS, 2_000 * MS);
                world.restart(node, after);
            }
            _ => operator::recover(world),
        }
    }
}

#[test]
fn answers_are_kept_in_storms() {
    let (mut runs, mut whole, mut recoveries, mut accepted) = (0, 0, 0, 0);
    for seed in seeds(60) {
        let mut world = with_disks(seed, [3, 3, 2, 3, 5, 1][(seed % 6) as usize], Mutation::None);
        storm(&mut world, seed);
        world.heal();
        until_served(&mut world, seed, operator::recover);
        runs += 1;
        whole += u64::from(!world.taken_back);
        recoveries += world.operator.recoveries;
        accepted += world.operator.losses_accepted;
    }
    let figures = format!("{runs} runs, {whole} with one history, {recoveries} recoveries, {accepted} losses accepted");
    println!("{figures}");
    assert!(
        whole >= runs / 2 && recoveries >= runs / 10 && accepted >= runs / 30,
        "{figures}"
    );
}
