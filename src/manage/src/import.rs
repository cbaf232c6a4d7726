//! Finds settings for a user's image, and judges them.

use std::path::Path;

use diskimage::Slice;
use quorate_guest::files::unpacked;
use quorate_guest::import::{self, Findings, Source};
use quorate_guest::settings::{Cluster, ConfigError, guest_keys};

use crate::verdict::{Past, judge};
use crate::{Exit, Failure};

/// Finds settings for a file, and judges them as every other command will.
pub fn judged(source: &Source) -> Result<Findings, Failure> {
    let _unpacked = hold(&source.file)?;
    let import = look_at(source)?;
    if let Ok(keys) = &import.guest {
        judge_keys(guest_keys(&source.file, &keys.to_string()).map_err(of_file)?)?;
    }
    Ok(import)
}

/// Judges settings that were found for a file.
pub fn judge_keys(keys: toml::Table) -> Result<(), Failure> {
    judge(&Cluster::around(keys)?, Past::None)
        .map(drop)
        .map_err(|failure| match failure.exit {
            Exit::Config => Failure::new(Exit::Data, failure.what(), failure.fix()),
            _ => failure,
        })
}

/// While the result lives, `file` is unpacked only once.
pub(super) fn hold(file: &Path) -> Result<Slice, Failure> {
    unpacked::file(file, &unpacked::temporary_directory()).map_err(of_file)
}

pub fn look_at(source: &Source) -> Result<Findings, Failure> {
    import::examine(source).map_err(of_file)
}

/// What is wrong in the file is no mistake in settings: there are none yet.
fn of_file(error: ConfigError) -> Failure {
    match error {
        ConfigError::Unusable { .. } => Failure::new(Exit::Data, error.to_string(), error.fix()),
        other => other.into(),
    }
}
