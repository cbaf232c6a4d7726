//! When this host has last made a backup. `STATE_DIR/MACHINE.backed-up` has its entry, and was written at that time.

use std::fs;
use std::path::PathBuf;
use std::time::SystemTime;

use quorate_guest::settings::Config;
use tracing::warn;

use crate::admin::CheckpointStatus;

pub(super) struct Backups {
    file: PathBuf,
    newest: Option<(u64, SystemTime)>,
}

impl Backups {
    pub(super) fn of(config: &Config) -> Backups {
        let file = config.state_dir.join(format!("{}.backed-up", config.cluster.machine));
        let index = fs::read_to_string(&file).ok().and_then(|text| text.trim().parse().ok());
        let newest = index.zip(file.metadata().and_then(|it| it.modified()).ok());
        Backups { file, newest }
    }

    pub(super) fn note(&mut self, index: u64) {
        self.newest = Some((index, SystemTime::now()));
        let file = self.file.clone();
        tokio::task::spawn_blocking(move || {
            let written = fs::write(&file, format!("{index}\n"));
            written.unwrap_or_else(|error| warn!(%error, "the node will forget the backup when it restarts"));
        });
    }

    pub(super) fn status(&self) -> Option<CheckpointStatus> {
        let (index, at) = self.newest?;
        let age_ms = u64::try_from(at.elapsed().unwrap_or_default().as_millis()).ok();
        Some(CheckpointStatus { index, age_ms })
    }
}
