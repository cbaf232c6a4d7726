//! A host whose processors are all busy with something else: a sequencer that is late now and then is not replaced for it.

use std::hint::black_box;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use harness::lab::Lab;

use crate::{Figures, setups};

/// How long it is watched, in seconds; `QUORATE_BENCH_BUSY_S` says otherwise.
const TIME_S: u64 = 120;

pub fn measure(figures: &mut Figures) {
    let time_s =
        std::env::var("QUORATE_BENCH_BUSY_S").map_or(TIME_S, |text| text.parse().expect("a number of seconds"));
    let lab = Lab::start(&setups::firmware()).expect("the benchmarks need root and PostgreSQL");
    let term = || lab.cluster.status(lab.sequencer()).expect("it answers").term;
    let conversation = lab.converse();
    let (before, start) = (term(), Instant::now());
    occupy_all_cores(Duration::from_secs(time_s));
    let watched_s = start.elapsed().as_secs_f64().round();
    let takeovers = term() - before;
    drop(conversation.finish());
    if takeovers > 0 {
        for index in lab.cluster.running() {
            let log = lab.log(index);
            let told = log
                .lines()
                .filter(|line| line.contains("role") || line.contains("readiness"));
            told.for_each(|line| println!("  node{index} {line}"));
        }
    }
    figures.add("busy_host_watched_s", watched_s);
    figures.add("busy_host_takeovers", takeovers as f64);
}

/// Returns after this `time`.
pub fn occupy_all_cores(time: Duration) {
    let over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while !over.load(Ordering::Relaxed) {
                    black_box(());
                }
            });
        }
        std::thread::sleep(time);
        over.store(true, Ordering::Relaxed);
    });
}
