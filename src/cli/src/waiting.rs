//! What commands need to wait: polling, a runtime for the database, and timeouts as people write them.

use std::time::{Duration, Instant};

use crate::Failure;

const POLL_EVERY: Duration = Duration::from_millis(25);

/// Calls `look` until it finds something, at least once. `None`: the `timeout` is over.
pub(crate) fn poll<T>(timeout: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let begun = Instant::now();
    loop {
        match look() {
            None if begun.elapsed() < timeout => std::thread::sleep(POLL_EVERY),
            found => return found,
        }
    }
}

/// A runtime of one thread for commands that talk to the database.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| {
            Failure::io(
                &error,
                format!("the runtime cannot start: {error}"),
                "check the limit of open files",
            )
        })
}

/// A time in seconds, as `2` or `0.5`, or with its unit.
pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    let Ok(seconds) = text.parse::<f64>() else {
        let time = humantime::parse_duration(&text.to_ascii_lowercase());
        return time.map_err(|_| "not a number of seconds, or a time such as 90s or 5min".to_owned());
    };
    Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string())
}
