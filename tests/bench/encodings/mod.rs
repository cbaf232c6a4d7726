//! The cliffs of the PC: each encoding of ring 3 in a loop beside common instructions, in a guest and on the host's processor.
//!
//! It uses the table and the program of the comparison in `machine/tests/systems/pc/instructions`.

mod loops;
#[allow(dead_code)] // the comparison uses the rest
#[path = "../../../machine/tests/systems/pc/instructions/run.rs"]
mod run;
#[allow(dead_code)]
#[path = "../../../machine/tests/systems/pc/instructions/state.rs"]
mod state;
#[allow(dead_code)]
#[path = "../../../machine/tests/systems/pc/instructions/table.rs"]
mod table;

use std::time::Instant;

use machine::{Definition, Machine};

use crate::measured::{Figures, median};
use crate::native::geometric_mean;
use crate::support::{self, printed, rom, with_v3};
use loops::{Loop, ROUNDS};
use run::{CASES_MAX, Host, with_cases};

/// The shortest loop takes several such entries.
const TICKS: u64 = 1_000_000;
/// So many of the slowest are measured again, in paired rounds.
const WORST: usize = 60;
const PAIRED_ROUNDS: usize = 5;
const GOAL: f64 = 30.0;
const BREAKPOINT: u64 = 3;

/// The seconds and the rounds of those entries that ran nothing but one loop.
type Entries = Vec<(f64, u64)>;

struct Timer {
    program: Definition,
    host: Host,
    cycles_per_s: f64,
}

#[derive(Clone, Copy)]
struct Timed {
    /// Of a round.
    guest_ns: f64,
    host_ns: f64,
    ticks_per_s: f64,
}

impl Timed {
    fn ratio(self) -> f64 {
        self.guest_ns / self.host_ns
    }
}

impl Timer {
    /// Also returns those of `loops` that the host runs to their end.
    fn new(mut loops: Vec<Loop>) -> (Timer, Vec<Loop>) {
        let program = with_v3(rom("instructions").expect("the benchmarks need compilers for the guests"));
        let (host, mut long) = (Host::build(), loops[0].state.clone());
        long.set_register(15, 500 * ROUNDS);
        let begin = Instant::now();
        let cycles_per_s = host.run(&[long])[0].register(0) as f64 / begin.elapsed().as_secs_f64();
        let mut results = host
            .run(&Vec::from_iter(loops.iter().map(|it| it.state.clone())))
            .into_iter();
        let faults = loops.extract_if(.., |_| {
            results
                .next()
                .is_none_or(|it| (it.word(state::VECTOR), it.register(15)) != (BREAKPOINT, 0))
        });
        println!("  these fault: {}", Vec::from_iter(faults.map(|it| it.name)).join(", "));
        (
            Timer {
                program,
                host,
                cycles_per_s,
            },
            loops,
        )
    }

    fn time(&self, loops: &[&Loop]) -> Vec<Timed> {
        let on_host = self.host.run(&Vec::from_iter(loops.iter().map(|it| it.state.clone())));
        let timed = |((entries, it), result): ((Entries, &&Loop), state::State)| {
            assert!(!entries.is_empty(), "{} does not run in the guest", it.name);
            Timed {
                guest_ns: median(
                    entries
                        .iter()
                        .map(|(seconds, rounds)| seconds * 1e9 / *rounds as f64)
                        .collect(),
                ),
                host_ns: result.register(0) as f64 / self.cycles_per_s * 1e9 / ROUNDS as f64,
                ticks_per_s: median(entries.iter().map(|(seconds, _)| TICKS as f64 / seconds).collect()),
            }
        };
        self.in_guest(loops)
            .into_iter()
            .zip(loops)
            .zip(on_host)
            .map(timed)
            .collect()
    }

    fn in_guest(&self, loops: &[&Loop]) -> Vec<Entries> {
        let mut states = Vec::from_iter(loops.iter().map(|it| it.state.clone()));
        for (number, state) in (0..).zip(&mut states) {
            state.set_register(13, number);
        }
        // The program enables AVX if its first case has it.
        states[0].set_word(state::HAS_AVX, 1);
        let mut machine = Machine::new(&with_cases(&self.program, states.iter())).unwrap();
        let (mut entries, mut before) = (vec![Vec::new(); loops.len()], None);
        loop {
            let begin = Instant::now();
            let outputs = support::run(&mut machine, TICKS);
            let seconds = begin.elapsed().as_secs_f64();
            if printed(&outputs) == "." {
                return entries;
            }
            let registers = machine.registers();
            let value = |name| registers.iter().find(|(of, _)| *of == name).unwrap().1 as u64;
            let now = state::CODE
                .contains(&value("RIP"))
                .then(|| (value("R13"), value("R15")));
            if let (Some((number, more)), Some((same, left))) = (before, now)
                && number == same
            {
                entries[number as usize].push((seconds, more - left));
            }
            before = now;
        }
    }
}

pub fn measure(figures: &mut Figures) {
    let (timer, loops) = Timer::new(loops::all());
    let loops: Vec<&Loop> = loops.iter().collect();
    let once = loops.chunks(CASES_MAX / 4).flat_map(|loops| timer.time(loops));
    let mut all: Vec<(&Loop, Timed)> = loops.iter().copied().zip(once).collect();
    all.sort_by(|a, b| b.1.ratio().total_cmp(&a.1.ratio()));

    let worst: Vec<&Loop> = all[..WORST].iter().map(|(it, _)| *it).collect();
    let rounds: Vec<Vec<Timed>> = (0..PAIRED_ROUNDS).map(|_| timer.time(&worst)).collect();
    for (number, (_, timed)) in all[..WORST].iter_mut().enumerate() {
        let mut own: Vec<Timed> = rounds.iter().map(|round| round[number]).collect();
        own.sort_by(|a, b| a.ratio().total_cmp(&b.ratio()));
        *timed = own[PAIRED_ROUNDS / 2];
    }
    all.sort_by(|a, b| b.1.ratio().total_cmp(&a.1.ratio()));
    for (Loop { name, .. }, timed) in &all[..WORST] {
        println!(
            "  {name:48} {:6.1} times: {:7.1} ns beside {:5.1}",
            timed.ratio(),
            timed.guest_ns,
            timed.host_ns
        );
    }

    let ratios = || all.iter().map(|(_, timed)| timed.ratio());
    let speeds = || all.iter().map(|(_, timed)| timed.ticks_per_s);
    figures.add("rounds_encodings", PAIRED_ROUNDS as f64);
    figures.add("encodings_loops", all.len() as f64);
    figures.add("encodings_ratio_geomean", geometric_mean(ratios()));
    figures.add("encodings_ratio_max", all[0].1.ratio());
    figures.add(
        "encodings_over_goal",
        ratios().filter(|ratio| *ratio > GOAL).count() as f64,
    );
    figures.add(
        "encodings_ticks_spread",
        speeds().fold(0.0, f64::max) / speeds().fold(f64::MAX, f64::min),
    );
}
