//! The PL061 general purpose I/O (ARM DDI 0190B): eight lines. The power button is at one of them, as on QEMU's `-M virt`; nothing
//! is at the others, which read zero. A guest that handles the button shuts down cleanly.

#[cfg(test)]
mod test;

use super::{Context, Device, DeviceInput, DeviceStateError, decode_state, encode_state, name_state};
use crate::AgreedTime;
use serde::{Deserialize, Serialize};

/// The lines. Bits 9 to 2 of the address say which ones an access means: this is the last of their registers.
pub const DATA_ALL: u32 = 0x3fc;
/// Which lines are outputs.
pub const DIR: u32 = 0x400;
/// Which lines interrupt by their level; the others by an edge.
pub const IS: u32 = 0x404;
/// Which lines interrupt at both edges.
pub const IBE: u32 = 0x408;
/// Which lines interrupt when they are high, or become high; the others when low.
pub const IEV: u32 = 0x40c;
/// Which interrupts are let through.
pub const IE: u32 = 0x410;
/// Which interrupts are raised.
pub const RIS: u32 = 0x414;
/// Both.
pub const MIS: u32 = 0x418;
/// Write ones to clear what edges raised.
pub const IC: u32 = 0x41c;
/// Which lines are used for something else. Nothing is.
pub const AFSEL: u32 = 0x420;
/// First of eight identification registers, PID0..3, CID0..3, at 0xfe0 to 0xffc.
pub const PID0: u32 = 0xfe0;

/// Part 0x061 of Arm, PrimeCell class.
const IDENTIFICATION: [u8; 8] = [0x61, 0x10, 0x04, 0x00, 0x0d, 0xf0, 0x05, 0xb1];
/// How long the button stays pressed: long enough for drivers that wait until a key does not bounce any more.
pub(crate) const PRESSED_NS: u64 = 100_000_000;
/// Version 1: all fields of [`Registers`] in order.
const VERSION: u8 = 1;

/// A PL061: a region of 0x1000 bytes and one interrupt output.
#[derive(Debug, Default)]
pub struct Pl061 {
    registers: Registers,
}

/// Every field is state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Registers {
    /// What outputs are set to.
    data: u8,
    dir: u8,
    is: u8,
    ibe: u8,
    iev: u8,
    ie: u8,
    /// Interrupts that edges raised.
    edges: u8,
    afsel: u8,
    /// Until when the button is pressed.
    pressed: Option<AgreedTime>,
    guest_errors: u64,
}

impl Pl061 {
    /// Interrupt output: any line's interrupt (GPIOINTR).
    pub const IRQ: u8 = 0;
    /// The button's line. It is high while the button is pressed.
    pub(crate) const POWER_BUTTON: u32 = 3;

    /// As after power on.
    pub fn new() -> Self {
        Pl061::default()
    }
}

impl Registers {
    fn lines(&self) -> u8 {
        let inputs = u8::from(self.pressed.is_some()) << Pl061::POWER_BUTTON;
        self.data & self.dir | inputs & !self.dir
    }

    fn raised(&self) -> u8 {
        let levels = !(self.lines() ^ self.iev);
        self.edges & !self.is | levels & self.is
    }

    fn read(&mut self, offset: u32) -> u32 {
        let value = match offset {
            0..=DATA_ALL => self.lines() & (offset >> 2) as u8,
            DIR => self.dir,
            IS => self.is,
            IBE => self.ibe,
            IEV => self.iev,
            IE => self.ie,
            RIS => self.raised(),
            MIS => self.raised() & self.ie,
            AFSEL => self.afsel,
            PID0.. if offset.is_multiple_of(4) => IDENTIFICATION[((offset - PID0) / 4 % 8) as usize],
            _ => self.guest_error(),
        };
        u32::from(value)
    }

    fn write(&mut self, offset: u32, value: u8) {
        match offset {
            0..=DATA_ALL => {
                let mask = (offset >> 2) as u8 & self.dir;
                self.data = self.data & !mask | value & mask;
            }
            DIR => self.dir = value,
            IS => self.is = value,
            IBE => self.ibe = value,
            IEV => self.iev = value,
            IE => self.ie = value,
            IC => self.edges &= !value,
            AFSEL => self.afsel = value,
            _ => {
                self.guest_error();
            }
        }
    }

    /// The button goes down until then, or (`None`) up.
    fn move_button(&mut self, pressed: Option<AgreedTime>) {
        let before = self.lines();
        self.pressed = pressed;
        let changed = before ^ self.lines();
        self.edges |= changed & (self.ibe | !(self.lines() ^ self.iev)) & !self.is;
    }

    fn guest_error(&mut self) -> u8 {
        self.guest_errors = self.guest_errors.saturating_add(1);
        0
    }
}

impl Device for Pl061 {
    fn read(&mut self, offset: u32, _size: u8, _cx: &mut Context<'_>) -> u32 {
        self.registers.read(offset)
    }

    fn write(&mut self, offset: u32, _size: u8, value: u32, _cx: &mut Context<'_>) {
        self.registers.write(offset, value as u8);
    }

    fn irq_levels(&self) -> u32 {
        u32::from(self.registers.raised() & self.registers.ie != 0) << Self::IRQ
    }

    fn next_event(&self) -> Option<AgreedTime> {
        self.registers.pressed
    }

    fn run_events(&mut self, _cx: &mut Context<'_>) {
        self.registers.move_button(None);
    }

    fn accept(&mut self, input: DeviceInput<'_>, cx: &mut Context<'_>) -> bool {
        let is_button = matches!(input, DeviceInput::PowerButton);
        if is_button {
            let until = cx.at().0.saturating_add(PRESSED_NS);
            self.registers.move_button(Some(AgreedTime(until)));
        }
        is_button
    }

    /// A finger stays on the button.
    fn reset(&mut self) {
        self.registers = Registers {
            pressed: self.registers.pressed,
            guest_errors: self.registers.guest_errors,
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
        self.registers = decode_state(VERSION, saved)?;
        Ok(())
    }
}
