//! Backups of a guest that has written gigabytes: their time, and the command's memory.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use harness::lab::Lab;

use crate::sizes::{self, Written};
use crate::{Figures, apart, median};

const ROUNDS: usize = 3;

pub fn measure(figures: &mut Figures) {
    let [small, large] = sizes::both().map(|gb| {
        let [first_s, second_s, second_ratio, peak_mb] = apart(|| rounds(gb));
        figures.add(&format!("backup_{gb}gb_s"), first_s);
        figures.add(&format!("backup_{gb}gb_second_s"), second_s);
        figures.add(&format!("backup_{gb}gb_second_ratio"), second_ratio);
        figures.add(&format!("backup_{gb}gb_peak_mb"), peak_mb);
        first_s / gb as f64
    });
    figures.add("backup_per_byte_ratio", large / small);
}

/// The medians of the first backup's time, the second one's, their ratio, and the memory.
fn rounds(gb: u64) -> [f64; 4] {
    let Written { lab, .. } = &sizes::write(gb);
    let rounds = [(); ROUNDS].map(|()| {
        let directory = tempfile::tempdir().unwrap();
        let [first, second] = [(); 2].map(|()| back_up(lab, &directory.path().join("backups")));
        [first.0, second.0, second.0 / first.0, first.1.max(second.1)]
    });
    std::array::from_fn(|figure| median(rounds.map(|round| round[figure]).into()))
}

/// The speed of a first backup, by the size of its files.
pub fn first_mb_s(lab: &Lab) -> f64 {
    let directory = tempfile::tempdir().unwrap();
    let (seconds, _) = back_up(lab, &directory.path().join("backups"));
    let size = harness::shell::printed(&format!("du -s --block-size=1 {:?} | cut -f1", directory.path()));
    size.trim().parse::<f64>().unwrap() / 1e6 / seconds
}

/// Seconds, and the peak memory in MB.
fn back_up(lab: &Lab, directory: &Path) -> (f64, f64) {
    let (mut command, begun) = (lab.quorate(0, &["backup"]), Instant::now());
    let (mut process, mut peak_mb) = (command.arg(directory).stdout(Stdio::null()).spawn().unwrap(), 0.0);
    while process.try_wait().unwrap().is_none() {
        peak_mb = sizes::peak_mb_of(process.id()).unwrap_or(peak_mb);
        std::thread::sleep(Duration::from_millis(2));
    }
    assert!(process.wait().unwrap().success());
    (begun.elapsed().as_secs_f64(), peak_mb)
}
