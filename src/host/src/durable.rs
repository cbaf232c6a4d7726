//! Replaces a file so that it has its old or its new contents after a power cut.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// A new file's name begins like this until it is whole. One that stays was left by a process that was killed.
pub const UNFINISHED: &str = ".new-";

/// Gives `file` these `bytes`. Only its owner may read the new file, unless `prepare` changes that.
///
/// # Errors
/// Its directory cannot be written, or `prepare` fails. The former file then stays.
pub fn replace(file: &Path, bytes: &[u8], prepare: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    let directory = file.with_file_name(".");
    let mut new = tempfile::Builder::new().prefix(UNFINISHED).tempfile_in(&directory)?;
    prepare(new.as_file())?;
    new.write_all(bytes)?;
    new.as_file().sync_all()?;
    new.persist(file)?;
    File::open(directory)?.sync_all()
}
