//! Linux' console on a screen: how long a key takes from one follower to the picture of another, and what a viewer costs.

use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::lab::{GuestKind, Lab, Setup};
use harness::terminal::Terminal;
use harness::viewer::Viewer;
use quorate_node::screen::socket_path;

use crate::{Figures, apart, setups};

const KEYS: usize = 60;
/// As a fast person types, and not in step with any timer.
const KEY_EVERY: Duration = Duration::from_millis(113);
const IDLE_TIME: Duration = Duration::from_secs(10);

pub fn measure(figures: &mut Figures) {
    figures.add("rounds_screen", KEYS as f64);
    for (prefix, screen) in [("", "screen = {}\n"), ("gpu_", "screen.device = \"virtio-gpu\"\n")] {
        let (key_ms, percent) = apart(|| measure_with(screen));
        figures.add(&format!("{prefix}key_to_screen_p50_ms"), key_ms);
        figures.add(&format!("{prefix}screen_idle_cpu_percent"), percent);
    }
}

/// The median time of a key in ms, and how much more of a core a node needs while somebody watches the cursor blink.
fn measure_with(guest_extra: &'static str) -> (f64, f64) {
    let setup = Setup {
        guest: GuestKind::Shell,
        guest_extra,
        ..setups::firmware()
    };
    let lab = Lab::start(&setup).expect("the benchmarks need root and PostgreSQL");
    Terminal::open(&lab, 0).wait("quorate# ");
    let near = lab.follower(None);
    let far = lab.follower(Some(near));
    let [mut typist, mut watcher] =
        [near, far].map(|index| Viewer::connect(&socket_path(&lab.cluster.node_directory(index), 0)));
    // The shell itself echoes, after a prompt of one letter.
    typist.type_in("PS1=X; printf '\\033c'\n");
    watcher.wait_until(|screen| screen.has_letter(0) && !screen.has_letter(1));
    let time_of_key = |column| {
        sleep(KEY_EVERY);
        assert!(!watcher.has_letter(column));
        let start = Instant::now();
        typist.type_in("h");
        watcher.wait_until(|screen| screen.has_letter(column));
        start.elapsed()
    };
    let mut times: Vec<Duration> = (1..=KEYS).map(time_of_key).collect();
    times.sort();
    drop(typist);
    let pid = lab.cluster.pid(far).expect("it runs");
    let watched = percent_while(pid, move || watcher.update());
    let unwatched = percent_while(pid, || sleep(IDLE_TIME));
    (times[KEYS / 2].as_secs_f64() * 1e3, watched - unwatched)
}

/// How much of a core a node uses while `step` is repeated. The ticks of /proc are too coarse for this.
fn percent_while(pid: u32, mut step: impl FnMut()) -> f64 {
    let processes = harness::executor::with(pid);
    let used = || Duration::from_secs_f64(processes.iter().map(|it| crate::noise::process_s(*it).unwrap()).sum());
    let (start, before) = (Instant::now(), used());
    while start.elapsed() < IDLE_TIME {
        step();
    }
    (used() - before).div_duration_f64(start.elapsed()) * 100.0
}
