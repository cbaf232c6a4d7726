//! Hosts in different cities: what a message, a busy guest and an upload get when an append takes 20 ms, and 50.

use std::net::SocketAddr;
use std::time::Duration;

use harness::lab::{GuestKind, Lab, Setup, TIMEOUT, guest};
use quorate_demo::client::{Conversation, Pace};
use quorate_demo::topology::EXTERNAL;

use crate::throughput::{CUBIC, SINKS, listen, push};
use crate::{Figures, apart, clock, median, setups};

const MESSAGE_BYTES: usize = 64;
const MESSAGES: u64 = 150;
const UPLOAD_BYTES: usize = 32_000_000;
/// For a comparison with the same cities and only one append under way.
const ONE_APPEND: &str = "\n[apart]\nappends_max = 1\n";
const ROUNDS: usize = 5;
/// Through each of the two nodes, in alternation.
const UPLOADS: u16 = 3;
const DISTANCES_MS: [u64; 2] = [20, 50];

pub fn measure(figures: &mut Figures) {
    figures.medians("cities", ROUNDS, |round| {
        let speed = |setup: &Setup| apart(|| clock::replicated_ticks_per_s(setup));
        let in_one_room = speed(&setups::firmware());
        for ms in DISTANCES_MS {
            round.add(&format!("busy_speed_{ms}ms"), speed(&setups::cities(ms)) / in_one_room);
        }
    });
    figures.add("rounds_cities_upload", UPLOADS.into());
    for ms in DISTANCES_MS {
        let setup = setups::cities(ms);
        let one = Setup {
            cluster_extra: ONE_APPEND,
            ..setup.clone()
        };
        let [alone, beside] = apart(|| echo_over_append(&setup));
        let key = format!("echo_over_append_{ms}ms");
        figures.add(&key, alone);
        figures.add(&format!("{key}_beside_stream"), beside);
        let [_, beside] = apart(|| echo_over_append(&one));
        figures.add(&format!("{key}_beside_stream_one_append"), beside);

        let [near, far] = apart(|| upload_mb_s(setup));
        figures.add(&format!("tcp_in_{ms}ms_sequencer_mb_s"), near);
        figures.add(&format!("tcp_in_{ms}ms_mb_s"), far);
    }
}

/// The median echo of a client beside the sequencer, in appends: alone, and beside another client.
fn echo_over_append(setup: &Setup) -> [f64; 2] {
    let lab = Lab::start(setup).expect("the benchmarks need root and PostgreSQL");
    let sequencer = lab.sequencer();
    lab.prefer(sequencer);
    let echo = || {
        let conversation = Conversation::start(guest(7), MESSAGE_BYTES, Pace::WhenBack).expect("the guest answers");
        let done = lab
            .cluster
            .wait_for("echoes", TIMEOUT, || conversation.echoes() > MESSAGES);
        done.expect("a message takes some appends at most");
        let (p50, _) = conversation.finish().round_trips(None).expect("messages came back");
        let append_us = lab.cluster.status(sequencer).expect("it answers").append_p50_us;
        p50.div_duration_f64(Duration::from_micros(append_us))
    };
    let alone = echo();
    let stream = lab.converse();
    let beside = echo();
    drop(stream.finish());
    [alone, beside]
}

/// One connection into Debian, through the sequencer and through another node.
fn upload_mb_s(setup: Setup) -> [f64; 2] {
    let setup = Setup {
        guest: GuestKind::Debian,
        ..setup
    };
    let lab = Lab::start(&setup).expect("the benchmarks need root and PostgreSQL");
    listen(EXTERNAL, 2 * UPLOADS, 0);
    let round = |number: u16| {
        [(lab.sequencer(), 0), (lab.follower(None), 1)].map(|(node, side)| {
            lab.prefer(node);
            let sink = SocketAddr::from((EXTERNAL, SINKS + 2 * number + side));
            UPLOAD_BYTES as f64 / 1e6 / push(sink, CUBIC, UPLOAD_BYTES).as_secs_f64()
        })
    };
    let rounds: Vec<[f64; 2]> = (0..UPLOADS).map(round).collect();
    lab.assert_digests_equal();
    [0, 1].map(|side| median(rounds.iter().map(|round| round[side]).collect()))
}
