//! Puts a copy's blocks on the disk while they come. The log's commits wait behind each write-back, so none may be large.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use super::LocalCopy;

/// Blocks go to the disk in pieces of this size.
pub(super) const WRITE_BACK_BYTES: u64 = 4 << 20;
/// A guest that writes at full speed fills a piece in about this time.
pub(super) const WRITE_BACK_EVERY: Duration = Duration::from_millis(20);

impl LocalCopy {
    /// Returns whether a piece was full.
    pub(super) fn write_back_piece(&self) -> bool {
        let is_full = self.unsynced_bytes() >= WRITE_BACK_BYTES;
        if is_full {
            self.file.write_back();
        }
        is_full
    }

    /// Writes pieces back on a thread, for a copy that has no [`Copier`](super::Copier) yet. The thread ends with the copy, or with the
    /// sender of `until`.
    ///
    /// # Errors
    /// The thread cannot start.
    pub fn write_back_until(self: &Arc<Self>, until: Receiver<Infallible>) -> io::Result<()> {
        let copy = Arc::downgrade(self);
        let thread = std::thread::Builder::new().name("write-back".into()).spawn(move || {
            while until.recv_timeout(WRITE_BACK_EVERY) == Err(RecvTimeoutError::Timeout)
                && let Some(copy) = copy.upgrade()
            {
                copy.write_back_piece();
            }
        });
        thread.map(drop)
    }
}
