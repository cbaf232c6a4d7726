//! Keeps the files up to date. A disk that is full or hangs stops nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate_history::{Data, Event, Settings};
use quorate_host::recorder::{Directory, record};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::files::{self, encode};
use crate::shared::Shared;

const LOOK_EVERY: Duration = Duration::from_secs(10);
const GRAPHS_EVERY: Duration = Duration::from_secs(60);
/// A flood of events must not wear the disk.
const PAUSE: Duration = Duration::from_millis(250);

/// It knows what the files have.
pub(super) struct Saver<'a> {
    shared: &'a Shared,
    directory: Directory,
    /// `None`: it is damaged.
    days: BTreeMap<u64, Option<u64>>,
    settings: Option<Settings>,
    graphs_at: Instant,
    boot: Option<(String, bool)>,
    boot_id: String,
    /// The files of the inbox that were read.
    taken: BTreeSet<PathBuf>,
}

impl<'a> Saver<'a> {
    /// Notes what the files show of the time since the last run.
    pub(super) fn new(shared: &'a Shared, damaged: &[PathBuf]) -> Saver<'a> {
        let directory = shared.site().directory();
        let boot: Option<(String, bool)> = files::read(directory.0.join(files::BOOT), &mut Vec::new()).pop();
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let booted = boot
            .as_ref()
            .filter(|it| it.0 != boot_id)
            .map(|it| Event::HostBoot { was_shut_down: it.1 });
        let repair = damaged.first().map(|_| Event::Repair { data: Data::History });
        let (recorder, is_sound) = (shared.recorder.borrow(), |name: &str| {
            !damaged.contains(&directory.0.join(name))
        });
        let digest = |day| {
            recorder
                .history
                .digests()
                .get(&day)
                .copied()
                .filter(|_| is_sound(&files::day(day)))
        };
        let days = files::days(&directory)
            .into_iter()
            .flatten()
            .map(|day| (day, digest(day)))
            .collect();
        let settings = files::SETTINGS
            .into_iter()
            .all(is_sound)
            .then(|| recorder.settings.clone());
        drop(recorder);
        let mut saver = Saver {
            shared,
            directory,
            days,
            settings,
            graphs_at: Instant::now(),
            boot,
            boot_id,
            taken: BTreeSet::new(),
        };
        saver.take(files::inbox(&saver.directory));
        booted
            .into_iter()
            .chain(repair)
            .for_each(|event| shared.note(record(event)));
        saver
    }

    fn take(&mut self, inbox: BTreeMap<PathBuf, Option<quorate_history::Record>>) {
        let new = inbox.into_iter().filter(|it| self.taken.insert(it.0.clone()));
        new.flat_map(|it| it.1).for_each(|record| self.shared.note(record));
    }

    /// Returns when the directory is no longer the one that has the `lock`.
    pub(super) async fn keep(&mut self, lock: &File) -> io::Error {
        let identity = |it: fs::Metadata| (it.dev(), it.ino());
        let (own, mut changes, mut fails) = (
            lock.metadata().map(identity).ok(),
            self.shared.digest.subscribe(),
            false,
        );
        loop {
            let _ = timeout(LOOK_EVERY, changes.changed()).await; // either way it is time
            let directory = self.directory.clone();
            let is_own = move |it: &Directory| it.0.metadata().map(identity).ok() == own && it.inbox().exists();
            match spawn_blocking(move || is_own(&directory).then(|| files::inbox(&directory))).await {
                Ok(Some(inbox)) => self.take(inbox),
                _ => return io::Error::other("it was removed"),
            }
            let saved = self.save(false).await;
            if let (false, Err(error)) = (std::mem::replace(&mut fails, saved.is_err()), saved) {
                warn!(%error, "the history cannot be written, so only the other hosts keep it");
            }
            sleep(PAUSE).await;
        }
    }

    pub(super) async fn finish(&mut self) {
        self.save(true)
            .await
            .unwrap_or_else(|error| warn!(%error, "the history cannot be written"));
    }

    async fn save(&mut self, is_last: bool) -> io::Result<()> {
        if self.shared.early.borrow().is_some() {
            return Ok(());
        }
        let (mut changed, boot) = (Vec::new(), (self.boot_id.clone(), is_last));
        let (days, settings, digest) = self.shared.with(|recorder, _| {
            let days = BTreeMap::from_iter(
                recorder
                    .history
                    .digests()
                    .iter()
                    .map(|(day, digest)| (*day, Some(*digest))),
            );
            let other = BTreeSet::from_iter(
                days.keys()
                    .chain(self.days.keys())
                    .filter(|day| days.get(day) != self.days.get(day)),
            );
            changed.extend(
                other
                    .into_iter()
                    .map(|day| (files::day(*day), encode(recorder.history.day(*day)))),
            );
            (days, recorder.settings.clone(), recorder.digest())
        });
        if self.settings.as_ref() != Some(&settings) {
            changed.extend(files::encode_settings(&settings));
        }
        changed.extend((self.boot.as_ref() != Some(&boot)).then(|| (files::BOOT.into(), encode(&[&boot]))));
        if (is_last || self.graphs_at.elapsed() >= GRAPHS_EVERY) && self.shared.site().node.is_some() {
            changed.push((files::GRAPHS.into(), encode(&[&*self.shared.graphs.borrow()])));
            self.graphs_at = Instant::now();
        }
        let changed = changed
            .into_iter()
            .map(|(name, bytes)| (self.directory.0.join(name), bytes));
        let changed = Vec::from_iter(changed.chain(self.taken.iter().map(|file| (file.clone(), Vec::new()))));
        if !changed.is_empty() {
            spawn_blocking(move || files::write(&changed)).await??;
        }
        (self.days, self.settings, self.boot, self.taken) = (days, Some(settings), Some(boot), BTreeSet::new());
        self.shared.saved.send_replace(digest);
        Ok(())
    }
}
