//! Several processors: they do what the architecture says, and the same whatever threads run them, and when.

// In the helpers of tests, too. Threads are the host's here.
#![allow(clippy::disallowed_methods)]

mod linux;
mod pc;
mod pc_devices;
mod programs;
mod spaces;

use crate::support;
use machine::{Cpus, Definition, Digest, Disturbance, Entry, Input, Machine, Outputs};
use std::time::Duration;

fn with_cpus(mut definition: Definition, boot: u8, max: u8) -> Definition {
    definition.options.cpus = Some(Cpus { boot, max });
    definition
}

/// What differs between hosts, and must not show.
#[derive(Debug, Clone, Copy, Default)]
struct Host {
    /// Threads besides the machine's. They are late now and then.
    helpers: usize,
    disturbance: Option<Disturbance>,
    /// At each checkpoint the machine is replaced by a restored one.
    restores: bool,
    /// A debugger runs it block by block.
    debugs: bool,
}

/// A machine on such a host.
struct Run<'a> {
    definition: &'a Definition,
    host: Host,
    machine: Machine,
    /// Length of an entry.
    ticks: u64,
    /// Entries from one checkpoint to the next.
    checkpoint_every: usize,
    history: Vec<(Outputs, Digest)>,
    text: String,
}

impl<'a> Run<'a> {
    fn new(definition: &'a Definition, host: Host, ticks: u64, checkpoint_every: usize) -> Self {
        Run {
            definition,
            host,
            machine: host.take(Machine::new(definition).unwrap()),
            ticks,
            checkpoint_every,
            history: Vec::new(),
            text: String::new(),
        }
    }

    fn entry(&mut self, inputs: Vec<Input>) {
        let grant = support::grant(&self.machine, self.ticks);
        let mut pieces = self.machine.begin_pieces(&Entry { inputs, grant });
        while self.host.debugs && self.machine.run_piece(&mut pieces).is_some() {}
        let outputs = self.machine.end_pieces(pieces);
        assert_eq!(outputs.failure, None);
        self.text += &support::printed(&outputs);
        self.history.push((outputs, self.machine.current_digest()));
        if self.history.len().is_multiple_of(self.checkpoint_every) {
            self.machine.settle();
            if self.host.restores {
                let as_a_whole = self.history.len().is_multiple_of(2);
                self.machine = self
                    .host
                    .take(support::script::again(self.definition, &mut self.machine, as_a_whole));
            }
        }
    }

    /// Gives these inputs, and runs until the guest prints `awaited`.
    fn until(&mut self, mut inputs: Vec<Input>, awaited: &str) {
        let seen = self.text.len();
        while !self.text[seen..].contains(awaited) {
            assert!(self.history.len() < 3000, "no {awaited:?} in:\n{}", self.text);
            self.entry(std::mem::take(&mut inputs));
        }
    }

    fn assert_is_like(&self, reference: &Run) {
        for (number, (here, there)) in self.history.iter().zip(&reference.history).enumerate() {
            assert_eq!(here, there, "entry {number} on {:?}", self.host);
        }
        assert_eq!(self.history.len(), reference.history.len());
    }
}

impl Host {
    fn take(self, mut machine: Machine) -> Machine {
        machine.disturb(self.disturbance);
        for (number, helper) in (0..).zip(machine.helpers(1 + self.helpers)) {
            std::thread::spawn(move || {
                for job in (number..).take_while(|_| helper.help()).filter(|job| job % 61 == 0) {
                    std::thread::sleep(Duration::from_micros(job % 200));
                }
            });
        }
        machine
    }
}
