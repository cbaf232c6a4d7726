//! What a host has of its node's last eviction. It is removed after a day, at the next eviction, or when the disk is short of space.
//!
//! ```text
//!   STATE_DIR/MACHINE.evicted/
//!     name            of the evidence, wherever that is
//!     state/sqlite    a store with the evidence, if that is too large for the database
//! ```

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_protocol::log::LogError;

use super::TIMEOUT;
use crate::settings::Config;

/// Larger evidence stays on its host, because each archive would keep a copy.
pub const STORED_MIB_MAX: u64 = 64;
/// The log that evidence is compared with is kept for far less.
const KEPT_FOR: Duration = Duration::from_secs(24 * 3600);
const EXTENSION: &str = "evicted";
const STATE: &str = "state";

/// See the module's documentation.
#[derive(Debug, Clone)]
pub struct Locker {
    directory: PathBuf,
    machine: String,
    database_url: String,
}

/// Removes the large evidence beside a node's `copy`.
pub(crate) fn give_way(copy: &Path) {
    let _ = fs::remove_dir_all(copy.with_extension(EXTENSION).join(STATE)); // usually there is none
}

impl Locker {
    /// That of the host of `config`.
    #[must_use]
    pub fn of(config: &Config) -> Locker {
        let machine = config.cluster.machine.clone();
        Locker {
            directory: config.state_dir.join(format!("{machine}.{EXTENSION}")),
            machine,
            database_url: config.cluster.store.url(),
        }
    }

    /// The name of the node's last evidence, even if that could not be saved.
    #[must_use]
    pub fn name(&self) -> Option<String> {
        let name = fs::read_to_string(self.directory.join("name")).ok()?;
        name.starts_with(&format!("{}/evicted/", self.machine)).then_some(name)
    }

    /// Where the evidence called `name` is, if it is anywhere.
    #[must_use]
    pub fn url(&self, name: &str) -> String {
        let state = self.directory.join(STATE);
        match self.name().is_some_and(|own| own == name) && state.exists() {
            true => format!("sqlite:{}", state.join("sqlite").display()),
            false => self.database_url.clone(),
        }
    }

    /// Removes the former evidence, and returns the URL for that called `name`.
    ///
    /// # Errors
    /// The disk.
    pub async fn reserve(&self, name: &str, is_large: bool) -> io::Result<String> {
        let _ = self.empty().await; // the new evidence matters more
        let _ = fs::remove_dir_all(&self.directory); // as above
        fs::create_dir(&self.directory)?;
        fs::write(self.directory.join("name"), name)?;
        if is_large {
            fs::create_dir(self.directory.join(STATE))?;
            quorate_store::migrate_tables(&self.url(name), TIMEOUT)
                .await
                .map_err(io::Error::other)?;
        }
        Ok(self.url(name))
    }

    /// Waits until the evidence has expired, and removes it.
    pub async fn expire(self) {
        let age = |about: fs::Metadata| about.modified().ok()?.elapsed().ok();
        while let Ok(about) = self.directory.join("name").metadata() {
            tokio::time::sleep(KEPT_FOR.saturating_sub(age(about).unwrap_or_default())).await;
            if self.empty().await.is_ok() {
                return;
            }
            tokio::time::sleep(KEPT_FOR / 24).await;
        }
    }

    async fn empty(&self) -> Result<(), LogError> {
        let _ = fs::remove_dir_all(self.directory.join(STATE)); // the evidence may be in the database
        if let Some(name) = self.name() {
            match quorate_store::remove(&self.database_url, &name, TIMEOUT).await {
                Ok(_) | Err(LogError::Machine(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let _ = fs::remove_dir_all(&self.directory); // there may be none
        Ok(())
    }
}
