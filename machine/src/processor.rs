//! The processor of a machine, whichever it is: on the CPU engine, or the reference model.

use crate::core::{Core, MIXED};
use crate::cortexm;
use crate::cpu::cortex_a53::CortexA53;
use crate::cpu::cortex_m0::CortexM0;
use crate::cpu::vcpu::Vcpu;
use crate::cpu::x86_64::X86_64;
use crate::cpu::{Control, Engine, Environment, MProfile, Register, Stop};
use crate::smp::Processors;
use crate::strict::Observed;

/// A processor of one of the kinds there are.
pub(crate) enum Processor {
    /// An M-profile processor.
    CortexM0(CortexM0),
    /// An A-profile processor.
    CortexA53(CortexA53),
    /// An x86-64 processor.
    X86_64(X86_64),
    /// Several A-profile or x86-64 processors.
    Several(Box<Processors>),
    /// The reference model of an M-profile processor.
    Strict(Box<Observed>),
}

impl Processor {
    /// Runs until something needs the machine.
    pub(crate) fn run(&mut self, environment: &mut dyn Environment) -> Stop {
        match self {
            Processor::CortexM0(cpu) => cpu.run(environment),
            Processor::CortexA53(cpu) => cpu.run(environment),
            Processor::X86_64(cpu) => cpu.run(environment),
            Processor::Several(_) => unreachable!("several processors run by their schedule"),
            Processor::Strict(cpu) => cpu.model.run(environment),
        }
    }

    /// Enters the exception that the CPU would take now, if there is one that it does not take itself.
    pub(crate) fn take_exception(&mut self, core: &mut Core) -> bool {
        let Core::CortexM(core) = core else { return false };
        let cpu = self.m_profile().expect(MIXED);
        let exception = core.nvic.takeable(cortexm::CoreSystem::primask(cpu));
        if let Some(exception) = exception {
            core.enter(cpu, exception);
        }
        exception.is_some()
    }

    /// Handles the event for which the CPU stopped.
    pub(crate) fn handle(&mut self, core: &mut Core, stop: Stop) {
        match (core, self) {
            (Core::CortexM(core), processor) => {
                let cpu = processor.m_profile().expect(MIXED);
                match stop {
                    Stop::Boundary => {}
                    Stop::Waiting => core.sleeping = true,
                    Stop::SupervisorCall => core.supervisor_call(cpu),
                    Stop::ExceptionReturn(value) => core.leave(cpu, value),
                    Stop::Fault | Stop::BusFault => core.fault(cpu),
                    Stop::FirmwareCall => unreachable!("an M-profile CPU has no firmware call"),
                }
            }
            (Core::Arm64(core), Processor::CortexA53(cpu)) => match stop {
                Stop::Boundary => {}
                Stop::Waiting => core.sleeping = true,
                Stop::FirmwareCall => core.firmware_call(cpu),
                other => unreachable!("{other:?}: an A-profile CPU takes exceptions itself"),
            },
            (Core::X86(core), Processor::X86_64(cpu)) => match stop {
                Stop::Boundary => {}
                Stop::Waiting => core.halt(cpu),
                other => unreachable!("{other:?}: an x86 CPU takes exceptions itself"),
            },
            (Core::Pc(chipset), Processor::X86_64(cpu)) => chipset.handle(0, cpu, stop),
            (Core::Arm64(_) | Core::X86(_) | Core::Pc(_) | Core::Several(_), _) => unreachable!("{MIXED}"),
        }
    }

    /// Memory, the position, and the switches of [`Control`].
    pub(crate) fn control(&self) -> &dyn Control {
        match self {
            Processor::CortexM0(cpu) => cpu.engine(),
            Processor::CortexA53(cpu) => cpu.engine(),
            Processor::X86_64(cpu) => cpu.engine(),
            Processor::Several(all) => all.current().engine(),
            Processor::Strict(cpu) => &cpu.model,
        }
    }

    /// The same.
    pub(crate) fn control_mut(&mut self) -> &mut dyn Control {
        match self {
            Processor::CortexM0(cpu) => cpu.engine_mut(),
            Processor::CortexA53(cpu) => cpu.engine_mut(),
            Processor::X86_64(cpu) => cpu.engine_mut(),
            Processor::Several(all) => all.current_mut().engine_mut(),
            Processor::Strict(cpu) => &mut cpu.model,
        }
    }

    /// Sets the position, at the start of an entry or to skip idle time.
    pub(crate) fn set_position(&mut self, position: u64) {
        match self {
            Processor::CortexM0(cpu) => cpu.engine_mut().set_position(position),
            Processor::CortexA53(cpu) => cpu.engine_mut().set_position(position),
            Processor::X86_64(cpu) => cpu.engine_mut().set_position(position),
            Processor::Several(all) => all
                .group
                .all_mut()
                .for_each(|cpu| cpu.engine_mut().set_position(position)),
            Processor::Strict(cpu) => cpu.model.set_position(position),
        }
    }

    /// The registers of an M-profile CPU, if it is one.
    pub(crate) fn m_profile(&mut self) -> Option<&mut dyn MProfile> {
        match self {
            Processor::CortexM0(cpu) => Some(cpu),
            Processor::CortexA53(_) | Processor::X86_64(_) | Processor::Several(_) => None,
            Processor::Strict(cpu) => Some(&mut cpu.model),
        }
    }

    /// Memory was filled through [`Processor::engine_mut`], for power on or with registers from a saved machine.
    ///
    /// # Errors
    /// No machine can have been saved so.
    pub(crate) fn filled(&mut self) -> Result<(), String> {
        match self {
            Processor::Strict(cpu) => {
                cpu.fill();
                Ok(())
            }
            Processor::Several(all) => all
                .group
                .all_mut()
                .try_for_each(|cpu| cpu.engine_mut().load_known_code()),
            _ => self.engine_mut().load_known_code(),
        }
    }

    /// Call this when the guest is at rest: from here on, [`Processor::engine`] and [`Processor::save_registers`] are up to
    /// date.
    pub(crate) fn rest(&mut self) {
        if let Processor::Strict(cpu) = self {
            cpu.copy();
        }
    }

    /// The engine, to look at memory while the guest is at rest, and to fill it before it runs.
    pub(crate) fn engine(&self) -> &Engine {
        match self {
            Processor::CortexM0(cpu) => cpu.engine(),
            Processor::CortexA53(cpu) => cpu.engine(),
            Processor::X86_64(cpu) => cpu.engine(),
            Processor::Several(all) => all.group.owner(),
            Processor::Strict(cpu) => cpu.copy.engine(),
        }
    }

    /// The same.
    pub(crate) fn engine_mut(&mut self) -> &mut Engine {
        match self {
            Processor::CortexM0(cpu) => cpu.engine_mut(),
            Processor::CortexA53(cpu) => cpu.engine_mut(),
            Processor::X86_64(cpu) => cpu.engine_mut(),
            Processor::Several(all) => all.group.owner_mut(),
            Processor::Strict(cpu) => cpu.copy.engine_mut(),
        }
    }

    /// Changes what each engine caches.
    pub(crate) fn flush(&mut self, flush: impl Fn(&mut Engine)) {
        match self {
            Processor::Several(all) => all.group.all_mut().map(Vcpu::engine_mut).for_each(flush),
            _ => flush(self.engine_mut()),
        }
    }

    /// Whether it is a PC's.
    pub(crate) fn is_x86(&self) -> bool {
        match self {
            Processor::Several(all) => matches!(all.current(), Vcpu::X86(_)),
            other => matches!(other, Processor::X86_64(_)),
        }
    }

    /// All registers, in an order that is part of the state's format.
    pub(crate) fn save_registers(&self) -> Vec<u64> {
        match self {
            Processor::CortexM0(cpu) => cpu.save_registers(),
            Processor::CortexA53(cpu) => cpu.save_registers(),
            Processor::X86_64(cpu) => cpu.save_registers(),
            Processor::Several(all) => all.group.save_registers(),
            Processor::Strict(cpu) => cpu.copy.save_registers(),
        }
    }

    /// Where it executes next.
    pub(crate) fn program_counter(&self) -> u64 {
        match self {
            Processor::CortexM0(cpu) => u64::from(cpu.register(Register::Pc) & !1),
            Processor::CortexA53(cpu) => cpu.program_counter(),
            Processor::X86_64(cpu) => cpu.program_counter(),
            Processor::Several(all) => all.current().program_counter(),
            Processor::Strict(cpu) => u64::from(cpu.copy.register(Register::Pc) & !1),
        }
    }

    /// All registers by their architectural names, in a fixed order.
    pub(crate) fn registers(&self) -> Vec<(&'static str, u128)> {
        match self {
            Processor::CortexM0(cpu) => cpu.registers(),
            Processor::CortexA53(cpu) => cpu.registers(),
            Processor::X86_64(cpu) => cpu.registers(),
            Processor::Several(all) => all.current().registers(),
            Processor::Strict(cpu) => cpu.copy.registers(),
        }
    }

    /// Restores the registers from [`Processor::save_registers`]. The values may come from outside; an error describes an
    /// invalid value.
    pub(crate) fn restore_registers(&mut self, values: &[u64]) -> Result<(), String> {
        match self {
            Processor::CortexM0(cpu) => cpu.restore_registers(values),
            Processor::CortexA53(cpu) => cpu.restore_registers(values),
            Processor::X86_64(cpu) => cpu.restore_registers(values),
            Processor::Several(all) => all.group.restore_registers(values),
            Processor::Strict(cpu) => cpu.copy.restore_registers(values),
        }
    }
}
