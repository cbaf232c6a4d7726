//! What a node keeps of its [`Sources`], because it cannot write its own files: `STATE_DIR/MACHINE.settings` and `MACHINE.running`.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::kept::{encode, read_kept, write_kept};
use super::sources::{Logged, Run, Sources};
use super::{ConfigError, Difference, SharedSettings};

/// One machine's settings from the log, on this host.
#[derive(Debug, Clone)]
pub struct LoggedSettings(PathBuf);

impl LoggedSettings {
    /// No file is read.
    #[must_use]
    pub fn at(state_dir: &Path, machine: &str) -> LoggedSettings {
        LoggedSettings(state_dir.join(format!("{machine}.settings")))
    }

    /// The directory of the files that the settings name by their hash.
    #[must_use]
    pub fn fetched(&self) -> PathBuf {
        self.0.with_extension(quorate_store::etcd::files::DIRECTORY_EXTENSION)
    }

    /// It is read if the file is damaged. The log cannot help there, because the settings say where that is.
    fn spare(&self) -> PathBuf {
        self.0.with_added_extension("spare")
    }

    /// Writes both files again if they differ.
    ///
    /// # Errors
    /// They cannot be written.
    pub fn mend(&self) -> io::Result<()> {
        let differ = std::fs::read(&self.0).ok() != std::fs::read(self.spare()).ok();
        self.read()
            .ok()
            .flatten()
            .filter(|_| differ)
            .map_or(Ok(()), |kept| self.write(&kept))
    }

    fn write(&self, kept: &Logged) -> io::Result<()> {
        write_kept(&self.spare(), kept).and_then(|()| write_kept(&self.0, kept))
    }

    fn read(&self) -> Result<Option<Logged>, ConfigError> {
        let kept =
            read_kept(&self.0).or_else(|error| read_kept(&self.spare()).ok().filter(Option::is_some).ok_or(error));
        kept.map_err(|error| ConfigError::Unusable {
            file: self.0.clone(),
            what: error.to_string(),
            fix: "remove this file, and restart the node: it takes the settings from the log again",
        })
    }

    fn run_file(&self) -> PathBuf {
        self.0.with_extension("running")
    }

    /// What is kept, beside the host's `file`.
    pub(super) fn sources(&self, file: &SharedSettings) -> Result<Sources, ConfigError> {
        let run = read_kept(&self.run_file()).unwrap_or_default().unwrap_or_default(); // the next start writes it again
        Ok(Sources {
            file: file.clone(),
            log: self.read()?,
            run,
        })
    }

    /// The settings that the node ran with before the log had any.
    #[must_use]
    pub fn first(&self) -> Option<SharedSettings> {
        Some(self.read().ok()??.first?.0)
    }

    /// The keys in which `settings` differ from those that the other hosts run with since `entry`, as far as this host knows.
    #[must_use]
    pub fn unshared(&self, settings: &SharedSettings, entry: u64) -> Vec<Difference> {
        self.sources(settings)
            .map_or(Vec::new(), |it| it.unshared(settings, entry))
    }

    /// Whether the log is known to have the `[guest]` and the `[network]` of `settings`.
    #[must_use]
    pub fn have_guest_of(&self, settings: &SharedSettings) -> bool {
        let logged = self.read().ok().flatten().map(|log| log.settings.0);
        logged.is_some_and(|logged| settings.clone().with_guest_of(&logged) == *settings)
    }

    /// Takes a `transition`, and writes what it has changed.
    pub(super) fn record(&self, file: &SharedSettings, transition: impl FnOnce(&mut Sources)) -> io::Result<()> {
        let before = self.sources(file).unwrap_or_else(|_| Sources {
            file: file.clone(),
            ..Sources::default()
        });
        let mut after = before.clone();
        transition(&mut after);
        if let Some(log) = after.log.as_ref().filter(|_| after.log != before.log) {
            self.write(log)?;
        }
        if after.run != before.run {
            self.write_run(&after.run)?;
        }
        Ok(())
    }

    /// The guest waits for this, so there is no fsync.
    fn write_run(&self, run: &Run) -> io::Result<()> {
        let mut new = tempfile::NamedTempFile::new_in(self.0.with_file_name("."))?;
        new.write_all(&encode(run)?)?;
        new.persist(self.run_file())?;
        Ok(())
    }

    /// This host gets new settings.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn forget(&self) -> io::Result<()> {
        let files = [self.run_file(), self.spare(), self.0.clone()];
        files
            .iter()
            .filter(|file| file.exists())
            .try_for_each(std::fs::remove_file)
    }
}
