//! One of several vCPUs, of either architecture that can have several.

use super::cortex_a53::CortexA53;
use super::x86_64::X86_64;
use super::{Engine, Environment, Stop};

pub(crate) enum Vcpu {
    Arm64(CortexA53),
    X86(X86_64),
}

const MIXED: &str = "the processors and what surrounds them were made from one board";

macro_rules! either {
    ($vcpu:expr, $cpu:ident => $call:expr) => {
        match $vcpu {
            Vcpu::Arm64($cpu) => $call,
            Vcpu::X86($cpu) => $call,
        }
    };
}

impl Vcpu {
    pub(crate) fn arm64(&mut self) -> &mut CortexA53 {
        let Vcpu::Arm64(cpu) = self else {
            unreachable!("{MIXED}")
        };
        cpu
    }

    pub(crate) fn x86(&mut self) -> &mut X86_64 {
        let Vcpu::X86(cpu) = self else { unreachable!("{MIXED}") };
        cpu
    }

    pub(crate) fn engine(&self) -> &Engine {
        either!(self, cpu => cpu.engine())
    }

    pub(crate) fn engine_mut(&mut self) -> &mut Engine {
        either!(self, cpu => cpu.engine_mut())
    }

    pub(crate) fn run(&mut self, environment: &mut dyn Environment) -> Stop {
        either!(self, cpu => cpu.run(environment))
    }

    pub(crate) fn is_in_user_mode(&self) -> bool {
        either!(self, cpu => cpu.is_in_user_mode())
    }

    pub(crate) fn program_counter(&self) -> u64 {
        either!(self, cpu => cpu.program_counter())
    }

    pub(crate) fn registers(&self) -> Vec<(&'static str, u128)> {
        either!(self, cpu => cpu.registers())
    }

    pub(crate) fn save_registers(&self) -> Vec<u64> {
        either!(self, cpu => cpu.save_registers())
    }

    pub(crate) fn restore_registers(&mut self, values: &[u64]) -> Result<(), String> {
        either!(self, cpu => cpu.restore_registers(values))
    }
}
