//! Programs that end with the test.

use std::process::{Child, Command};

/// Killed when dropped.
pub struct Running(pub Child);

impl Running {
    /// In the namespace of `host`.
    pub fn on(host: &str, command: &mut Command) -> Running {
        let child = quorate_demo::topology::spawn(host, command);
        Running(child.unwrap_or_else(|error| panic!("{command:?}: {error}; run `tests/install test-all`")))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill(); // ended already: as wanted
        let _ = self.0.wait();
    }
}
