use super::*;
use Standing::{Known, Stranger};
use proptest::prelude::*;

const SECOND_NS: u64 = 1_000_000_000;

fn limits(total: u64, per_source: u64) -> Limits {
    Limits {
        total: Rate::frames(total),
        per_source: SourceRate {
            frames_per_s: per_source,
            bytes_per_s: per_source * 1514,
        },
        ..Limits::default()
    }
}

#[test]
fn one_source_does_not_use_up_the_total() {
    let mut gate = Gate::new(limits(1000, 100));
    let passed = (0..1000).filter(|_| gate.pass((1, 1), Known, 100, 0).is_ok()).count();
    assert_eq!(passed, 10);
    assert_eq!(gate.pass((1, 1), Known, 100, 0), Err(Reason::SourceLimit));
    let others = (0..1000u32)
        .filter(|n| gate.pass((100 + n, 100 + n), Known, 100, 0).is_ok())
        .count();
    assert_eq!(others, 82, "of a burst of 100; a tenth is not for strangers");
    assert_eq!(gate.pass((7, 7), Known, 100, 0), Err(Reason::ShareLimit));
}

#[test]
fn edges_of_one_node_count_together() {
    let (mut one, mut other) = (Gate::new(limits(1000, 100)), Gate::new(limits(1000, 100)));
    other.join(&one);
    let passed = (0..1000).filter(|_| one.pass((1, 1), Known, 100, 0).is_ok()).count();
    assert_eq!(passed, 10);
    assert_eq!(other.pass((1, 1), Known, 100, 0), Err(Reason::SourceLimit));
    // The queue behind both is nearly full: who floods one of them is cut, not who is quiet at the other.
    one.set_queue_left(200);
    assert_eq!(other.pass((2, 2), Known, 100, 0), Ok(()));
}

#[test]
fn a_port_that_fills_cuts_the_greediest_source_first() {
    let mut gate = Gate::new(Limits::default());
    (0..100).for_each(|_| gate.pass((1, 1), Known, 60, 0).unwrap());
    gate.set_port_left(400);
    assert_eq!(gate.pass((1, 1), Known, 60, 0), Err(Reason::NotAdmitted("guest-busy")));
    assert_eq!(gate.pass((2, 2), Known, 60, 0), Ok(()));
    gate.set_port_left(0);
    assert_eq!(gate.pass((3, 3), Known, 60, 0), Err(Reason::NotAdmitted("guest-busy")));
}

#[test]
fn a_clock_that_jumps_gives_no_tokens_twice() {
    let mut gate = Gate::new(limits(10, 1000));
    assert!(gate.pass((1, 1), Known, 60, 5 * SECOND_NS).is_ok());
    assert!(gate.pass((1, 1), Known, 60, 0).is_err());
    assert!(gate.pass((1, 1), Known, 60, 5 * SECOND_NS).is_err());
    assert!(gate.pass((1, 1), Known, 60, u64::MAX).is_ok());
}

proptest! {
    #[test]
    fn never_more_than_rate_and_burst(
        steps in prop::collection::vec((0u64..50_000_000, 1usize..1514), 1..400),
        frames_per_s in 1u64..2000,
    ) {
        let rate = Rate::frames(frames_per_s);
        let mut gate = Gate::new(Limits { total: rate, ..Limits::default() });
        let (mut now_ns, mut frames, mut bytes) = (0, 0, 0);
        for (step_ns, length) in steps {
            now_ns += step_ns;
            if gate.pass((1, 1), Known, length, now_ns).is_ok() {
                frames += 1;
                bytes += length as u64;
            }
        }
        let filled = |per_s: u64| (u128::from(per_s) * u128::from(now_ns) / NS_PER_S) as u64;
        let allowed = |per_s: u64, burst: u64| burst + filled(per_s) + 1;
        prop_assert!(frames >= 1);
        prop_assert!(frames <= allowed(rate.frames_per_s, rate.burst_frames));
        prop_assert!(bytes <= allowed(rate.bytes_per_s, rate.burst_bytes));
    }
}

/// Frames of each source that pass in a second, of so many a second that it sends of so many bytes each.
fn passed<const N: usize>(gate: &mut Gate, sources: [(u64, usize); N]) -> [u64; N] {
    let mut passed = [0; N];
    for us in 0..2_000_000 {
        for (source, (frames_per_s, bytes)) in sources.into_iter().enumerate() {
            let is_due = us * frames_per_s / 1_000_000 != (us + 1) * frames_per_s / 1_000_000;
            let passes = is_due && gate.pass((source, source), Known, bytes, us * 1000).is_ok();
            passed[source] += u64::from(passes && us >= 1_000_000);
        }
    }
    passed
}

#[test]
fn who_sends_most_is_cut_first() {
    let mut gate = Gate::new(limits(20_000, 20_000));
    let [flood, heavy, light] = passed(&mut gate, [(200_000, 100), (5_000, 1500), (100, 100)]);
    assert_eq!((heavy, light), (5_000, 100));
    assert!((14_800..=15_000).contains(&flood), "{flood} of what is left");
    let mut gate = Gate::new(limits(20_000, 20_000));
    let [one, two, three] = passed(&mut gate, [(200_000, 100), (50_000, 100), (12_000, 100)]);
    let fair = 6_300..=7_000;
    assert!(
        [one, two, three].iter().all(|count| fair.contains(count)),
        "{one} {two} {three}"
    );
}

#[test]
fn a_source_alone_may_have_everything_but_what_its_limit_says() {
    let mut gate = Gate::new(limits(20_000, 30_000));
    assert!(passed(&mut gate, [(100_000, 100)])[0] >= 19_990);
    let mut gate = Gate::new(limits(20_000, 10_000));
    let [alone] = passed(&mut gate, [(100_000, 100)]);
    assert!((9_900..=10_200).contains(&alone), "{alone}");
    let [by_bytes] = passed(&mut Gate::new(limits(20_000, 1_000)), [(2_000, 1514)]);
    assert!((980..=1_020).contains(&by_bytes), "{by_bytes}");
}

#[test]
fn a_queue_that_fills_is_kept_for_others_than_the_greediest() {
    let mut gate = Gate::new(limits(100_000, 100_000));
    (0..1000).for_each(|_| gate.pass((1, 1), Known, 100, 0).expect("room"));
    gate.pass((2, 2), Known, 100, 0).expect("room");
    gate.set_queue_left(400);
    assert_eq!(gate.pass((1, 1), Known, 100, 0), Err(Reason::ShareLimit));
    assert_eq!(gate.pass((2, 2), Known, 100, 0), Ok(()));
    gate.set_queue_left(600);
    assert_eq!(gate.pass((1, 1), Known, 100, 0), Ok(()));
}

/// Frames of a client that pass in a second beside a flood of 60 bytes from addresses that come once, both at random times; the
/// limits are a node's defaults.
fn passed_beside_invented(client_per_s: u64, flood_per_s: u64) -> u64 {
    let mut gate = Gate::new(limits(25_000, 20_000));
    let (mut random, mut invented, mut passed) = (0x9e37_79b9_7f4a_7c15u64, 1_000u64, 0);
    let mut chance = |per_s: u64| {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        random % 1_000_000 < per_s
    };
    for us in 0..3_000_000 {
        if chance(client_per_s) {
            let passes = gate.pass((1u64, 1u64), Known, 100, us * 1000).is_ok();
            passed += u64::from(passes && us >= 2_000_000);
        }
        if chance(flood_per_s) {
            invented += 1;
            let _ = gate.pass((invented, invented), Known, 60, us * 1000);
        }
    }
    passed
}

/// Somebody floods with questions from invented addresses, to which nobody would answer.
#[test]
fn a_flood_of_unknown_sources_takes_nothing_from_known_clients() {
    let mut gate = Gate::new(limits(25_000, 20_000));
    let (mut known, mut unknown_sources) = (0, 0);
    for us in 0..2_000_000_u64 {
        if us % 10 == 0 {
            unknown_sources += u64::from(gate.pass((us, us), Stranger, 60, us * 1000).is_ok());
        }
        if us % 100 == 0 {
            known += u64::from(gate.pass((1, 1), Known, 100, us * 1000).is_ok());
        }
    }
    assert_eq!(known, 20_000, "10,000 a second");
    assert!(
        (29_000..=33_000).contains(&unknown_sources),
        "{unknown_sources} of what is left"
    );
    gate.set_queue_left(200);
    assert_eq!(
        gate.pass((2, 2), Stranger, 60, 3 * SECOND_NS),
        Err(Reason::StrangerLimit)
    );
    assert_eq!(gate.pass((2, 2), Known, 60, 3 * SECOND_NS), Ok(()));
}

#[test]
fn known_clients_do_not_shut_out_unknown_sources() {
    let mut gate = Gate::new(limits(25_000, 20_000));
    let mut unknown_sources = 0;
    for us in 0..2_000_000_u64 {
        if us % 33 == 0 {
            let _ = gate.pass((us / 33 % 2, us / 33 % 2), Known, 60, us * 1000);
        }
        if us % 10_000 == 0 {
            unknown_sources += u64::from(gate.pass((us, us), Stranger, 60, us * 1000).is_ok());
        }
    }
    assert_eq!(unknown_sources, 200);
}

#[test]
fn a_flood_from_invented_addresses_takes_from_nobody_more_than_chance_would() {
    let mut worse = Vec::new();
    for client_per_s in [100, 500, 2_000, 4_000] {
        for flood_per_s in [20_000, 26_000, 50_000, 100_000] {
            let passed = passed_beside_invented(client_per_s, flood_per_s);
            let by_chance = client_per_s * 25_000 / (flood_per_s + client_per_s).max(25_000);
            println!("{passed} of {client_per_s} beside {flood_per_s}, by chance {by_chance}");
            if passed * 10 < by_chance * 6 {
                worse.push((client_per_s, flood_per_s, passed));
            }
        }
    }
    assert!(worse.is_empty(), "client, flood, passed: {worse:?}");
}

/// Two flooding sources, and a quiet one in their network.
#[test]
fn neighbours_of_who_floods_are_served() {
    let mut gate = Gate::new(limits(20_000, 20_000));
    let mut quiet = 0;
    for us in 0..2_000_000_u64 {
        if us % 10 == 0 {
            let _ = gate.pass((us / 10 % 2, "near"), Known, 100, us * 1000);
        }
        if us % 25_000 == 0 {
            quiet += u64::from(gate.pass((1_000, "near"), Known, 100, us * 1000).is_ok());
        }
    }
    assert_eq!(quiet, 80);
}

/// A flood from all addresses of one network, each of which sends little, leaves room to a client elsewhere.
#[test]
fn a_network_that_floods_leaves_a_quarter_to_others() {
    let mut gate = Gate::new(limits(20_000, 20_000));
    let (mut flood, mut elsewhere) = (0, 0);
    for us in 0..2_000_000_u64 {
        if us % 10 == 0 {
            flood += u64::from(gate.pass((us / 10 % 256, "near"), Known, 100, us * 1000).is_ok());
        }
        if us % 250 == 0 {
            elsewhere += u64::from(gate.pass((1_000, "far"), Known, 100, us * 1000).is_ok());
        }
    }
    assert_eq!(elsewhere, 8_000, "4,000 a second beside {flood}");
    assert!(flood >= 30_000, "{flood}");
}

/// Neighbours of a single flooding source go on.
#[test]
fn neighbours_of_a_flood_are_served() {
    let mut gate = Gate::new(limits(20_000, 20_000));
    let mut neighbour = 0;
    for us in 0..2_000_000_u64 {
        if us % 5 == 0 {
            let _ = gate.pass((1, "near"), Known, 100, us * 1000);
        }
        if us % 1_000 == 0 {
            neighbour += u64::from(gate.pass((2, "near"), Known, 100, us * 1000).is_ok());
        }
    }
    assert_eq!(neighbour, 2_000);
}
