//! How long a client of Debian's directory waits when all nodes switch to another version.
//!
//! One LDAP connection lives through five upgrades and five rollbacks. The versions are one program in two folders.

use std::time::{Duration, Instant};

use harness::flip::flip_bits;
use harness::lab::{Lab, Setup, TIMEOUT, rounds};
use quorate_demo::topology::EXTERNAL;

use crate::over_release::{self, Program};
use crate::services::search_at_most;
use crate::{Figures, median, setups};

/// Searches a second: six copies of the guest share this host during a trial.
const PER_S: f64 = 50.0;

pub fn measure(figures: &mut Figures) {
    over_release::measure(figures, side);
}

fn side(figures: &mut Figures, program: Program) {
    let setup = Setup {
        version: Some("1.0"),
        program,
        ..setups::debian()
    };
    let lab = Lab::start(&setup).expect("the benchmarks need root and PostgreSQL");
    lab.install("2.0");
    // A shadow that starts from the first entry would replay the whole run.
    let is_stored = || lab.cluster.status(0).is_some_and(|status| status.checkpoint.is_some());
    lab.cluster
        .wait_for("a checkpoint", TIMEOUT, is_stored)
        .expect("nodes store one");
    let client = search_at_most(PER_S, EXTERNAL);
    std::thread::sleep(Duration::from_secs(3));
    let mut times = Vec::new();
    for version in ["2.0", "1.0"].repeat(rounds(5)) {
        let began = Instant::now();
        lab.prints(0, &["upgrade", "--try", version]);
        let tried = Instant::now();
        lab.prints(0, &["upgrade", version]);
        lab.cluster.wait_ready(TIMEOUT).expect("all nodes go on");
        times.push((began, tried, Instant::now()));
    }
    let (copying, copied) = cutover_with_differences(&lab);
    assert!(client.alive(), "{:?}", client.finish());
    let transcript = client.finish();
    assert_eq!(transcript.broken(), None);
    lab.assert_digests_equal();
    // Of the searches that were under way in this time.
    let longest_ms = |from: Instant, to: Instant| {
        let meets = |(at, ms): &(Instant, f64)| *at >= from && *at <= to + Duration::from_secs_f64(ms / 1e3);
        transcript.done().filter(meets).map(|(_, ms)| ms).fold(0.0, f64::max)
    };
    let cutovers: Vec<f64> = times.iter().map(|(_, tried, over)| longest_ms(*tried, *over)).collect();
    let shadow_runs: Vec<f64> = times
        .iter()
        .map(|(began, tried, _)| longest_ms(*began, *tried))
        .collect();
    println!("  switches: {cutovers:.0?}\n  trials: {shadow_runs:.0?}");
    figures.add("rounds_upgrade", cutovers.len() as f64);
    figures.add("gap_upgrade_ms", cutovers.iter().copied().fold(0.0, f64::max));
    figures.add("gap_upgrade_p50_ms", median(cutovers));
    figures.add("gap_upgrade_trial_p50_ms", median(shadow_runs.clone()));
    let longest = shadow_runs.into_iter().fold(0.0, f64::max);
    figures.add("gap_upgrade_trial_ms", longest);
    let pause = longest_ms(copying, copied);
    figures.add("gap_upgrade_differs_ms", pause);
    let shadow_run_s = times.iter().map(|(began, tried, _)| (*tried - *began).as_secs_f64());
    figures.add("upgrade_trial_s", shadow_run_s.fold(0.0, f64::max));
}

/// Damages all shadows, and switches all the same. Returns when that began and ended.
fn cutover_with_differences(lab: &Lab) -> (Instant, Instant) {
    lab.prints(0, &["upgrade", "--try", "2.0"]);
    (0..3).for_each(|index| flip_bits(lab.shadow(index)));
    let all_differ = || lab.prints(0, &["status"]).matches("first difference").count() == 3;
    lab.cluster
        .wait_for("the differences", TIMEOUT, all_differ)
        .expect("votes show them");
    let began = Instant::now();
    lab.prints(0, &["upgrade", "2.0", "--allow-divergence"]);
    lab.cluster.wait_ready(TIMEOUT).expect("all nodes go on");
    (began, Instant::now())
}
