//! The parts around an x86-64 processor: the interrupt controllers that a PC has since 1984 ([`pic`]), the local APIC ([`apic`]), and the
//! ports that reset the board. Other timers are devices of the board here. That is hardware version 1; version 2 has a `chipset`.

pub(crate) mod apic;
pub(crate) mod chipset;
pub(crate) mod pic;

use crate::AgreedTime;
use crate::boot::Loaded;
use crate::cpu::GuestMemory;
use crate::cpu::x86_64::X86_64;
use apic::Apic;
use pic::Pic;
use serde::{Deserialize, Serialize};

/// The regions of the core: the registers of [`apic`] in memory, and what only ports lead to: [`pic`], and the reset ports.
pub(crate) const APIC: usize = 0;
/// The interrupt controllers.
pub(crate) const PIC: usize = 1;
/// The reset ports; offsets are [`RESET_CONTROL`], [`PORT_92`] and [`KEYBOARD`].
pub(crate) const RESET_PORTS: usize = 2;

/// RST_CNT at port 0xcf9 (Intel 82371SB): bit 2 resets.
pub(crate) const RESET_CONTROL: u32 = 0;
/// The system control port A of the PS/2: bit 0 resets, bit 1 is the gate of address line 20, which is always open.
pub(crate) const PORT_92: u32 = 1;
/// The commands of a keyboard controller. There is none, but this one resets.
pub(crate) const KEYBOARD: u32 = 2;
/// Its command that pulses the reset line.
const PULSE_RESET: u32 = 0xfe;

fn read_reset_port(offset: u32) -> u32 {
    match offset {
        RESET_CONTROL => 0,
        PORT_92 => 0b10,
        _ => 0xff, // as where nothing is
    }
}

/// Whether this write to a reset port resets the board.
fn resets(offset: u32, value: u32) -> bool {
    match offset {
        RESET_CONTROL => value & 0b100 != 0,
        PORT_92 => value & 1 != 0,
        _ => value & 0xff == PULSE_RESET,
    }
}

/// Does the CPU's first step: the firmware's copy below 1 MiB is as after power on.
pub(crate) fn start(cpu: &mut X86_64, loaded: &Loaded<'_>) {
    for (address, bytes) in &loaded.pieces {
        cpu.engine_mut()
            .write_memory(*address, bytes)
            .expect("the pieces were placed in memory");
    }
    cpu.reset();
}

/// Whether the CPU executes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Run {
    /// It does.
    Executes,
    /// HLT: it waits for an interrupt.
    Waits,
    /// HLT with interrupts off: it waits for a reset.
    Halted,
    /// The guest switched the machine off, or the machine failed.
    Off,
}

/// The state of a core besides its registers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CoreSystem {
    /// Interrupt controllers.
    pub pic: Pic,
    /// Local APIC.
    pub apic: Apic,
    /// Whether the CPU executes.
    pub run: Run,
    /// The guest asked for a reset of the board, which happens before the next instruction.
    pub reset_requested: bool,
    /// When the time stamp counter was 0: it counts nanoseconds.
    time_stamp_zero: AgreedTime,
}

impl CoreSystem {
    /// A core after power on at `start`.
    pub(crate) fn new(start: AgreedTime) -> Self {
        CoreSystem {
            pic: Pic::default(),
            apic: Apic::new(),
            run: Run::Executes,
            reset_requested: false,
            time_stamp_zero: start,
        }
    }

    /// Reset: everything but the time stamp counter and the levels of the interrupt lines.
    pub(crate) fn reset(&mut self) {
        self.pic.reset();
        self.apic = Apic::new();
        self.run = Run::Executes;
        self.reset_requested = false;
    }

    /// Whether the CPU is asked to take an interrupt.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.apic.pending().is_some() || self.pic.is_asserted()
    }

    /// The CPU takes it: its vector.
    pub(crate) fn acknowledge(&mut self) -> u8 {
        self.apic.acknowledge().unwrap_or_else(|| self.pic.acknowledge())
    }

    /// Guest reads offset `offset` of region `region`.
    pub(crate) fn read(&mut self, region: usize, offset: u32, now: AgreedTime) -> u32 {
        match region {
            APIC => self.apic.read(offset, now),
            PIC => u32::from(self.pic.read(offset)),
            _ => read_reset_port(offset),
        }
    }

    /// Guest writes there.
    pub(crate) fn write(&mut self, region: usize, offset: u32, value: u32, now: AgreedTime) {
        match region {
            APIC => self.apic.write(offset, value, now),
            PIC => self.pic.write(offset, value as u8),
            _ => self.reset_requested |= resets(offset, value),
        }
    }

    /// The time stamp counter.
    pub(crate) fn time_stamp(&self, now: AgreedTime) -> u64 {
        now.0 - self.time_stamp_zero.0
    }

    /// The CPU executed HLT.
    pub(crate) fn halt(&mut self, cpu: &X86_64) {
        self.run = match self.run {
            Run::Off => Run::Off,
            _ if cpu.takes_interrupts() => Run::Waits,
            _ => Run::Halted,
        };
    }

    /// Ends a wait when an interrupt is pending.
    pub(crate) fn wake(&mut self) {
        if self.run == Run::Waits && self.is_interrupted() {
            self.run = Run::Executes;
        }
    }

    /// Agreed time leaps by `ns`, and the time stamp counter does not show it.
    pub(crate) fn skip(&mut self, ns: u64) {
        self.time_stamp_zero.0 += ns;
        self.apic.skip(ns);
    }

    /// Replaces `self` by the saved state, restored at `now`. An error describes the invalid part.
    pub(crate) fn restore(&mut self, saved: CoreSystem, now: AgreedTime) -> Result<(), &'static str> {
        if !saved.pic.is_sound() || saved.reset_requested {
            return Err("the interrupt controller is inconsistent");
        }
        if saved.time_stamp_zero > now {
            return Err("the time stamp counter is ahead of agreed time");
        }
        *self = saved;
        Ok(())
    }
}
