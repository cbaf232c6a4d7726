//! Kills an executor that a signal has stopped, as systemd's watchdog kills a node. The node then exits, and is started again.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tracing::error;

/// An executor with an entry as old as this is looked at, and again after this time.
const LOOK_EVERY_NS: u64 = 1_000_000_000;
/// It is killed when so many looks in a row have found it stopped.
const LOOKS_MAX: u32 = 10;

pub(in crate::node::executor) struct Standstill {
    /// `None`: the node has stopped looking.
    process: Option<Pid>,
    looked_at: u64,
    looks: u32,
}

impl Standstill {
    pub(in crate::node::executor) fn of(process: u32) -> Standstill {
        Standstill {
            process: Some(Pid::from_raw(process.cast_signed())),
            looked_at: 0,
            looks: 0,
        }
    }

    /// `oldest`: when the executor got the oldest entry that it has not reported.
    pub(in crate::node::executor) fn look(&mut self, oldest: Option<u64>, now: u64) {
        let Some((process, oldest)) = self.process.zip(oldest) else {
            return;
        };
        if now < oldest.max(self.looked_at) + LOOK_EVERY_NS {
            return;
        }
        let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
        let before = if oldest <= self.looked_at { self.looks } else { 0 };
        self.looks = if status.contains("\nState:\tT") { before + 1 } else { 0 };
        self.looked_at = now;
        if self.looks == LOOKS_MAX {
            error!("a signal has stopped the executor for {LOOKS_MAX} s: killing it");
            let _ = kill(process, Signal::SIGKILL); // it has ended
        }
    }

    /// The node is about to wait for the executor.
    pub(in crate::node::executor) fn end(&mut self) {
        let _ = self.process.take().map(|process| kill(process, Signal::SIGCONT)); // it has ended
    }
}
