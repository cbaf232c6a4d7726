//! Adds up what the guest uses, for the graphs, and notices when it starts anew.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use machine::Machine;
use quorate_guest::state::{Effect, Outcome};
use quorate_history::Event;
use quorate_history::graphs::Usage;
use quorate_protocol::log::{Entry, Index, Payload};

/// The executor writes it, and the main loop reads it.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Meter(Arc<Mutex<Measured>>);

#[derive(Debug, Default)]
pub(in crate::node) struct Measured {
    pub usage: Usage,
    /// The first boot or revert that the main loop has not taken.
    pub start: Option<(Index, Event)>,
}

/// A machine's counters.
pub(super) struct Counts {
    time_us: u64,
    resets: u64,
    reverts: u64,
    disks: [u64; 2],
}

impl Counts {
    pub(super) fn of(machine: &Machine) -> Counts {
        Counts {
            time_us: machine.time().0 / 1000,
            resets: machine.counters().resets,
            reverts: machine.reverts(),
            disks: [0, 1].map(|at| machine.disks().map(|disk| disk.traffic()[at]).sum()),
        }
    }
}

impl Meter {
    pub(in crate::node) fn get(&self) -> MutexGuard<'_, Measured> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, entry: &Entry, outcome: &Outcome, before: &Counts, machine: &Machine) {
        let (after, mut measured) = (Counts::of(machine), self.get());
        if after.reverts > before.reverts {
            measured.start.get_or_insert((entry.index, Event::GuestReverted));
        } else if after.resets > before.resets {
            measured.start.get_or_insert((entry.index, Event::GuestBoot));
        }
        // The first entry of a log sets the clock.
        let passed_us = after
            .time_us
            .saturating_sub(before.time_us)
            .min(quorate_protocol::log::Grant::PASSES_NS_MAX / 1000);
        let ticks = entry
            .grant
            .ticks
            .saturating_mul(machine.cpu_count().map_or(1, |cpus| cpus.on.into()));
        let usage = &mut measured.usage;
        usage.passed_us += passed_us;
        usage.busy_us += passed_us.saturating_mul(outcome.executed.min(ticks)) / ticks.max(1);
        usage.read_bytes += after.disks[0].saturating_sub(before.disks[0]);
        usage.written_bytes += after.disks[1].saturating_sub(before.disks[1]);
        for input in &entry.inputs {
            if let Payload::Frame { bytes, .. } = &input.payload {
                usage.received_bytes += bytes.len() as u64;
            }
        }
        for effect in &outcome.effects {
            if let Effect::Emit(output) = effect {
                usage.sent_bytes += output.bytes.len() as u64;
            }
        }
    }
}
