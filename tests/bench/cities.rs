//! Hosts in different cities: what a message, a busy guest and an upload get when an append takes 20 ms, and 50.

use std::net::SocketAddr;
use std::time::Duration;

use harness::lab::{GuestKind, Lab, Setup, StoreKind, TIMEOUT, guest};
use quorate::demo::client::{Conversation, Pace};
use quorate::demo::topology::EXTERNAL;

use crate::throughput::{CUBIC, NO_CHECKPOINTS, SINKS, listen, median, push, put_into_use};
use crate::{Bound, Figures, apart, clock};

const MESSAGE_BYTES: usize = 64;
const MESSAGES: u64 = 150;
const UPLOAD_BYTES: usize = 32_000_000;
/// For a comparison with the same cities and only one append under way.
const ONE_APPEND: &str = "\n[apart]\nappends_max = 1\n";
const ROUNDS: usize = 5;

pub fn measure(figures: &mut Figures) {
    for ms in [20, 50] {
        let bound = |bound, note| if ms == 20 { bound } else { Bound::Note(note) };
        let setup = Setup::apart(ms);
        let one = Setup {
            cluster_extra: ONE_APPEND,
            ..setup.clone()
        };
        let [alone, beside] = apart(|| echo_over_append(&setup));
        let key = format!("echo_over_append_{ms}ms");
        figures.add(&key, alone, bound(Bound::AtMost(1.15), "a client beside the sequencer"));
        let note = Bound::Note("while another client sends all the time");
        figures.add(&format!("{key}_beside_stream"), beside, note);
        let [_, beside] = apart(|| echo_over_append(&one));
        let note = Bound::Note("the same with one append under way");
        figures.add(&format!("{key}_beside_stream_one_append"), beside, note);

        let speed = |setup: &Setup| apart(|| clock::replicated_ticks_per_s(setup));
        let round = |_| speed(&setup) / speed(&Setup::on(StoreKind::Postgres));
        let rounds: Vec<f64> = (0..ROUNDS).map(round).collect();
        println!("  busy: {rounds:.2?}");
        let ratio = median(rounds);
        let note = "beside three nodes in one room";
        figures.add(&format!("busy_speed_{ms}ms"), ratio, bound(Bound::AtLeast(0.95), note));

        let [near, far] = apart(|| upload_mb_s(setup));
        let note = "a client beside the sequencer";
        figures.add(&format!("tcp_in_{ms}ms_sequencer_mb_s"), near, Bound::Note(note));
        let note = "a client beside another node";
        figures.add(&format!("tcp_in_{ms}ms_mb_s"), far, bound(Bound::AtLeast(5.0), note));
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
        cluster_extra: NO_CHECKPOINTS,
        ..setup
    };
    let lab = Lab::start(&setup).expect("the benchmarks need root and PostgreSQL");
    put_into_use(&lab);
    listen(EXTERNAL, 2, 0);
    let speeds = [(lab.sequencer(), SINKS), (lab.follower(None), SINKS + 1)].map(|(node, port)| {
        lab.prefer(node);
        UPLOAD_BYTES as f64 / 1e6 / push(SocketAddr::from((EXTERNAL, port)), CUBIC, UPLOAD_BYTES).as_secs_f64()
    });
    lab.assert_digests_equal();
    speeds
}
