//! Guards for figures that depend on the host. Such a figure is divided by the latest release's figure from the same run.

use std::path::PathBuf;

use harness::lab::LATEST_RELEASE;
use harness::lab::guests::built_with;

use crate::{Figures, apart, bounds};

/// The program of the latest release, or `None` for this build.
pub type Program = Option<PathBuf>;

/// Builds the program of the latest release, unless the cache has it.
pub fn latest_program() -> PathBuf {
    built_with("tests/released/program", &[LATEST_RELEASE])
}

/// Measures this build and then the latest release. Records this build's figures, and `KEY_over_release` wherever that ratio has a guard.
pub fn measure(figures: &mut Figures, side: impl Fn(&mut Figures, Program) + Sync) {
    let [own, released] = [None, Some(latest_program())].map(|program| {
        println!(" {}", program.as_ref().map_or("this build", |_| "the latest release"));
        let mut measured = Figures::default();
        apart(|| side(&mut measured, program));
        measured
    });
    println!(" compared");
    for (key, value) in own.all() {
        figures.add(key, *value);
        let ratio = format!("{key}_over_release");
        if bounds::has_guard(&ratio) {
            figures.add(&ratio, value / released.get(key).expect("both sides measure it"));
        }
    }
}
