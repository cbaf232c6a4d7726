//! The thirty programs of [`native`](crate::native) on one node of this build, and on one of the latest release.

use std::path::PathBuf;

use harness::lab::guests::{built_with, in_default_guest};
use harness::lab::{HARDWARE_OF_0_3, LATEST_RELEASE, Setup, StoreKind};

use crate::default_installation::{Booted, finish, start};
use crate::native::{Programs, geometric_mean};
use crate::spent::Spent;
use crate::turns::{Turn, in_turns};
use crate::{Figures, median};

const ROUNDS: usize = 5;

pub fn program() -> PathBuf {
    built_with("tests/released/program", &[LATEST_RELEASE])
}

/// For each work and round, the executor's processor seconds.
fn seconds(setup: &Setup, programs: &Programs, turn: &Turn) -> Vec<Vec<f64>> {
    let lab = start(setup);
    in_default_guest(&programs.in_guest);
    let round = |command: &str| {
        turn.pass();
        let before = Spent::by(&lab);
        in_default_guest(&format!("bash <<'END' >/dev/null 2>&1\n{command}\nEND"));
        (Spent::by(&lab) - before).executor_s
    };
    let work = |(_, command): &(&str, &str)| (0..ROUNDS).map(|_| round(command)).collect();
    let all = programs.works.iter().map(work).collect();
    finish(&lab);
    all
}

pub fn measure(figures: &mut Figures) {
    let (release, mut ratios) = (program(), Vec::new());
    for programs in Programs::of_pc() {
        let booted = Booted::released_with_disk(&programs.disk);
        let [own, released] = [None, Some(release.clone())].map(|program| Setup {
            nodes: 1,
            program,
            hardware: HARDWARE_OF_0_3,
            ..booted.setup(StoreKind::BuiltIn)
        });
        let [own, released] = in_turns([&|turn| seconds(&own, &programs, turn), &|turn| {
            seconds(&released, &programs, turn)
        }]);
        for (((name, _), own), released) in programs.works.iter().zip(own).zip(released) {
            println!("  {name}, seconds of this build and of the release: {own:.2?}, {released:.2?}");
            ratios.push(median(
                own.iter().zip(released).map(|(own, released)| own / released).collect(),
            ));
            figures.add(&format!("latest_ratio_{name}"), ratios[ratios.len() - 1]);
        }
    }
    figures.add("rounds_latest", ROUNDS as f64);
    figures.add("latest_ratio_geomean", geometric_mean(ratios.into_iter()));
}
