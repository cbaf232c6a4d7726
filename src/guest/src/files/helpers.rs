//! The threads that run a guest's processors beside the one that owns the guest.

use std::num::NonZero;
use std::thread::{self, JoinHandle};

use machine::Machine;

/// Starts as many as the machine has use for and this process has cores for. Each calls `prepare` first, and ends with the
/// machine. Without them the guest is slower, but computes the same.
pub fn start(machine: &Machine, prepare: fn()) -> Vec<JoinHandle<()>> {
    start_for(cores(), machine, prepare)
}

/// How many this process may use. A confined thread cannot find that out.
#[must_use]
pub fn cores() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

/// [`start`] for a process with so many `cores`.
pub fn start_for(cores: usize, machine: &Machine, prepare: fn()) -> Vec<JoinHandle<()>> {
    let mut threads = Vec::new();
    if machine.cpu_count().is_none() {
        return threads;
    }
    for helper in machine.helpers(cores) {
        let started = thread::Builder::new().name("processor".into()).spawn(move || {
            prepare();
            while helper.help() {}
        });
        match started {
            Ok(thread) => threads.push(thread),
            Err(error) => tracing::warn!(%error, "cannot start a separate thread for a vCPU"),
        }
    }
    threads
}
