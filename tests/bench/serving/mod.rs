//! What a client gets from real servers: on the default installation, and on the [`Side`]s that it is compared with.

pub mod requests;
mod router;
mod sides;

use std::time::Duration;

use crate::spent::Spent;
use crate::turns::{Turn, in_turns};
use crate::{Figures, apart};
use sides::{Guests, Running, Side};

const ROUNDS: usize = 3;
const MANY: u32 = 32;
/// With one connection, and with many: how long the guest translates its code and fills its caches, and how long it is then measured.
/// Release 0.3.0 makes a checkpoint every ten seconds.
const TIMES_S: [[u64; 2]; 2] = [[1, 3], [3, 10]];

#[derive(Clone, Copy)]
enum Work {
    /// A server of `tests/guests/debian/serving`, and its port. The load has its name from `clients.py`.
    Server(&'static str, u16),
    /// The kernel routes IP packets of so many bytes.
    Router(usize),
}

type Load = (&'static str, Work);

const LOADS: [Load; 7] = [
    ("pgbench", Work::Server("postgresql", 5432)),
    ("redis", Work::Server("redis", 6379)),
    ("nginx", Work::Server("nginx", 443)),
    ("samba_in", Work::Server("samba", 445)),
    ("samba_out", Work::Server("samba", 445)),
    ("route_small", Work::Router(64)),
    ("route_large", Work::Router(1500)),
];
/// Never profile these, and never judge a change by them: they show whether the gains of the others carry over.
const HELD_OUT: [Load; 2] = [
    ("mariadb", Work::Server("mariadb", 3306)),
    ("bind", Work::Server("bind", 53)),
];
/// Nor these, which have a process for each client.
const FORKING: [Load; 2] = [
    ("apache", Work::Server("apache", 80)),
    ("postfix", Work::Server("postfix", 2525)),
];

/// What a client has seen.
struct Served {
    requests: f64,
    per_s: f64,
    p99_ms: f64,
}

/// The name of a ratio, the figure, and the two sides.
type Ratio = (&'static str, &'static str, [Side; 2]);

const OVER_HOST: Ratio = ("over_host", "per_s", [Side::Installed, Side::Host]);
const ONE_OVER_HOST: Ratio = ("one_node_over_host", "per_s", [Side::OneNode, Side::Host]);
const OVER_QEMU: Ratio = ("over_qemu", "per_s", [Side::OneNode, Side::Qemu]);
const OVER_RELEASE: Ratio = ("cpu_over_release", "cpu_us", [Side::Installed, Side::Release]);
const OVER_LATEST: Ratio = ("over_release", "per_s", [Side::OneNode, Side::Latest]);
const GUEST_OVER_LATEST: Ratio = ("guest_over_release", "guest_us", [Side::OneNode, Side::Latest]);
const HOST_OVER_LATEST: Ratio = ("cpu_over_release", "cpu_us", [Side::OneNode, Side::Latest]);
const SECOND_VCPU: Ratio = ("speedup", "per_s", [Side::TwoVcpus, Side::OneNode]);

/// The users' figures: a database and a web server on the host, on three nodes and on one, all in the same rounds.
pub fn measure_default(figures: &mut Figures) {
    let loads = Vec::from_iter(LOADS.into_iter().filter(|it| ["pgbench", "nginx"].contains(&it.0)));
    compare(figures, "default_serving", &loads, &[MANY], &[OVER_HOST, ONE_OVER_HOST]);
}

pub fn measure(figures: &mut Figures) {
    compare(figures, "serving", &LOADS, &[MANY, 1], &[OVER_HOST, OVER_RELEASE]);
}

/// One node, which has the host's cores for itself.
pub fn measure_single(figures: &mut Figures) {
    compare(figures, "serving_single", &LOADS, &[MANY, 1], &[OVER_QEMU]);
}

pub fn measure_vcpus(figures: &mut Figures) {
    compare(figures, "serving_vcpus", &LOADS, &[MANY], &[SECOND_VCPU]);
}

pub fn measure_beside_latest(figures: &mut Figures) {
    compare(
        figures,
        "serving_latest",
        &LOADS,
        &[MANY],
        &[OVER_LATEST, GUEST_OVER_LATEST, HOST_OVER_LATEST],
    );
}

pub fn measure_forking(figures: &mut Figures) {
    compare(figures, "serving_forking", &FORKING, &[MANY], &[OVER_LATEST]);
}

pub fn measure_held_out(figures: &mut Figures) {
    compare(
        figures,
        "serving_held_out",
        &HELD_OUT,
        &[MANY],
        &[OVER_QEMU, OVER_RELEASE],
    );
}

fn compare(figures: &mut Figures, group: &str, loads: &[Load], connections: &[u32], ratios: &[Ratio]) {
    // A part of a group is for profiling, and gives no figures.
    let only = std::env::var("QUORATE_BENCH_ONLY").unwrap_or_default();
    let is_wanted = |name: &str| only.is_empty() || only.split(',').any(|it| it == name);
    let mut sides = Vec::from_iter(ratios.iter().flat_map(|it| it.2).filter(|it| is_wanted(it.name())));
    sides.sort_unstable();
    sides.dedup();
    let loads = Vec::from_iter(loads.iter().copied().filter(|it| is_wanted(it.0)));
    assert!(
        !sides.is_empty() && !loads.is_empty(),
        "QUORATE_BENCH_ONLY must name a side and a load of {group}"
    );
    let guests = Guests::new(&sides);
    let is_bridged = |load: &Load| matches!(load.1, Work::Router(_));
    let on_side = |side: Side, loads: &[Load], round: &mut Figures, turn: Option<&Turn>| {
        let connections = if side == Side::Release { &[MANY] } else { connections };
        let mut running = guests.start(side, is_bridged(&loads[0]));
        for load in loads {
            let prefix = format!("{group}_{}_{}", load.0, side.name());
            serve(round, &prefix, (&mut running, turn), *load, connections);
        }
        running.finish();
    };
    let measure = |round: &mut Figures| {
        for loads in loads.chunk_by(|one, other| is_bridged(one) == is_bridged(other)) {
            // These sides differ by less than the host's speed changes within a minute, and the worst load is guarded.
            if let [one, two @ Side::TwoVcpus] = sides[..] {
                let of = |side: Side, turn: &Turn| {
                    let mut measured = Figures::default();
                    on_side(side, loads, &mut measured, Some(turn));
                    measured
                };
                let both = in_turns([&|turn| of(one, turn), &|turn| of(two, turn)]);
                for (key, value) in both.iter().flat_map(Figures::all) {
                    round.add(key, *value);
                }
            } else {
                for side in &sides {
                    apart(|| on_side(*side, loads, round, None));
                }
            }
        }
    };
    if !only.is_empty() {
        return measure(&mut Figures::default());
    }
    figures.medians(group, ROUNDS, |round| {
        measure(round);
        for (name, figure, sides) in ratios {
            let ratios = Vec::from_iter(loads.iter().map(|(load, _)| {
                let [own, other] = sides.map(|it| {
                    round
                        .get(&format!("{group}_{load}_{}_{MANY}_{figure}", it.name()))
                        .unwrap()
                });
                round.add(&format!("{group}_{load}_{name}"), own / other);
                own / other
            }));
            round.add(
                &format!("{group}_{name}"),
                ratios.iter().product::<f64>().powf(1.0 / ratios.len() as f64),
            );
            round.add(
                &format!("{group}_{name}_min"),
                ratios.into_iter().fold(f64::MAX, f64::min),
            );
        }
    });
}

fn serve(
    round: &mut Figures,
    prefix: &str,
    (running, turn): (&mut Running, Option<&Turn>),
    (name, work): Load,
    connections: &[u32],
) {
    match work {
        Work::Server(server, port) => running.start_server(server, port),
        Work::Router(_) => router::connect(running),
    }
    let ask = |count: u32, time: Duration, expected_per_s: f64| match work {
        Work::Server(..) => running.client(name, count, time, expected_per_s),
        Work::Router(bytes) => {
            let before = running.spent();
            (router::send(bytes, count, time), running.spent() - before)
        }
    };
    for &count in connections {
        let [settle, time] = TIMES_S[usize::from(count == MANY)].map(Duration::from_secs);
        let (settled, _) = ask(count, settle, 0.0);
        turn.inspect(|it| it.pass());
        println!("  {prefix}_{count} begins");
        let (served, spent) = ask(count, time, settled.per_s);
        turn.inspect(|it| it.pass());
        let Spent {
            all_s,
            executor_s,
            member_s,
            etcd_s,
            ..
        } = spent;
        let mut add = |key: &str, value: f64| round.add(&format!("{prefix}_{count}_{key}"), value);
        add("per_s", served.per_s);
        add("p99_ms", served.p99_ms);
        let node_s = all_s - executor_s - member_s - etcd_s;
        let parts = [
            ("guest", executor_s),
            ("node", node_s),
            ("member", member_s),
            ("etcd", etcd_s),
        ];
        // The host routes in the time of the sender.
        let all = (all_s > 0.0).then_some(("cpu", all_s));
        for (part, seconds) in all.into_iter().chain(parts.into_iter().filter(|_| executor_s > 0.0)) {
            add(&format!("{part}_us"), seconds * 1e6 / served.requests);
        }
    }
    running.stop_server();
}
