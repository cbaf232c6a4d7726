//! The local APIC of hardware version 1 (Intel 64 Software Developer's Manual, volume 3, 11), as far as UEFI firmware needs it: its
//! timer, interrupts that the processor sends to itself, and priorities. Everything else can be written and read.
//!
//! The processor does not announce it, so systems use the interrupt controllers of [`super::pic`], which reach the processor beside it.

#[cfg(test)]
mod test;

use crate::AgreedTime;
use crate::cpu::Region;
use serde::{Deserialize, Serialize};

/// Where its registers are.
pub(crate) const REGISTERS: Region = Region {
    base: 0xfee0_0000,
    bytes: 0x1000,
};

/// Its number.
pub(crate) const ID: u32 = 0x20;
pub(super) const VERSION: u32 = 0x30;
/// Interrupts of this class and below wait. The engine also reads and writes it for CR8.
pub(crate) const TASK_PRIORITY: u32 = 0x80;
pub(super) const PROCESSOR_PRIORITY: u32 = 0xa0;
/// A write ends the interrupt of the highest priority.
pub(crate) const END: u32 = 0xb0;
/// Bit 8 enables the APIC.
pub(crate) const SPURIOUS: u32 = 0xf0;
/// Eight registers each, of 32 vectors: in service, level-triggered, requested.
pub(crate) const IN_SERVICE: u32 = 0x100;
pub(super) const LEVELS: u32 = 0x180;
pub(super) const REQUESTED: u32 = 0x200;
pub(super) const ERRORS: u32 = 0x280;
/// A write sends an interrupt.
pub(crate) const COMMAND: u32 = 0x300;
pub(super) const TARGET: u32 = 0x310;
/// The timer's vector, bit 16 masks it, and bit 17 lets it begin anew.
pub(crate) const TIMER: u32 = 0x320;
/// Where the timer begins; 0 stops it.
pub(crate) const INITIAL: u32 = 0x380;
/// Where it is.
pub(crate) const CURRENT: u32 = 0x390;
/// What the clock is divided by.
pub(crate) const DIVIDER: u32 = 0x3e0;

/// Version 0x14 with six local vectors.
pub(super) const VERSION_VALUE: u32 = 0x5_0014;
pub(super) const ENABLED: u32 = 1 << 8;
const MASKED: u32 = 1 << 16;
const PERIODIC: u32 = 1 << 17;
/// The local vectors, from the timer's on.
pub(super) const LOCAL: usize = 6;
/// A timer that begins anew takes at least so long: hosts must follow it, whatever a guest asks for.
const PERIOD_NS_MIN: u64 = 10_000;
/// Vectors below are exceptions.
pub(super) const FIRST_VECTOR: u8 = 16;

/// Every field is state. The clock runs at 1 GHz of agreed time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Apic {
    id: u32,
    task_priority: u8,
    spurious: u32,
    in_service: [u32; 8],
    requested: [u32; 8],
    target: u32,
    command: u32,
    local: [u32; LOCAL],
    initial: u32,
    divider: u32,
    /// When the timer is at zero next.
    zero: Option<AgreedTime>,
}

/// The highest vector that is set.
pub(super) fn highest(vectors: &[u32; 8]) -> Option<u8> {
    let (number, word) = vectors.iter().enumerate().rfind(|(_, word)| **word != 0)?;
    Some((32 * number) as u8 + word.ilog2() as u8)
}

pub(super) fn set(vectors: &mut [u32; 8], vector: u8, value: bool) {
    let word = &mut vectors[usize::from(vector / 32)];
    *word = *word & !(1 << (vector % 32)) | u32::from(value) << (vector % 32);
}

impl Apic {
    /// As after a reset: disabled.
    pub(crate) fn new() -> Self {
        Apic {
            id: 0,
            task_priority: 0,
            spurious: 0xff,
            in_service: [0; 8],
            requested: [0; 8],
            target: 0,
            command: 0,
            local: [MASKED; LOCAL],
            initial: 0,
            divider: 0,
            zero: None,
        }
    }

    fn divisor(&self) -> u64 {
        match self.divider & 3 | self.divider >> 1 & 4 {
            7 => 1,
            exponent => 2 << exponent,
        }
    }

    /// How long the timer runs from its beginning to zero.
    fn period(&self) -> u64 {
        u64::from(self.initial) * self.divisor()
    }

    fn restart(&mut self, now: AgreedTime) {
        self.zero = (self.initial != 0).then(|| AgreedTime(now.0.saturating_add(self.period())));
    }

    fn current(&self, now: AgreedTime) -> u32 {
        let left = self.zero.map_or(0, |zero| zero.0.saturating_sub(now.0));
        left.div_ceil(self.divisor()).min(self.initial.into()) as u32
    }

    /// Lets the timer run until `now`.
    pub(crate) fn run(&mut self, now: AgreedTime) {
        let Some(zero) = self.zero.filter(|zero| *zero <= now) else {
            return;
        };
        let timer = self.local[0];
        if timer & MASKED == 0 {
            self.request(timer as u8);
        }
        // Periods that passed unseen are one interrupt.
        let period = self.period().max(PERIOD_NS_MIN);
        let passed = (now.0 - zero.0) / period + 1;
        self.zero = (timer & PERIODIC != 0).then(|| AgreedTime(zero.0.saturating_add(passed.saturating_mul(period))));
    }

    /// When the timer is next at zero.
    pub(crate) fn next_event(&self) -> Option<AgreedTime> {
        self.zero
    }

    fn request(&mut self, vector: u8) {
        if self.spurious & ENABLED != 0 && vector >= FIRST_VECTOR {
            set(&mut self.requested, vector, true);
        }
    }

    fn priority(&self) -> u8 {
        let in_service = highest(&self.in_service).unwrap_or(0) & 0xf0;
        match self.task_priority & 0xf0 >= in_service {
            true => self.task_priority,
            false => in_service,
        }
    }

    /// The interrupt that the processor should take.
    pub(crate) fn pending(&self) -> Option<u8> {
        let vector = highest(&self.requested)?;
        (vector & 0xf0 > self.priority() & 0xf0).then_some(vector)
    }

    /// The processor takes it.
    pub(crate) fn acknowledge(&mut self) -> Option<u8> {
        let vector = self.pending()?;
        set(&mut self.requested, vector, false);
        set(&mut self.in_service, vector, true);
        Some(vector)
    }

    /// Guest reads a register.
    pub(crate) fn read(&mut self, offset: u32, now: AgreedTime) -> u32 {
        let word = |first: u32| ((offset - first) / 16) as usize;
        match offset & !15 {
            ID => self.id,
            VERSION => VERSION_VALUE,
            TASK_PRIORITY => self.task_priority.into(),
            PROCESSOR_PRIORITY => self.priority().into(),
            SPURIOUS => self.spurious,
            IN_SERVICE..LEVELS => self.in_service[word(IN_SERVICE)],
            REQUESTED..ERRORS => self.requested[word(REQUESTED)],
            COMMAND => self.command,
            TARGET => self.target,
            TIMER..INITIAL => self.local[word(TIMER)],
            INITIAL => self.initial,
            CURRENT => self.current(now),
            DIVIDER => self.divider,
            _ => 0,
        }
    }

    /// Guest writes a register.
    pub(crate) fn write(&mut self, offset: u32, value: u32, now: AgreedTime) {
        match offset {
            ID => self.id = value & 0xff00_0000,
            TASK_PRIORITY => self.task_priority = value as u8,
            END => {
                if let Some(vector) = highest(&self.in_service) {
                    set(&mut self.in_service, vector, false);
                }
            }
            SPURIOUS => self.spurious = value & 0x1ff,
            TARGET => self.target = value & 0xff00_0000,
            COMMAND => self.send(value),
            TIMER..INITIAL if offset.is_multiple_of(16) => {
                self.local[((offset - TIMER) / 16) as usize] = value & 0x7_ffff
            }
            INITIAL => {
                self.initial = value;
                self.restart(now);
            }
            DIVIDER => {
                let left = self.current(now);
                self.divider = value & 0b1011;
                let ns = u64::from(left) * self.divisor();
                self.zero = self.zero.map(|_| AgreedTime(now.0.saturating_add(ns.max(1))));
            }
            _ => {}
        }
    }

    /// Sends an interrupt. There is nobody but the processor itself, and only ordinary interrupts have an effect on it.
    fn send(&mut self, command: u32) {
        const DELIVERY: u32 = 0x700;
        self.command = command & 0xc_cfff;
        let to_self = match command >> 18 & 3 {
            0 => self.target == self.id || self.target >> 24 == 0xff,
            shorthand => shorthand != 3,
        };
        if to_self && command & DELIVERY == 0 {
            self.request(command as u8);
        }
    }

    /// Agreed time leaps by `ns`, and the timer does not show it.
    pub(crate) fn skip(&mut self, ns: u64) {
        self.zero = self.zero.map(|zero| AgreedTime(zero.0.saturating_add(ns)));
    }
}

impl Default for Apic {
    fn default() -> Self {
        Apic::new()
    }
}
