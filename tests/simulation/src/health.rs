//! Hosts that fail half-way. Each rule has a broken variant, which must fail its test.

use quorate_membership::health::{Fitness, Part};
use quorate_protocol::log::Log;
use quorate_protocol::replica::Readiness;

use crate::clock::EPOCH;
use crate::dice::MS;
use crate::fake_log::now_or_never;
use crate::monitors::{Fault, Flaw, Monitors, node};

const SEEDS: u64 = 4;
const S: i64 = 1_000_000_000;

fn cluster(seed: u64, flaw: Flaw) -> Monitors {
    Monitors::new(seed, if seed % 4 == 3 { 5 } else { 3 }, flaw)
}

fn has_role(all: &Monitors, host: usize) -> bool {
    all.leader == host || all.world.sequencer().is_none_or(|it| it == node(host))
}

/// The terms and the elections of the next milliseconds.
fn moves(all: &mut Monitors, ms: u64) -> u64 {
    let count = |all: &Monitors| all.world.log.lease().term.0 + all.campaigns;
    let before = count(all);
    all.run(ms);
    count(all) - before
}

fn roles_leave(seed: u64, flaw: Flaw, (fault, part, within_ms): (Fault, Part, u64)) -> bool {
    let mut all = cluster(seed, flaw);
    let sick = all.leader;
    all.hosts[sick].fault = fault;
    all.run(within_ms);
    let has_left = !has_role(&all, sick);
    let is_right = |by: usize| {
        let verdict = all.verdict(by);
        verdict[sick].ailments.iter().any(|it| it.part() == part)
            && verdict
                .iter()
                .enumerate()
                .all(|(host, it)| (it.fitness == Fitness::Sound) == (host != sick))
    };
    let is_named = (0..all.hosts.len()).filter(|by| *by != sick).all(is_right);
    let meanwhile = moves(&mut all, 2000);
    all.hosts[sick].fault = Fault::None;
    let afterwards = moves(&mut all, 14_000);
    println!("seed {seed}, {fault:?}: left {has_left}, named {is_named}, then {meanwhile} and {afterwards} moves");
    has_left
        && is_named
        && meanwhile + afterwards == 0
        && all.verdict(sick).iter().all(|it| it.fitness == Fitness::Sound)
}

#[test]
fn roles_leave_a_sick_host_and_the_others_name_it() {
    let table = [
        (Fault::DropsLarge, Part::Link, 1000),
        (Fault::LossIn(100), Part::Link, 400),
        (Fault::Frozen, Part::Disk, 400),
        (Fault::Fsync(20), Part::Disk, 1500),
        (Fault::Fsync(500), Part::Disk, 2000),
        (Fault::Processor, Part::Processor, 3000),
        (Fault::Loss(2), Part::Link, 10_000),
        (Fault::Loss(5), Part::Link, 3000),
        (Fault::Loss(30), Part::Link, 1000),
        (Fault::LossIn(10), Part::Link, 3000),
        (Fault::LossOut(10), Part::Link, 3000),
        (Fault::Far(80), Part::Link, 3000),
    ];
    let all = (0..SEEDS).flat_map(|seed| table.map(|row| (seed, row)));
    assert_eq!(
        Vec::from_iter(all.filter(|(seed, row)| !roles_leave(*seed, Flaw::None, *row))),
        []
    );
    assert!(!roles_leave(0, Flaw::ShortDatagrams, table[0]));
}

#[test]
fn roles_go_to_the_host_that_reaches_both_ends_of_a_cut() {
    for seed in 0..SEEDS {
        let mut all = cluster(seed, Flaw::None);
        let (one, other) = (all.leader, (all.leader + 1) % 3);
        all.hosts[one].fault = Fault::Cut(other);
        all.run(1500);
        assert!(!has_role(&all, one) && !has_role(&all, other), "seed {seed}");
        assert_eq!(moves(&mut all, 5000), 0);
        assert!((0..3).all(|by| [one, other].iter().all(|end| all.verdict(by)[*end].risk().is_some())));
    }
}

#[test]
fn roles_go_to_the_only_fast_disk() {
    for seed in 0..SEEDS {
        let mut all = Monitors::new(seed, 3, Flaw::None);
        let (slower, slow) = (all.leader, (all.leader + 1) % 3);
        (all.hosts[slower].fault, all.hosts[slow].fault) = (Fault::Fsync(200), Fault::Fsync(60));
        all.run(4000);
        assert!(!has_role(&all, slower) && !has_role(&all, slow), "seed {seed}");
        all.hosts[slower].fault = Fault::Fsync(400);
        assert_eq!(moves(&mut all, 2500), 0);
        assert!(all.verdict(slow)[slower].risk().is_some());
    }
}

#[test]
fn nothing_moves_among_hosts_that_are_equally_sick() {
    let moved = |seed, flaw, fault| {
        let mut all = cluster(seed, flaw);
        all.hosts.iter_mut().for_each(|host| host.fault = fault);
        moves(&mut all, 40_000)
    };
    let faults = [
        Fault::Fsync(60),
        Fault::Ssd,
        Fault::Processor,
        Fault::Loss(1),
        Fault::Loss(5),
        Fault::DropsLarge,
        Fault::Far(40),
    ];
    let all = (0..SEEDS).flat_map(|seed| faults.map(|fault| (seed, fault)));
    assert_eq!(
        Vec::from_iter(all.filter(|(seed, fault)| moved(*seed, Flaw::None, *fault) > 0)),
        []
    );
    assert!(moved(0, Flaw::ComparesNothing, faults[0]) > 0);
}

#[test]
fn the_word_of_one_host_moves_nothing() {
    let moved = |seed, flaw| {
        let mut all = cluster(seed, flaw);
        all.hosts[(all.leader + 1) % 3].fault = Fault::Slanders(all.leader);
        moves(&mut all, 16_000)
    };
    (0..SEEDS).for_each(|seed| assert_eq!(moved(seed, Flaw::None), 0, "seed {seed}"));
    assert!(moved(0, Flaw::ComparesNothing) > 0 && moved(0, Flaw::CampaignsAlone) > 0);
}

#[test]
fn roles_do_not_flap_between_hosts_that_fall_sick_in_turn() {
    let moved = |flaw| {
        let mut all = cluster(0, flaw);
        let second = |second: usize| {
            (0..3).for_each(|at| {
                all.hosts[at].fault = if second / 3 % 3 == at {
                    Fault::Fsync(50)
                } else {
                    Fault::None
                }
            });
            moves(&mut all, 1000)
        };
        (0..60).map(second).skip(9).sum::<u64>()
    };
    assert_eq!(moved(Flaw::None), 0);
    assert!(moved(Flaw::NoRecovery) > 0);
}

#[test]
fn a_role_that_makes_each_host_sick_moves_ever_more_rarely() {
    let mut all = cluster(0, Flaw::None);
    let mut terms = |seconds: u64| {
        let before = all.world.log.lease().term.0;
        for _ in 0..seconds {
            let sequencer = all.world.sequencer();
            (0..3).for_each(|at| {
                all.hosts[at].fault = if sequencer == Some(node(at)) {
                    Fault::Fsync(50)
                } else {
                    Fault::None
                }
            });
            all.run(1000);
        }
        all.world.log.lease().term.0 - before
    };
    let [early, late] = [terms(200), terms(200)];
    assert!(late <= 3 && early > 2 * late, "{early}, {late}");
}

#[test]
fn a_leader_is_found_whenever_any_host_loses_its_power() {
    for step in 0..90 {
        let mut all = Monitors::new(step, 3, Flaw::None);
        let (sick, off) = (all.leader, step as usize % 3);
        all.hosts[sick].fault = Fault::Frozen;
        all.run(step / 3 * 10);
        all.power_off(off);
        all.hosts[sick].fault = Fault::None;
        all.run(600);
        assert_ne!(all.leader, off, "step {step}");
        all.run(2000);
        all.power_on(off);
        assert_eq!(moves(&mut all, 2000), 0, "step {step}");
    }
}

#[test]
fn earlier_pauses_of_the_nodes_do_not_delay_the_failover_from_a_silent_host() {
    let is_replaced = |seed, flaw| {
        let mut all = Monitors::new(seed, 3, flaw);
        for _ in 0..3 {
            all.world
                .pause(all.world.sequencer().expect("it has settled"), 400 * MS);
            all.run(3000);
        }
        all.power_off(all.world.sequencer().expect("it has settled").0.into());
        all.run(400);
        all.world.sequencer().is_some()
    };
    (0..SEEDS).for_each(|seed| assert!(is_replaced(seed, Flaw::None), "seed {seed}"));
    assert!(!is_replaced(0, Flaw::MissesNobody));
}

#[test]
fn only_a_voter_that_is_too_slow_for_a_failover_is_a_risk() {
    for (fault, is_risk) in [
        (Fault::Fsync(200), false),
        (Fault::Far(80), false),
        (Fault::Fsync(500), true),
    ] {
        let mut all = cluster(0, Flaw::None);
        let slow = (all.leader + 1) % 3;
        all.hosts[slow].fault = fault;
        assert_eq!(moves(&mut all, 8000), 0);
        assert!(
            (0..3).all(|by| all.verdict(by)[slow].risk().is_some() == is_risk),
            "{fault:?}"
        );
    }
}

#[test]
fn a_node_takes_over_and_stays_ready_while_the_store_needs_a_slow_voter() {
    let serves = |seed, flaw| {
        let mut all = Monitors::new(seed, 3, flaw);
        let [lost, slow, sound] = [0, 1, 2].map(|step| (all.leader + step) % 3);
        all.hosts[slow].fault = Fault::Fsync(600);
        all.run(8000);
        all.power_off(lost);
        all.world.log.distances_ns = vec![900 * MS; 3];
        all.run(15_000);
        (0..100).all(|_| {
            moves(&mut all, 100) == 0
                && all
                    .world
                    .replica(node(sound))
                    .is_some_and(|it| it.readiness() == Readiness::Ready)
        })
    };
    (0..SEEDS).for_each(|seed| assert!(serves(seed, Flaw::None), "seed {seed}"));
    assert!(!serves(0, Flaw::NoSlack));
}

#[test]
fn a_node_beside_a_slow_witness_takes_a_lease_whose_last_term_it_has_missed() {
    let mut all = Monitors::new(0, 3, Flaw::None);
    let [lost, witness, sound] = [0, 1, 2].map(|step| (all.leader + step) % 3);
    all.hosts[witness].fault = Fault::Fsync(200);
    all.world.crash(node(witness), true);
    all.run(8000);
    all.power_off(lost);
    all.world.log.distances_ns = vec![400 * MS; 3];
    all.run(300);
    let log = &all.world.log;
    let taken = now_or_never(log.memory.take(log.lease(), node(lost), 99, std::time::Duration::ZERO));
    assert!(matches!(taken, Ok(Some(_))));
    all.run(8000);
    assert_eq!(all.world.sequencer(), Some(node(sound)));
}

/// How far the guest's clock or the log's real time get off, in milliseconds, while hosts lose their power in turn.
fn time_error_ms(seed: u64, flaw: Flaw, wrong_ns: i64) -> u64 {
    let mut all = Monitors::new(seed, 3, flaw);
    let behind =
        |Monitors { world, .. }: &Monitors| (EPOCH + world.now).wrapping_sub(world.certain_until.0).cast_signed();
    let (wrong, before, mut error_ns) = (all.leader, behind(&all), 0);
    all.world.jump_wall(node(wrong), wrong_ns);
    for round in 0..9 {
        // The wrong host also starts while only one other runs, and takes the lease at once.
        let off = (wrong + 1 + round % 2) % 3;
        all.world.drain(node(3 - wrong - off), round % 3 > 0);
        all.power_off(off);
        all.run(1500);
        all.power_off(wrong);
        all.power_on(wrong);
        all.run(1500);
        all.power_on(off);
        all.run(20_000);
        error_ns = error_ns
            .max(behind(&all).abs_diff(before))
            .max(behind(&all).abs_diff(all.world.cluster_state.ahead_ns()));
        let is_named = |by, host: usize| all.verdict(by)[host].ailments.iter().any(|it| it.part() == Part::Clock);
        assert!((0..3).all(|by| (0..3).all(|host| is_named(by, host) == (host == wrong))));
    }
    error_ns / MS
}

#[test]
fn one_wrong_clock_changes_no_time() {
    for (seed, wrong_ns) in (0..).zip([5 * S, 300 * S, -300 * S, -250_000_000 * S]) {
        let error_ms = time_error_ms(seed, Flaw::None, wrong_ns);
        assert!(error_ms < 300, "{wrong_ns} ns: {error_ms} ms");
    }
    assert!(time_error_ms(1, Flaw::OwnClock, 300 * S) > 10_000);
}
