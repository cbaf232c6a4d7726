//! The serial port as a device on the bus.

use super::registers::{LSR, Registers};
use super::state;
use crate::devices::{Context, Device, DeviceInput, DeviceStateError, decode_state, encode_state, name_state};

/// LSR: a received byte was lost. Drivers measure the FIFO by it.
const LSR_OVERRUN: u8 = 1 << 1;
/// Version 2, of a port that has this bit: the bit, then version 1.
const VERSION_OVERRUN: u8 = 2;

/// A 16550A: eight ports and one interrupt output.
#[derive(Debug, Default)]
pub(crate) struct Ns16550 {
    registers: Registers,
    /// `None`: it has no such bit, as before hardware version 3.
    overrun: Option<bool>,
}

impl Ns16550 {
    /// Interrupt output.
    pub(crate) const IRQ: u8 = 0;

    /// A port after power on.
    pub(crate) fn new() -> Self {
        Ns16550::default()
    }

    pub(crate) fn with_overrun() -> Self {
        Ns16550 {
            overrun: Some(false),
            ..Ns16550::new()
        }
    }
}

impl Device for Ns16550 {
    fn read(&mut self, offset: u32, _size: u8, _cx: &mut Context<'_>) -> u32 {
        let has_overrun = offset == LSR && self.overrun.as_mut().is_some_and(std::mem::take);
        u32::from(self.registers.read(offset) | if has_overrun { LSR_OVERRUN } else { 0 })
    }

    fn write(&mut self, offset: u32, _size: u8, value: u32, cx: &mut Context<'_>) {
        self.overrun = self.overrun.map(|before| before || self.registers.overruns(offset));
        if let Some(byte) = self.registers.write(offset, value as u8) {
            cx.send_serial(byte);
        }
    }

    fn irq_levels(&self) -> u32 {
        u32::from(self.registers.irq()) << Self::IRQ
    }

    fn accept(&mut self, input: DeviceInput<'_>, _cx: &mut Context<'_>) -> bool {
        match input {
            DeviceInput::Serial(bytes) => {
                self.registers.offer(bytes);
                true
            }
            _ => false,
        }
    }

    fn reset(&mut self) {
        self.overrun = self.overrun.and(Some(false));
        self.registers = Registers {
            rx_dropped: self.registers.rx_dropped,
            ..Registers::default()
        };
    }

    fn save(&self) -> Vec<u8> {
        match self.overrun {
            Some(overrun) => encode_state(VERSION_OVERRUN, &(overrun, state::save(&self.registers))),
            None => state::save(&self.registers),
        }
    }

    fn describe(&self) -> serde_json::Value {
        name_state(&self.registers)
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let mut saved = saved.to_vec();
        if let Some(overrun) = &mut self.overrun {
            (*overrun, saved) = decode_state(VERSION_OVERRUN, &saved)?;
        }
        self.registers = state::restore(&saved)?;
        Ok(())
    }
}
