//! The clock and the memory with a battery of a PC: an MC146818 with 128 bytes, behind the ports for address and data.
//!
//! It counts agreed time, which the node bases on the UNIX epoch, so a guest finds the right date (UTC) without any setup; it may
//! set another. Firmware finds the size of memory here. `clock` converts between the clock's registers and seconds; the
//! interrupts (periodic, alarm, and after each update) are in [`registers`].

mod clock;
pub(crate) mod registers;

#[cfg(test)]
mod test;

use super::{Context, Device, DeviceInput, DeviceStateError, decode_state, encode_state, name_state};
use crate::AgreedTime;
use crate::cpu::MemoryBlock;
use registers::Registers;

/// Version 1: all fields of [`Registers`] in order.
const VERSION: u8 = 1;

/// The clock: ports 0x70 and 0x71, and one interrupt output.
#[derive(Debug)]
pub(crate) struct Cmos {
    registers: Registers,
    /// As after power on. Not state: it follows from the definition.
    initial: Registers,
    /// See [`Device::set_clock_lead`]. The offset in `registers` includes it.
    lead: i64,
}

impl Cmos {
    /// Interrupt output.
    pub(crate) const IRQ: u8 = 0;

    /// A clock after power on, in a machine with this RAM: one block from address 0 on, and perhaps one above 4 GiB.
    pub(crate) fn new(ram: &[MemoryBlock]) -> Self {
        let bytes = |number: usize| ram.get(number).map_or(0, |block| block.bytes);
        let initial = Registers::new(bytes(0), bytes(1));
        Cmos {
            registers: initial.clone(),
            initial,
            lead: 0,
        }
    }

    /// The same in a time zone that is so many `minutes` ahead of UTC.
    pub(crate) fn ahead_by(mut self, minutes: i16) -> Self {
        self.initial.offset = 60 * i64::from(minutes);
        self.registers.clone_from(&self.initial);
        self
    }

    fn load(&mut self, registers: Registers) {
        self.registers = registers;
        self.registers.offset += self.lead;
    }

    /// The reverse of [`Cmos::load`].
    fn state(&self) -> Registers {
        let mut registers = self.registers.clone();
        registers.offset -= self.lead;
        registers
    }
}

impl Device for Cmos {
    fn read(&mut self, offset: u32, _size: u8, cx: &mut Context<'_>) -> u32 {
        match offset {
            0 => 0xff, // the address cannot be read
            _ => u32::from(self.registers.read(cx.at())),
        }
    }

    fn write(&mut self, offset: u32, _size: u8, value: u32, cx: &mut Context<'_>) {
        match offset {
            0 => self.registers.select(value as u8),
            _ => self.registers.write(value as u8, cx.at()),
        }
    }

    fn irq_levels(&self) -> u32 {
        u32::from(self.registers.irq()) << Self::IRQ
    }

    fn next_event(&self) -> Option<AgreedTime> {
        self.registers.next_event()
    }

    fn run_events(&mut self, cx: &mut Context<'_>) {
        self.registers.run(cx.at());
    }

    fn accept(&mut self, input: DeviceInput<'_>, _cx: &mut Context<'_>) -> bool {
        let is_clear = matches!(input, DeviceInput::Clear);
        if is_clear {
            self.load(self.initial.clone());
        }
        is_clear
    }

    fn set_clock_lead(&mut self, seconds: i64) {
        self.registers.offset += seconds - std::mem::replace(&mut self.lead, seconds);
    }

    fn reset(&mut self) {
        self.registers.reset();
    }

    fn save(&self) -> Vec<u8> {
        encode_state(VERSION, &self.state())
    }

    fn describe(&self) -> serde_json::Value {
        name_state(&self.state())
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let registers: Registers = decode_state(VERSION, saved)?;
        if !registers.is_sound() {
            return Err(DeviceStateError::Impossible("the CMOS clock is invalid".into()));
        }
        self.load(registers);
        Ok(())
    }
}
