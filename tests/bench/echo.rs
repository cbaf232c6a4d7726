//! What a message costs on its way: client, router, TAP, translation, log, guest, and back.

use std::time::Duration;

use harness::lab::{Lab, Setup, StoreKind, guest};
use quorate_demo::client::{Conversation, Pace};

use crate::over_release::Program;
use crate::throughput::start;
use crate::turns::{Turn, in_turns};
use crate::{Figures, apart, key, latest, setups};

/// A small message, and how many.
const MESSAGE_BYTES: usize = 64;
const MESSAGES: u64 = 3000;
const ROUNDS: usize = 5;

/// The node at which the messages enter. A follower has to pass them on to the sequencer.
#[derive(Clone, Copy)]
enum Ingress {
    Follower,
    Sequencer,
}

/// Milliseconds.
struct Times {
    echo_p50: f64,
    echo_p99: f64,
    append_p50: f64,
    append_p99: f64,
}

pub fn measure(figures: &mut Figures) {
    let release = latest::program();
    figures.medians("echo", ROUNDS, |round| {
        let side = |program: Program, turn: &Turn| {
            let lab = start(&setups::firmware().with_release(program));
            [Ingress::Follower, Ingress::Sequencer].map(|ingress| {
                turn.pass();
                converse(&lab, ingress)
            })
        };
        let [own, released] = in_turns([&|turn| side(None, turn), &|turn| side(Some(release.clone()), turn)]);
        record(round, StoreKind::Postgres, &own[0]);
        round.add("echo_p50_ms_over_release", own[0].echo_p50 / released[0].echo_p50);
        round.add("echo_sequencer_p50_ms", own[1].echo_p50);
        round.add(
            "echo_sequencer_p50_ms_over_release",
            own[1].echo_p50 / released[1].echo_p50,
        );
        apart(|| on(&setups::firmware_on(StoreKind::Sqlite), round));
    });
}

/// The figures of a new cluster, through a follower.
pub fn on(setup: &Setup, figures: &mut Figures) {
    record(figures, setup.store, &converse(&start(setup), Ingress::Follower));
}

fn converse(lab: &Lab, ingress: Ingress) -> Times {
    let sequencer = lab.sequencer();
    lab.prefer(match ingress {
        Ingress::Follower => lab.follower(None),
        Ingress::Sequencer => sequencer,
    });
    let conversation = Conversation::start(guest(7), MESSAGE_BYTES, Pace::WhenBack).expect("the guest answers");
    lab.cluster
        .wait_for("the conversation", Duration::from_secs(60), || {
            conversation.echoes() > MESSAGES
        })
        .expect("a message takes some milliseconds at most");
    let status = lab.cluster.status(sequencer).expect("the sequencer answers");
    let (p50, p99) = conversation.finish().round_trips(None).expect("messages came back");
    Times {
        echo_p50: p50.as_secs_f64() * 1000.0,
        echo_p99: p99.as_secs_f64() * 1000.0,
        append_p50: status.append_p50_us as f64 / 1000.0,
        append_p99: status.append_p99_us as f64 / 1000.0,
    }
}

fn record(figures: &mut Figures, store: StoreKind, times: &Times) {
    figures.add(&key(store, "append_p50_ms"), times.append_p50);
    figures.add(&key(store, "append_p99_ms"), times.append_p99);
    figures.add(&key(store, "echo_p50_ms"), times.echo_p50);
    figures.add(&key(store, "echo_p99_ms"), times.echo_p99);
    figures.add(&key(store, "echo_over_append"), times.echo_p50 / times.append_p50);
}
