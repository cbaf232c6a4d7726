//! The parts around the CPU, for all architectures: its interrupt controller and its timers.
//! While an entry runs, only this module and `processor` distinguish them.

use crate::AgreedTime;
use crate::access::Operation;
use crate::architecture::Architecture;
use crate::arm64;
use crate::arm64::cores::Cores;
use crate::cortexm::{self, Lockup, scs};
use crate::cpu::{Region, TimerRegister};
use crate::schedule::{Schedule, Set};
use crate::x86;
use crate::x86::chipset::{self, Chipset};
use serde::{Deserialize, Serialize};

/// The state of a core besides its registers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Core {
    /// What surrounds a Cortex-M.
    CortexM(cortexm::CoreSystem),
    /// What surrounds an arm64 core.
    Arm64(Box<arm64::CoreSystem>),
    /// What surrounds an x86-64 processor.
    X86(Box<x86::CoreSystem>),
    /// What surrounds several arm64 cores.
    Several(Box<Cores>),
    /// What surrounds the vCPUs of a PC with hardware version 2.
    Pc(Box<Chipset>),
}

/// A processor and a core of different architectures: a machine makes both from one board.
pub(crate) const MIXED: &str = "processor and core were made from one board";

impl Core {
    /// A core after power on at `start`.
    pub(crate) fn new(architecture: Architecture, start: AgreedTime) -> Self {
        match architecture {
            Architecture::CortexM0 => Core::CortexM(cortexm::CoreSystem::new()),
            Architecture::CortexA53 => Core::Arm64(Box::new(arm64::CoreSystem::new(start))),
            Architecture::X86_64 => Core::X86(Box::new(x86::CoreSystem::new(start))),
        }
    }

    /// The regions of the core's own registers.
    pub(crate) fn regions(architecture: Architecture) -> &'static [Region] {
        match architecture {
            Architecture::CortexM0 => &scs::REGIONS,
            Architecture::CortexA53 => &arm64::REGIONS,
            Architecture::X86_64 => &[x86::apic::REGISTERS], // only ports lead to the others
        }
    }

    /// What region `region` of them is called in a trace.
    pub(crate) fn name(&self, region: usize) -> &'static str {
        match self {
            Core::CortexM(_) => "scs",
            Core::Arm64(_) => ["gicd", "gicc"][region],
            Core::Several(_) => ["gicd", "gicc", "processors"][region],
            Core::Pc(_) => chipset::NAMES[region],
            Core::X86(_) => ["apic", "pic", "reset"][region],
        }
    }

    /// The levels of the interrupt lines that devices drive.
    pub(crate) fn set_lines(&mut self, lines: u32) {
        match self {
            Core::CortexM(core) => core.nvic.set_levels(lines),
            Core::Arm64(core) => core.gic.set_lines(lines),
            Core::Several(cores) => cores.change(|core| core.gic.set_lines(lines)),
            Core::Pc(chipset) => chipset.set_lines(lines),
            Core::X86(core) => core.pic.set_lines(lines),
        }
    }

    /// Lets timers run until `now`.
    pub(crate) fn run_timers(&mut self, now: AgreedTime) {
        match self {
            Core::CortexM(core) => core.run_systick(now),
            Core::Arm64(core) => core.run_timers(now),
            Core::Several(cores) => cores.change(|core| core.run_timers(now)),
            Core::Pc(chipset) => chipset.run_timers(now),
            Core::X86(core) => core.apic.run(now),
        }
    }

    /// When the next timer fires.
    pub(crate) fn next_event(&self) -> Option<AgreedTime> {
        match self {
            Core::CortexM(core) => core.systick.next_event(),
            Core::Arm64(core) => core.next_event(),
            Core::Several(cores) => cores.all().filter_map(arm64::CoreSystem::next_event).min(),
            Core::Pc(chipset) => chipset.next_event(),
            Core::X86(core) => core.apic.next_event(),
        }
    }

    /// The priority of an interrupt that the CPU must know of.
    pub(crate) fn pending(&self) -> Option<u8> {
        match self {
            Core::CortexM(core) => core.nvic.preempting_priority(),
            Core::Arm64(core) => core.gic.irq_asserted().then_some(0),
            Core::Several(cores) => cores.current().gic.irq_asserted().then_some(0),
            Core::Pc(chipset) => chipset.pending(chipset.schedule.turn()).priority(),
            Core::X86(core) => core.is_interrupted().then_some(0),
        }
    }

    /// Guest accesses the core's own registers, in region `region` of them. Returns what is read, or written.
    pub(crate) fn access(
        &mut self,
        region: usize,
        operation: Operation,
        offset: u32,
        size: u8,
        now: AgreedTime,
    ) -> u32 {
        match (self, operation) {
            (Core::Pc(chipset), _) => chipset.access(region, operation, offset, now),
            (Core::Several(cores), _) => cores.access(region, operation, offset, size),
            (Core::CortexM(core), Operation::Read) => core.read(offset, size, now),
            (Core::Arm64(core), Operation::Read) => core.read(region, offset, size),
            (Core::X86(core), Operation::Read) => core.read(region, offset, now),
            (Core::CortexM(core), Operation::Write(value)) => {
                core.write(offset, size, value, now);
                value
            }
            (Core::Arm64(core), Operation::Write(value)) => {
                core.write(region, offset, size, value);
                value
            }
            (Core::X86(core), Operation::Write(value)) => {
                core.write(region, offset, value, now);
                value
            }
        }
    }

    /// Guest accesses a timer's register. Returns what is read, or written.
    pub(crate) fn access_timer(&mut self, register: TimerRegister, write: Option<u64>, now: AgreedTime) -> u64 {
        let core = match self {
            Core::Arm64(core) => core,
            Core::Several(cores) => cores.current_mut(),
            _ => unreachable!("only an A-profile CPU has such registers"),
        };
        match write {
            None => core.read_timer(register, now),
            Some(value) => {
                core.write_timer(register, value, now);
                value
            }
        }
    }

    /// The guest asked for a reset of the board, which happens before the next instruction.
    pub(crate) fn reset_requested(&self) -> bool {
        match self {
            Core::CortexM(core) => core.reset_requested,
            Core::Arm64(core) => core.reset_requested,
            Core::Several(cores) => cores.all().any(|core| core.reset_requested),
            Core::Pc(chipset) => chipset.reset_requested,
            Core::X86(core) => core.reset_requested,
        }
    }

    /// The CPU waits for an interrupt.
    pub(crate) fn is_sleeping(&self) -> bool {
        match self {
            Core::CortexM(core) => core.sleeping,
            Core::Arm64(core) => core.sleeping,
            Core::Several(cores) => cores.awake() == 0,
            Core::Pc(chipset) => chipset.awake() == 0,
            Core::X86(core) => matches!(core.run, x86::Run::Waits | x86::Run::Halted),
        }
    }

    /// Ends a wait when something is pending that ends it, masked or not.
    pub(crate) fn wake(&mut self) {
        match self {
            Core::CortexM(core) => core.sleeping &= core.nvic.preempting().is_none(),
            Core::Arm64(core) => core.sleeping &= !core.gic.irq_asserted(),
            Core::Several(_) => {}                     // they have woken already
            Core::Pc(chipset) => chipset.check_turn(), // so have these, but one may have been stopped
            Core::X86(core) => core.wake(),
        }
    }

    /// The CPU stopped for good: only a reset starts it again.
    pub(crate) fn is_stopped(&self) -> bool {
        match self {
            Core::CortexM(core) => core.lockup.is_some(),
            Core::Arm64(core) => core.off,
            Core::Several(cores) => cores.all().all(|core| core.off),
            Core::Pc(chipset) => chipset.off,
            Core::X86(core) => core.run == x86::Run::Off,
        }
    }

    /// The machine failed, or the guest switched it off: the CPU stops for good.
    pub(crate) fn stop(&mut self) {
        match self {
            Core::CortexM(core) => core.lockup = Some(Lockup::Machine),
            Core::Arm64(core) => core.off = true,
            Core::Several(cores) => cores.stop(),
            Core::Pc(chipset) => chipset.off = true,
            Core::X86(core) => core.run = x86::Run::Off,
        }
    }

    /// Why a Cortex-M stopped.
    pub(crate) fn lockup(&self) -> Option<Lockup> {
        match self {
            Core::CortexM(core) => core.lockup,
            Core::Arm64(_) | Core::X86(_) | Core::Pc(_) | Core::Several(_) => None,
        }
    }

    /// HardFaults a Cortex-M took.
    pub(crate) fn hard_faults(&self) -> u64 {
        match self {
            Core::CortexM(core) => core.hard_faults,
            Core::Arm64(_) | Core::X86(_) | Core::Pc(_) | Core::Several(_) => 0,
        }
    }

    /// The timers' registers at `now` by their architectural names: those of arm64 core `number`, which are no registers of the
    /// CPU. (What a Cortex-M has of that kind is in memory.)
    pub(crate) fn timer_registers(&self, number: usize, now: AgreedTime) -> Vec<(&'static str, u128)> {
        match self {
            Core::CortexM(_) | Core::X86(_) | Core::Pc(_) => Vec::new(),
            Core::Arm64(core) => core.timers.registers(now),
            Core::Several(cores) => cores.all().nth(number).expect(MIXED).timers.registers(now),
        }
    }

    /// What surrounds an x86 CPU.
    pub(crate) fn x86(&mut self) -> &mut x86::CoreSystem {
        match self {
            Core::X86(core) => core,
            _ => unreachable!("only an x86 CPU asks for this"),
        }
    }

    /// What surrounds the vCPUs of a PC with hardware version 2.
    pub(crate) fn chipset(&mut self) -> &mut Chipset {
        match self {
            Core::Pc(chipset) => chipset,
            _ => unreachable!("only such a PC asks for this"),
        }
    }

    /// What a PC's chipset saves behind the vCPUs' registers.
    pub(crate) fn shared_registers(&self) -> Vec<u64> {
        match self {
            Core::Pc(chipset) => chipset.shared_registers(),
            _ => Vec::new(),
        }
    }

    /// Takes these from the end of the `saved` registers, and returns the others.
    pub(crate) fn restore_shared_registers<'a>(&mut self, saved: &'a [u64]) -> &'a [u64] {
        match self {
            Core::Pc(chipset) => chipset.restore_shared_registers(saved),
            _ => saved,
        }
    }

    /// The schedule of several processors.
    pub(crate) fn schedule(&mut self) -> &mut Schedule {
        match self {
            Core::Several(cores) => &mut cores.schedule,
            other => &mut other.chipset().schedule,
        }
    }

    /// Which of them are on, and do not wait.
    pub(crate) fn awake(&self) -> Set {
        match self {
            Core::Several(cores) => cores.awake(),
            Core::Pc(chipset) => chipset.awake(),
            _ => unreachable!("{MIXED}"),
        }
    }

    /// Whether the processor that runs may go on: a device, or the processor itself, can stop it.
    pub(crate) fn may_go_on(&self) -> bool {
        match self {
            Core::Pc(chipset) => chipset.executes(),
            _ => !self.is_stopped(),
        }
    }

    /// The board's reset line.
    pub(crate) fn reset(&mut self) {
        match self {
            Core::CortexM(core) => core.reset(),
            Core::Arm64(core) => core.reset(),
            Core::Several(cores) => cores.reset(),
            Core::Pc(chipset) => chipset.reset(),
            Core::X86(core) => core.reset(),
        }
    }

    /// Agreed time leaps by `ns`, to `now`. A SysTick, which has no counter of its own that could stand still, catches up.
    pub(crate) fn skip(&mut self, ns: u64, now: AgreedTime) {
        match self {
            Core::CortexM(_) => {}
            Core::Arm64(core) => core.skip(ns, now),
            Core::Several(cores) => cores.change(|core| core.skip(ns, now)),
            Core::Pc(chipset) => chipset.zero.0 += ns,
            Core::X86(core) => core.skip(ns),
        }
    }

    /// Takes over the state `saved`, at `now`, with devices that drive `lines` and a CPU that executes exception number
    /// `executing` (Cortex-M). An error describes the invalid part.
    pub(crate) fn restore(&mut self, saved: Core, lines: u32, executing: u32, now: AgreedTime) -> Result<(), String> {
        let levels = match (&mut *self, saved) {
            (Core::CortexM(core), Core::CortexM(saved)) => {
                if !saved.nvic.is_sound() || saved.reset_requested {
                    return Err("the interrupt controller is inconsistent".into());
                }
                if executing != u32::from(saved.nvic.executing()) {
                    return Err(format!(
                        "xPSR names exception {executing}, the interrupt controller another"
                    ));
                }
                *core = saved;
                core.nvic.levels()
            }
            (Core::Arm64(core), Core::Arm64(saved)) => {
                core.restore(*saved, now)?;
                core.gic.lines()
            }
            (Core::Several(cores), Core::Several(saved)) => {
                cores.restore(*saved, now)?;
                cores.current().gic.lines()
            }
            (Core::Pc(chipset), Core::Pc(saved)) => {
                chipset.restore(*saved, now)?;
                chipset.lines
            }
            (Core::X86(core), Core::X86(saved)) => {
                core.restore(*saved, now)?;
                core.pic.lines()
            }
            _ => return Err("the state is of another CPU architecture".into()),
        };
        if levels == lines {
            Ok(())
        } else {
            Err(format!("interrupt lines {levels:#x} where devices drive {lines:#x}"))
        }
    }
}
