//! The registers and the memory behind them.

use super::clock::Moment;
use crate::AgreedTime;
use serde::{Deserialize, Serialize};

/// Seconds, minutes, hours, day of the week, day, month, year, century.
pub(crate) const TIME: [u8; 8] = [0x00, 0x02, 0x04, 0x06, 0x07, 0x08, 0x09, 0x32];
/// Seconds, minutes and hours of the alarm; from 0xc0 on any value fits.
pub(crate) const ALARM: [u8; 3] = [0x01, 0x03, 0x05];
/// Of each of them: how many seconds one is, and how many there are.
const ALARM_UNITS: [(i64, i64); 3] = [(1, 60), (60, 60), (3600, 24)];
const HOURS: u8 = 0x04;
const ALARM_HOURS: u8 = 0x05;
const ALARM_ANY: u8 = 0xc0;
/// The rate of the periodic interrupt, and whether an update is near.
pub(crate) const REGISTER_A: u8 = 0x0a;
const A_UPDATE: u8 = 0x80;
const A_RATE: u8 = 0x0f;
/// Enables, and formats.
pub(crate) const REGISTER_B: u8 = 0x0b;
/// B: the time stands still while it is set.
pub(crate) const B_SET: u8 = 0x80;
/// B: numbers are binary, not decimal.
pub(crate) const B_BINARY: u8 = 0x04;
/// B: hours are from 0 to 23, not from 1 to 12.
pub(crate) const B_24_HOURS: u8 = 0x02;
/// Why the interrupt is raised; reading clears it.
pub(crate) const REGISTER_C: u8 = 0x0c;
/// C: the interrupt is raised.
pub(crate) const C_RAISED: u8 = 0x80;
/// B and C: a period is over.
pub(crate) const PERIOD: u8 = 0x40;
/// B and C: the alarm's time has come.
pub(crate) const ALARMED: u8 = 0x20;
/// B and C: a second is over.
pub(crate) const UPDATED: u8 = 0x10;
const REASONS: u8 = PERIOD | ALARMED | UPDATED;
/// The battery is good.
pub(crate) const REGISTER_D: u8 = 0x0d;
const D_VALID: u8 = 0x80;

const MEMORY_BYTES: usize = 128;
const SECOND_NS: u64 = 1_000_000_000;
/// How long before an update [`A_UPDATE`] is set.
const UPDATE_NS: u64 = 244_000;
/// Pulses of the crystal in a second.
const CRYSTAL_HZ: u128 = 32_768;
/// No clock is further from agreed time: more than any date it can show.
const OFFSET_SECONDS_MAX: u64 = 1 << 40;

/// Every field is state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Registers {
    address: u8,
    /// The alarm, registers A and B, and what firmware and guest keep here.
    memory: Vec<u8>,
    /// Seconds that the clock is ahead of agreed time.
    pub(super) offset: i64,
    /// The time while the guest sets it.
    held: Option<[u8; 8]>,
    /// Register C, up to `seen`.
    reasons: u8,
    seen: AgreedTime,
}

impl Registers {
    pub(super) fn new(ram_bytes: u64, high_ram_bytes: u64) -> Self {
        let mut memory = vec![0; MEMORY_BYTES];
        let mut put =
            |place: usize, value: u64| memory[place..place + 2].copy_from_slice(&(value as u16).to_le_bytes());
        // As QEMU's firmware finds it: KiB below 1 MiB, KiB above it (two times), blocks of 64 KiB above 16 MiB and above 4 GiB.
        put(0x15, 640);
        let above = (ram_bytes >> 10).saturating_sub(1024).min(0xffff);
        put(0x17, above);
        put(0x30, above);
        put(0x34, (ram_bytes >> 16).saturating_sub(256));
        memory[0x5b..0x5e].copy_from_slice(&(high_ram_bytes >> 16).to_le_bytes()[..3]);
        memory[0x3d] = 0x02; // boot from the first disk
        memory[usize::from(REGISTER_A)] = 0x26;
        memory[usize::from(REGISTER_B)] = B_24_HOURS;
        Registers {
            address: 0,
            memory,
            offset: 0,
            held: None,
            reasons: 0,
            seen: AgreedTime(0),
        }
    }

    fn at(&self, register: u8) -> u8 {
        self.memory[usize::from(register)]
    }

    fn b(&self) -> u8 {
        self.at(REGISTER_B)
    }

    /// The clock's seconds since 1970 at `now`.
    fn seconds(&self, now: AgreedTime) -> i64 {
        (now.0 / SECOND_NS) as i64 + self.offset
    }

    /// A number as the guest sees it.
    fn encoded(&self, register: u8, value: u8) -> u8 {
        let (value, afternoon) = match register {
            HOURS if self.b() & B_24_HOURS == 0 => ((value % 24 + 11) % 12 + 1, if value >= 12 { 0x80 } else { 0 }),
            _ => (value, 0),
        };
        afternoon
            | if self.b() & B_BINARY != 0 {
                value
            } else {
                ((value / 10) << 4) | (value % 10)
            }
    }

    /// The reverse.
    fn decoded(&self, register: u8, value: u8) -> u8 {
        let half_days = matches!(register, HOURS | ALARM_HOURS) && self.b() & B_24_HOURS == 0;
        let number = if half_days { value & 0x7f } else { value };
        let number = if self.b() & B_BINARY != 0 {
            number
        } else {
            (number >> 4) * 10 + (number & 0xf)
        };
        match half_days {
            true => number % 12 + if value & 0x80 != 0 { 12 } else { 0 },
            false => number,
        }
    }

    /// Guest writes the address port; its bit 7 masks an interrupt that this board does not have.
    pub(super) fn select(&mut self, address: u8) {
        self.address = address & 0x7f;
    }

    pub(super) fn read(&mut self, now: AgreedTime) -> u8 {
        if let Some(field) = TIME.iter().position(|register| *register == self.address) {
            let fields = self.held.unwrap_or_else(|| Moment::new(self.seconds(now)).fields);
            return self.encoded(self.address, fields[field]);
        }
        match self.address {
            REGISTER_A if self.b() & B_SET == 0 && now.0 % SECOND_NS >= SECOND_NS - UPDATE_NS => {
                self.at(REGISTER_A) | A_UPDATE
            }
            REGISTER_C => {
                self.run(now);
                let raised = if self.irq() { C_RAISED } else { 0 };
                raised | std::mem::take(&mut self.reasons)
            }
            REGISTER_D => D_VALID,
            address => self.at(address),
        }
    }

    pub(super) fn write(&mut self, value: u8, now: AgreedTime) {
        self.run(now);
        if let Some(field) = TIME.iter().position(|register| *register == self.address) {
            let mut fields = self.held.unwrap_or_else(|| Moment::new(self.seconds(now)).fields);
            fields[field] = self.decoded(self.address, value);
            match &mut self.held {
                Some(held) => *held = fields,
                None => self.set(fields, now),
            }
            return;
        }
        match self.address {
            REGISTER_A => self.memory[usize::from(REGISTER_A)] = value & !A_UPDATE,
            REGISTER_B => {
                self.memory[usize::from(REGISTER_B)] = value;
                if value & B_SET != 0 {
                    let fields = Moment::new(self.seconds(now)).fields;
                    self.held.get_or_insert(fields);
                } else if let Some(fields) = self.held.take() {
                    self.set(fields, now);
                }
            }
            REGISTER_C | REGISTER_D => {}
            address => self.memory[usize::from(address)] = value,
        }
    }

    fn set(&mut self, fields: [u8; 8], now: AgreedTime) {
        self.offset = Moment { fields }.seconds() - (now.0 / SECOND_NS) as i64;
    }

    /// Level of the interrupt output.
    pub(super) fn irq(&self) -> bool {
        self.reasons & self.b() & REASONS != 0
    }

    /// Notes what has happened up to `now`.
    pub(super) fn run(&mut self, now: AgreedTime) {
        for (reason, next) in self.next() {
            if next.is_some_and(|next| next <= now) {
                self.reasons |= reason;
            }
        }
        self.seen = now;
    }

    /// When the interrupt is next raised for a reason that is not noted yet.
    pub(super) fn next_event(&self) -> Option<AgreedTime> {
        let awaited = self.b() & !self.reasons;
        let next = self.next().into_iter().filter(|(reason, _)| awaited & reason != 0);
        next.filter_map(|(_, next)| next).min()
    }

    /// When each reason next occurs, after `seen`.
    fn next(&self) -> [(u8, Option<AgreedTime>); 3] {
        let second = |second: i64| {
            let second = u64::try_from(second - self.offset).ok()?;
            Some(AgreedTime(second.saturating_mul(SECOND_NS)))
        };
        let seconds = self.seconds(self.seen);
        [
            (PERIOD, self.next_period()),
            (ALARMED, self.next_alarm(seconds).and_then(second)),
            (UPDATED, second(seconds + 1)),
        ]
    }

    fn next_period(&self) -> Option<AgreedTime> {
        let pulses = match self.at(REGISTER_A) & A_RATE {
            0 => return None,
            rate @ (1 | 2) => 1_u128 << (rate + 6),
            rate => 1 << (rate - 1),
        };
        let period = u128::from(self.seen.0) * CRYSTAL_HZ / u128::from(SECOND_NS) / pulses;
        let next = ((period + 1) * pulses * u128::from(SECOND_NS)).div_ceil(CRYSTAL_HZ);
        u64::try_from(next).ok().map(AgreedTime)
    }

    /// The next second after `after` that fits the alarm, within a day.
    fn next_alarm(&self, after: i64) -> Option<i64> {
        let wanted = ALARM.map(|register| {
            let value = self.at(register);
            (value < ALARM_ANY || register == ALARM_HOURS && value & 0x40 == 0)
                .then(|| i64::from(self.decoded(register, value)))
        });
        let fields = || {
            let fields = wanted.into_iter().zip(ALARM_UNITS).rev();
            fields.filter_map(|(wanted, (seconds, count))| Some((wanted?, seconds, count)))
        };
        if fields().any(|(wanted, _, count)| wanted >= count) {
            return None;
        }
        // Each access asks for this, so it leaps to where the largest field that is wrong becomes right: a few times at most.
        let leap = |at: &i64| {
            fields().find_map(|(wanted, seconds, count)| {
                let units = at.div_euclid(seconds);
                let missing = (wanted - units).rem_euclid(count);
                (missing != 0).then_some((units + missing) * seconds)
            })
        };
        std::iter::successors(Some(after + 1), leap).last()
    }

    /// The battery keeps everything but the interrupts.
    pub(super) fn reset(&mut self) {
        self.address = 0;
        self.reasons = 0;
        self.memory[usize::from(REGISTER_B)] &= !REASONS;
    }

    pub(super) fn is_sound(&self) -> bool {
        self.address < 0x80
            && self.memory.len() == MEMORY_BYTES
            && self.offset.unsigned_abs() <= OFFSET_SECONDS_MAX
            && self.held.is_some() == (self.b() & B_SET != 0)
            && self.reasons & !REASONS == 0
            && self.seen <= crate::TIME_MAX
    }
}
