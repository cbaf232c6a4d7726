//! What CockroachDB says about its licence.
//!
//! Without a valid key, a host of CockroachDB allows only five open transactions, and refuses further statements with SQLSTATE XXC02.
//! In the days before, it sends a notice with each statement that it would refuse.

use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The error of a throttled cluster.
pub(super) const THROTTLED: &str = "XXC02";
/// Open transactions that a throttled host allows.
pub(super) const TRANSACTIONS_MAX: usize = 5;
/// What an operator must do.
pub(super) const REMEDY: &str = "SET CLUSTER SETTING enterprise.license = 'KEY'; with a free or a trial key, CockroachDB must also be \
                                 able to send its telemetry (docs/how-to/database.md)";
/// The database repeats its notice with nearly every statement.
const WARN_EVERY: Duration = Duration::from_secs(3600);
const ERROR_EVERY: Duration = Duration::from_secs(60);

/// Whether a notice announces throttling.
pub(super) fn is_warning(notice: &str) -> bool {
    notice.to_lowercase().contains("license")
}

/// Logs such a notice, now and then.
pub(super) fn warn(notice: &str) {
    static SAID: Mutex<Option<Instant>> = Mutex::new(None);
    if is_due(&SAID, WARN_EVERY) {
        tracing::warn!(
            notice,
            remedy = REMEDY,
            "CockroachDB will soon throttle the nodes because of its licence"
        );
    }
}

/// Logs a refused statement, now and then. Most of them succeed at the next attempt, so nobody else would report it.
pub(super) fn refused(error: &str) {
    static SAID: Mutex<Option<Instant>> = Mutex::new(None);
    if is_due(&SAID, ERROR_EVERY) {
        tracing::error!(
            error,
            remedy = REMEDY,
            "CockroachDB throttles the nodes because of its licence"
        );
    }
}

fn is_due(said: &Mutex<Option<Instant>>, every: Duration) -> bool {
    let mut said = said.lock().expect("no panic while it is held");
    let is_due = said.is_none_or(|at| at.elapsed() >= every);
    if is_due {
        *said = Some(Instant::now());
    }
    is_due
}
