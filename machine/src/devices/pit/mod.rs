//! The interval timer of a PC: an 8254 (Intel 231164) and port 0x61, which gates its third counter (Intel 82371SB, NSC).
//!
//! `counter` holds what one counter does, as a function of its clock, which runs at 1.193182 MHz of agreed time; `registers`
//! holds the ports. The speaker makes no sound.

mod counter;
mod registers;

#[cfg(test)]
mod test;

pub(crate) use registers::PORT_61;

use super::{Context, Device, DeviceStateError, decode_state, encode_state, name_state};
use crate::AgreedTime;
use registers::Registers;

/// Version 1: all fields of [`Registers`] in order.
const VERSION: u8 = 1;
const HZ: u128 = 1_193_182;
const SECOND_NS: u128 = 1_000_000_000;

/// Clock pulses up to `now`.
fn pulses(now: AgreedTime) -> u64 {
    u64::try_from(u128::from(now.0) * HZ / SECOND_NS).expect("fewer than nanoseconds")
}

/// When so many pulses are over. [`pulses`] of it gives the same number.
fn time_of(pulses: u64) -> AgreedTime {
    let ns = (u128::from(pulses) * SECOND_NS).div_ceil(HZ);
    AgreedTime(u64::try_from(ns).unwrap_or(u64::MAX))
}

/// The timer: ports 0x40 to 0x43 at offsets 0 to 3, port 0x61 at [`PORT_61`].
#[derive(Debug, Default)]
pub(crate) struct Pit {
    registers: Registers,
}

impl Pit {
    /// Interrupt output: that of counter 0.
    pub(crate) const IRQ: u8 = 0;

    /// A timer after power on.
    pub(crate) fn new() -> Self {
        Pit::default()
    }
}

impl Device for Pit {
    fn read(&mut self, offset: u32, _size: u8, cx: &mut Context<'_>) -> u32 {
        u32::from(self.registers.read(offset, pulses(cx.at())))
    }

    fn write(&mut self, offset: u32, _size: u8, value: u32, cx: &mut Context<'_>) {
        self.registers.write(offset, value as u8, pulses(cx.at()));
    }

    fn irq_levels(&self) -> u32 {
        u32::from(self.registers.irq) << Self::IRQ
    }

    fn next_event(&self) -> Option<AgreedTime> {
        self.registers.next_change.map(time_of)
    }

    fn run_events(&mut self, cx: &mut Context<'_>) {
        self.registers.run(pulses(cx.at()));
    }

    fn reset(&mut self) {
        self.registers = Registers::default();
    }

    fn save(&self) -> Vec<u8> {
        encode_state(VERSION, &self.registers)
    }

    fn describe(&self) -> serde_json::Value {
        name_state(&self.registers)
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let registers: Registers = decode_state(VERSION, saved)?;
        if !registers.is_sound() {
            return Err(DeviceStateError::Impossible("a PIT counter is invalid".into()));
        }
        self.registers = registers;
        Ok(())
    }
}
