//! Copies the guest's files to other hosts: [`quorate_guest::files::stored`], with the errors of an installation.

use std::path::{Path, PathBuf};

use quorate_guest::files::stored::{self, StoredError};
use quorate_store::AnyLog;

use super::InstallError;

pub(crate) use stored::GuestFile;
pub use stored::name;

/// See [`stored::send`].
///
/// # Errors
/// The database, a file, or other files are there.
pub async fn send(store: &AnyLog, files: &[GuestFile], progress: impl FnMut(u64)) -> Result<(), InstallError> {
    Ok(stored::send(store, files, progress).await?)
}

/// See [`stored::fetch`].
///
/// # Errors
/// The database or a file cannot be accessed, or the stored data is damaged.
pub async fn fetch(store: &AnyLog, folder: &Path, progress: impl FnMut(u64)) -> Result<Vec<PathBuf>, InstallError> {
    Ok(stored::fetch(store, folder, progress).await?)
}

impl From<StoredError> for InstallError {
    fn from(error: StoredError) -> InstallError {
        match error {
            StoredError::File { path, error } => InstallError::File { path, error },
            StoredError::Log(error) => InstallError::Log(error),
            StoredError::Files(what) => InstallError::Files(what),
        }
    }
}
