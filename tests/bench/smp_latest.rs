//! The works of [`smp`](crate::smp) on a PC with two processors: one node of this build, and one of the latest release.
//!
//! What a second processor gains depends on the host's second core. Two builds that take turns meet the same host.

use harness::lab::guests::built_with;
use harness::lab::{Setup, StoreKind};

use crate::default_installation::{Booted, finish, run_script, start, time_script};
use crate::native::PREPARE;
use crate::over_release::Program;
use crate::smp::{SERVER, WORKS};
use crate::turns::{Turn, in_turns, median_ratio};
use crate::{Figures, latest};

const CPUS: u8 = 2;
const ROUNDS: usize = 15;

pub fn measure(figures: &mut Figures) {
    let disk = built_with("tests/guests/debian/workbench", &["amd64"]);
    let (own, released) = (Booted::with_disk(&disk, CPUS), Booted::released_with_disk(&disk, CPUS));
    let release = latest::program();
    let of_release = |turn: &Turn| seconds(&released, Some(release.clone()), turn);
    let [own, released] = in_turns([&|turn| seconds(&own, None, turn), &of_release]);
    figures.add("rounds_smp_latest", ROUNDS as f64);
    for (work, (own, released)) in WORKS.iter().zip(own.iter().zip(&released)) {
        println!("  {}, seconds of both sides: {own:.2?}, {released:.2?}", work.name);
        figures.add(&format!("smp_latest_ratio_{}", work.name), median_ratio(own, released));
    }
}

/// For each work and round, the time that a client waits, without its login.
fn seconds(booted: &Booted, program: Program, turn: &Turn) -> [[f64; ROUNDS]; 4] {
    let setup = Setup {
        nodes: 1,
        ..booted.setup(StoreKind::BuiltIn)
    };
    let lab = start(&setup.with_release(program));
    run_script(&format!("tar -xf /dev/vdb && {PREPARE} && sync"));
    run_script(SERVER);
    let all = WORKS.each_ref().map(|work| {
        [(); ROUNDS].map(|()| {
            turn.pass();
            time_script(&work.side_by_side(work.count)).as_secs_f64()
        })
    });
    finish(&lab);
    all
}
