//! The files that settings name by their hash. Every node has them in `STATE_DIR/NAME.files`.
//!
//! A database has each as a machine `NAME/files/HASH`, and nodes fetch it from there. The members of the built-in store send their
//! hosts' own files instead, so that no archive has a second copy.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_protocol::log::LogError;
use quorate_store::etcd::files::{self as members, FetchError};
use quorate_store::{self as store, AnyLog, Missing, Store};
use tracing::info;

use super::stored::{self, GuestFile, StoredError, at};
use crate::settings::{self, Config};

const TIMEOUT: Duration = Duration::from_secs(20);
/// How the directory begins in which a file arrives.
const ARRIVING: &str = ".arriving";

fn name(config: &Config, hash: &str) -> String {
    format!("{}/{hash}", stored::name(&config.cluster.machine))
}

async fn open(config: &Config, hash: &str, missing: Missing) -> Result<AnyLog, LogError> {
    store::open(&config.cluster.store.url(), &name(config, hash), TIMEOUT, missing).await
}

/// Whether the database has all of the file with this `hash`.
///
/// # Errors
/// It cannot be asked.
pub async fn is_sent(config: &Config, hash: &str) -> Result<bool, LogError> {
    match open(config, hash, Missing::Refuse).await {
        Err(error) if error.is_missing() => Ok(false),
        store => Ok(!store?.agreed().await?.is_empty()),
    }
}

/// Puts `file` into the database, unless it is there. `progress` is told of each further so many bytes.
///
/// # Errors
/// The file or the database cannot be accessed.
pub async fn send(config: &Config, mut file: GuestFile, progress: impl FnMut(u64)) -> Result<(), StoredError> {
    file.name = hex::encode(file.digest);
    let store = open(config, &file.name, Missing::Create).await?;
    stored::send(&store, &[file], progress).await
}

/// Lets the members of the built-in store send `file` from this host, unless they can. It stays there for as long as the returned lock is
/// held. `None`: they cannot, so it has to go [into the store](send).
///
/// # Errors
/// The file cannot be copied.
pub async fn offer(
    config: &Config,
    (hash, file): (&str, Option<&GuestFile>),
    progress: impl FnMut(u64),
) -> Result<Option<File>, StoredError> {
    if !matches!(config.cluster.store, settings::Store::Etcd(_)) {
        return Ok(None);
    }
    let directory = directory(config)?;
    let lock = File::open(&directory).and_then(|lock| lock.lock_shared().map(|()| lock));
    let lock = lock.map_err(at(&directory))?;
    if let Some(file) = file.filter(|_| !directory.join(hash).exists()) {
        let arriving = arriving(config)?;
        file.copy_to(&arriving.path().join(hash), progress)?;
        keep(config, arriving.path(), hash)?;
    }
    let is_served = members::is_served(&config.cluster.store.url(), hash, TIMEOUT).await?;
    Ok(is_served.then_some(lock))
}

/// Makes it unless it exists. It belongs to the node's user, also if root runs a command.
fn directory(config: &Config) -> Result<PathBuf, StoredError> {
    let directory = config.logged_settings().fetched();
    if !directory.exists() {
        let made = fs::create_dir_all(&directory).and_then(|()| hand_over(config, &directory));
        made.map_err(at(&directory))?;
    }
    Ok(directory)
}

/// A new directory for one file. The node can remove it, if a command is killed.
fn arriving(config: &Config) -> Result<tempfile::TempDir, StoredError> {
    let directory = directory(config)?;
    let made = tempfile::Builder::new().prefix(ARRIVING).tempdir_in(&directory);
    made.and_then(|new| hand_over(config, new.path()).map(|_| new))
        .map_err(at(&directory))
}

/// Opens what this process has made, and gives it to the node's user. The node's service may not call chown at all.
fn hand_over(config: &Config, path: &Path) -> io::Result<File> {
    let file = File::options()
        .read(true)
        .custom_flags(nix::libc::O_NOFOLLOW)
        .open(path)?;
    let owner = config.state_dir.metadata()?.uid();
    if file.metadata()?.uid() != owner {
        fchown(&file, Some(owner), None)?;
    }
    Ok(file)
}

/// Makes the file in the directory `arriving` one of this host's, if it has the `hash` by which it is named.
fn keep(config: &Config, arriving: &Path, hash: &str) -> Result<(), StoredError> {
    let (arrived, path) = (arriving.join(hash), config.logged_settings().fetched().join(hash));
    if hex::encode(GuestFile::read(&arrived).map_err(at(&arrived))?.digest) != hash {
        return Err(StoredError::Files(format!("another file has arrived as {hash}")));
    }
    let kept = hand_over(config, &arrived).and_then(|file| file.sync_all());
    kept.and_then(|()| fs::rename(&arrived, &path)).map_err(at(&path))
}

/// Fetches those of the settings that this host lacks.
///
/// # Errors
/// The database lacks one, or it cannot be written.
pub async fn fetch(config: &Config, mut progress: impl FnMut(u64)) -> Result<(), StoredError> {
    let (directory, url) = (config.logged_settings().fetched(), config.cluster.store.url());
    for hash in config.shared.hashes() {
        if directory.join(&hash).exists() {
            continue;
        }
        let is_served = matches!(config.cluster.store, settings::Store::Etcd(_))
            && members::is_served(&url, &hash, TIMEOUT).await?;
        if !is_served && !is_sent(config, &hash).await? {
            let why = format!("it lacks the guest's file {hash}: run `quorate config apply` on another host");
            return Err(LogError::Unavailable(why).into());
        }
        info!(hash, "fetching a file of the guest");
        let arriving = arriving(config)?;
        let path = arriving.path().join(&hash);
        match is_served {
            true => members::fetch(&url, &path, TIMEOUT, &mut progress)
                .await
                .map_err(|error| match error {
                    FetchError::Store(error) => error.into(),
                    FetchError::File(error) => at(&path)(error),
                })?,
            false => drop(
                stored::fetch(
                    &open(config, &hash, Missing::Refuse).await?,
                    arriving.path(),
                    &mut progress,
                )
                .await?,
            ),
        }
        keep(config, arriving.path(), &hash)?;
    }
    Ok(())
}

/// Removes this host's files but the `needed` ones, unless a command offers some. No fetch may be under way.
pub fn remove_others(config: &Config, needed: &BTreeSet<String>) {
    let Some(_lock) = File::open(config.logged_settings().fetched())
        .ok()
        .filter(|it| it.try_lock().is_ok())
    else {
        return;
    };
    for entry in fs::read_dir(config.logged_settings().fetched())
        .into_iter()
        .flatten()
        .flatten()
    {
        if !needed.contains(&*entry.file_name().to_string_lossy()) {
            let path = entry.path();
            let _ = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)); // the next time
        }
    }
}

/// Removes a file from the database.
///
/// # Errors
/// The database cannot be accessed.
pub async fn remove(config: &Config, hash: &str) -> Result<(), LogError> {
    match store::remove(&config.cluster.store.url(), &name(config, hash), TIMEOUT).await {
        Err(error) if !error.is_missing() => Err(error),
        _ => Ok(()),
    }
}
