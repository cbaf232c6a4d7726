//! What a flood of SYNs from forged addresses costs the log, and a client beside it.

use std::time::Duration;

use harness::flood::{forged_syns, station};
use harness::lab::{Lab, guest};
use quorate_demo::client::{Conversation, Pace};
use quorate_demo::topology::{TAP, node};

use crate::{Figures, setups};

const PER_S: u32 = 100_000;
const SECONDS: u32 = 10;
/// Half connections are let in until there are too many, and the flood's frames must be made first.
const BEGINS_S: u32 = 4;
const ROUNDS: usize = 3;

pub fn measure(figures: &mut Figures) {
    figures.medians("flood", ROUNDS, round);
}

fn round(figures: &mut Figures) {
    let lab = Lab::start(&setups::firmware()).expect("the benchmarks need root and PostgreSQL");
    let entry = lab.cluster.router.route().node.expect("a route");
    let station = station(&node(entry), TAP, &guest(0).ip().to_string()).expect("a neighbour");
    let inputs = || lab.cluster.status(entry).expect("it answers").inputs;
    let conversation =
        Conversation::start(guest(7), 64, Pace::Every(Duration::from_millis(20))).expect("the guest answers");
    let before = inputs();
    std::thread::sleep(Duration::from_secs(1));
    let usual = inputs() - before;
    let mut flood = forged_syns(&node(entry), TAP, station, PER_S, SECONDS);
    std::thread::sleep(Duration::from_secs(u64::from(BEGINS_S)));
    let before = inputs();
    let measured_s = SECONDS - BEGINS_S;
    std::thread::sleep(Duration::from_secs(u64::from(measured_s)));
    let per_s = (inputs() - before) as f64 / f64::from(measured_s) - usual as f64;
    flood.wait().expect("it ends by itself");
    let (_, p99) = conversation.finish().round_trips(None).expect("messages came back");
    figures.add("flood_log_inputs_per_s", per_s.max(0.0));
    figures.add("flood_echo_p99_ms", p99.as_secs_f64() * 1000.0);
    lab.assert_digests_equal();
}
