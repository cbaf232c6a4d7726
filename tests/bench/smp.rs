//! How much sooner a guest with two processors has done its work than a guest with one. Each runs alone on this host, without a log.

use std::path::Path;
use std::sync::mpsc::channel;
use std::time::Instant;

use crate::lab::debian;
use crate::lab::guests::built_with;
use crate::native::{PREPARE, Shell};
use crate::throughput::median;
use crate::{Bound, Figures};

/// Name, how many of them run side by side, the command, and the bound. Each takes a second or so: while the shell starts them, the
/// processors take turns.
const WORKS: [(&str, usize, &str, f64); 4] = [
    ("sha256", 2, "quorate-bench sha256 64", 1.8),
    (
        "gcc",
        2,
        "LD_LIBRARY_PATH=. ./cc1 -quiet -O2 program.i -o /dev/null",
        1.4,
    ),
    (
        "slapd",
        4,
        "seq 400 | ldapsearch -x -H ldapi://socket -b dc=example,dc=org -f - employeeNumber=%s",
        1.0,
    ),
    ("fork", 2, "for i in $(seq 300); do (:); done", 0.85),
];
const SERVER: &str =
    "LD_LIBRARY_PATH=. ./slapd -d 0 -f slapd.conf -h ldapi://socket & until [ -S socket ]; do sleep 1; done";
/// The guests take turns so often, and the fastest round of each counts. On a shared host a core has half its speed for seconds at a
/// time, and a phase waits for the slower core: the median shows that, not the machine.
const ROUNDS: usize = 15;

pub fn measure(figures: &mut Figures) {
    let workbench = built_with("tests/guests/debian/workbench", &["arm64"]);
    let ((ask_twin, asked), (tell, twin_is_done)) = (channel::<String>(), channel());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let (mut twin, tell) = (prepared(&workbench, 1), tell);
            for command in asked {
                twin.run(&command);
                tell.send(()).unwrap();
            }
        });
        let ([mut one, mut two], ask_twin) = ([1, 2].map(|cpus| prepared(&workbench, cpus)), ask_twin);
        for (name, count, work, bound) in WORKS {
            let (whole, half) = (side_by_side(count, work), side_by_side(count / 2, work));
            let rounds = [(); ROUNDS].map(|()| {
                let with_one = seconds(|| one.run(&whole));
                let with_two = seconds(|| two.run(&whole));
                let with_twins = seconds(|| {
                    ask_twin.send(half.clone()).unwrap();
                    one.run(&half);
                    twin_is_done.recv().unwrap();
                });
                [with_one, with_two, with_twins]
            });
            println!("  {name}, seconds with one processor, with two, and with two guests: {rounds:.2?}");
            add(figures, name, bound, &rounds);
        }
    });
}

fn prepared(workbench: &Path, cpus: u8) -> Shell {
    let mut guest = Shell::log_in(debian().solo(workbench, cpus).expect("the guest boots"));
    guest.run(&format!("tar -xf /dev/vdb && {PREPARE} && sync"));
    guest.run(SERVER);
    guest
}

fn side_by_side(count: usize, work: &str) -> String {
    format!("for i in $(seq {count}); do ({work}) & all+=\" $!\"; done; for job in $all; do wait $job || exit; done")
}

fn seconds<T>(work: impl FnOnce() -> T) -> f64 {
    let start = Instant::now();
    work();
    start.elapsed().as_secs_f64()
}

/// Two guests that share nothing, each with half the work, show what this host's second core is worth.
fn add(figures: &mut Figures, name: &str, bound: f64, rounds: &[[f64; 3]]) {
    let fastest = |side: usize| rounds.iter().map(|round| round[side]).fold(f64::MAX, f64::min);
    let usual = |side: usize| median(rounds.iter().map(|round| round[0] / round[side]).collect());
    let usually = Bound::Note("the same, with what others take of the host's cores");
    let twins = Bound::Note("two separate guests: what this host allows");
    for (key, side, bound) in [("speedup", 1, Bound::AtLeast(bound)), ("twins", 2, twins)] {
        figures.add(&format!("smp_{key}_{name}"), fastest(0) / fastest(side), bound);
        figures.add(&format!("smp_{key}_{name}_median"), usual(side), usually);
    }
}
