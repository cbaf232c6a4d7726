//! The ports.

use super::counter::Counter;
use serde::{Deserialize, Serialize};

/// Port 0x61; the counters are at 0 to 2, the control word at 3.
pub(crate) const PORT_61: u32 = 4;

/// Bits of port 0x61.
pub(crate) mod port_61 {
    /// RW: counter 2 counts.
    pub(crate) const GATE: u8 = 1 << 0;
    /// RW: the speaker is connected.
    pub(crate) const SPEAKER: u8 = 1 << 1;
    /// R: changes with each refresh of the memory.
    pub(crate) const REFRESH: u8 = 1 << 4;
    /// R: the output of counter 2.
    pub(crate) const OUTPUT: u8 = 1 << 5;
}
/// Pulses between two refreshes: some 15 us.
const REFRESH_PULSES: u64 = 18;

/// Every field is state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Registers {
    counters: [Counter; 3],
    port_61: u8,
    /// The interrupt: high for a pulse after each rise of counter 0's output. That itself may be low for a pulse only, which the
    /// controller would not see if the guest executes a long block meanwhile.
    pub irq: bool,
    /// The next rise of which the guest was not told yet.
    next_rise: Option<u64>,
    /// The pulse with which the interrupt changes next.
    pub next_change: Option<u64>,
}

impl Default for Registers {
    fn default() -> Self {
        Registers {
            counters: [true, true, false].map(Counter::new),
            port_61: 0,
            irq: false,
            next_rise: None,
            next_change: None,
        }
    }
}

impl Registers {
    /// Guest reads a port at pulse `now`.
    pub(super) fn read(&mut self, offset: u32, now: u64) -> u8 {
        match offset {
            0..=2 => self.counters[offset as usize].read(now),
            PORT_61 => {
                let bit = |bit, set| if set { bit } else { 0 };
                let refresh = bit(port_61::REFRESH, !(now / REFRESH_PULSES).is_multiple_of(2));
                self.port_61 | refresh | bit(port_61::OUTPUT, self.counters[2].output(now))
            }
            _ => 0, // the control word cannot be read
        }
    }

    /// Guest writes a port.
    pub(super) fn write(&mut self, offset: u32, value: u8, now: u64) {
        match offset {
            0..=2 => self.counters[offset as usize].write(value, now),
            PORT_61 => {
                self.port_61 = value & (port_61::GATE | port_61::SPEAKER);
                self.counters[2].set_gate(value & port_61::GATE != 0, now);
            }
            _ => self.control(value, now),
        }
        if offset == 0 || offset == 3 && value >> 6 == 0 {
            self.next_rise = self.counters[0].next_rise(now);
            self.plan(now);
        }
    }

    fn control(&mut self, word: u8, now: u64) {
        if let Some(counter) = self.counters.get_mut(usize::from(word >> 6)) {
            return counter.set_mode(word, now);
        }
        // Read back: bits 5 and 4 are low for count and status, bits 3 to 1 select counters.
        let selected = (1..).zip(&mut self.counters).filter(|(bit, _)| word >> bit & 1 != 0);
        for (_, counter) in selected {
            if word & 0x20 == 0 {
                counter.latch(now);
            }
            if word & 0x10 == 0 {
                counter.latch_status(now);
            }
        }
    }

    /// It is pulse `now`, and the interrupt may change.
    pub(super) fn run(&mut self, now: u64) {
        if self.irq {
            self.irq = false;
        } else if self.next_rise.is_some_and(|rise| rise <= now) {
            self.irq = true;
            self.next_rise = self.counters[0].next_rise(now);
        }
        self.plan(now);
    }

    fn plan(&mut self, now: u64) {
        let next = now + 1;
        self.next_change = match self.irq {
            true => Some(next),
            false => self.next_rise.map(|rise| rise.max(next)),
        };
    }

    /// Whether they can have come about.
    pub(super) fn is_sound(&self) -> bool {
        self.counters.iter().all(Counter::is_sound) && self.port_61 & !(port_61::GATE | port_61::SPEAKER) == 0
    }
}
