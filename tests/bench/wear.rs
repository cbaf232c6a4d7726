//! What a guest of real size makes its hosts write while nothing fails.

use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::lab::Lab;
use harness::lab::busy::BusyGuest;
use harness::lab::guests::in_default_guest;

use crate::Figures;
use crate::spent::Spent;

const RAM_MB: u64 = 4096;
/// A young guest still takes new memory, which can bring a checkpoint after ten seconds.
const WATCHED_MIN: Duration = Duration::from_secs(90);
const CHECKPOINT_WITHIN_S: u64 = 4000;

type Wear = [(&'static str, f64); 6];

/// A host's GB a day from now until a checkpoint comes by itself after [`WATCHED_MIN`], and their causes.
fn until_checkpoint(lab: &Lab) -> Wear {
    let status = || lab.cluster.status(0).unwrap();
    let newest = || status().checkpoint.map(|it| it.index);
    let (before, committed, begun) = (Spent::by(lab), status().committed, Instant::now());
    sleep(WATCHED_MIN);
    let first = newest();
    while newest() == first {
        assert!(begun.elapsed().as_secs() < CHECKPOINT_WITHIN_S, "no checkpoint comes");
        sleep(Duration::from_secs(1));
    }
    let (spent, seconds) = (Spent::by(lab) - before, begun.elapsed().as_secs_f64());
    let daily_gb = |bytes: f64| bytes / 1e9 * 86_400.0 / seconds;
    let entries = u32::try_from(status().committed - committed).unwrap();
    [
        ("gb", daily_gb(spent.written_bytes)),
        ("etcd_gb", daily_gb(spent.etcd_bytes)),
        ("member_gb", daily_gb(spent.member_bytes)),
        (
            "node_gb",
            daily_gb(spent.written_bytes - spent.etcd_bytes - spent.member_bytes),
        ),
        ("entries_per_s", f64::from(entries) / seconds),
        ("interval_s", seconds),
    ]
}

fn wear(guest: &BusyGuest, (_, nodes, load, has_call): (&str, usize, &str, bool)) -> Wear {
    let lab = guest.start(nodes).expect("the benchmarks need root and etcd");
    let mut found = Wear::default();
    in_default_guest(&format!("{load}; sleep 10; sync"));
    lab.wait_for_checkpoint();
    let mut watch = || found = until_checkpoint(&lab);
    if has_call {
        lab.call(watch)
    } else {
        watch()
    }
    found
}

/// Each guest gets one round, because a round takes long and counts bytes. The guests that leave the cores mostly idle run at once.
pub fn measure(figures: &mut Figures) {
    at_once(figures, &[("computing", 1, "load compute", false)]);
    at_once(figures, &[("computing_call", 1, "load compute", true)]);
    at_once(figures, &[("idle", 3, "true", false), ("call", 3, "true", true)]);
    figures.add("rounds_wear", 1.0);
}

fn at_once(figures: &mut Figures, cases: &[(&str, usize, &str, bool)]) {
    let guest = &BusyGuest::new(RAM_MB);
    std::thread::scope(|scope| {
        for (name, thread) in Vec::from_iter(cases.iter().map(|case| (case.0, scope.spawn(|| wear(guest, *case))))) {
            for (key, value) in thread.join().expect("a measurement failed") {
                figures.add(&format!("wear_{name}_{key}"), value);
            }
        }
    });
}
