//! The thirty programs of [`native`](crate::native) on one node of this build, and on one of the latest release.

use std::path::PathBuf;

use harness::lab::guests::{built_with, in_default_guest};
use harness::lab::{LATEST_RELEASE, Lab, Setup, StoreKind};

use crate::Figures;
use crate::default_installation::{Booted, finish, run_script, start};
use crate::native::{Programs, geometric_mean};
use crate::spent::Spent;
use crate::turns::{Turn, in_turns, median_ratio};

const ROUNDS: usize = 5;

pub fn program() -> PathBuf {
    built_with("tests/released/program", &[LATEST_RELEASE])
}

/// For each work and round, the executor's processor seconds.
type Seconds = Vec<Vec<f64>>;

pub fn seconds(lab: &Lab, programs: &Programs, (turn, rounds): (&Turn, usize)) -> Seconds {
    in_default_guest(&programs.in_guest);
    let round = |command: &str| {
        turn.pass();
        let before = Spent::by(lab);
        run_script(command);
        (Spent::by(lab) - before).executor_s
    };
    let work = |(_, command): &(&str, &str)| (0..rounds).map(|_| round(command)).collect();
    let all = programs.works.iter().map(work).collect();
    finish(lab);
    all
}

/// For each work, the [`Seconds`] of one side over those of the other.
pub fn ratios(figures: &mut Figures, group: &str, programs: &Programs, [own, other]: [Seconds; 2]) -> Vec<f64> {
    let ratio = |(name, (own, other)): (&str, (Vec<f64>, Vec<f64>))| {
        println!("  {name}, seconds of both sides: {own:.2?}, {other:.2?}");
        let ratio = median_ratio(&own, &other);
        figures.add(&format!("{group}_ratio_{name}"), ratio);
        ratio
    };
    programs
        .works
        .iter()
        .map(|(name, _)| *name)
        .zip(own.into_iter().zip(other))
        .map(ratio)
        .collect()
}

pub fn measure(figures: &mut Figures) {
    let (release, mut all) = (program(), Vec::new());
    for programs in Programs::of_pc() {
        let booted = [
            Booted::with_disk(&programs.disk, 1),
            Booted::released_with_disk(&programs.disk, 1),
        ];
        let of = |booted: &Booted, program: Option<PathBuf>, turn: &Turn| {
            let setup = Setup {
                nodes: 1,
                ..booted.setup(StoreKind::BuiltIn)
            };
            seconds(&start(&setup.with_release(program)), &programs, (turn, ROUNDS))
        };
        let sides = in_turns([&|turn| of(&booted[0], None, turn), &|turn| {
            of(&booted[1], Some(release.clone()), turn)
        }]);
        all.extend(ratios(figures, "latest", &programs, sides));
    }
    figures.add("rounds_latest", ROUNDS as f64);
    figures.add("latest_ratio_geomean", geometric_mean(all.into_iter()));
}
