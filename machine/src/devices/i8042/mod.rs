//! The keyboard controller of a PC (IBM PS/2 Hardware Interface Technical Reference, "Keyboard and Auxiliary Device Controller"),
//! with the `keyboard` and the `mouse` of seat 0 behind it.
//!
//! The A20 gate reads back what was written, and masks no address.
//!
//! Invariant: the read that empties the output buffer never fills it again, so the interrupt has an edge for each byte.

mod keyboard;
mod mouse;
mod scan_codes;

#[cfg(test)]
mod test;

use serde::{Deserialize, Serialize};

use super::{Context, Device, DeviceInput, DeviceStateError, decode_state, encode_state, name_state};
use crate::{AgreedTime, SeatAction};
use keyboard::Keyboard;
use mouse::Mouse;

/// Version 1: all fields of [`I8042`] in order, except for `yields_cable`.
const VERSION: u8 = 1;
/// Port 0x60.
const DATA: u32 = 0;
/// Port 0x64: the status if it is read.
const COMMAND: u32 = 4;
/// The time of a byte on the cable. Programs for DOS count on it: they read a scan code, and then let the BIOS read it again.
const BYTE_NS: u64 = 1_000_000;

mod status {
    pub(super) const FULL: u8 = 1 << 0;
    pub(super) const SYSTEM: u8 = 1 << 2;
    pub(crate) const WROTE_COMMAND: u8 = 1 << 3;
    pub(crate) const UNLOCKED: u8 = 1 << 4;
    pub(crate) const FROM_MOUSE: u8 = 1 << 5;
}

/// Bits of the "controller command byte".
mod mode {
    pub(crate) const KEYBOARD_INTERRUPT: u8 = 1 << 0;
    pub(crate) const MOUSE_INTERRUPT: u8 = 1 << 1;
    pub(crate) const KEYBOARD_OFF: u8 = 1 << 4;
    pub(crate) const MOUSE_OFF: u8 = 1 << 5;
    pub(crate) const TRANSLATE: u8 = 1 << 6;
}

mod output_port {
    pub(crate) const NO_RESET: u8 = 1 << 0;
    pub(crate) const A20: u8 = 1 << 1;
    /// Clock and data of both cables.
    pub(crate) const IDLE_LINES: u8 = 0xcc;
}

mod command {
    pub(crate) const READ_MODE: u8 = 0x20;
    pub(crate) const WRITE_MODE: u8 = 0x60;
    pub(crate) const DISABLE_MOUSE: u8 = 0xa7;
    pub(crate) const ENABLE_MOUSE: u8 = 0xa8;
    pub(crate) const TEST_MOUSE: u8 = 0xa9;
    pub(crate) const SELF_TEST: u8 = 0xaa;
    pub(crate) const TEST_KEYBOARD: u8 = 0xab;
    pub(crate) const DISABLE_KEYBOARD: u8 = 0xad;
    pub(crate) const ENABLE_KEYBOARD: u8 = 0xae;
    pub(crate) const READ_INPUT_PORT: u8 = 0xc0;
    pub(crate) const READ_OUTPUT_PORT: u8 = 0xd0;
    pub(crate) const WRITE_OUTPUT_PORT: u8 = 0xd1;
    pub(crate) const ECHO_AS_KEYBOARD: u8 = 0xd2;
    pub(crate) const ECHO_AS_MOUSE: u8 = 0xd3;
    pub(crate) const WRITE_MOUSE: u8 = 0xd4;
    pub(crate) const DISABLE_A20: u8 = 0xdd;
    pub(crate) const ENABLE_A20: u8 = 0xdf;
    /// From here on: pulses those of the output port's low four bits that are 0 in the command.
    pub(crate) const PULSE: u8 = 0xf0;
}

mod reply {
    pub(crate) const NO_ERROR: u8 = 0x00;
    pub(crate) const CONTROLLER_PASSED: u8 = 0x55;
    pub(crate) const INPUT_PORT_UNLOCKED: u8 = 0x80;
    pub(crate) const DEVICE_PASSED: u8 = 0xaa;
    pub(super) const ACK: u8 = 0xfa;
    pub(crate) const RESEND: u8 = 0xfe;
}

/// Whose byte it is. The controller's own count as the keyboard's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Source {
    Keyboard,
    Mouse,
}

/// The controller: port 0x60 at offset 0, port 0x64 at offset 4.
#[derive(Debug, Serialize, Deserialize)]
pub struct I8042 {
    mode: u8,
    output_port: u8,
    tested: bool,
    /// The command that waits for its data.
    command: Option<u8>,
    /// The output buffer, and whose byte it holds if that was not read yet.
    data: u8,
    full: Option<Source>,
    /// The controller's own byte that waits for the buffer.
    reply: Option<(Source, u8)>,
    /// The buffer stays empty until then, unless the guest writes.
    empty_until: AgreedTime,
    keyboard: Keyboard,
    mouse: Mouse,
    /// A command that waits for its data does not hurry the byte on the cable. So a byte for the mouse cuts off the rest of the
    /// mouse's last reply, and a driver need not read that rest.
    #[serde(skip)]
    yields_cable: bool,
}

impl Default for I8042 {
    fn default() -> Self {
        I8042::new()
    }
}

impl I8042 {
    /// Interrupt output: a byte of the keyboard or the controller can be read.
    pub(crate) const KEYBOARD_IRQ: u8 = 0;
    /// Interrupt output: a byte of the mouse can be read.
    pub(crate) const MOUSE_IRQ: u8 = 1;

    /// A controller after power on.
    pub fn new() -> Self {
        I8042 {
            mode: mode::KEYBOARD_INTERRUPT | mode::MOUSE_INTERRUPT,
            output_port: output_port::NO_RESET | output_port::A20 | output_port::IDLE_LINES,
            tested: false,
            command: None,
            data: 0,
            full: None,
            reply: None,
            empty_until: AgreedTime(0),
            keyboard: Keyboard::default(),
            mouse: Mouse::default(),
            yields_cable: false,
        }
    }

    /// The controller of hardware version 4, where a new command to the mouse cuts off the reply to the last one.
    pub(crate) fn yielding_cable() -> Self {
        I8042 {
            yields_cable: true,
            ..I8042::new()
        }
    }

    fn replace_state(&mut self, state: I8042) {
        *self = I8042 {
            yields_cable: self.yields_cable,
            ..state
        };
    }

    fn status(&self) -> u8 {
        let buffer = match self.full {
            None => 0,
            Some(Source::Keyboard) => status::FULL,
            Some(Source::Mouse) => status::FULL | status::FROM_MOUSE,
        };
        buffer | status::UNLOCKED | status::WROTE_COMMAND | if self.tested { status::SYSTEM } else { 0 }
    }

    fn write_command(&mut self, byte: u8, cx: &mut Context<'_>) {
        use command::*;
        let mut answer = |byte| self.reply = Some((Source::Keyboard, byte));
        self.command = None;
        match byte {
            READ_MODE => answer(self.mode),
            READ_INPUT_PORT => answer(reply::INPUT_PORT_UNLOCKED),
            READ_OUTPUT_PORT => answer(self.output_port),
            TEST_KEYBOARD | TEST_MOUSE => answer(reply::NO_ERROR),
            SELF_TEST => {
                self.tested = true;
                answer(reply::CONTROLLER_PASSED);
            }
            WRITE_MODE | WRITE_OUTPUT_PORT | ECHO_AS_KEYBOARD | ECHO_AS_MOUSE | WRITE_MOUSE => {
                self.command = Some(byte)
            }
            DISABLE_MOUSE => self.mode |= mode::MOUSE_OFF,
            ENABLE_MOUSE => self.mode &= !mode::MOUSE_OFF,
            DISABLE_KEYBOARD => self.mode |= mode::KEYBOARD_OFF,
            ENABLE_KEYBOARD => self.mode &= !mode::KEYBOARD_OFF,
            DISABLE_A20 => self.output_port &= !output_port::A20,
            ENABLE_A20 => self.output_port |= output_port::A20,
            PULSE.. if byte & output_port::NO_RESET == 0 => cx.reset_board(),
            _ => {}
        }
    }

    fn write_data(&mut self, byte: u8, cx: &mut Context<'_>) {
        match self.command.take() {
            Some(command::WRITE_MODE) => self.mode = byte,
            Some(command::WRITE_OUTPUT_PORT) if byte & output_port::NO_RESET == 0 => cx.reset_board(),
            Some(command::WRITE_OUTPUT_PORT) => self.output_port = byte,
            Some(command::ECHO_AS_KEYBOARD) => self.reply = Some((Source::Keyboard, byte)),
            Some(command::ECHO_AS_MOUSE) => self.reply = Some((Source::Mouse, byte)),
            // To send, the controller must release the cable's clock.
            Some(command::WRITE_MOUSE) => {
                self.mode &= !mode::MOUSE_OFF;
                self.mouse.receive(byte);
            }
            _ => {
                self.mode &= !mode::KEYBOARD_OFF;
                self.keyboard.receive(byte);
            }
        }
    }

    fn next_byte(&mut self, now: AgreedTime) -> Option<(Source, u8)> {
        if self.reply.is_some() {
            return self.reply.take();
        }
        if self.keyboard_sends_at().is_some_and(|at| at <= now) {
            let mut byte = self.keyboard.send(now);
            if self.mode & mode::TRANSLATE != 0 {
                byte = match byte {
                    scan_codes::RELEASE_PREFIX => scan_codes::translate(self.keyboard.send(now)) | scan_codes::RELEASED,
                    _ => scan_codes::translate(byte),
                };
            }
            return Some((Source::Keyboard, byte));
        }
        let byte = (self.mode & mode::MOUSE_OFF == 0).then(|| self.mouse.send())??;
        Some((Source::Mouse, byte))
    }

    fn keyboard_sends_at(&self) -> Option<AgreedTime> {
        self.keyboard.sends_at().filter(|_| self.mode & mode::KEYBOARD_OFF == 0)
    }

    fn fill(&mut self, now: AgreedTime) {
        if self.full.is_none()
            && self.empty_until <= now
            && let Some((source, byte)) = self.next_byte(now)
        {
            (self.full, self.data) = (Some(source), byte);
        }
    }
}

impl Device for I8042 {
    fn read(&mut self, offset: u32, _size: u8, cx: &mut Context<'_>) -> u32 {
        if offset != DATA {
            return self.status().into();
        }
        if self.full.take().is_some() {
            self.empty_until = AgreedTime(cx.at().0.saturating_add(BYTE_NS));
        }
        self.data.into()
    }

    fn write(&mut self, offset: u32, _size: u8, value: u32, cx: &mut Context<'_>) {
        match offset {
            COMMAND => self.write_command(value as u8, cx),
            _ => self.write_data(value as u8, cx),
        }
        if !(self.yields_cable && self.command.is_some()) {
            self.empty_until = cx.at();
        }
        self.fill(cx.at());
    }

    fn irq_levels(&self) -> u32 {
        match self.full {
            Some(Source::Keyboard) if self.mode & mode::KEYBOARD_INTERRUPT != 0 => 1 << Self::KEYBOARD_IRQ,
            Some(Source::Mouse) if self.mode & mode::MOUSE_INTERRUPT != 0 => 1 << Self::MOUSE_IRQ,
            _ => 0,
        }
    }

    fn next_event(&self) -> Option<AgreedTime> {
        if self.full.is_some() {
            None
        } else if self.reply.is_some() || self.mode & mode::MOUSE_OFF == 0 && self.mouse.has_bytes() {
            Some(self.empty_until)
        } else {
            Some(self.keyboard_sends_at()?.max(self.empty_until))
        }
    }

    fn run_events(&mut self, cx: &mut Context<'_>) {
        self.fill(cx.at());
    }

    fn accept(&mut self, input: DeviceInput<'_>, cx: &mut Context<'_>) -> bool {
        let DeviceInput::Seat { seat: 0, action, .. } = input else {
            return false;
        };
        match action {
            SeatAction::Press(code) if SeatAction::KEYS.contains(&code) => self.keyboard.press(code),
            SeatAction::Release(code) if SeatAction::KEYS.contains(&code) => self.keyboard.release(code),
            _ => self.mouse.act(action),
        }
        self.fill(cx.at());
        true
    }

    fn reset(&mut self) {
        self.replace_state(I8042::new());
    }

    fn save(&self) -> Vec<u8> {
        encode_state(VERSION, self)
    }

    fn describe(&self) -> serde_json::Value {
        name_state(self)
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let state: I8042 = decode_state(VERSION, saved)?;
        if !state.keyboard.is_sound() || !state.mouse.is_sound() {
            return Err(DeviceStateError::Impossible("a PS/2 queue is too long".into()));
        }
        self.replace_state(state);
        Ok(())
    }
}
