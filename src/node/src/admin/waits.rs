//! Says what a node waits for while its socket does not answer. That is in a file beside the socket, which the process keeps locked.

use std::fs::{File, TryLockError};
use std::io::Read;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use nix::fcntl::OFlag;
use quorate_history::Text;

/// While it waits for nothing else.
pub const BUSY: &str = "loading or saving the machine";
const BYTES: usize = 400;

/// With what it says.
static FILE: Mutex<Option<(File, String)>> = Mutex::new(None);

fn file() -> MutexGuard<'static, Option<(File, String)>> {
    FILE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn open(socket: &Path, writes: bool) -> Option<File> {
    let (path, flags) = (
        socket.with_added_extension("waits"),
        OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK,
    );
    File::options()
        .read(true)
        .write(writes)
        .create(writes)
        .custom_flags(flags.bits())
        .open(path)
        .ok()
}

/// Dropping it unlocks the file.
pub(crate) struct Sign(());

impl Sign {
    pub(crate) fn put_up(socket: &Path) -> Sign {
        *file() = open(socket, true)
            .filter(|file| file.lock_shared().is_ok())
            .map(|file| (file, String::new()));
        say(BUSY);
        Sign(())
    }
}

impl Drop for Sign {
    fn drop(&mut self) {
        *file() = None;
    }
}

pub(crate) fn say(what: &str) {
    if let Some((file, said)) = file().as_mut().filter(|it| it.1 != what) {
        let _ = file.write_all_at(format!("{what:BYTES$}").as_bytes(), 0); // the log says it, too
        what.clone_into(said);
    }
}

pub(crate) fn said() -> Option<String> {
    Some(file().as_ref()?.1.clone())
}

/// `None`: no node runs for this `socket`.
pub fn waits_for(socket: &Path) -> Option<String> {
    let (file, mut bytes) = (open(socket, false)?, Vec::new());
    // The lock of another reader is exclusive.
    (matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && file.try_lock_shared().is_ok()).then_some(())?;
    file.take(BYTES as u64).read_to_end(&mut bytes).ok()?;
    Some(Text::from(String::from_utf8_lossy(&bytes).trim()).to_string())
}
