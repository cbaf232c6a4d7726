//! One counter: its count and output as functions of its clock.
//!
//! A count is loaded with the pulse after it was written, which is left out here: everything is one pulse early.

use serde::{Deserialize, Serialize};

/// Rises of a rate that follow sooner are left out: a guest could otherwise stop the CPU a million times a second.
const PULSES_MIN: u64 = 60;

/// Which bytes of a count are read and written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Access {
    /// The low one.
    Low,
    /// The high one.
    High,
    /// First the low, then the high one.
    #[default]
    Both,
}

/// A counter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Counter {
    /// 0 to 5.
    mode: u8,
    access: Access,
    decimal: bool,
    /// From what it counts down: 1 to 65536; `None`: nothing was written since the mode was.
    from: Option<u32>,
    /// The pulse with which it began; while the gate stops it, the pulses that are over.
    began: u64,
    gate: bool,
    /// The gate has risen since the mode was written: modes 1 and 5 begin with that.
    triggered: bool,
    /// A low byte waits for the high one.
    written: Option<u8>,
    /// Reads go on with the high byte.
    reads_high: bool,
    latched: Option<u16>,
    latched_status: Option<u8>,
}

impl Counter {
    /// A counter after power on.
    pub(super) fn new(gate: bool) -> Self {
        Counter {
            mode: 0,
            access: Access::default(),
            decimal: false,
            from: None,
            began: 0,
            gate,
            triggered: false,
            written: None,
            reads_high: false,
            latched: None,
            latched_status: None,
        }
    }

    /// Whether a low gate stops it; in the other modes only a rising one counts.
    fn pauses(&self) -> bool {
        matches!(self.mode, 0 | 4)
    }

    /// Whether it counts from the load of a count on.
    fn counts(&self) -> bool {
        self.triggered || !matches!(self.mode, 1 | 5)
    }

    /// Pulses counted at `now`.
    fn passed(&self, now: u64) -> u64 {
        if self.gate || !self.pauses() {
            now.saturating_sub(self.began)
        } else {
            self.began
        }
    }

    /// Level of the output at `now`.
    pub(super) fn output(&self, now: u64) -> bool {
        let Some(from) = self.from.map(u64::from).filter(|_| self.counts()) else {
            return self.mode != 0;
        };
        let passed = self.passed(now);
        match self.mode {
            0 | 1 => passed >= from,
            2 => !self.gate || passed % from != from - 1,
            3 => !self.gate || passed % from < from.div_ceil(2),
            _ => passed != from,
        }
    }

    /// The pulse after `now` with which the output next rises by itself.
    pub(crate) fn next_rise(&self, now: u64) -> Option<u64> {
        let from = u64::from(self.from?);
        if !self.counts() || !self.gate && !matches!(self.mode, 1 | 5) {
            return None;
        }
        let passed = self.passed(now);
        let distance = match self.mode {
            0 | 1 => from.checked_sub(passed),
            2 | 3 => Some(from - passed % from + PULSES_MIN / from * from),
            _ => (from + 1).checked_sub(passed),
        };
        now.checked_add(distance.filter(|distance| *distance > 0)?)
    }

    /// What it has counted down to.
    fn count(&self, now: u64) -> u16 {
        let from = u64::from(self.from.unwrap_or(0x1_0000));
        let passed = self.passed(now);
        let count = match self.mode {
            2 => from - passed % from,
            3 => (from - passed * 2 % from) & !1,
            // It goes on below zero.
            _ => from.wrapping_sub(passed),
        };
        if self.decimal {
            let count = if self.mode == 2 || self.mode == 3 {
                count
            } else {
                count.wrapping_rem(10_000)
            };
            (0..4).fold(0, |digits, place| {
                digits | ((count / 10_u64.pow(place) % 10) as u16) << (4 * place)
            })
        } else {
            count as u16
        }
    }

    /// The gate's level.
    pub(crate) fn set_gate(&mut self, gate: bool, now: u64) {
        let passed = self.passed(now);
        if gate == self.gate {
            return;
        }
        self.gate = gate;
        if self.pauses() {
            self.began = if gate { now.saturating_sub(passed) } else { passed };
        } else if gate {
            self.began = now;
            self.triggered = true;
        }
    }

    /// A control word.
    pub(crate) fn set_mode(&mut self, word: u8, now: u64) {
        let access = match word >> 4 & 3 {
            1 => Access::Low,
            2 => Access::High,
            3 => Access::Both,
            _ => return self.latch(now),
        };
        let mode = word >> 1 & 7;
        *self = Counter {
            mode: if mode > 5 { mode & 3 } else { mode },
            access,
            decimal: word & 1 != 0,
            ..Counter::new(self.gate)
        };
    }

    /// Keeps the count until it is read.
    pub(crate) fn latch(&mut self, now: u64) {
        if self.latched.is_none() {
            self.latched = Some(self.count(now));
            self.reads_high = false;
        }
    }

    /// Keeps the status until it is read.
    pub(crate) fn latch_status(&mut self, now: u64) {
        if self.latched_status.is_none() {
            let access = match self.access {
                Access::Low => 1,
                Access::High => 2,
                Access::Both => 3,
            };
            let (output, empty) = (u8::from(self.output(now)), u8::from(self.from.is_none()));
            self.latched_status =
                Some(output << 7 | empty << 6 | access << 4 | self.mode << 1 | u8::from(self.decimal));
        }
    }

    /// Guest reads its port.
    pub(super) fn read(&mut self, now: u64) -> u8 {
        if let Some(status) = self.latched_status.take() {
            return status;
        }
        let count = self.latched.unwrap_or_else(|| self.count(now));
        let high = match self.access {
            Access::Low => false,
            Access::High => true,
            Access::Both => self.reads_high,
        };
        self.reads_high = self.access == Access::Both && !high;
        if !self.reads_high {
            self.latched = None;
        }
        if high { (count >> 8) as u8 } else { count as u8 }
    }

    /// Guest writes its port.
    pub(super) fn write(&mut self, value: u8, now: u64) {
        let value = u16::from(value);
        match (self.access, self.written.take()) {
            (Access::Low, _) => self.load(value, now),
            (Access::High, _) => self.load(value << 8, now),
            (Access::Both, None) => self.written = Some(value as u8),
            (Access::Both, Some(low)) => self.load(value << 8 | u16::from(low), now),
        }
    }

    fn load(&mut self, count: u16, now: u64) {
        let count = u32::from(count);
        let from = if self.decimal {
            let digit = |place: u32| (count >> (4 * place) & 0xf).min(9) * 10_u32.pow(place);
            Some((0..4).map(digit).sum())
                .filter(|count| *count != 0)
                .unwrap_or(10_000)
        } else {
            Some(count).filter(|count| *count != 0).unwrap_or(0x1_0000)
        };
        self.from = Some(from);
        if !matches!(self.mode, 1 | 5) {
            self.began = if self.gate || !self.pauses() { now } else { 0 };
        }
    }

    /// Whether it can have come about.
    pub(super) fn is_sound(&self) -> bool {
        // Agreed time has 63 bits, and pulses are longer than nanoseconds.
        self.mode <= 5 && self.began < 1 << 62 && self.from.is_none_or(|from| (1..=0x1_0000).contains(&from))
    }
}
