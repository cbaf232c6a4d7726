//! The default installation with the portable TLS on all hosts, beside the usual one.

use std::time::Duration;

use harness::lab::gray::start_wrapped;
use harness::lab::{Setup, StoreKind};
use quorate_demo::topology::switch::FLOATING;

use crate::default_installation::{Booted, finish};
use crate::services::{search, serve};
use crate::throughput::{BYTES, CUBIC, SINKS, at, listen, push};
use crate::{Figures, apart};

/// Each has two new clusters.
const ROUNDS: usize = 5;
const UPLOADS: u16 = 2;
const KEYS: [&str; 2] = ["ldap_p50_ms", "in_mb_s"];

pub fn measure(figures: &mut Figures) {
    let booted = Booted::new(1);
    let setup = booted.setup(StoreKind::BuiltIn);
    figures.medians("portable", ROUNDS, |round| {
        let [usual, portable] = ["", "export QUORATE_TLS=portable"].map(|line| apart(|| of(&setup, line)));
        for (at, key) in KEYS.into_iter().enumerate() {
            round.add(&format!("portable_usual_{key}"), usual[at]);
            round.add(&format!("portable_{key}"), portable[at]);
        }
        round.add("portable_ldap_ratio", portable[0] / usual[0]);
        round.add("portable_in_ratio", portable[1] / usual[1]);
    });
}

/// The values of [`KEYS`] in a cluster whose services start after this `line` of the shell.
fn of(setup: &Setup, line: &str) -> [f64; 2] {
    let (lab, _files) = start_wrapped(setup.clone(), line).expect("the benchmarks need root and etcd");
    lab.wait_for_checkpoint();
    let latency_ms = serve(search(FLOATING)).p50_ms;
    listen(FLOATING, UPLOADS, 0);
    let upload = |number| push(at(FLOATING, SINKS + number), CUBIC, BYTES);
    let time: Duration = (0..UPLOADS).map(upload).sum();
    finish(&lab);
    [latency_ms, f64::from(UPLOADS) * BYTES as f64 / 1e6 / time.as_secs_f64()]
}
