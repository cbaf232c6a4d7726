//! What a guest of real size costs its hosts while nothing fails, and how soon a node is back beside it.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::lab::Lab;
use harness::lab::busy::BusyGuest;
use harness::lab::guests::{built_with, in_default_guest};
use quorate::replica::Readiness;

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

/// A host's GB a day from now until a checkpoint comes by itself after [`WATCHED_MIN`], and the seconds until then.
fn until_checkpoint(lab: &Lab) -> [f64; 2] {
    let newest = || lab.cluster.status(0).unwrap().checkpoint.map(|it| it.index);
    let (before, begun) = (Spent::by(lab), Instant::now());
    sleep(WATCHED_MIN);
    let first = newest();
    while newest() == first {
        assert!(begun.elapsed().as_secs() < CHECKPOINT_WITHIN_S, "no checkpoint comes");
        sleep(Duration::from_secs(1));
    }
    let seconds = begun.elapsed().as_secs_f64();
    [
        (Spent::by(lab) - before).written_bytes / 1e9 * 86_400.0 / seconds,
        seconds,
    ]
}

fn wear(guest: &BusyGuest, (_, nodes, load, has_call): (&str, usize, &str, bool)) -> [f64; 2] {
    let (lab, mut found) = (start(guest, nodes), [0.0; 2]);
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

/// One round, because it takes long and counts bytes. The guests that leave the cores mostly idle run at once.
pub fn measure(figures: &mut Figures) {
    at_once(figures, &[("computing", 1, "load compute", false)]);
    at_once(figures, &[("computing_call", 1, "load compute", true)]);
    at_once(figures, &[("idle", 3, "true", false), ("call", 3, "true", true)]);
}

pub fn measure_key_value(figures: &mut Figures) {
    at_once(figures, &[("key_value", 1, KEY_VALUE, true)]);
}

fn at_once(figures: &mut Figures, cases: &[(&str, usize, &str, bool)]) {
    let guest = &BusyGuest::new(RAM_MB, &[]);
    std::thread::scope(|scope| {
        for (name, thread) in Vec::from_iter(cases.iter().map(|case| (case.0, scope.spawn(|| wear(guest, *case))))) {
            let [gb, seconds] = thread.join().expect("a measurement failed");
            figures.add(&format!("wear_{name}_gb"), gb);
            figures.add(&format!("wear_{name}_interval_s"), seconds);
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
