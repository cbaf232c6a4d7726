//! Programs that end with the test.

use std::process::{Child, Command, Stdio};

use crate::terminal::Terminal;

/// Killed when dropped.
pub struct Running(pub Child);

impl Running {
    /// In the namespace of `host`.
    pub fn on(host: &str, command: &mut Command) -> Running {
        let child = quorate_demo::topology::spawn(host, command);
        Running(child.unwrap_or_else(|error| panic!("{command:?}: {error}; run `tests/install test-all`")))
    }

    /// The same, with a terminal on its input and output.
    pub fn at_terminal(host: &str, command: &mut Command) -> (Running, Terminal) {
        let mut running = Running::on(host, command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let terminal = Terminal::new(running.0.stdin.take().unwrap(), running.0.stdout.take().unwrap());
        (running, terminal)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill(); // ended already: as wanted
        let _ = self.0.wait();
    }
}
