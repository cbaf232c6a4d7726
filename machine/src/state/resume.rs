//! Lets a saved machine go on at a later time.

use super::{StateError, old};
use crate::Definition;
use crate::time::Span;
use crate::{AgreedTime, Grant, Machine, State};

impl Machine {
    /// A machine that continues from the saved state of another machine with the same hardware. It is switched on at
    /// `definition.start` with the registers, memory and disks of that machine, and takes its randomness from its own seed.
    /// The guest does not notice the time in between, except on its real-time clock. Another engine may have saved it.
    pub fn resume(definition: &Definition, state: &State) -> Result<Self, StateError> {
        if old::is_old(&state.0) {
            return old::resume(definition, &state.0);
        }
        let (mut machine, _) = Machine::load(definition, state)?;
        machine.catch_up(definition.start);
        machine.renew_generation(machine.generation(), &definition.seed);
        Ok(machine)
    }

    /// Skips the time until `start`. A clock that is behind the one the machine was saved by catches up by itself.
    pub(super) fn catch_up(&mut self, start: AgreedTime) {
        if let Some(skipped_ns) = start.0.checked_sub(self.now.0) {
            self.now = start;
            self.system.core.skip(skipped_ns, self.now);
            self.system.bus.skip(skipped_ns);
            self.system.begin(Span::new(self.now, Grant::default()));
            self.system.core.set_lines(self.system.bus.lines());
        }
    }
}
