//! A guest that writes gigabytes, with the default checkpoints: the node's memory, how soon a checkpoint has it all, and a restart.

use std::time::{Duration, Instant};

use harness::lab::{GuestKind, Lab, Setup, StoreKind};
use harness::traffic::Guest;
use quorate_demo::client::connect;

use crate::{Figures, apart, median};

/// GiB, unless `QUORATE_BENCH_GB` names another large size.
const SMALL: u64 = 1;
const LARGE: u64 = 10;
const RESTARTS: usize = 3;
/// For one checkpoint.
const TIMEOUT: Duration = Duration::from_secs(600);
/// Each block differs from all others, and none can be compressed.
const WRITE: &str = "import os, sys
disk, block = os.open('/dev/vdb', os.O_WRONLY), bytearray(os.urandom(1 << 20))
end, first = map(int, (sys.argv + [0])[1:3])
os.lseek(disk, first << 20, 0)
for n in range(first, end):
    for at in range(0, 1 << 20, 4096): block[at:at + 8] = (n << 20 | at).to_bytes(8, 'big')
    os.write(disk, block)
os.fsync(disk)";

struct Measured {
    peak_mb: f64,
    /// From the first write until a checkpoint with the last one is confirmed.
    confirmed_s: f64,
    restart_s: f64,
}

/// A guest whose writes are all in a checkpoint.
pub struct Written {
    pub lab: Lab,
    confirmed_s: f64,
    _image: tempfile::NamedTempFile,
}

/// The small size and the large one.
pub fn both() -> [u64; 2] {
    let large = std::env::var("QUORATE_BENCH_GB").map_or(LARGE, |text| text.parse().expect("a number"));
    [SMALL, large]
}

pub fn measure(figures: &mut Figures) {
    let [_, large] = both();
    let [small_one, large_one] = both().map(|gb| {
        let measured = apart(|| restart(&mut write(gb)));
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

/// Lets Debian write so many MiB to its second disk. A further argument makes it leave out so many at the beginning.
pub fn write_command(mib: u64) -> String {
    format!("python3 -c \"{WRITE}\" {mib}")
}

/// One node: three would share the two processors and the disk that the database needs.
pub fn write(gb: u64) -> Written {
    let image = tempfile::NamedTempFile::new().unwrap();
    image.as_file().set_len((gb + 1) << 30).unwrap();
    let setup = Setup {
        guest: GuestKind::DebianWith(Box::leak(image.path().into())),
        nodes: 1,
        direct: true,
        ..Setup::on(StoreKind::Postgres)
    };
    let lab = Lab::start(&setup).expect("the benchmarks need root and PostgreSQL");
    lab.wait("sshd", || connect(lab.guest(22)).is_ok());
    let (shell, begun) = (Guest::log_in(), Instant::now());
    shell.run(&write_command(gb << 10));
    let written = lab.cluster.status(0).unwrap().applied;
    lab.wish_checkpoint();
    let kept = |lab: &Lab| lab.cluster.status(0)?.checkpoints?.copy;
    lab.cluster
        .wait_for("a checkpoint", TIMEOUT, || kept(&lab) >= Some(written))
        .unwrap();
    Written {
        lab,
        confirmed_s: begun.elapsed().as_secs_f64(),
        _image: image,
    }
}

fn restart(Written { lab, confirmed_s, .. }: &mut Written) -> Measured {
    let node_mb = |lab: &Lab| {
        let processes = harness::executor::with(lab.cluster.pid(0).unwrap());
        processes.into_iter().map(|pid| peak_mb_of(pid).unwrap()).sum::<f64>()
    };
    let mut peak_mb = node_mb(lab);
    let restarts_s = [0.0; RESTARTS].map(|_| {
        lab.cluster.kill(0);
        let begun = Instant::now();
        lab.cluster.start_node(0).unwrap();
        lab.cluster.wait_ready(TIMEOUT).unwrap();
        peak_mb = peak_mb.max(node_mb(lab));
        begun.elapsed().as_secs_f64()
    });
    Measured {
        peak_mb,
        confirmed_s: *confirmed_s,
        restart_s: median(restarts_s.into()),
    }
}

/// `None`: the process has ended.
pub fn peak_mb_of(pid: u32) -> Option<f64> {
    let bytes = quorate_host::child::memory_bytes(format!("/proc/{pid}/status").as_ref(), &["VmHWM"])?;
    Some(bytes as f64 / f64::from(1 << 20))
}
