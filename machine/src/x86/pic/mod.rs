//! The two interrupt controllers of a PC: 8259A (Intel 231468), the second one on line 2 of the first, and the registers that
//! make their lines edge- or level-triggered (ELCR, Intel 82371SB).
//!
//! Not here: the modes for 8080 processors, and the special fully nested mode, which needs a third controller to matter.

#[cfg(test)]
mod test;

use serde::{Deserialize, Serialize};

/// Offset of the first controller's two ports.
pub(crate) const FIRST: u32 = 0;
/// Offset of the second one's.
pub(crate) const SECOND: u32 = 2;
/// Offset of the two registers that say which lines are level-triggered.
pub(crate) const TRIGGERS: u32 = 4;

/// The line of the first controller that the second one drives.
const CASCADE: u8 = 2;
/// Lines that are always edge-triggered: timer, keyboard, cascade; clock and coprocessor.
const EDGE_ONLY: [u8; 2] = [0b0000_0111, 0b0010_0001];

/// Both controllers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pic {
    chips: [Chip; 2],
}

/// What the port for words expects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Expects {
    /// OCW1: the mask.
    #[default]
    Mask,
    /// ICW2: the first vector.
    Vector,
    /// ICW3: how the controllers are connected.
    Cascade,
    /// ICW4: modes.
    Modes,
}

/// A controller.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Chip {
    /// Levels of the lines.
    lines: u8,
    /// Lines that are level-triggered.
    levels: u8,
    /// IRR: interrupts that wait.
    requested: u8,
    /// ISR: interrupts that are being handled.
    in_service: u8,
    /// IMR.
    mask: u8,
    vector: u8,
    /// The line of the highest priority.
    first: u8,
    expects: Expects,
    /// ICW4 comes, too.
    wants_modes: bool,
    automatic_end: bool,
    rotates: bool,
    special_mask: bool,
    /// The next read of a command port polls.
    polls: bool,
    /// Reads of the command port give ISR, not IRR.
    reads_in_service: bool,
}

impl Chip {
    /// The line of the highest priority among `lines`, with that priority (0 is the highest).
    fn highest(&self, lines: u8) -> Option<(u8, u8)> {
        (0..8u8)
            .map(|priority| (priority, (self.first + priority) & 7))
            .find(|(_, line)| lines >> line & 1 != 0)
    }

    /// The line whose interrupt is to be handled now.
    fn pending(&self) -> Option<u8> {
        let (priority, line) = self.highest(self.requested & !self.mask)?;
        let held_back = if self.special_mask {
            self.in_service & !self.mask
        } else {
            self.in_service
        };
        match self.highest(held_back) {
            Some((current, _)) if current <= priority => None,
            _ => Some(line),
        }
    }

    fn set_lines(&mut self, lines: u8) {
        self.requested |= lines & !self.lines;
        self.requested = self.requested & !self.levels | lines & self.levels;
        self.lines = lines;
    }

    /// The CPU takes the interrupt: its vector. Line 7 where there is none any more.
    fn acknowledge(&mut self) -> u8 {
        let Some(line) = self.pending() else {
            return self.vector | 7;
        };
        self.requested &= !(1 << line) | self.levels;
        if !self.automatic_end {
            self.in_service |= 1 << line;
        } else if self.rotates {
            self.first = (line + 1) & 7;
        }
        self.vector | line
    }

    fn read(&mut self, port: u32) -> u8 {
        if self.polls {
            self.polls = false;
            return match self.pending() {
                Some(_) => 0x80 | self.acknowledge() & 7,
                None => 0,
            };
        }
        match (port, self.reads_in_service) {
            (0, true) => self.in_service,
            (0, false) => self.requested,
            _ => self.mask,
        }
    }

    fn write(&mut self, port: u32, value: u8) {
        if port == 0 {
            return self.command(value);
        }
        match self.expects {
            Expects::Mask => self.mask = value,
            Expects::Vector => {
                self.vector = value & 0xf8;
                self.expects = Expects::Cascade;
            }
            Expects::Cascade if self.wants_modes => self.expects = Expects::Modes,
            Expects::Cascade => self.expects = Expects::Mask,
            Expects::Modes => {
                self.automatic_end = value & 0b10 != 0;
                self.expects = Expects::Mask;
            }
        }
    }

    fn command(&mut self, value: u8) {
        if value & 0x10 != 0 {
            *self = Chip {
                lines: self.lines,
                levels: self.levels,
                requested: self.lines & self.levels,
                expects: Expects::Vector,
                wants_modes: value & 1 != 0,
                ..Chip::default()
            };
        } else if value & 0x08 != 0 {
            self.polls = value & 0b100 != 0;
            if value & 0b10 != 0 {
                self.reads_in_service = value & 1 != 0;
            }
            if value & 0x40 != 0 {
                self.special_mask = value & 0x20 != 0;
            }
        } else {
            self.end(value);
        }
    }

    /// OCW2: ends of interrupts, and priorities.
    fn end(&mut self, value: u8) {
        let (rotates, specific, ends) = (value & 0x80 != 0, value & 0x40 != 0, value & 0x20 != 0);
        let line = if specific {
            Some(value & 7)
        } else {
            self.highest(self.in_service).map(|(_, line)| line)
        };
        match (ends, specific, line) {
            (false, false, _) => self.rotates = rotates,
            (false, true, Some(line)) if rotates => self.first = (line + 1) & 7,
            (true, _, Some(line)) => {
                self.in_service &= !(1 << line);
                if rotates {
                    self.first = (line + 1) & 7;
                }
            }
            _ => {}
        }
    }
}

impl Pic {
    pub(crate) fn masks_timer(&self) -> bool {
        self.chips[0].mask & 1 != 0
    }

    /// Reset: the levels of the lines stay, as devices drive them.
    pub(crate) fn reset(&mut self) {
        let lines = self.lines();
        *self = Pic::default();
        self.set_lines(lines);
    }

    /// The levels of lines 0 to 15; line 2 is not connected.
    pub(crate) fn set_lines(&mut self, lines: u32) {
        self.chips[1].set_lines((lines >> 8) as u8);
        self.chips[0].set_lines(lines as u8 & !(1 << CASCADE) | self.chips[0].lines & 1 << CASCADE);
        self.cascade();
    }

    /// The levels that devices drive.
    pub(crate) fn lines(&self) -> u32 {
        u32::from(self.chips[0].lines & !(1 << CASCADE)) | u32::from(self.chips[1].lines) << 8
    }

    /// The second controller's output has perhaps changed.
    fn cascade(&mut self) {
        let level = u8::from(self.chips[1].pending().is_some()) << CASCADE;
        let first = &mut self.chips[0];
        first.set_lines(first.lines & !(1 << CASCADE) | level);
        if level == 0 {
            first.requested &= !(1 << CASCADE);
        }
    }

    /// Whether the CPU is asked to take an interrupt.
    pub(crate) fn is_asserted(&self) -> bool {
        self.chips[0].pending().is_some()
    }

    /// The CPU takes it: its vector.
    pub(crate) fn acknowledge(&mut self) -> u8 {
        let second = self.chips[0].pending() == Some(CASCADE);
        let mut vector = self.chips[0].acknowledge();
        if second {
            vector = self.chips[1].acknowledge();
            // Its output falls with each acknowledgement, so that a further interrupt is an edge.
            self.chips[0].set_lines(self.chips[0].lines & !(1 << CASCADE));
        }
        self.cascade();
        vector
    }

    /// Guest reads a port.
    pub(crate) fn read(&mut self, offset: u32) -> u8 {
        let chip = usize::from(offset & 2 != 0);
        let value = match offset {
            TRIGGERS.. => self.chips[(offset & 1) as usize].levels,
            _ => self.chips[chip].read(offset & 1),
        };
        self.cascade();
        value
    }

    /// Guest writes a port.
    pub(crate) fn write(&mut self, offset: u32, value: u8) {
        match offset {
            TRIGGERS.. => {
                let chip = (offset & 1) as usize;
                self.chips[chip].levels = value & !EDGE_ONLY[chip];
                let lines = self.chips[chip].lines;
                self.chips[chip].set_lines(lines);
            }
            _ => self.chips[usize::from(offset & 2 != 0)].write(offset & 1, value),
        }
        self.cascade();
    }

    /// Whether it can have come about.
    pub(crate) fn is_sound(&self) -> bool {
        // The cascade counts from this line.
        if self.chips.iter().any(|chip| chip.first >= 8) {
            return false;
        }
        let mut settled = self.clone();
        settled.cascade();
        let chips = self.chips.iter().zip(EDGE_ONLY);
        let sound = |(chip, edge_only): (&Chip, u8)| {
            chip.vector & 7 == 0 && chip.levels & edge_only == 0 && (chip.requested ^ chip.lines) & chip.levels == 0
        };
        settled == *self && chips.into_iter().all(sound)
    }
}
