//! Eighteen of the programs of [`native`](crate::native) on one node of this build, and on one of the latest release.

use harness::lab::guests::in_default_guest;
use harness::lab::{Lab, Setup, StoreKind};

use crate::default_installation::{Booted, finish, start};
use crate::native::{Programs, geometric_mean};
use crate::over_release::{Program, latest_program};
use crate::spent::Spent;
use crate::turns::{Turn, in_turns};
use crate::{Figures, median};

const ROUNDS: usize = 5;

pub fn measure(figures: &mut Figures) {
    let (release, mut ratios) = (latest_program(), Vec::new());
    for programs in [Programs::workbench(), Programs::servers()] {
        let booted = Booted::with_disk(&programs.disk);
        let of = |program: Program, turn: &Turn| {
            let setup = Setup {
                nodes: 1,
                ..booted.setup(StoreKind::BuiltIn, program)
            };
            seconds(&start(&setup), &programs, turn)
        };
        let [own, released] = in_turns([&|turn| of(None, turn), &|turn| of(Some(release.clone()), turn)]);
        for ((name, _), (own, released)) in programs.works.iter().zip(own.iter().zip(&released)) {
            println!("  {name}, seconds of both sides: {own:.2?}, {released:.2?}");
            let ratio = median(own.iter().zip(released).map(|(own, released)| own / released).collect());
            figures.add(&format!("latest_ratio_{name}"), ratio);
            ratios.push(ratio);
        }
    }
    figures.add("rounds_latest", ROUNDS as f64);
    figures.add("latest_ratio_geomean", geometric_mean(ratios.into_iter()));
}

/// For each work and round, the executor's processor seconds.
fn seconds(lab: &Lab, programs: &Programs, turn: &Turn) -> Vec<[f64; ROUNDS]> {
    in_default_guest(&programs.in_guest);
    let round = |command: &str| {
        turn.pass();
        let before = Spent::by(lab);
        in_default_guest(&format!("bash <<'END' >/dev/null 2>&1\n{command}\nEND"));
        (Spent::by(lab) - before).executor_s
    };
    let work = |(_, command): &(&str, &str)| [(); ROUNDS].map(|()| round(command));
    let all = programs.works.iter().map(work).collect();
    finish(lab);
    all
}
