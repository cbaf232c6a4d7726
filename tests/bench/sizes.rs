//! A guest that writes gigabytes, with the default checkpoints: the node's memory, how soon a checkpoint has it all, and a restart.

use std::time::{Duration, Instant};

use harness::lab::{GuestKind, Lab, Setup, StoreKind};
use harness::traffic::Guest;
use quorate::demo::client::connect;

use crate::{Figures, apart};

/// GiB, unless `QUORATE_BENCH_GB` names another large size.
const SMALL: u64 = 1;
const LARGE: u64 = 10;
const RESTARTS: usize = 3;
/// For one checkpoint.
const TIMEOUT: Duration = Duration::from_secs(600);
/// Each block differs from all others, and none can be compressed.
const WRITE: &str = "import os, sys
disk, block = os.open('/dev/vdb', os.O_WRONLY), bytearray(os.urandom(1 << 20))
for n in range(int(sys.argv[1])):
    for at in range(0, 1 << 20, 4096): block[at:at + 8] = (n << 20 | at).to_bytes(8, 'big')
    os.write(disk, block)
os.fsync(disk)";

struct Measured {
    peak_mb: f64,
    /// From the first write until a checkpoint with the last one is confirmed.
    confirmed_s: f64,
    restart_s: f64,
}

pub fn measure(figures: &mut Figures) {
    let large = std::env::var("QUORATE_BENCH_GB").map_or(LARGE, |text| text.parse().expect("a number"));
    let [small_one, large_one] = [SMALL, large].map(|gb| {
        let measured = apart(|| write(gb));
        figures.add(&format!("written_{gb}gb_peak_mb"), measured.peak_mb);
        figures.add(&format!("written_{gb}gb_confirmed_s"), measured.confirmed_s);
        figures.add(&format!("written_{gb}gb_restart_s"), measured.restart_s);
        measured
    });
    let per_byte = large_one.confirmed_s / large as f64 / (small_one.confirmed_s / SMALL as f64);
    figures.add("written_confirmed_per_byte_ratio", per_byte);
    let ratio = large_one.restart_s / small_one.restart_s;
    figures.add("written_restart_ratio", ratio);
}

/// One node: three would share the two processors and the disk that the database needs.
fn write(gb: u64) -> Measured {
    let image = tempfile::NamedTempFile::new().unwrap();
    image.as_file().set_len((gb + 1) << 30).unwrap();
    let setup = Setup {
        guest: GuestKind::DebianWith(Box::leak(image.path().into())),
        nodes: 1,
        direct: true,
        ..Setup::on(StoreKind::Postgres)
    };
    let mut lab = Lab::start(&setup).expect("the benchmarks need root and PostgreSQL");
    lab.wait("sshd", || connect(lab.guest(22)).is_ok());
    let (shell, begun) = (Guest::log_in(), Instant::now());
    shell.run(&format!("python3 -c \"{WRITE}\" {}", gb << 10));
    let written = lab.cluster.status(0).unwrap().applied;
    let kept = |lab: &Lab| lab.cluster.status(0)?.checkpoints?.copy;
    lab.cluster
        .wait_for("a checkpoint", TIMEOUT, || kept(&lab) >= Some(written))
        .unwrap();
    let (confirmed_s, mut peak_mb) = (begun.elapsed().as_secs_f64(), peak_mb_of(&lab));
    let mut restarts_s = [0.0; RESTARTS].map(|_| {
        lab.cluster.kill(0);
        let begun = Instant::now();
        lab.cluster.start_node(0).unwrap();
        lab.cluster.wait_ready(TIMEOUT).unwrap();
        peak_mb = peak_mb.max(peak_mb_of(&lab));
        begun.elapsed().as_secs_f64()
    });
    restarts_s.sort_by(f64::total_cmp);
    Measured {
        peak_mb,
        confirmed_s,
        restart_s: restarts_s[RESTARTS / 2],
    }
}

fn peak_mb_of(lab: &Lab) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", lab.cluster.pid(0).unwrap())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.split_whitespace().next().unwrap().parse::<f64>().unwrap() / 1024.0
}
