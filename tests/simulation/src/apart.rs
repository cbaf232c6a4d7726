//! Hosts in different cities: several appends under way, the sequencer's place, and the links.

use std::time::Duration;

use quorate_protocol::log::{Index, Input, InputId, NodeId, Offer, Payload, Term};
use quorate_protocol::replica::cluster_state::Place;
use quorate_protocol::replica::{Event, PeerMessage, Placement, Readiness, Replica};

use crate::adversary::goes_on;
use crate::dice::{MS, US};
use crate::partial::{run, writes};
use crate::world::{Mutation, World};

const SPEED: u64 = 400_000_000;

/// From this seed on, runs with faults are [varied](vary).
pub const FIRST_SEED: u64 = 1_000_000_000;

/// Half of the runs have several appends under way in one room; the others are in different cities, some with one session only.
pub fn vary(world: &mut World, seed: u64) {
    if seed.is_multiple_of(2) {
        world.apart.appends_min = world.dice.between(2, 16) as u8;
        return;
    }
    world.net.distance_ns = world.dice.between(MS, 15 * MS);
    for node in world.nodes() {
        world.log.distances_ns[usize::from(node.0)] = world.dice.between(3 * MS, 40 * MS);
    }
    world.sessions = world.dice.between(1, 16) as u8;
    world.apart.move_after = Some(Duration::from_millis(200));
    world.apart.link_bytes_per_s = world.dice.one_in(3).then_some(125_000);
    world.beat(100 * MS);
}

/// Three nodes without faults whose appends take so many milliseconds, 20 ms from each other. `adjust` runs before they start.
fn cities(seed: u64, appends_ms: [u64; 3], adjust: impl FnOnce(&mut World)) -> World {
    let mut world = World::new(seed, 3, Mutation::None, false);
    world.log.heal();
    world.log.latency_ns = 100 * US;
    world.log.distances_ns = appends_ms.map(|ms| ms * MS).to_vec();
    (world.net.latency_ns, world.net.distance_ns) = (60 * US, 10 * MS);
    (world.checkpoint_every, world.healed) = (None, true);
    for node in world.nodes() {
        world.set_speed(node, SPEED);
    }
    adjust(&mut world);
    world.beat(1_000 * MS);
    run(&mut world, 5_000);
    world
}

fn sequencer(world: &World) -> NodeId {
    world.sequencer().expect("one sequences")
}

fn all_serve(world: &World) -> bool {
    let serves = |node: &NodeId| world.replica(*node).map(Replica::readiness) == Some(Readiness::Ready);
    world.nodes().iter().all(serves)
}

/// For so many milliseconds, `node` gets a frame of `bytes` in each.
fn stream(world: &mut World, node: NodeId, bytes: usize, ms: u64) {
    for _ in 0..ms {
        world.input_of(node, bytes);
        run(world, 1);
    }
}

/// How long an input of the sequencer waits for its commit on average, while others come all the time; in microseconds.
fn commit_us(world: &mut World) -> u64 {
    let node = sequencer(world);
    let mut waiting = 0;
    for step in 0..10_000 {
        if step % 20 == 0 {
            world.input_of(node, 100);
        }
        let until = world.now + 100 * US;
        world.run_until(until).expect("nothing breaks");
        waiting += world.replica(node).expect("it runs").pending() as u64;
    }
    waiting * 100 / 500 // Little's law
}

#[test]
fn an_input_waits_for_its_own_append_only() {
    for ms in [5, 20, 50] {
        let several = commit_us(&mut cities(0, [ms; 3], |_| ()));
        let one = commit_us(&mut cities(0, [ms; 3], |world| world.apart.appends_max = 1));
        println!("{ms} ms: {several} us, with one append under way {one} us");
        assert!(several <= ms * 1_100 + 1_000, "{several} us at {ms} ms");
        assert!(one >= ms * 1_400, "{one} us at {ms} ms");
    }
}

#[test]
fn a_busy_guest_does_not_starve() {
    for (ms, sessions) in [(5, 16), (20, 16), (50, 16), (50, 3), (20, 1), (50, 1)] {
        let mut world = cities(0, [ms; 3], |world| world.sessions = sessions);
        let node = sequencer(&world);
        let mut granted = Vec::new();
        for _ in 0..12 {
            for _ in 0..4_000 {
                world.input_of(node, 60); // together more than 0.5 s of work
            }
            run(&mut world, 500);
            granted.push(world.granted);
        }
        let percent = (granted[11] - granted[1]) / 5 * 100 / SPEED;
        assert!(
            (95..=105).contains(&percent),
            "{percent} % at {ms} ms with {sessions} sessions"
        );
        assert!(all_serve(&world));
    }
}

/// Each kind of guest, with bursts of work.
#[test]
fn half_way_round_the_world_all_nodes_serve_all_the_time() {
    for seed in 0..8 {
        let mut world = cities(seed, [300; 3], |_| ());
        run(&mut world, 5_000);
        let (node, reigns) = (sequencer(&world), world.reigns.len());
        for step in 0..400 {
            for _ in 0..if step % 100 == 0 { 4_000 } else { step % 2 } {
                world.input_of(node, 60);
            }
            run(&mut world, 50);
            assert!(all_serve(&world), "seed {seed}, step {step}");
        }
        assert_eq!(world.reigns.len(), reigns, "seed {seed}");
    }
}

#[test]
fn the_sequencer_moves_to_where_appends_are_fastest_and_stays() {
    for seed in 0..4 {
        let mut world = cities(seed, [40; 3], |_| ());
        let (first, reigns) = (sequencer(&world), world.reigns.len());
        let near = NodeId((first.0 + 1 + seed as u16 % 2) % 3);
        // For a short time only.
        world.log.distances_ns[usize::from(near.0)] = 10 * MS;
        run(&mut world, 20_000);
        world.log.distances_ns.fill(40 * MS);
        run(&mut world, 60_000);
        assert_eq!(world.reigns.len(), reigns, "seed {seed}");
        // For long, while a client keeps the guest at work.
        world.log.distances_ns[usize::from(near.0)] = 10 * MS;
        stream(&mut world, first, 100, 300);
        world.longest_pause_ns = 0;
        for _ in 0..14_000 {
            world.input(first);
            run(&mut world, 5);
            assert!(all_serve(&world), "seed {seed}");
        }
        assert_eq!(sequencer(&world), near, "seed {seed}");
        let pause_ms = world.longest_pause_ns / MS;
        assert!(pause_ms <= 60, "seed {seed}: nothing was committed for {pause_ms} ms");
        run(&mut world, 120_000);
        assert_eq!(world.reigns.len(), reigns + 1, "seed {seed}");
    }
}

#[test]
fn the_fastest_node_takes_over_from_a_dead_sequencer() {
    for near in [1, 2] {
        let mut world = cities(0, [40; 3], |world| world.apart.move_after = None);
        let first = sequencer(&world);
        let near = NodeId((first.0 + near) % 3);
        world.log.distances_ns[usize::from(near.0)] = 20 * MS;
        run(&mut world, 3_000);
        world.crash(first, false);
        run(&mut world, 1_000);
        assert_eq!(sequencer(&world), near);
    }
}

/// Its heartbeats are fast, and its way to the log's table is broken.
#[test]
fn a_node_that_only_seems_fastest_is_tried_ever_more_rarely() {
    let mut world = cities(0, [40; 3], |world| {
        world.apart.move_after = Some(Duration::from_secs(2))
    });
    let seeming = NodeId((sequencer(&world).0 + 1) % 3);
    world.log.distances_ns[usize::from(seeming.0)] = 5 * MS;
    world.log.unheard.push((seeming, writes, u64::MAX));
    run(&mut world, 1_200_000);
    let moves = world.happened.moves;
    assert!((1..=14).contains(&moves), "{moves} moves in 20 minutes");
}

/// One node names another as its nominee, or says that it holds a lease, though nobody asked it.
#[test]
fn only_the_sequencer_names_a_nominee() {
    let mut world = cities(0, [20; 3], |_| ());
    let (first, reigns) = (sequencer(&world), world.reigns.len());
    let [liar, other] = [1, 2].map(|next| NodeId((first.0 + next) % 3));
    let term = world.log.lease().term;
    for sequencing in [None, Some(term)].repeat(100) {
        let claim = PeerMessage::Status {
            applied: Index(1),
            known: Index(1),
            readiness: Readiness::Ready,
            ticks_per_s: 0,
            sequencing,
            hears: Some(term),
            suspects: None,
            links: vec![first, other],
            placement: Placement {
                write_us: None,
                nominee: Some(other),
                holds: Some(Term(term.0 + 1)),
            },
        };
        for node in [first, other] {
            world.tell(node, Event::Peer(liar, claim.clone()));
        }
        run(&mut world, 20);
    }
    assert_eq!(world.reigns.len(), reigns);
}

#[test]
fn inputs_cross_the_long_way_once_even_while_the_database_stalls() {
    const BYTES: usize = 5_000;
    for ms in [20, 200] {
        let mut world = cities(0, [ms; 3], |_| ());
        let first = sequencer(&world);
        let origin = NodeId((first.0 + 1) % 3);
        stream(&mut world, origin, 60, 500);
        world.net.carried.clear();
        stream(&mut world, origin, BYTES, 500);
        world.log.slow = Some((writes, 700 * MS));
        stream(&mut world, origin, BYTES, 10);
        world.log.slow = None;
        stream(&mut world, origin, BYTES, 490);
        run(&mut world, 3_000);
        let percent = |from, to| world.net.carried[&(from, to)] * 100 / (1_000 * BYTES as u64);
        let (there, back) = (percent(origin, first), percent(first, origin));
        assert!(
            (100..=105).contains(&there) && back <= 10,
            "{ms} ms: {there} % there, {back} % back"
        );
    }
}

#[test]
fn a_link_carries_no_more_than_it_may_and_all_nodes_serve() {
    const BYTES_PER_S: u64 = 500_000;
    let mut world = cities(0, [20; 3], |world| world.apart.link_bytes_per_s = Some(BYTES_PER_S));
    let (first, reigns) = (sequencer(&world), world.reigns.len());
    let other = NodeId((first.0 + 1) % 3);
    world.net.carried.clear();
    for _ in 0..4_000 {
        world.input_of(first, 2_000);
        stream(&mut world, other, 1_000, 1);
        assert!(all_serve(&world));
    }
    for (link, bytes) in &world.net.carried {
        assert!(*bytes <= 4 * BYTES_PER_S * 105 / 100, "{link:?}: {bytes} bytes in 4 s");
    }
    run(&mut world, 6_000);
    assert_eq!(world.invariants.inputs.missing(other, world.incarnation(other)), 0);
    assert_eq!(world.reigns.len(), reigns);
}

/// It offers short inputs, and tells another node that long ones with their numbers are overdue, so that this one passes them on.
#[test]
fn a_liar_cannot_use_up_the_bandwidth_of_another_node() {
    for liar in [0, 1] {
        let mut world = cities(0, [20; 3], |world| world.apart.link_bytes_per_s = Some(125_000));
        let [liar, victim] = [liar, 2].map(|next| NodeId((sequencer(&world).0 + next) % 3));
        let mut id = InputId {
            origin: liar,
            incarnation: world.incarnation(liar),
            sequence: 1,
        };
        for _ in 0..500 {
            stream(&mut world, liar, 60, 10);
            while world
                .replica(victim)
                .expect("it runs")
                .cluster_state()
                .marks()
                .place(id)
                != Place::Next
            {
                id.sequence += 1;
            }
            let inputs = vec![Input {
                id,
                payload: Payload::frame(vec![0; 60_000]),
            }];
            let overdue = PeerMessage::Overdue(Offer {
                inputs,
                signature: None,
            });
            world.tell(victim, Event::Peer(liar, overdue));
        }
        world.input_of(victim, 60);
        run(&mut world, 100);
        assert_eq!(world.invariants.inputs.missing(victim, world.incarnation(victim)), 0);
    }
}

/// A database whose commits wait for no standby loses rows, and takes those that were under way: the log has a hole.
#[test]
fn the_machine_goes_on_after_a_failover_under_several_appends() {
    for (seed, rows) in (0..12).zip([1, 3, 10, 20].into_iter().cycle()) {
        let mut world = cities(seed, [20; 3], World::give_disks);
        let first = sequencer(&world);
        stream(&mut world, first, 100, 300);
        world.take_back(rows);
        stream(&mut world, first, 100, 300);
        run(&mut world, 10_000);
        assert!(goes_on(&mut world) && all_serve(&world), "seed {seed}, {rows} rows");
    }
}
