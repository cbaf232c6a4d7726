//! The default installation beside that of the last release: an echo, a loss of power, and an idle guest.

use std::time::{Duration, Instant};

use harness::lab::guests::built_with;
use harness::lab::{HARDWARE_OF_0_2, Setup, StoreKind};
use quorate_demo::client::{Conversation, Pace};

use crate::default_installation::{Booted, finish, power_gap, start, start_echo};
use crate::spent::Spent;
use crate::{Figures, apart, median};

const RELEASE: &str = "3d90b67";
const ROUNDS: usize = 3;
const FAULTS: usize = 3;
const ECHOES: u64 = 1000;
/// The idle guest is watched from one checkpoint to another.
const IDLE_CHECKPOINTS: usize = 4;
const KEYS: [&str; 4] = ["idle_mb_per_hour", "idle_cpu_percent", "echo_ms", "gap_ms"];

pub fn measure(figures: &mut Figures) {
    let (own, released) = (Booted::new(1), Booted::released(1));
    let setups = [
        own.setup(StoreKind::BuiltIn),
        Setup {
            program: Some(built_with("tests/released/program", &[RELEASE])),
            cluster_extra: "",
            hardware: HARDWARE_OF_0_2,
            ..released.setup(StoreKind::BuiltIn)
        },
    ];
    figures.medians("release", ROUNDS, |round| {
        let [own, released] = setups.each_ref().map(|setup| apart(|| of(setup)));
        for (at, key) in KEYS.into_iter().enumerate() {
            round.add(&format!("release_own_{key}"), own[at]);
            round.add(&format!("release_{key}"), released[at]);
            round.add(&format!("release_{key}_ratio"), own[at] / released[at]);
        }
    });
}

/// The values of [`KEYS`].
fn of(setup: &Setup) -> [f64; 4] {
    let mut lab = start(setup);
    lab.wait_for_checkpoint();
    let (before, begun) = (Spent::by(&lab), Instant::now());
    for _ in 0..IDLE_CHECKPOINTS {
        std::thread::sleep(Duration::from_secs(9)); // the questions about the checkpoint cost the node time
        lab.wait_for_checkpoint();
    }
    let (idle, idle_s) = (Spent::by(&lab) - before, begun.elapsed().as_secs_f64());
    start_echo();
    let conversation = Conversation::start(lab.guest(7), 64, Pace::WhenBack).expect("the guest answers");
    lab.wait("the echoes", || conversation.echoes() > ECHOES);
    let (echo, _) = conversation.finish().round_trips(None).expect("messages came back");
    let gaps = (0..FAULTS)
        .map(|_| power_gap(&mut lab).as_secs_f64() * 1000.0)
        .collect();
    finish(&lab);
    [
        idle.written_bytes / 1e6 * 3600.0 / idle_s,
        idle.all_s / idle_s * 100.0,
        echo.as_secs_f64() * 1000.0,
        median(gaps),
    ]
}
