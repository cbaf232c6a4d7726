//! What a byte costs the hosts of the default installation: writes, space, memory and processor time.

use std::sync::Barrier;
use std::time::{Duration, Instant};

use harness::lab::guests::in_default_guest;
use harness::lab::{Lab, Setup, StoreKind};
use harness::shell::sh;
use quorate_demo::client::{Conversation, Pace};
use quorate_demo::topology::switch::FLOATING;

use crate::default_installation::{Booted, finish, start, start_echo};
use crate::sizes::{both, write_command};
use crate::spent::{Spent, kept_bytes, peak_mb};
use crate::throughput::{BYTES, CUBIC, SINKS, at, listen, push};
use crate::{Figures, apart};

const ROUNDS: usize = 3;
const RECEIVED_BYTES: usize = 4 * BYTES;
const WRITTEN_MIB: u64 = 1024;
const MESSAGE_BYTES: usize = 64;
const ECHOES: u64 = 1000;
/// The guest's memory and the default of `keep_mb`.
const RAM_MB: f64 = 512.0;
const KEEP_MB: f64 = 10_000.0;

/// The table in docs/reference/sizing.md: MB of disk space and of memory, for a guest that has written so many MB.
fn sizing(written_mb: f64) -> [f64; 2] {
    [
        written_mb + 3.0 * RAM_MB + 1000.0 + KEEP_MB + 3000.0,
        1.125 * RAM_MB + 600.0 + 35.0 * written_mb / 1000.0 + 700.0,
    ]
}

pub fn measure(figures: &mut Figures) {
    let booted = Booted::new(WRITTEN_MIB);
    figures.medians("bytes", ROUNDS, |round| {
        let replicated = apart(|| replicated(&booted, round));
        let alone = three_alone(&booted);
        for (at, way) in ["received", "written"].into_iter().enumerate() {
            round.add(&format!("bytes_{way}_mb_s"), replicated[at]);
            round.add(&format!("bytes_{way}_alone_mb_s"), alone[at]);
            round.add(&format!("bytes_{way}_over_alone"), replicated[at] / alone[at]);
        }
    });
}

fn receive() -> Duration {
    push(at(FLOATING, SINKS), CUBIC, RECEIVED_BYTES)
}

/// Until a checkpoint has the last write: in the long run, a guest writes no faster.
fn write(lab: &Lab, mib: u64) -> Duration {
    let begun = Instant::now();
    in_default_guest(&write_command(mib));
    lab.wait_for_checkpoint();
    begun.elapsed()
}

/// MB a second that the guest receives, and writes.
fn speeds([received, written]: [Duration; 2]) -> [f64; 2] {
    [
        RECEIVED_BYTES as f64 / 1e6 / received.as_secs_f64(),
        (WRITTEN_MIB << 20) as f64 / 1e6 / written.as_secs_f64(),
    ]
}

fn replicated(booted: &Booted, round: &mut Figures) -> [f64; 2] {
    let lab = start(&booted.setup(StoreKind::BuiltIn));
    listen(FLOATING, 2, 0);
    let mut cost = |way: &str, bytes: usize, work: &dyn Fn() -> Duration| {
        lab.wait_for_checkpoint();
        let before = Spent::by(&lab);
        let took = work();
        let spent = Spent::by(&lab) - before;
        round.add(&format!("bytes_{way}_writes"), spent.written_bytes / bytes as f64);
        round.add(&format!("bytes_{way}_cpu_over_executor"), spent.outside_over_executor());
        took
    };
    let received = cost("received", RECEIVED_BYTES, &|| (receive(), lab.wait_for_checkpoint()).0);
    let written = cost("written", (WRITTEN_MIB << 20) as usize, &|| write(&lab, WRITTEN_MIB));
    start_echo();
    let alone = echo_p99_ms(&lab, |conversation| {
        lab.wait("the echoes", || conversation.echoes() > ECHOES)
    });
    let beside = echo_p99_ms(&lab, |_| _ = push(at(FLOATING, SINKS + 1), CUBIC, BYTES));
    round.add("bytes_echo_p99_ms", alone);
    round.add("bytes_echo_beside_p99_ms", beside);
    round.add("bytes_echo_beside_over_alone", beside / alone);
    finish(&lab);
    speeds([received, written])
}

fn echo_p99_ms(lab: &Lab, meanwhile: impl FnOnce(&Conversation)) -> f64 {
    let conversation = Conversation::start(lab.guest(7), MESSAGE_BYTES, Pace::WhenBack).expect("the guest answers");
    meanwhile(&conversation);
    let (_, p99) = conversation.finish().round_trips(None).expect("messages came back");
    p99.as_secs_f64() * 1000.0
}

/// The same for three machines at once, each with one node, a log in memory and no checkpoints. The slowest counts.
fn three_alone(booted: &Booted) -> [f64; 2] {
    let together = Barrier::new(3);
    let one = || {
        let memory = tempfile::tempdir_in("/dev/shm").unwrap();
        let setup = Setup {
            nodes: 1,
            store_directory: Some(memory.path().into()),
            cluster_extra: "[checkpoint]\nevery_s = 0\n",
            ..booted.setup(StoreKind::Sqlite)
        };
        let lab = Lab::start(&setup).expect("the benchmarks need root");
        listen(FLOATING, 1, 0);
        together.wait();
        let received = receive();
        together.wait();
        let begun = Instant::now();
        in_default_guest(&write_command(WRITTEN_MIB));
        sh(&format!("sync -f {:?}", lab.cluster.node_directory(0)));
        [received, begun.elapsed()]
    };
    let times = std::thread::scope(|scope| [(); 3].map(|()| scope.spawn(one)).map(|it| it.join().unwrap()));
    speeds([0, 1].map(|way| times.iter().map(|it| it[way]).max().unwrap()))
}

/// One round, because it takes long and counts bytes.
pub fn measure_kept(figures: &mut Figures) {
    let [small, large] = both().map(|gb| gb << 10);
    let booted = Booted::new(large);
    let lab = start(&booted.setup(StoreKind::BuiltIn));
    let before = kept_bytes(&lab);
    write(&lab, small);
    let early_mb = peak_mb(&lab);
    in_default_guest(&format!("{} {small}", write_command(large)));
    lab.wait_for_checkpoint();
    let (kept, peak_mb, written) = (kept_bytes(&lab), peak_mb(&lab), (large << 20) as f64);
    let [disk_mb, memory_mb] = sizing(written / 1e6);
    figures.add("kept_gb", (large >> 10) as f64);
    figures.add("kept_per_byte", (kept - before) / written);
    figures.add(
        "kept_memory_per_gb_mb",
        (peak_mb - early_mb) / (((large - small) << 20) as f64 / 1e9),
    );
    figures.add("kept_disk_over_sizing", kept / 1e6 / disk_mb);
    figures.add("kept_memory_over_sizing", peak_mb / memory_mb);
    finish(&lab);
}
