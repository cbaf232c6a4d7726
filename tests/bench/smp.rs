//! How much sooner a guest with two processors has done its work than a guest with one. Each runs alone on this host, without a log.

use std::time::Instant;

use crate::lab::debian;
use crate::lab::guests::built_with;
use crate::native::{PREPARE, Shell};
use crate::throughput::median;
use crate::{Bound, Figures};

/// Name, how many of them run side by side, the command, and the bound.
const WORKS: [(&str, usize, &str, f64); 4] = [
    ("sha256", 2, "quorate-bench sha256 24", 1.8),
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
/// The two guests take turns so often, and the fastest round of each counts. On a shared host a core has half its speed for seconds at a
/// time, and a phase waits for the slower core: the median shows that, not the machine.
const ROUNDS: usize = 15;

pub fn measure(figures: &mut Figures) {
    let workbench = built_with("tests/guests/debian/workbench", &["arm64"]);
    let mut guests = [1, 2].map(|cpus| {
        let mut guest = Shell::log_in(debian().solo(&workbench, cpus).expect("the guest boots"));
        guest.run(&format!("tar -xf /dev/vdb && {PREPARE} && sync"));
        guest.run(SERVER);
        guest
    });
    for (name, count, work, bound) in WORKS {
        let command = format!(
            "for i in $(seq {count}); do ({work}) & all+=\" $!\"; done; for job in $all; do wait $job || exit; done"
        );
        let rounds = [(); ROUNDS].map(|()| {
            guests.each_mut().map(|guest| {
                let start = Instant::now();
                guest.run(&command);
                start.elapsed().as_secs_f64()
            })
        });
        println!("  {name}, seconds with one and two processors: {rounds:.2?}");
        let [one, two] = [0, 1].map(|side| rounds.iter().map(|both| both[side]).fold(f64::MAX, f64::min));
        figures.add(&format!("smp_speedup_{name}"), one / two, Bound::AtLeast(bound));
        let usual = median(rounds.map(|[one, two]| one / two).into());
        let note = Bound::Note("with what others take of the host's cores");
        figures.add(&format!("smp_speedup_{name}_median"), usual, note);
    }
}
