//! The serial port as a device on the bus.

use super::registers::Registers;
use super::state;
use crate::devices::{Context, Device, DeviceInput, DeviceStateError, name_state};

/// A 16550A: eight ports and one interrupt output.
#[derive(Debug, Default)]
pub struct Ns16550 {
    registers: Registers,
}

impl Ns16550 {
    /// Interrupt output.
    pub const IRQ: u8 = 0;

    /// A port after power on.
    pub fn new() -> Self {
        Ns16550::default()
    }
}

impl Device for Ns16550 {
    fn read(&mut self, offset: u32, _size: u8, _cx: &mut Context<'_>) -> u32 {
        u32::from(self.registers.read(offset))
    }

    fn write(&mut self, offset: u32, _size: u8, value: u32, cx: &mut Context<'_>) {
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
        self.registers = Registers {
            rx_dropped: self.registers.rx_dropped,
            ..Registers::default()
        };
    }

    fn save(&self) -> Vec<u8> {
        state::save(&self.registers)
    }

    fn describe(&self) -> serde_json::Value {
        name_state(&self.registers)
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        self.registers = state::restore(saved)?;
        Ok(())
    }
}
