//! Finds out whether the member's disk still writes. A follower's etcd that waits for its disk does not say so.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::{MemberError, io_error};

const WRITE_EVERY: Duration = Duration::from_secs(2);
/// A busy disk is faster.
const WRITE_WITHIN: Duration = Duration::from_secs(10);

#[derive(Default)]
struct State {
    writing_since: Option<Instant>,
    /// Of the last write that has ended.
    error: Option<io::Error>,
}

/// A thread that writes. It ends after this is dropped.
pub(super) struct Probe(Arc<Mutex<State>>);

impl Probe {
    pub(super) fn start(directory: &Path) -> Result<Probe, MemberError> {
        let (state, file) = (Arc::new(Mutex::new(State::default())), directory.join("probe"));
        let shared = Arc::downgrade(&state);
        let write = move |creates| {
            let mut to = File::options()
                .write(true)
                .create(creates)
                .truncate(false)
                .open(&file)?;
            to.write_all(b"\n").and_then(|()| to.sync_data())
        };
        let body = move || {
            let mut has_written = false; // a file that comes back at once would make `rm -r` fail
            while let Some(state) = shared.upgrade() {
                let lock = || state.lock().unwrap_or_else(PoisonError::into_inner);
                lock().writing_since = Some(Instant::now());
                let (error, writing_since) = (write(!has_written).err(), None);
                has_written = error.is_none();
                *lock() = State { writing_since, error };
                drop(state);
                std::thread::sleep(WRITE_EVERY);
            }
        };
        let thread = std::thread::Builder::new().name("disk".into()).spawn(body);
        thread.map(|_| Probe(state)).map_err(io_error("watch", directory))
    }

    pub(super) fn fault(&self) -> Option<String> {
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match state.writing_since {
            Some(since) if since.elapsed() > WRITE_WITHIN => Some("its disk hangs".to_owned()),
            _ => state.error.as_ref().map(|error| format!("its disk fails: {error}")),
        }
    }
}
