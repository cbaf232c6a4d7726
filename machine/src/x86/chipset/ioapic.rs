//! An I/O APIC with 24 inputs (Intel 82093AA, 290566), and the EOI register of version 0x20. An input is active when its device
//! raises it, whichever polarity the entry has.

use super::message::{Delivery, LEVEL_TRIGGERED, MASKED, Message};
use serde::{Deserialize, Serialize};

const SELECT: u32 = 0x00;
const WINDOW: u32 = 0x10;
const END: u32 = 0x40;

const ID: u8 = 0;
const VERSION: u8 = 1;
const ARBITRATION: u8 = 2;
const TABLE: u8 = 0x10;

const INPUTS: usize = 24;
/// Remote IRR: a level-triggered interrupt was sent, and has not ended.
const IN_SERVICE: u32 = 1 << 14;
const ENTRY_BITS: u32 = 0x1_afff;

/// Every field is state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IoApic {
    selected: u8,
    id: u8,
    entries: [[u32; 2]; INPUTS],
    levels: u32,
    /// Inputs that rose, until [`IoApic::take`] has looked at them.
    edges: u32,
}

impl IoApic {
    pub(super) fn new() -> Self {
        IoApic {
            selected: 0,
            id: 0,
            entries: [[MASKED, 0]; INPUTS],
            levels: 0,
            edges: 0,
        }
    }

    pub(super) fn set_levels(&mut self, levels: u32) {
        self.edges |= levels & !self.levels;
        self.levels = levels;
    }

    /// Takes the next interrupt that is due. Call it after each change, until there is none.
    pub(super) fn take(&mut self) -> Option<Message> {
        let mut active = self.levels | self.edges;
        while let Some([low, high]) = self.entries.get_mut(active.trailing_zeros() as usize) {
            let (bit, message) = (1 << active.trailing_zeros(), Message::of(*low, *high));
            let is_due = match message.is_level {
                true => *low & IN_SERVICE == 0,
                false => self.edges & bit != 0,
            };
            (active, self.edges) = (active & !bit, self.edges & !bit);
            if is_due && *low & MASKED == 0 {
                *low |= if message.is_level { IN_SERVICE } else { 0 };
                return Some(message);
            }
        }
        None
    }

    /// Whether the PIC, which is at input 0, reaches the first processor this way.
    pub(super) fn passes_pic(&self) -> bool {
        let [entry, _] = self.entries[0];
        entry & MASKED == 0 && Delivery::of(entry) == Delivery::External
    }

    pub(super) fn masks(&self, input: usize) -> bool {
        self.entries[input][0] & MASKED != 0
    }

    pub(super) fn end(&mut self, vector: u8) {
        for [low, _] in self.entries.iter_mut().filter(|[low, _]| *low as u8 == vector) {
            *low &= !IN_SERVICE;
        }
    }

    fn word(&mut self) -> Option<&mut u32> {
        self.entries
            .as_flattened_mut()
            .get_mut(usize::from(self.selected.checked_sub(TABLE)?))
    }

    pub(super) fn read(&mut self, offset: u32) -> u32 {
        match (offset, self.selected) {
            (SELECT, _) => self.selected.into(),
            (WINDOW, ID | ARBITRATION) => u32::from(self.id) << 24,
            (WINDOW, VERSION) => (INPUTS as u32 - 1) << 16 | 0x20,
            (WINDOW, _) => self.word().map_or(0, |word| *word),
            _ => 0,
        }
    }

    pub(super) fn write(&mut self, offset: u32, value: u32) {
        match (offset, self.selected) {
            (SELECT, _) => self.selected = value as u8,
            (END, _) => self.end(value as u8),
            (WINDOW, ID) => self.id = (value >> 24) as u8 & 0xf,
            (WINDOW, selected) => match self.word() {
                Some(high) if selected % 2 == 1 => *high = value & 0xffff_0000,
                // Systems end an interrupt by making it edge-triggered for a moment.
                Some(low) if value & LEVEL_TRIGGERED == 0 => *low = value & ENTRY_BITS,
                Some(low) => *low = value & ENTRY_BITS | *low & IN_SERVICE,
                None => {}
            },
            _ => {}
        }
    }
}
