//! Adds up what the guest uses, for the graphs, and notices when it starts anew or crashes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_guest::state::{GuestView, Restart};
use quorate_history::Event;
use quorate_history::graphs::Usage;
use quorate_protocol::log::{Index, Input, Payload};

use crate::admin::CONSOLE_PORT;
use crate::node::crash::{CrashWatch, Sign};
use crate::node::executor::messages::Ran;

/// The relay writes it, and the main loop reads it.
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

impl Measured {
    fn note_events(&mut self, index: Index, ran: &Ran) {
        let start = match () {
            () if ran.observed.has_reverted => Some(Event::GuestReverted),
            () => ran.observed.has_booted.then_some(Event::GuestBoot),
        };
        let sign = match () {
            () if start.is_some() => Sign::Reset,
            () if ran.observed.is_in_kernel => Sign::Kernel,
            () => Sign::Life,
        };
        let console = ran.serial.iter().find(|out| out.port == CONSOLE_PORT);
        let crash = self
            .crashes
            .take_in(console.map_or(&[], |out| &out.bytes), ran.time.0, sign);
        let restart = ran.observed.restart.map(|why| match why {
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

    /// The guest `ran` the entry at `index` with these `inputs`, or repeats before it.
    pub(super) fn add(&self, (index, inputs): (Index, &[Input]), ran: &Ran) {
        let (observed, mut measured) = (&ran.observed, self.get());
        measured.note_events(index, ran);
        if let Some((view, ram_used_bytes)) = &observed.view {
            (measured.view, measured.ram_used_bytes) = (serde_json::from_str(view).ok(), *ram_used_bytes);
        }
        // The first entry of a log sets the clock.
        let passed_us = observed
            .passed_us
            .min(quorate_protocol::log::Grant::PASSES_NS_MAX / 1000);
        let ticks = observed
            .granted_ticks
            .saturating_mul(ran.cpus.map_or(1, |cpus| cpus.on.into()));
        let usage = &mut measured.usage;
        usage.passed_us += passed_us;
        usage.busy_us += passed_us.saturating_mul(ran.executed.min(ticks)) / ticks.max(1);
        usage.read_bytes = usage.read_bytes.saturating_add(observed.read_bytes);
        usage.written_bytes = usage.written_bytes.saturating_add(observed.written_bytes);
        usage.sent_bytes = usage.sent_bytes.saturating_add(observed.sent_bytes);
        for input in inputs {
            if let Payload::Frame { bytes, .. } = &input.payload {
                usage.received_bytes += bytes.len() as u64;
            }
        }
    }
}
