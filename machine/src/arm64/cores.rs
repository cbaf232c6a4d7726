//! What surrounds several arm64 processors: the interrupt controller, timers for each, and the firmware that switches them on.
//!
//! Invariant: a processor wakes in the call that gives it an interrupt, so it does not matter when the machine looks.

use super::gic::Routing;
use super::psci::{self, Power};
use super::{CoreSystem, REGIONS};
use crate::access::Operation;
use crate::cpu::group::Group;
use crate::cpu::{Region, Stop};
use crate::schedule::{Schedule, Set};
use crate::{AgreedTime, CpuCount, Cpus};
use serde::{Deserialize, Serialize};

/// A read-only page after the regions of the interrupt controller. Its first word says how many processors the guest shall use.
pub(crate) const WANTED: Region = Region {
    base: 0x090f_0000,
    bytes: 0x1000,
};

/// The state of all processors besides their registers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cores {
    /// By number. `off` says here that this processor is off; the machine is off when all are.
    pub(crate) each: Vec<CoreSystem>,
    routing: Routing,
    /// The firmware starts only processors with a lower number. A reset does not change it.
    wanted: u8,
    pub(crate) schedule: Schedule,
}

impl Cores {
    /// After power on at `start`.
    pub(crate) fn new(cpus: Cpus, start: AgreedTime) -> Self {
        let mut cores = Cores {
            each: vec![CoreSystem::new(start); cpus.max.into()],
            routing: Routing::new(cpus.max.into()),
            wanted: cpus.boot,
            schedule: Schedule::new(),
        };
        cores.reset();
        cores
    }

    /// The board's reset line: only the first processor is on.
    pub(crate) fn reset(&mut self) {
        for (number, core) in self.each.iter_mut().enumerate() {
            core.reset();
            core.off = number != 0;
        }
        (self.routing, self.schedule) = (Routing::new(self.each.len()), Schedule::new());
        self.spread();
    }

    /// What surrounds the processor whose turn it is.
    pub(crate) fn current(&self) -> &CoreSystem {
        &self.each[self.schedule.turn()]
    }

    /// The same.
    pub(crate) fn current_mut(&mut self) -> &mut CoreSystem {
        &mut self.each[self.schedule.turn()]
    }

    /// What surrounds each processor.
    pub(crate) fn all(&self) -> impl Iterator<Item = &CoreSystem> {
        self.each.iter()
    }

    /// Changes what surrounds each processor.
    pub(crate) fn change(&mut self, change: impl Fn(&mut CoreSystem)) {
        for core in &mut self.each {
            change(core);
            core.sleeping &= !core.gic.irq_asserted();
        }
    }

    /// The processors that are on and do not wait for an interrupt.
    pub(crate) fn awake(&self) -> Set {
        let each = self.all().enumerate();
        each.map(|(number, core)| Set::from(!core.off && !core.sleeping) << number)
            .sum()
    }

    /// How many processors there are.
    pub(crate) fn count(&self) -> CpuCount {
        CpuCount {
            on: self.all().filter(|core| !core.off).count() as u8,
            wanted: self.wanted,
            max: self.each.len() as u8,
        }
    }

    /// Asks the guest to use so many processors; false: there cannot be that many.
    pub(crate) fn want(&mut self, count: u8) -> bool {
        let is_possible = (1..=self.each.len()).contains(&count.into());
        if is_possible {
            self.wanted = count;
        }
        is_possible
    }

    /// Switches all processors off.
    pub(crate) fn stop(&mut self) {
        self.change(|core| core.off = true);
        self.schedule.ran_alone(0, 0, true);
    }

    /// The processor whose turn it is accesses one of [`REGIONS`], or [`WANTED`]. Returns what is read, or written.
    pub(crate) fn access(&mut self, region: usize, operation: Operation, offset: u32, size: u8) -> u32 {
        if region == REGIONS.len() {
            return match operation {
                Operation::Read if offset == 0 => self.wanted.into(),
                Operation::Read => 0,
                Operation::Write(value) => value,
            };
        }
        let number = self.schedule.turn();
        let access = [Routing::distributor, Routing::interface][region];
        let data = access(
            &mut self.routing,
            number,
            &mut self.each[number].gic,
            operation,
            offset,
            size,
        );
        self.spread();
        data
    }

    fn spread(&mut self) {
        let changed = self.current().gic.clone();
        self.routing
            .spread(&changed, self.each.iter_mut().map(|core| &mut core.gic));
        self.change(|_| ());
    }

    /// Handles the event for which processor `number` stopped. Returns whether it started another one.
    pub(crate) fn handle(&mut self, group: &mut Group, number: usize, stop: Stop) -> bool {
        let mut started = false;
        match stop {
            Stop::Boundary => return false,
            _ if self.each[number].off => {} // another one has switched the machine off, in the same phase
            Stop::Waiting => self.each[number].sleeping = true,
            Stop::FirmwareCall => started = self.firmware_call(group, number),
            other => unreachable!("{other:?}: an A-profile CPU takes exceptions itself"),
        }
        self.change(|_| ());
        started
    }

    fn firmware_call(&mut self, group: &mut Group, number: usize) -> bool {
        let Some(call) = psci::power([0, 1, 2, 3].map(|register| group.get_mut(number).arm64().general(register)))
        else {
            self.each[number].firmware_call(group.get_mut(number).arm64());
            if self.each[number].off {
                self.stop();
            }
            return false;
        };
        let answer = match call {
            Power::Off => {
                self.each[number].timers.reset();
                self.each[number].off = true;
                return false;
            }
            Power::Ask { target } | Power::On { target, .. } if target >= self.each.len() => psci::INVALID_PARAMETERS,
            Power::Ask { target } => self.each[target].off.into(),
            Power::On { target, .. } if !self.each[target].off => psci::ALREADY_ON,
            Power::On { target, .. } if target >= self.wanted.into() => psci::DENIED,
            Power::On { target, entry, context } => {
                let cpu = group.get_mut(target).arm64();
                cpu.reset();
                cpu.set_general(0, context);
                cpu.set_program_counter(entry);
                self.each[target].off = false;
                psci::SUCCESS
            }
        };
        group.get_mut(number).arm64().set_general(0, answer as u64);
        matches!(call, Power::On { .. }) && answer == psci::SUCCESS
    }

    /// Replaces `self` by the saved state, restored at `now`. An error describes the invalid part.
    pub(crate) fn restore(&mut self, saved: Cores, now: AgreedTime) -> Result<(), &'static str> {
        let count = self.each.len();
        if saved.each.len() != count || !self.want(saved.wanted) {
            return Err("the number of vCPUs differs");
        }
        if !saved.routing.is_sound(count) || !saved.schedule.is_sound(count, saved.awake()) {
            return Err("the interrupt targets or the vCPU schedule are invalid");
        }
        (self.routing, self.schedule) = (saved.routing, saved.schedule);
        for (core, saved) in self.each.iter_mut().zip(saved.each) {
            core.restore(saved, now)?;
        }
        self.spread();
        Ok(())
    }
}
