//! The figures of [`echo`], [`flood`] and the PC, paired with those of another build: `QUORATE_BASELINE=PATH`.
//!
//! Each round measures both builds, each on a new cluster, and they take turns at being first. `paired_KEY` and `baseline_KEY` are the
//! medians of this build and of the other one, and `KEY_ratio` is the median of the rounds' ratios.

use std::path::PathBuf;

use harness::lab::Setup;

use crate::{Figures, apart, echo, flood, median, processor, setups};

const ROUNDS: usize = 5;

/// A figure, and the value below which differences mean nothing. The inputs of a flood are a difference of two counts, and usually zero.
const COMPARED: [(&str, f64); 3] = [
    ("echo_p50_ms", 0.0),
    ("flood_echo_p99_ms", 0.0),
    ("flood_log_inputs_per_s", 10.0),
];

pub fn program() -> Option<PathBuf> {
    let Some(baseline) = std::env::var_os("QUORATE_BASELINE") else {
        println!("  the comparison with another build is left out: QUORATE_BASELINE names none");
        return None;
    };
    Some(std::fs::canonicalize(baseline).expect("QUORATE_BASELINE is the path of a program"))
}

pub fn measure_pc(figures: &mut Figures) {
    if let Some(baseline) = program() {
        processor::compare_pc(&baseline, figures);
    }
}

pub fn measure(figures: &mut Figures) {
    let Some(baseline) = program() else { return };
    let round = |number: usize| {
        if number.is_multiple_of(2) {
            let own = of(None);
            (own, of(Some(baseline.clone())))
        } else {
            let other = of(Some(baseline.clone()));
            (of(None), other)
        }
    };
    let rounds: Vec<(Figures, Figures)> = (0..ROUNDS).map(round).collect();
    for (key, floor) in COMPARED {
        let value = |measured: &Figures| measured.get(key).expect("it was measured");
        let median_of = |pick: &dyn Fn(f64, f64) -> f64| {
            median(
                rounds
                    .iter()
                    .map(|(own, other)| pick(value(own), value(other)))
                    .collect(),
            )
        };
        figures.add(&format!("paired_{key}"), median_of(&|own, _| own));
        figures.add(&format!("baseline_{key}"), median_of(&|_, other| other));
        let ratio = median_of(&|own, other| own.max(floor) / other.max(floor));
        figures.add(&format!("{key}_ratio"), ratio);
    }
}

/// One round's figures of `program`; `None`: of this build.
fn of(program: Option<PathBuf>) -> Figures {
    println!(
        " {}",
        if program.is_some() {
            "the baseline"
        } else {
            "this build"
        }
    );
    let setup = Setup {
        program,
        ..setups::firmware()
    };
    let mut figures = Figures::default();
    apart(|| echo::on(&setup, &mut figures));
    apart(|| flood::on(&setup, &mut figures));
    figures
}
