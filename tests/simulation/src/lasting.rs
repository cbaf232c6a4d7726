//! Faults that last: hosts, links, uplinks and ways to the store break for good, in any order, while a client is being served.
//! Whoever is sound goes on, and the leadership comes to rest.

use quorate_protocol::log::NodeId;
use quorate_protocol::replica::{Readiness, Replica};

use crate::adversary::settled;
use crate::dice::{Dice, MS};
use crate::partial::run;
use crate::world::World;

/// Runs with 2, 3, 4 and 5 nodes each.
const SEEDS: u64 = 20;
/// Of 100 hosts and links.
const BROKEN: u64 = 40;
const BREAKING_MS: u64 = 3_000;
const SETTLING_MS: u64 = 15_000;
const WATCHED_MS: u64 = 20_000;
/// Of the client, between two questions.
const PAUSE_NS: u64 = 100 * MS;
/// An idle guest makes more than 10 entries a second.
const ENTRIES: u64 = 10 * WATCHED_MS / 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Sound,
    NoUplink,
    Drained,
    NoStore,
    Down,
}

/// What breaks, and when: a host (`a` is `b`) or a link.
struct Fault {
    at_ms: u64,
    a: NodeId,
    b: NodeId,
}

fn draw(dice: &mut Dice, nodes: &[NodeId]) -> Vec<Fault> {
    let mut faults = Vec::new();
    for a in nodes {
        for b in nodes.iter().filter(|b| *b >= a) {
            if dice.between(0, 99) < BROKEN {
                let at_ms = dice.between(0, BREAKING_MS);
                faults.push(Fault { at_ms, a: *a, b: *b });
            }
        }
    }
    faults.sort_by_key(|fault| fault.at_ms);
    faults
}

/// Break a host; which way.
fn break_host(world: &mut World, dice: &mut Dice, node: NodeId) -> State {
    let state = [State::NoUplink, State::Drained, State::NoStore, State::Down][dice.between(0, 3) as usize];
    match state {
        State::NoUplink => world.set_edge(node, false),
        State::Drained => world.drain(node, true),
        State::NoStore => world.log.outages[usize::from(node.0)] = u64::MAX,
        State::Down => world.crash(node, dice.one_in(2)),
        State::Sound => {}
    }
    state
}

/// What is wrong in the end, and after which faults.
fn endure(seed: u64, nodes: u16) -> Option<String> {
    let mut dice = Dice::new(seed ^ 0x5eed);
    let mut world = settled(seed, nodes);
    world.retention.count = 2; // a node without links would miss trimmed entries, and its restart would mend the links
    let mut states = vec![State::Sound; usize::from(nodes)];
    world.visit(seed, PAUSE_NS);
    let (began, mut told) = (world.now, Vec::new());
    for Fault { at_ms, a, b } in draw(&mut dice, &world.nodes()) {
        let passed_ms = (world.now - began) / MS;
        run(&mut world, at_ms - passed_ms);
        if a == b {
            let state = break_host(&mut world, &mut dice, a);
            states[usize::from(a.0)] = state;
            told.push(format!("{} {state:?}", a.0));
        } else {
            let silent = dice.one_in(2);
            world.cut(a, b, silent);
            told.push(format!("{}-{}{}", a.0, b.0, if silent { " silently" } else { "" }));
        }
    }
    if !states.contains(&State::Sound) {
        return None;
    }
    run(&mut world, SETTLING_MS);
    let answers = |world: &World| world.client().map_or(0, |client| client.answers);
    let before = (world.log.end().0, world.reigns.len(), answers(&world));
    run(&mut world, WATCHED_MS);
    let entries = world.log.end().0 - before.0;
    let takeovers = world.reigns.len() - before.1;
    let answers = answers(&world) - before.2;
    let serves = |node: &NodeId| world.replica(*node).map(Replica::readiness) == Some(Readiness::Ready);
    let what = if entries < ENTRIES {
        format!("{entries} entries")
    } else if takeovers > 0 {
        format!("{takeovers} takeovers")
    } else if !world.nodes().iter().any(serves) {
        "nobody serves".into()
    } else if answers == 0 {
        "the client waits".into()
    } else {
        return None;
    };
    Some(format!(
        "{nodes} nodes, seed {seed}: {what} after [{}]",
        told.join(", ")
    ))
}

#[test]
fn whoever_is_sound_goes_on_while_faults_last() {
    let runs = (0..SEEDS).flat_map(|seed| (2..=5).map(move |nodes| (seed, nodes)));
    let found: Vec<String> = runs.filter_map(|(seed, nodes)| endure(seed, nodes)).collect();
    assert!(
        found.is_empty(),
        "{} of {}:\n{}",
        found.len(),
        4 * SEEDS,
        found.join("\n")
    );
}
