//! One processor's run in a parallel phase, with copies of all that it may see outside of memory.

use crate::arm64::timers::Timers;
use crate::cpu::group::{Lent, Ran};
use crate::cpu::{Control, Environment, TimerRegister};
use crate::failure;
use crate::time::Span;

pub(super) struct Job {
    pub(super) cpu: Lent,
    pub(super) clock: Clock,
    pub(super) position: u64,
    pub(super) limit: u64,
    /// The level of the interrupt input, which does not change in a phase.
    pub(super) pending: Option<u8>,
    /// How it ended, or why the machine failed.
    pub(super) result: Option<Result<Ran, String>>,
}

impl Job {
    pub(super) fn run(&mut self) {
        let run = || self.cpu.run(self.position, self.limit, self.pending, &mut self.clock);
        self.result = Some(failure::caught(run));
    }
}

/// The timers, to read them.
pub(super) struct Clock {
    pub(super) span: Span,
    pub(super) timers: Timers,
}

const BLOCKED: &str = "in a parallel phase the engine stops in front of this";

impl Environment for Clock {
    fn load_timer(&mut self, control: &mut dyn Control, register: TimerRegister) -> u64 {
        self.timers.read(register, self.span.at(control.position()))
    }

    fn store_timer(&mut self, _: &mut dyn Control, _: TimerRegister, _: u64) {
        unreachable!("{BLOCKED}")
    }

    fn load(&mut self, _: &mut dyn Control, _: usize, _: u32, _: u8) -> u32 {
        unreachable!("{BLOCKED}")
    }

    fn store(&mut self, _: &mut dyn Control, _: usize, _: u32, _: u8, _: u32) {
        unreachable!("{BLOCKED}")
    }
}
