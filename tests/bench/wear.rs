//! What a guest of real size costs its hosts while nothing fails, and how soon a node is back beside it.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::lab::Lab;
use harness::lab::busy::BusyGuest;
use harness::lab::guests::{built_with, in_default_guest};
use quorate_protocol::replica::Readiness;

use crate::spent::Spent;
use crate::steady::{KEY_VALUE, RAM_MB, start};
use crate::{Figures, apart};

const RELEASE: &str = "a07745f";
const ROUNDS: usize = 3;
const IDLE: Duration = Duration::from_secs(20);
const AWAY: Duration = Duration::from_secs(30);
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
    let (lab, mut found) = (start(guest, nodes), Wear::default());
    in_default_guest(&format!("{load}; sleep 10; sync"));
    lab.wait_for_checkpoint();
    let mut watch = || found = until_checkpoint(&lab);
    if has_call {
        _ = lab.call(watch)
    } else {
        watch()
    }
    found
}

/// The computing guests get one round, because it takes long and counts bytes. The guests that leave the cores mostly idle run at once.
pub fn measure(figures: &mut Figures) {
    at_once(figures, &[("computing", 1, "load compute", false)]);
    at_once(figures, &[("computing_call", 1, "load compute", true)]);
    figures.medians("wear", ROUNDS, |round| {
        at_once(round, &[("idle", 3, "true", false), ("call", 3, "true", true)]);
    });
}

pub fn measure_key_value(figures: &mut Figures) {
    at_once(figures, &[("key_value", 1, KEY_VALUE, true)]);
}

fn at_once(figures: &mut Figures, cases: &[(&str, usize, &str, bool)]) {
    let guest = &BusyGuest::new(RAM_MB, &[]);
    std::thread::scope(|scope| {
        for (name, thread) in Vec::from_iter(cases.iter().map(|case| (case.0, scope.spawn(|| wear(guest, *case))))) {
            for (key, value) in thread.join().expect("a measurement failed") {
                figures.add(&format!("wear_{name}_{key}"), value);
            }
        }
    });
}

pub fn measure_beside_release(figures: &mut Figures) {
    let (guest, released) = (
        BusyGuest::new(RAM_MB, &[]),
        built_with("tests/released/program", &[RELEASE]),
    );
    figures.medians("quiet", ROUNDS, |round| {
        let [own, released] = [None, Some(released.clone())].map(|program| apart(|| idle_and_rejoin(&guest, program)));
        for (at, key) in ["cpu_percent", "rejoin_s"].into_iter().enumerate() {
            round.add(&format!("quiet_{key}"), own[at]);
            round.add(&format!("quiet_released_{key}"), released[at]);
            round.add(&format!("quiet_{key}_ratio"), own[at] / released[at]);
        }
    });
}

fn idle_and_rejoin(guest: &BusyGuest, program: Option<PathBuf>) -> [f64; 2] {
    let mut lab = guest.start(3, program).expect("the benchmarks need root and etcd");
    sleep(IDLE);
    let before = Spent::by(&lab);
    sleep(IDLE);
    let percent = (Spent::by(&lab) - before).all_s / IDLE.as_secs_f64() * 100.0;
    in_default_guest("load compute");
    let away = lab.follower(None);
    lab.power_off(away);
    sleep(AWAY);
    let begun = Instant::now();
    lab.power_on(away);
    lab.wait_readiness(away, Readiness::Ready);
    [percent, begun.elapsed().as_secs_f64()]
}
