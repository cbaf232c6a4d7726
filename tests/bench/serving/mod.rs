//! What a client gets from real servers: on the default installation, and on the [`Side`]s that it is compared with.

mod sides;

use std::time::Duration;

use crate::native::geometric_mean;
use crate::spent::Spent;
use crate::{Figures, apart};
use sides::{Guests, Running, Side};

const GROUP: &str = "default_serving";
const ROUNDS: usize = 3;
const CONNECTIONS: u32 = 32;
/// The guest translates its code and fills its caches first.
const SETTLE: Duration = Duration::from_secs(3);
const TIME: Duration = Duration::from_secs(10);

/// A load of `clients.py`, its server in `tests/guests/debian/serving`, and the server's port.
type Load = (&'static str, &'static str, u16);

const LOADS: [Load; 2] = [("pgbench", "postgresql", 5432), ("nginx", "nginx", 443)];

/// What a client has seen.
struct Served {
    requests: f64,
    per_s: f64,
    p99_ms: f64,
}

/// A database and a web server on the host, on three nodes and on one, all in the same rounds.
pub fn measure(figures: &mut Figures) {
    let guests = Guests::build();
    figures.medians(GROUP, ROUNDS, |round| {
        for side in [Side::Host, Side::Installed, Side::OneNode] {
            apart(|| {
                let mut running = guests.start(side);
                for load in LOADS {
                    serve(round, side, &mut running, load);
                }
                running.finish();
            });
        }
        for (name, side) in [("over_host", Side::Installed), ("one_node_over_host", Side::OneNode)] {
            let ratios = LOADS.map(|(load, ..)| {
                let [own, host] = [side, Side::Host].map(|it| round.get(&key(load, it, "per_s")).unwrap());
                round.add(&format!("{GROUP}_{load}_{name}"), own / host);
                own / host
            });
            round.add(&format!("{GROUP}_{name}"), geometric_mean(ratios.into_iter()));
            round.add(
                &format!("{GROUP}_{name}_min"),
                ratios.into_iter().fold(f64::MAX, f64::min),
            );
        }
    });
}

fn key(load: &str, side: Side, figure: &str) -> String {
    format!("{GROUP}_{load}_{}_{CONNECTIONS}_{figure}", side.name())
}

fn serve(round: &mut Figures, side: Side, running: &mut Running, (load, server, port): Load) {
    running.start_server(server, port);
    let (settled, _) = running.client(load, SETTLE, 0.0);
    let (served, spent) = running.client(load, TIME, settled.per_s);
    let Spent {
        all_s,
        executor_s,
        member_s,
        etcd_s,
        ..
    } = spent;
    let mut add = |figure: &str, value: f64| round.add(&key(load, side, figure), value);
    add("per_s", served.per_s);
    add("p99_ms", served.p99_ms);
    add("cpu_us", all_s * 1e6 / served.requests);
    if side != Side::Host {
        let node_s = all_s - executor_s - member_s - etcd_s;
        for (part, seconds) in [
            ("guest", executor_s),
            ("node", node_s),
            ("member", member_s),
            ("etcd", etcd_s),
        ] {
            add(&format!("{part}_us"), seconds * 1e6 / served.requests);
        }
    }
    running.stop_server();
}
