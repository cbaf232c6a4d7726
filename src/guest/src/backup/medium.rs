//! Writes to the file system of backups, which may be a network share. That can report a failed write as late as at `close`, or not at all.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use quorate_host::space::Space;

use super::{BackupError, at};

/// Writes a new file, and returns what [`confirm`] needs.
pub(super) fn write(path: &Path, bytes: &[u8]) -> Result<blake3::Hash, BackupError> {
    let write = || {
        let mut file = quorate_host::private::file(path)?;
        file.write_all(bytes)?;
        uncache(&file); // the disk begins to write
        Ok(nix::unistd::close(file)?)
    };
    write()
        .map_err(|error| at(path)(explain(path, error)))
        .map(|()| blake3::hash(bytes))
}

/// Fails before a backup in `directory` takes the space that a machine on that file system needs. Earlier checkpoints give way first.
pub(super) fn spare_machine(directory: &Path) -> Result<(), BackupError> {
    let least = |space: &Space| (space.reserve_bytes / 4 * 3).min(4 * space.floor_bytes);
    match Space::at(directory).filter(|space| space.free_bytes < least(space)) {
        Some(space) => {
            let what = format!(
                "the machine needs the last {} MiB of disk space on this file system",
                least(&space) >> 20
            );
            Err(at(directory)(io::Error::new(ErrorKind::StorageFull, what)))
        }
        None => Ok(()),
    }
}

/// Waits until the medium has the file, and reads it from there.
pub(super) fn confirm(path: &Path, hash: blake3::Hash) -> Result<(), BackupError> {
    let confirm = || {
        let (mut file, mut found) = (File::options().read(true).write(true).open(path)?, Vec::new());
        file.sync_all()?;
        uncache(&file);
        file.read_to_end(&mut found)?;
        nix::unistd::close(file)?;
        (blake3::hash(&found) == hash)
            .then_some(())
            .ok_or_else(|| io::Error::other("it does not hold what was written to it"))
    };
    confirm().map_err(|error| at(path)(explain(path, error)))
}

fn uncache(file: &File) {
    let _ = posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED); // this file system has no such cache
}

/// SFTP has no word for a full disk.
fn explain(path: &Path, error: io::Error) -> io::Error {
    let space = path.parent().and_then(Space::at);
    match error.kind() != ErrorKind::StorageFull && space.is_some_and(|it| it.free_bytes < super::CHUNK_BYTES) {
        true => io::Error::new(ErrorKind::StorageFull, format!("the file system is full ({error})")),
        false => error,
    }
}

/// Some shares cannot do this, and change their directories at once.
pub(super) fn sync_directory(path: &Path) -> Result<(), BackupError> {
    match File::open(path).and_then(|directory| directory.sync_all()) {
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        synced => synced.map_err(at(path)),
    }
}
