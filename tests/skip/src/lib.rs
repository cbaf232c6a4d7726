//! The one way for a test to say that it cannot run on this host.

use std::io::{Write, stderr};

/// Prints the reason, past the test runner, which hides the output of tests that pass.
///
/// # Panics
/// If `QUORATE_REQUIRE` is set, as in CI: there every test must run.
pub fn skip(reason: &str) {
    let is_required = std::env::var_os("QUORATE_REQUIRE").is_some_and(|value| value != "0");
    assert!(
        !is_required,
        "QUORATE_REQUIRE is set, and this test cannot run: {reason}"
    );
    let _ = writeln!(stderr(), "skipped: {reason}");
}
