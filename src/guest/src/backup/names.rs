//! The names of backups, and their order.
//!
//! A name is the host's time. Clocks are wrong now and then, and entries go back after a restore, so neither says which backup is the
//! newest. While the names do not sort as the backups were made, the file `order` lists them.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::SystemTime;

use super::{BackupError, Backups, Manifest, at, medium};

const ENDING: &str = ".backup";
pub(super) const ORDER: &str = "order";

/// Whether `name` is one that a backup gets. Such a file counts as a backup however damaged it is.
fn is_generated(name: &str) -> bool {
    let shape = name.replace(|letter: char| letter.is_ascii_digit(), "0");
    matches!(
        shape.trim_end_matches('0').strip_prefix("0000-00-00T00-00-00Z"),
        Some("" | "_")
    )
}

impl Backups {
    /// The names of the backups, oldest first.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn names(&self) -> Result<Vec<String>, BackupError> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(at(&self.path))? {
            let file = entry.map_err(at(&self.path))?.file_name();
            names.extend(file.to_str().and_then(|it| it.strip_suffix(ENDING)).map(str::to_owned));
        }
        names.retain(|name| is_generated(name) || Manifest::is_at(&self.file(name)));
        names.sort_unstable();
        let file = self.path.join(ORDER);
        let order = match quorate_host::text::read_bytes(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            read => read.map_err(at(&file))?,
        };
        // A release that keeps no such file has made the others afterwards.
        let order = String::from_utf8_lossy(&order);
        names.sort_by_cached_key(|name| order.lines().position(|line| line == name).unwrap_or(usize::MAX));
        Ok(names)
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}{ENDING}"))
    }

    /// The host's time, with a number if another backup has that second.
    pub(super) fn new_name(&self) -> Result<String, BackupError> {
        let now = humantime::format_rfc3339_seconds(SystemTime::now());
        let now = now.to_string().replace(':', "-");
        let number = |name: &String| match name.strip_prefix(&now)? {
            "" => Some(1),
            rest => rest.strip_prefix('_')?.parse::<u32>().ok(),
        };
        let last = self.names()?.iter().filter_map(number).max();
        Ok(last.map_or(now.clone(), |last| format!("{now}_{:04}", last.saturating_add(1))))
    }

    /// Makes the backup that is about to get this `name` the newest one.
    pub(super) fn put_last(&self, name: &str) -> Result<(), BackupError> {
        let (mut names, file) = (self.names()?, self.path.join(ORDER));
        names.push(name.to_owned());
        match names.is_sorted() {
            true if !file.exists() => return Ok(()),
            true => fs::remove_file(&file).map_err(at(&file))?,
            false => {
                let (new, lines) = (self.path.join("incoming").join(ORDER), names.join("\n") + "\n");
                medium::confirm(&new, medium::write(&new, lines.as_bytes())?)?;
                fs::rename(&new, &file).map_err(at(&file))?;
            }
        }
        medium::sync_directory(&self.path)
    }
}
