//! When the snapshots were really created.
//!
//! The time that the machine keeps follows from the log, which leaves out a lag that the guest's clock is still making up for. So each node
//! notes when it learned of a snapshot, and the earliest time that any node tells counts. `STATE_DIR/MACHINE.snapshot-times` has a line
//! for each: both times in nanoseconds. Without a line, the machine's time is shown.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use machine::{SNAPSHOTS_MAX, SnapshotInfo};
use quorate_guest::settings::Config;
use quorate_protocol::replica::OWED_NS_MAX;

/// With a smaller lag the machine's time stays, which is the same on all hosts at once.
const LAG_NS_MIN: u64 = 1_000_000_000;
/// How long a node may take to learn of a snapshot.
const DELAY_NS_MAX: u64 = 2_000_000_000;

/// Where the node of `config` keeps them.
#[must_use]
pub fn snapshot_times_file(config: &Config) -> PathBuf {
    config
        .state_dir
        .join(format!("{}.snapshot-times", config.cluster.machine))
}

pub(super) struct SnapshotTimes {
    file: PathBuf,
    /// By the machine's time.
    real_ns: BTreeMap<u64, u64>,
}

impl SnapshotTimes {
    pub(super) fn of(config: &Config) -> SnapshotTimes {
        let file = snapshot_times_file(config);
        let pair = |line: &str| {
            line.split_once(' ')
                .and_then(|(logged, real)| logged.parse().ok().zip(real.parse().ok()))
        };
        let text = fs::read_to_string(&file).unwrap_or_default();
        SnapshotTimes {
            real_ns: text.lines().filter_map(pair).filter(is_possible).collect(),
            file,
        }
    }

    /// Takes note of pairs of both times, as far as they are of snapshots that are `present`.
    pub(super) fn note(&mut self, present: &[SnapshotInfo], told: impl Iterator<Item = (u64, u64)>) {
        let exists = |logged: &u64| present.iter().any(|it| it.created_ns == *logged);
        let mut is_changed = false;
        for (logged, real) in told.filter(|pair| is_possible(pair) && exists(&pair.0)) {
            let known = self.real_ns.entry(logged).or_insert(u64::MAX);
            (is_changed, *known) = (is_changed || real < *known, real.min(*known));
        }
        // Not at once: a node that replays the log has yet to create some again.
        if self.real_ns.len() > 2 * SNAPSHOTS_MAX {
            self.real_ns.retain(|logged, _| exists(logged));
        }
        if is_changed {
            let lines = self.real_ns.iter().map(|(logged, real)| format!("{logged} {real}\n"));
            let (file, text) = (self.file.clone(), String::from_iter(lines));
            tokio::task::spawn_blocking(move || fs::write(file, text)); // if it fails, the other nodes tell them again
        }
    }

    pub(super) fn pairs(&self) -> Vec<(u64, u64)> {
        self.real_ns.clone().into_iter().collect()
    }

    /// `all` with their real times.
    pub(super) fn correct(&self, mut all: Vec<SnapshotInfo>) -> Vec<SnapshotInfo> {
        for SnapshotInfo { created_ns, .. } in &mut all {
            let real = self
                .real_ns
                .get(created_ns)
                .filter(|real| real.saturating_sub(*created_ns) >= LAG_NS_MIN);
            *created_ns = real.copied().unwrap_or(*created_ns);
        }
        all
    }
}

/// The log's time leaves out only so much.
fn is_possible(&(logged, real): &(u64, u64)) -> bool {
    real.abs_diff(logged) <= OWED_NS_MAX + DELAY_NS_MAX
}
