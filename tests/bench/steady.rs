//! How evenly a guest of real size answers a telephone call while nothing fails. One node has the cores for itself.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::lab::busy::{BusyGuest, Call, INSTALL, rest};
use harness::lab::guests::{built, in_default_guest};
use harness::lab::{Lab, Setup, StoreKind};
use quorate_demo::cluster::Spec;
use quorate_demo::debian::Debian;
use quorate_demo::topology::inside;
use quorate_guest::files::images::GuestFiles;
use quorate_guest::files::solo::Solo;
use quorate_guest::settings::Cluster;
use quorate_protocol::log::AgreedTime;

use crate::default_installation::{Booted, finish};
use crate::shell::Shell;
use crate::sizes::{both, write_command};
use crate::turns::{Turn, in_turns, median_ratio};
use crate::{Figures, apart, latest, median};

const ROUNDS: usize = 3;
pub const RAM_MB: u64 = 4096;
pub const KEY_VALUE: &str = "load store 3072 10000";
const SCATTER: &str = "load scatter 1024";
const CALL: Duration = Duration::from_secs(20);
/// Clients set half a million keys of 1 KB at random, as fast as they can.
const REDIS: [&str; 2] = [
    "mkdir /r && mount /dev/vdc /r && mount --rbind /dev /r/dev && ln -s redis-check-rdb /r/usr/bin/redis-server && \
     chroot /r redis-server --daemonize yes --save '' && until chroot /r redis-cli ping; do sleep 0.2; done && \
     chroot /r redis-benchmark -q -t set -P 50 -d 1000 -r 500000 -n 500000",
    "timeout 20 chroot /r redis-benchmark -q -t set -d 1000 -r 500000 -l; [ $? = 124 ]",
];
const PGBENCH: [&str; 2] = [
    "mkdir -p /usr/share/zoneinfo && mount /dev/vdd /mnt && /mnt/pgbench --initialize --scale 5 && sync",
    "/mnt/pgbench --client 4 --time 20",
];

pub fn start(guest: &BusyGuest, nodes: usize) -> Lab {
    guest.start(nodes, None).expect("the benchmarks need root and etcd")
}

fn fill(lab: &Lab, load: &str) -> Call {
    lab.call(|| {
        in_default_guest(load);
        lab.wait_for_checkpoint();
    })
}

pub fn measure(figures: &mut Figures) {
    let disks = ["variety", "servers"].map(|name| built(&format!("tests/guests/debian/{name}")).join("disk.img"));
    let guest = BusyGuest::new(RAM_MB, &disks);
    figures.medians("steady", ROUNDS, |round| {
        let lab = start(&guest, 1);
        in_default_guest("load compute; sleep 3");
        let mut calls = vec![("computing", lab.call(|| sleep(CALL)))];
        rest();
        calls.push(("filling", fill(&lab, KEY_VALUE)));
        calls.push(("key_value", lab.call(|| sleep(CALL))));
        calls.push((
            "snapshot",
            lab.call(|| {
                lab.prints(0, &["snapshot", "create", "one"]);
                lab.wait_for_checkpoint();
            }),
        ));
        calls.push((
            "deletion",
            lab.call(|| {
                lab.prints(0, &["snapshot", "delete", "one"]);
                sleep(CALL / 4);
            }),
        ));
        rest();
        for (name, [prepare, work]) in [("redis", REDIS), ("pgbench", PGBENCH)] {
            in_default_guest(prepare);
            calls.push((name, lab.call(|| drop(in_default_guest(work)))));
        }
        for (name, call) in &calls {
            round.add(&format!("steady_{name}_p99_ms"), call.p99_ms);
            round.add(&format!("steady_{name}_p99_ratio"), call.p99_ms / calls[0].1.p99_ms);
            round.add(&format!("steady_{name}_longest_ms"), call.longest_ms);
        }
        round.add("steady_lost", calls.iter().map(|it| it.1.lost as f64).sum());
        round.add("steady_withdrawals", lab.withdrawals() as f64);
    });
}

pub fn measure_large(figures: &mut Figures) {
    let guest = BusyGuest::new(17 << 10, &[]);
    figures.medians("steady_large", ROUNDS, |round| {
        let [small, large] =
            [1638, 16384].map(|mib| apart(|| fill(&start(&guest, 1), &format!("load store {mib} 10000"))));
        round.add("steady_small_longest_ms", small.longest_ms);
        round.add("steady_large_longest_ms", large.longest_ms);
        round.add("steady_large_longest_ratio", large.longest_ms / small.longest_ms);
        round.add("steady_large_p99_ratio", large.p99_ms / small.p99_ms);
        round.add("steady_large_lost", large.lost as f64);
    });
}

/// Two nodes share the cores and the disk, so both are slow. One round, because it takes long and counts events.
pub fn measure_disk(figures: &mut Figures) {
    let mib = both()[1] << 10;
    let booted = Booted::new(mib);
    let lab = crate::default_installation::start(&Setup {
        nodes: 2,
        ..booted.setup(StoreKind::BuiltIn)
    });
    let before = lab.withdrawals();
    in_default_guest(&write_command(mib));
    lab.wait_for_checkpoint();
    figures.add("steady_disk_gb", (mib >> 10) as f64);
    figures.add("steady_disk_withdrawals", (lab.withdrawals() - before) as f64);
    lab.assert_digests_equal();
}

pub fn measure_scatter(figures: &mut Figures) {
    let guest = BusyGuest::new(RAM_MB, &[]);
    let on_a_node = |program: Option<PathBuf>, turn: &Turn| {
        let lab = guest.start(1, program).expect("the benchmarks need root and etcd");
        in_default_guest(&format!(
            "busybox nc -ll -p 9 -e {SCATTER} >/dev/null 2>&1 </dev/null & sleep 1"
        ));
        let seconds = rounds_in_turn(turn, || {
            let stream = inside("client", || TcpStream::connect(lab.guest(9)).unwrap());
            let times = Vec::from_iter(BufReader::new(stream).lines().map(|_| Instant::now()));
            times[1] - times[0]
        });
        finish(&lab);
        seconds
    };
    let [own, released, by_itself] = in_turns([
        &|turn| on_a_node(None, turn),
        &|turn| on_a_node(Some(latest::program()), turn),
        &|turn| {
            let mut shell = alone(&guest);
            rounds_in_turn(turn, || shell.time_between(SCATTER, ["filled", "changed"]))
        },
    ]);
    println!(
        "  seconds of this build, the latest release and the machine alone: {own:.1?}, {released:.1?}, {by_itself:.1?}"
    );
    for (key, other) in [("scatter_s_over_release", released), ("scatter_over_alone", by_itself)] {
        figures.add(key, median_ratio(&own, &other));
    }
    figures.add("scatter_s", median(own));
    figures.add("rounds_scatter", ROUNDS as f64);
}

/// The seconds of each round.
fn rounds_in_turn(turn: &Turn, mut round: impl FnMut() -> Duration) -> Vec<f64> {
    let one = |_| {
        turn.pass();
        round().as_secs_f64()
    };
    (0..ROUNDS).map(one).collect()
}

/// The same machine without a log, digests or checkpoints.
fn alone(guest: &BusyGuest) -> Shell {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        Spec::settings_of_one(guest.settings, &Debian::network_settings()),
    )
    .unwrap();
    let cluster = Cluster::load(file.path()).unwrap();
    let mut machine = Solo::new(
        &cluster,
        &GuestFiles::open(&cluster).unwrap(),
        AgreedTime(quorate_host::clock::wall_ns()),
    )
    .unwrap();
    machine.use_latest_revision();
    let mut shell = Shell::log_in(machine);
    shell.run(INSTALL);
    shell
}
