//! How much a host writes to its disks, and whether they bear it.

use std::fmt;

use serde::{Deserialize, Serialize};

const DAY_S: u64 = 86_400;
/// A usual SSD of 1 TB bears 600 TB, and should last for five years.
const BEARABLE_BYTES_PER_DAY: u64 = 330_000_000_000;
/// A guest that boots writes less.
const TELLING_BYTES: u64 = 5_000_000_000;
/// A shorter time may lack the checkpoints.
const TELLING_S: u64 = 3600;

/// An average.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    /// Without what the file system adds.
    pub bytes_per_day: u64,
    /// For how long it was measured.
    pub over_s: u64,
}

impl Rate {
    /// That of two services together.
    #[must_use]
    pub fn and(self, other: Rate) -> Rate {
        Rate {
            bytes_per_day: self.bytes_per_day.saturating_add(other.bytes_per_day),
            over_s: self.over_s.min(other.over_s),
        }
    }

    /// Whether it wears a usual SSD out, and is more than a burst.
    #[must_use]
    pub fn wears_out(self) -> bool {
        self.bytes_per_day > BEARABLE_BYTES_PER_DAY
            && (self.bytes_per_day / DAY_S).saturating_mul(self.over_s) > TELLING_BYTES
    }

    /// Whether the measurement shows that a usual SSD bears this rate.
    #[must_use]
    pub fn is_bearable(self) -> bool {
        self.over_s >= TELLING_S && self.bytes_per_day <= BEARABLE_BYTES_PER_DAY
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, unit) = match self.over_s {
            ..120 => (self.over_s, "s"),
            120..7200 => (self.over_s / 60, "minutes"),
            _ => (self.over_s / 3600, "hours"),
        };
        let gb = self.bytes_per_day as f64 / 1e9;
        write!(to, "{gb:.0} GB a day, measured over {count} {unit}")?;
        match self.is_bearable() || self.wears_out() {
            true => write!(to, " ({:.0} TB in five years)", gb * 1.826),
            false => write!(to, ", which is too short to judge"),
        }
    }
}
