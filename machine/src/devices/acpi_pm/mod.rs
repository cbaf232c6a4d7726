//! The power management of a PC: the fixed registers of ACPI (ACPI 6.5, 4.8.3), as an Intel 82371AB has them (290562), without
//! general purpose events and without SMI: ACPI is always enabled.
//!
//! The guest learns here that somebody pressed the power button, and switches the machine off. Its timer counts agreed time.

#[cfg(test)]
mod test;

use super::{Context, Device, DeviceInput, DeviceStateError, decode_state, encode_state, name_state};
use crate::AgreedTime;
use serde::{Deserialize, Serialize};

/// Length of the block of ports.
pub(crate) const PORTS: u16 = 64;
/// Offset of the events: PM1_STS and PM1_EN, 16 bits each.
pub(crate) const EVENTS: u32 = 0;
/// Offset of PM1_CNT, 16 bits.
pub(crate) const CONTROL: u32 = 4;
/// Offset of PM_TMR, 32 bits.
pub(crate) const TIMER: u32 = 8;

/// Events: the timer's highest bit has changed.
pub(crate) const TIMER_EVENT: u16 = 1 << 0;
/// Events: the power button was pressed.
pub(crate) const BUTTON_EVENT: u16 = 1 << 8;
/// Those that can be enabled: besides ours the global lock's and the clock's, which never occur.
const EVENTS_ALL: u16 = TIMER_EVENT | BUTTON_EVENT | 1 << 5 | 1 << 10;

/// Control: events interrupt. It is always set.
const INTERRUPTS: u16 = 1 << 0;
/// Control: enters the state in bits 10 to 12.
pub(crate) const SLEEP_ENABLE: u16 = 1 << 13;
const SLEEP_TYPE: u16 = 0b111 << 10;
/// The type of the state in which the machine is off. There are no others.
pub(crate) const SOFT_OFF: u8 = 0;

const HZ: u128 = 3_579_545;
const SECOND_NS: u128 = 1_000_000_000;
const TIMER_BITS: u32 = 24;
/// Version 1: all fields of [`Registers`] in order.
const VERSION: u8 = 1;

/// The block: [`PORTS`] ports and one interrupt output.
#[derive(Debug, Default)]
pub(crate) struct AcpiPm {
    registers: Registers,
}

/// Every field is state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Registers {
    status: u16,
    enabled: u16,
    control: u16,
    /// Agreed time that the timer does not count.
    skipped_ns: u64,
    /// How often the timer's highest bit had changed, up to the last look.
    halves: u64,
}

impl AcpiPm {
    /// Interrupt output: SCI.
    pub(crate) const SCI: u8 = 0;

    /// As after power on.
    pub(crate) fn new() -> Self {
        AcpiPm::default()
    }
}

impl Registers {
    fn count(&self, now: AgreedTime) -> u64 {
        let ns = now.0.saturating_sub(self.skipped_ns);
        u64::try_from(u128::from(ns) * HZ / SECOND_NS).expect("fewer than nanoseconds")
    }

    /// Notes whether the timer's highest bit has changed.
    fn look(&mut self, now: AgreedTime) {
        let halves = self.count(now) >> (TIMER_BITS - 1);
        if halves != self.halves {
            self.halves = halves;
            self.status |= TIMER_EVENT;
        }
    }

    /// When that bit changes next.
    fn next_half(&self) -> AgreedTime {
        let count = u128::from(self.halves + 1) << (TIMER_BITS - 1);
        let ns = u64::try_from((count * SECOND_NS).div_ceil(HZ)).unwrap_or(u64::MAX);
        AgreedTime(ns.saturating_add(self.skipped_ns))
    }

    /// The four bytes from `offset` on.
    fn word(&self, offset: u32, now: AgreedTime) -> u32 {
        match offset {
            EVENTS => u32::from(self.status) | u32::from(self.enabled) << 16,
            CONTROL => u32::from(self.control | INTERRUPTS),
            TIMER => self.count(now) as u32 & ((1 << TIMER_BITS) - 1),
            _ => 0,
        }
    }

    /// Writes the bits in `mask`; true: the guest switches the machine off.
    fn write(&mut self, offset: u32, value: u32, mask: u32) -> bool {
        let merge = |before: u16, shift: u32| {
            let (value, mask) = ((value >> shift) as u16, (mask >> shift) as u16);
            before & !mask | value & mask
        };
        match offset {
            EVENTS => {
                self.status &= !((value & mask) as u16); // ones clear
                self.enabled = merge(self.enabled, 16) & EVENTS_ALL;
            }
            CONTROL => {
                let control = merge(self.control, 0);
                self.control = control & SLEEP_TYPE;
                return control & SLEEP_ENABLE != 0 && control & SLEEP_TYPE == u16::from(SOFT_OFF) << 10;
            }
            _ => {}
        }
        false
    }
}

impl Device for AcpiPm {
    fn read(&mut self, offset: u32, size: u8, cx: &mut Context<'_>) -> u32 {
        self.registers.look(cx.at());
        let (word, shift) = (self.registers.word(offset & !3, cx.at()), 8 * (offset % 4));
        word >> shift & u32::MAX >> (32 - 8 * u32::from(size))
    }

    fn write(&mut self, offset: u32, size: u8, value: u32, cx: &mut Context<'_>) {
        self.registers.look(cx.at());
        let (mask, shift) = (u32::MAX >> (32 - 8 * u32::from(size)), 8 * (offset % 4));
        if self.registers.write(offset & !3, value << shift, mask << shift) {
            cx.switch_off();
        }
    }

    fn irq_levels(&self) -> u32 {
        u32::from(self.registers.status & self.registers.enabled != 0) << Self::SCI
    }

    fn next_event(&self) -> Option<AgreedTime> {
        let Registers { status, enabled, .. } = self.registers;
        (enabled & !status & TIMER_EVENT != 0).then(|| self.registers.next_half())
    }

    fn run_events(&mut self, cx: &mut Context<'_>) {
        self.registers.look(cx.at());
    }

    fn accept(&mut self, input: DeviceInput<'_>, _cx: &mut Context<'_>) -> bool {
        let is_button = matches!(input, DeviceInput::PowerButton);
        if is_button {
            self.registers.status |= BUTTON_EVENT;
        }
        is_button
    }

    fn skip(&mut self, ns: u64) {
        self.registers.skipped_ns = self.registers.skipped_ns.saturating_add(ns);
    }

    fn reset(&mut self) {
        self.registers = Registers {
            skipped_ns: self.registers.skipped_ns,
            halves: self.registers.halves,
            ..Registers::default()
        };
    }

    fn save(&self) -> Vec<u8> {
        encode_state(VERSION, &self.registers)
    }

    fn describe(&self) -> serde_json::Value {
        name_state(&self.registers)
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let registers: Registers = decode_state(VERSION, saved)?;
        let events = registers.status & !(TIMER_EVENT | BUTTON_EVENT) | registers.enabled & !EVENTS_ALL;
        if events != 0 || registers.control & !SLEEP_TYPE != 0 || registers.halves > u64::MAX >> TIMER_BITS {
            return Err(DeviceStateError::Impossible("events or bits that there are not".into()));
        }
        self.registers = registers;
        Ok(())
    }
}
