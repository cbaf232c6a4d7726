//! The PHY behind MDIC (13.4.7), a Marvell 88E1011. Its link is always up, whatever it advertises.

use crate::AgreedTime;
use serde::{Deserialize, Serialize};

/// MDIC.
const ADDRESS: u32 = 1;
const WRITE: u32 = 1 << 26;
const READY: u32 = 1 << 28;
const ERROR: u32 = 1 << 30;

const CONTROL: usize = 0;
/// CONTROL: these bits clear themselves.
const RESET_OR_NEGOTIATE: u16 = 1 << 15 | 1 << 9;
/// A driver that waits for the interrupt has enabled it by then.
const NEGOTIATION_NS: u64 = 100_000_000;

/// Registers, their values after a reset, and whether they can be written. The others are zero.
const REGISTERS: [(usize, u16, bool); 13] = [
    (CONTROL, 0x1140, true),
    (1, 0x796d, false), // status
    (2, 0x0141, false), // identity
    (3, 0x0c20, false),
    (4, 0x0de1, true), // what it advertises, and what its partner does
    (5, 0x41e0, false),
    (6, 0x0001, false),
    (9, 0x0e00, true), // the same for 1000BASE-T
    (10, 0x3c00, false),
    (15, 0x3000, false), // extended status
    (16, 0x0360, true),  // Marvell's control and status
    (17, 0xac00, false),
    (20, 0x0d60, true),
];

/// Every field is state.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Phy {
    values: [u16; REGISTERS.len()],
    /// When the negotiation that a driver began ends.
    pub negotiated: Option<AgreedTime>,
}

impl Phy {
    pub(super) fn new() -> Self {
        Phy {
            values: REGISTERS.map(|(_, value, _)| value),
            negotiated: None,
        }
    }

    pub(crate) fn negotiate(&mut self, now: AgreedTime) {
        self.negotiated = Some(AgreedTime(now.0 + NEGOTIATION_NS));
    }

    /// What MDIC holds after this `request`.
    pub(super) fn answer(&mut self, request: u32, now: AgreedTime) -> u32 {
        if request >> 21 & 31 != ADDRESS {
            return request | READY | ERROR;
        }
        let place = REGISTERS
            .iter()
            .position(|(number, ..)| *number == request as usize >> 16 & 31);
        if request & WRITE == 0 {
            return request & !0xffff | READY | place.map_or(0, |place| self.values[place].into());
        }
        if let Some(place) = place.filter(|place| REGISTERS[*place].2) {
            self.values[place] = request as u16;
        }
        if self.values[CONTROL] & RESET_OR_NEGOTIATE != 0 {
            self.values[CONTROL] &= !RESET_OR_NEGOTIATE;
            self.negotiate(now);
        }
        request | READY
    }
}
