//! Adds up what the guest uses, for the graphs, and notices when it starts anew or crashes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use machine::{Activity, Machine};
use quorate_guest::state::{Effect, Guest, GuestView, Outcome, Restart};
use quorate_history::Event;
use quorate_history::graphs::Usage;
use quorate_protocol::log::{Entry, Index, Payload};

use crate::admin::CONSOLE_PORT;
use crate::node::crash::{CrashWatch, Sign};

/// The executor writes it, and the main loop reads it.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Meter(Arc<Mutex<Measured>>);

#[derive(Debug, Default)]
pub(in crate::node) struct Measured {
    pub usage: Usage,
    /// The crashes, boots and reverts that the main loop has not taken.
    pub events: Vec<(Index, Event)>,
    pub crashes: CrashWatch,
    /// It is a second old at most.
    pub view: Option<GuestView>,
    /// The guest's memory that holds something, as old as the view.
    pub ram_used_bytes: u64,
}

/// A machine's counters.
pub(super) struct Counts {
    time_us: u64,
    resets: u64,
    reverts: u64,
    disks: [u64; 2],
    is_off: bool,
}

impl Counts {
    pub(super) fn of(machine: &Machine) -> Counts {
        Counts {
            time_us: machine.time().0 / 1000,
            resets: machine.counters().resets,
            reverts: machine.reverts(),
            is_off: machine.activity() == Activity::Stopped,
            disks: [0, 1].map(|at| machine.disks().map(|disk| disk.traffic()[at]).sum()),
        }
    }
}

impl Measured {
    fn note_events(&mut self, index: Index, outcome: &Outcome, [before, after]: [&Counts; 2], guest: &Guest) {
        let start = match () {
            () if after.reverts > before.reverts => Some(Event::GuestReverted),
            () => (after.resets > before.resets).then_some(Event::GuestBoot),
        };
        let sign = || match guest.machine().activity() {
            _ if start.is_some() => Sign::Reset,
            Activity::Busy if !guest.machine().runs_user_code() => Sign::Kernel,
            _ => Sign::Life,
        };
        let console = outcome.serial.iter().find(|out| out.port == CONSOLE_PORT);
        let crash = self
            .crashes
            .take_in(console.map_or(&[], |out| &out.bytes), guest.time().0, sign);
        let restart = guest.restart().map(|why| match why {
            Restart::AfterOutage => "it had turned itself off, and the hosts have been down".into(),
            Restart::AfterPowerOff => "it has turned itself off".into(),
            Restart::ServiceDown(seconds) => format!("its service has not answered for {seconds} s").into(),
        });
        let events = [
            crash.map(|why| Event::GuestPanic { why: why.into() }),
            restart.map(|why| Event::GuestRestart { why }),
            start,
        ];
        self.events
            .extend(events.into_iter().flatten().map(|event| (index, event)));
    }
}

impl Meter {
    pub(in crate::node) fn get(&self) -> MutexGuard<'_, Measured> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, entry: &Entry, outcome: &Outcome, before: &Counts, guest: &Guest) {
        let machine = guest.machine();
        let (after, mut measured) = (Counts::of(machine), self.get());
        measured.note_events(entry.index, outcome, [before, &after], guest);
        let is_news = after.is_off != before.is_off || entry.inputs.iter().any(|it| it.payload.act().is_some());
        if outcome.vote || is_news || measured.view.is_none() {
            (measured.view, measured.ram_used_bytes) = (Some(guest.view()), machine.ram_used_bytes());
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
