//! How much sooner a PC with two processors has done its work than a PC with one. Each runs alone on this host, without a log.
//!
//! On a shared host a core has less than half its speed for seconds at a time. A work that uses one core is therefore run by both
//! guests in alternation, so that they meet the same host. That does not help a work that uses two: a phase waits for the slower core.
//! There the guests run one after the other in each round, and two separate guests show what the host allows.

use std::time::{Duration, Instant};

use harness::lab::guests::{built_with, debian_on};

use crate::default_installation::BOARD;
use crate::native::PREPARE;
use crate::shell::Shell;
use crate::{Figures, median};

struct Work {
    name: &'static str,
    command: &'static str,
    /// How many of them run side by side.
    count: usize,
    /// About what a host executes of it in 10 ms. A node grants that, so the guest has as many timer interrupts as on a node.
    step_ticks: u64,
    /// Whether the processors run it in phases, not in turns.
    is_parallel: bool,
}

impl Work {
    /// The shell command that runs `count` of them.
    fn side_by_side(&self, count: usize) -> String {
        let jobs = format!("({}) & all+=\" $!\"; ", self.command).repeat(count);
        jobs + "for job in $all; do wait $job || exit; done"
    }
}

/// Each takes a second or so.
const WORKS: [Work; 4] = [
    Work {
        name: "sha256",
        command: "quorate-bench sha256 64",
        count: 2,
        step_ticks: 35_000_000,
        is_parallel: true,
    },
    Work {
        name: "gcc",
        command: "LD_LIBRARY_PATH=. ./cc1 -quiet -O2 program.i -o /dev/null",
        count: 2,
        step_ticks: 7_000_000,
        is_parallel: true,
    },
    Work {
        name: "slapd",
        command: "seq 400 | ldapsearch -x -H ldapi://socket -b dc=example,dc=org -f - employeeNumber=%s",
        count: 4,
        step_ticks: 5_000_000,
        is_parallel: false,
    },
    Work {
        name: "fork",
        command: "for i in $(seq 300); do (:); done",
        count: 2,
        step_ticks: 9_000_000,
        is_parallel: false,
    },
];
const SERVER: &str =
    "LD_LIBRARY_PATH=. ./slapd -d 0 -f slapd.conf -h ldapi://socket & until [ -S socket ]; do sleep 1; done";
const ROUNDS: usize = 15;
/// A guest runs so long before the other one does. Refilling the host's caches takes a small part of it.
const SLICE: Duration = Duration::from_millis(50);

pub fn measure(figures: &mut Figures) {
    let mut guests = [1, 2, 1].map(prepared);
    figures.add("rounds_smp_pc", ROUNDS as f64);
    for work in &WORKS {
        for guest in &mut guests {
            guest.machine.set_pace(work.step_ticks);
        }
        let (name, rounds) = (work.name, [(); ROUNDS].map(|()| round(work, &mut guests)));
        println!("  {name}, seconds with one processor, with two, and with two guests: {rounds:.2?}");
        let ratio = |side: usize, other: usize| median(rounds.iter().map(|it| it[side] / it[other]).collect());
        if work.is_parallel {
            figures.add(&format!("smp_pc_speedup_{name}_median"), ratio(0, 1));
            figures.add(&format!("smp_pc_twins_{name}_median"), ratio(0, 2));
            figures.add(&format!("smp_pc_over_twins_{name}"), ratio(2, 1));
        } else {
            figures.add(&format!("smp_pc_speedup_{name}"), ratio(0, 1));
        }
    }
}

fn prepared(cpus: u8) -> Shell {
    let workbench = built_with("tests/guests/debian/workbench", &["amd64"]);
    let mut guest = Shell::log_in(debian_on(BOARD).solo(&workbench, cpus).expect("the guest boots"));
    guest.run(&format!("tar -xf /dev/vdb && {PREPARE} && sync"));
    guest.run(SERVER);
    guest
}

/// Seconds with one processor and with two; for a parallel work also with two guests.
fn round(work: &Work, [one, two, twin]: &mut [Shell; 3]) -> Vec<f64> {
    let (whole, half) = (work.side_by_side(work.count), work.side_by_side(work.count / 2));
    match work.is_parallel {
        true => vec![
            at_once(one, None, &whole),
            at_once(two, None, &whole),
            at_once(one, Some(twin), &half),
        ],
        false => in_alternation([one, two], &whole).into(),
    }
}

/// Seconds until `guest` has run `command`, and its `twin`, too, on another thread.
fn at_once(guest: &mut Shell, mut twin: Option<&mut Shell>, command: &str) -> f64 {
    guest.prepare(command);
    if let Some(twin) = &mut twin {
        twin.prepare(command);
    }
    let start = Instant::now();
    std::thread::scope(|scope| {
        if let Some(twin) = twin {
            scope.spawn(|| twin.finish());
        }
        guest.finish();
    });
    start.elapsed().as_secs_f64()
}

/// Seconds that each guest takes for `command`.
fn in_alternation(mut guests: [&mut Shell; 2], command: &str) -> [f64; 2] {
    guests.iter_mut().for_each(|guest| guest.prepare(command));
    let (mut seconds, mut ended) = ([0.0; 2], [false; 2]);
    while ended != [true; 2] {
        for (side, guest) in guests.iter_mut().enumerate() {
            let start = Instant::now();
            while !ended[side] && start.elapsed() < SLICE {
                ended[side] = guest.step();
            }
            seconds[side] += start.elapsed().as_secs_f64();
        }
    }
    seconds
}
