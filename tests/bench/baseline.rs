//! The figures of [`echo`] and [`flood`], paired with those of another build: `QUORATE_BASELINE=PATH`.
//!
//! Each round measures both builds, each on a new cluster, and they take turns at being first. `paired_KEY` and `baseline_KEY` are the
//! medians of this build and of the other one, and `KEY_ratio` is the median of the rounds' ratios.

use std::path::PathBuf;

use harness::lab::{Setup, StoreKind};

use crate::{Bound, Figures, apart, echo, flood};

const ROUNDS: usize = 5;

/// A figure, the ratio up to which it counts as no worse, and the value below which differences mean nothing. The ratios leave room for
/// noise, of which a 99th percentile has more than a median. The inputs of a flood are a difference of two counts, and usually zero.
const COMPARED: [(&str, f64, f64); 3] = [
    ("echo_p50_ms", 1.1, 0.0),
    ("flood_echo_p99_ms", 1.25, 0.0),
    ("flood_log_inputs_per_s", 1.25, 10.0),
];

pub fn measure(figures: &mut Figures) {
    let Some(baseline) = std::env::var_os("QUORATE_BASELINE") else {
        return println!("  the comparison with another build is left out: QUORATE_BASELINE names none");
    };
    let baseline = std::fs::canonicalize(baseline).expect("QUORATE_BASELINE is the path of a program");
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
    for (key, ratio_max, floor) in COMPARED {
        let value = |measured: &Figures| measured.get(key).expect("it was measured");
        let median = |pick: &dyn Fn(f64, f64) -> f64| {
            let mut values: Vec<f64> = rounds
                .iter()
                .map(|(own, other)| pick(value(own), value(other)))
                .collect();
            values.sort_unstable_by(f64::total_cmp);
            values[ROUNDS / 2]
        };
        figures.add(
            &format!("paired_{key}"),
            median(&|own, _| own),
            Bound::Note("this build"),
        );
        figures.add(
            &format!("baseline_{key}"),
            median(&|_, other| other),
            Bound::Note("QUORATE_BASELINE"),
        );
        let ratio = median(&|own, other| own.max(floor) / other.max(floor));
        figures.add(&format!("{key}_ratio"), ratio, Bound::AtMost(ratio_max));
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
        ..Setup::on(StoreKind::Postgres)
    };
    let mut figures = Figures::default();
    apart(|| echo::on(&setup, &mut figures));
    apart(|| flood::on(&setup, &mut figures));
    figures
}
