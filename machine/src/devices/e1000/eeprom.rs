//! The EEPROM of 64 words with the MAC address (5.6). A driver reads it through EERD, or bit by bit as Microwire. It cannot be written.

use serde::{Deserialize, Serialize};

const WORDS: usize = 64;
/// What all words add up to.
const SUM: u16 = 0xbaba;

/// EECD.
const CLOCK: u32 = 1 << 0;
const SELECT: u32 = 1 << 1;
const DATA_IN: u32 = 1 << 2;
const DATA_OUT: u32 = 1 << 3;
const WRITABLE: u32 = 0x77;
const GRANTED_AND_PRESENT: u32 = 0b11 << 7;
/// A command has three bits of opcode, and an address.
const COMMAND_BITS: u16 = 9;
const READ: u16 = 0b110;

/// EERD.
const START: u32 = 1 << 0;
const DONE: u32 = 1 << 4;

fn word([a, b, c, d, e, f]: [u8; 6], address: usize) -> u16 {
    let mut words = [0; WORDS];
    words[..3].copy_from_slice(&[[a, b], [c, d], [e, f]].map(u16::from_le_bytes));
    // The two words of initialization control, and between them the IDs of subsystem and device.
    words[0xa..0x10].copy_from_slice(&[0x6403, 0x100e, 0x8086, 0x100e, 0x8086, 0x3040]);
    words[WORDS - 1] = words.iter().fold(SUM, |rest, word| rest.wrapping_sub(*word));
    words[address % WORDS]
}

/// What EERD holds after this `request`.
pub(super) fn answer(mac: [u8; 6], request: u32) -> u32 {
    let address = request & 0xff00;
    match request & START {
        0 => address,
        _ => u32::from(word(mac, address as usize >> 8)) << 16 | address | DONE,
    }
}

/// EECD. Every field is state.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Wires {
    levels: u32,
    /// Rising edges of the clock since the EEPROM was selected.
    edges: u16,
    command: u16,
}

impl Wires {
    pub(super) fn read(&self, mac: [u8; 6]) -> u32 {
        let sent = self
            .edges
            .checked_sub(COMMAND_BITS + 1)
            .filter(|_| self.command >> 6 == READ);
        let is_high =
            sent.is_none_or(|bits| word(mac, usize::from(self.command + bits / 16)) << (bits % 16) & 0x8000 != 0);
        self.levels | GRANTED_AND_PRESENT | if is_high { DATA_OUT } else { 0 }
    }

    pub(super) fn write(&mut self, levels: u32) {
        if levels & SELECT == 0 {
            (self.edges, self.command) = (0, 0);
        } else if levels & !self.levels & CLOCK != 0 && (self.edges != 0 || levels & DATA_IN != 0) {
            if self.edges < COMMAND_BITS {
                self.command = self.command << 1 | u16::from(levels & DATA_IN != 0);
            }
            self.edges = self.edges.saturating_add(1);
        }
        self.levels = levels & WRITABLE;
    }
}
